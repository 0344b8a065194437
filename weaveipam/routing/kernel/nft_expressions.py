"""
Builds nftables expressions for `nft_netlink`. This module performs no I/O.

Each function returns a part of a rule, and the parts are joined with `+`. A rule ends at the first match that
fails. The attribute numbers are from `linux/netfilter/nf_tables.h`.
"""

from __future__ import annotations

import sys
from typing import NamedTuple, TypeAlias

from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.kernel.nft_netlink import Attributes
from weaveipam.routing.model import Address

Rule: TypeAlias = list[Attributes]

LINK, NETWORK, TRANSPORT = range(3)
"""The headers of a packet."""
_VERDICT, _REGISTER, _SECOND_REGISTER = range(3)


def _expression(name: str, values: Attributes) -> Rule:
    return [{1: name, 2: values}]


class Field(NamedTuple):
    """A field in a header. The offset and size are in bytes."""

    header: int
    offset: int
    size: int
    is_summed: bool = False
    """Whether a change must update the ICMPv6 checksum. The offset and size must then be even."""


Value: TypeAlias = Field | bytes | Rule
"""A field, a constant, or the expressions that load a value."""

ETHER_PROTOCOL, MARK, IP_FAMILY, IP_PROTOCOL, PACKET_TYPE = (
    _expression("meta", {1: _REGISTER, 2: key}) for key in (1, 3, 15, 16, 19)
)
ROUTED_DEVICE = _expression("fib", {1: _REGISTER, 2: 2, 3: 0x6})
"""The name of the device to which the destination and mark are routed. Empty for local delivery."""
DROP, ACCEPT = (_expression("immediate", {1: _VERDICT, 2: {2: {1: code}}}) for code in (0, 1))
NOTRACK, COUNTER = _expression("notrack", {}), _expression("counter", {})


def masked(value: Value, mask: bytes) -> Rule:
    """Returns the bits of a value that are set in `mask`."""
    values: Attributes = {1: _REGISTER, 2: _REGISTER, 3: len(mask), 4: {1: mask}, 5: {1: bytes(len(mask))}}
    return _load(value) + _expression("bitwise", values)


def equals(value: Value, constant: bytes) -> Rule:
    """Matches if a value is `constant`."""
    return _load(value) + _expression("cmp", {1: _REGISTER, 2: 0, 3: {1: constant}})


def differs(value: Value, constant: bytes) -> Rule:
    """Matches unless a value is `constant`."""
    return _load(value) + _expression("cmp", {1: _REGISTER, 2: 1, 3: {1: constant}})


def is_in(value: Value, set_name: str) -> Rule:
    """Matches if a value is in a set."""
    return _load(value) + _expression("lookup", {1: set_name, 2: _REGISTER})


def assign(field: Field, value: Value) -> Rule:
    """Overwrites a field."""
    return _load(value) + _store(field, _REGISTER)


def swap(first: Field, second: Field) -> Rule:
    """Exchanges the values of two fields."""
    return _load(first, _SECOND_REGISTER) + assign(first, second) + _store(second, _SECOND_REGISTER)


def jump(chain: str) -> Rule:
    """Calls another chain."""
    return _expression("immediate", {1: _VERDICT, 2: {2: {1: -3, 2: chain}}})


def send_on(device: int) -> Rule:
    """Transmits the frame on the device with this index, instead of receiving it."""
    return _load(device.to_bytes(4, sys.byteorder)) + _expression("fwd", {1: _REGISTER})


def dnat(address: Address) -> Rule:
    """Translates the destination of the packet's connection."""
    return _load(address.packed) + _expression("nat", {1: 1, 2: FAMILIES[address.version], 3: _REGISTER})


def _load(value: Value, register: int = _REGISTER) -> Rule:
    if isinstance(value, Field):
        return _expression("payload", {1: register, 2: value.header, 3: value.offset, 4: value.size})
    if isinstance(value, bytes):
        return _expression("immediate", {1: register, 2: {1: value}})
    return value


def _store(field: Field, register: int) -> Rule:
    values = {2: field.header, 3: field.offset, 4: field.size, 5: register}
    if field.is_summed:
        # Attributes 6 and 7 are the checksum's type and offset, and 8 marks a part of the pseudo-header.
        values |= {6: 1, 7: 2} if field.header == TRANSPORT else {8: 1}
    return _expression("payload", values)
