"""A firewall rule, as `iptables_rules` and `nftables_rules` both decode it. This module performs no I/O."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple, Protocol, TypeAlias

Action: TypeAlias = Literal["accept", "drop", "return", "jump", "goto", "snat", "dnat"]

CT_ESTABLISHED, CT_RELATED, CT_NEW, CT_UNTRACKED, IPS_SRC_NAT, IPS_DST_NAT = 0x2, 0x4, 0x8, 0x40, 0x10, 0x20
"""Bits of `CT_STATE` and `CT_STATUS`."""


class Field(NamedTuple):
    """Some bytes of a packet. `source` is a header, a key of nftables' `meta` or `ct`, or else unknown."""

    source: str
    size: int = 4
    offset: int = 0
    mask: bytes = b""
    xor: bytes = b""
    """The value is combined with `mask`, and then with `xor`, unless they are empty."""

    def masked(self, mask: bytes) -> Field:
        """Returns the bits of this field that are set in `mask`."""
        return self._replace(mask=mask, xor=bytes(len(mask)))

    def read(self, known: Known) -> bytes | None:
        """Returns the field's value in a packet, or None if that is unknown."""
        try:
            value = bytes(known[self.source, self.offset + index] for index in range(self.size))
        except KeyError:
            return None
        return bytes(a & b ^ c for a, b, c in zip(value, self.mask, self.xor, strict=False)) or value


Known: TypeAlias = Mapping[tuple[str, int], int]
"""The known bytes of a packet, by their source and offset."""

SOURCE = {4: Field("network", 4, 12), 6: Field("network", 16, 8)}
DESTINATION = {4: Field("network", 4, 16), 6: Field("network", 16, 24)}
NEXT_HEADER = {4: Field("network", 1, 9), 6: Field("network", 1, 6)}
SOURCE_PORT, DESTINATION_PORT = Field("transport", 2), Field("transport", 2, 2)
ETHER_PROTOCOL, IP_FAMILY, IP_PROTOCOL = Field("protocol", 2), Field("nfproto", 1), Field("l4proto", 1)
IN_INDEX, OUT_INDEX, IN_NAME, OUT_NAME = (
    Field("iif"),
    Field("oif"),
    Field("iifname", 16),
    Field("oifname", 16),
)
MARK, CT_STATE, CT_STATUS = Field("mark"), Field("state"), Field("status")
IS_LOCAL = Field("dst-type", 1)
"""1 if the destination is this host, and 0 if it is another host."""


def known_bytes(values: Mapping[Field, bytes]) -> Known:
    """Describes a packet by some of its fields. Short values are padded with zeros."""
    padded = ((field, value.ljust(field.size, b"\0")) for field, value in values.items())
    return {
        (field.source, at): byte for field, value in padded for at, byte in enumerate(value, field.offset)
    }


def word(number: int) -> bytes:
    """Returns the value of a numeric field, such as `MARK` or `CT_STATE`."""
    return number.to_bytes(4, sys.byteorder)


class Verdict(NamedTuple):
    """What a rule does with a packet. `chain` is the target of `jump` and `goto`."""

    action: Action
    chain: str = ""


class KeySet(Protocol):
    """A set or map in the kernel."""

    def __iter__(self) -> Iterator[bytes]: ...

    def look_up(self, key: bytes) -> Verdict | bool:
        """Returns the key's verdict in a verdict map, and otherwise whether the key is present."""


class Match(NamedTuple):
    """A test of whether the first `size` bytes of some fields are in `keys` or in one of the `ranges`."""

    fields: tuple[Field, ...] = (Field(""),)
    size: int = 0
    ranges: Sequence[tuple[bytes, bytes]] = ()
    is_negated: bool = False
    keys: KeySet | None = None

    def test(self, known: Known) -> Verdict | bool | None:
        """Returns whether a packet matches, its verdict in a verdict map, or None if that is unknown."""
        key = b""
        for field in self.fields:
            if (value := field.read(known)) is None:
                return None
            key += value + bytes(-len(value) % 4)
        key = key[: self.size]
        result = self.keys.look_up(key) if self.keys else any(low <= key <= high for low, high in self.ranges)
        return not result if self.is_negated else result

    def reads(self, field: Field) -> bool:
        """Returns whether the match depends on the start of a field."""
        return any((it.source, it.offset) == (field.source, field.offset) for it in self.fields)


def is_equal(value: bytes, *fields: Field) -> Match:
    """Returns the match for fields that start with a value."""
    return Match(fields, len(value), [(value, value)])


@dataclass(slots=True)
class Rule:
    """A rule. Whatever is not understood may match, and accepts the packet."""

    matches: list[Match]
    verdict: Verdict | None = None
    comment: str = ""
    uses_connection: bool = False
    """Whether the rule reads or writes more of conntrack than `CT_STATE` and `CT_STATUS`."""

    @property
    def target(self) -> str:
        """The chain that the rule calls, or an empty string."""
        return self.verdict.chain if self.verdict else ""
