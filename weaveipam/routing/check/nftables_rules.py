"""
Evaluates nftables rules for a test packet. This module performs no I/O.

A rule is a list of expressions, which load values into registers and compare them. The numeric constants and
attribute numbers are from `linux/netfilter/nf_tables.h`.
"""

from __future__ import annotations

import operator
import socket
import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol, TypeAlias

from weaveipam.routing.check.verdicts import Action, Packet, Step
from weaveipam.routing.kernel.netlink import attributes

Bytes: TypeAlias = Sequence[int | None]
"""A byte string in which None stands for a byte whose value is unknown."""

FAMILIES: Mapping[int, int] = {4: 2, 6: 10}
"""The `NFPROTO_*` constant for each IP version."""
_SOURCE_OFFSET: Mapping[int, int] = {4: 12, 6: 8}
"""The offset of the source address in the IP header, by IP version."""
_ACTIONS: Mapping[int, Action] = {0: "drop", 1: "accept", -3: "jump", -4: "goto", -5: "return"}
_COMPARISONS = (operator.eq, operator.ne, operator.lt, operator.le, operator.gt, operator.ge)
_PROTOCOLS = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP}
_WITHOUT_EFFECT = frozenset({"counter", "log", "notrack", "flow_offload"})
_CONDITIONS = frozenset({"limit", "quota", "match", "dynset", "connlimit", "objref", "last"})
"""Expressions that may or may not match, depending on state that is not modelled here."""
_LOADS = frozenset({"fib", "rt", "exthdr", "hash", "numgen", "socket", "xfrm", "byteorder", "osf"})
"""Expressions that load values that are not modelled here."""
_REGISTER_BYTES, _REGISTERS_BYTES = 16, 80
"""The size of one full register, and of all registers together."""
_FIRST_SHORT_REGISTER = 8
"""The number of the first 4-byte register. Lower numbers refer to 16-byte registers."""
_CONNECTION: Mapping[int, bytes] = {0: struct.pack("=I", 8), 2: bytes(4)}
"""The conntrack values of a test packet, by `NFT_CT_*` key: the state `new`, and a status without NAT."""
_DNAT_CONNECTION: Mapping[int, bytes] = {**_CONNECTION, 2: struct.pack("=I", 0x20)}
"""The same values with the status `IPS_DST_NAT`."""
_UNKNOWN: Bytes = (None,) * _REGISTER_BYTES


class Expression(NamedTuple):
    """One expression of an nftables rule."""

    name: str
    values: Mapping[int, bytes]
    """The expression's netlink attributes, by number."""


class RuleTable(Protocol):
    """Read access to the chains and sets of one nftables table."""

    def rules(self, chain: str) -> Sequence[Sequence[Expression]]:
        """Returns the rules of a chain."""

    def key_bytes(self, name: str) -> int:
        """Returns the key length of a set, in bytes."""

    def element(self, name: str, key: bytes) -> bytes | None:
        """
        Looks up a key in a set or map.

        Returns None if the key is absent. Otherwise returns the value attribute, which is empty for a set.
        """


def steps(table: RuleTable, packet: Packet, chain: str) -> Iterator[Step]:
    """Yields the verdict of each rule in a chain that matches, or may match, a packet."""
    for rule in table.rules(chain):
        if (step := _Evaluation(table, packet).step(rule)) is not None:
            yield step


def number(value: bytes) -> int:
    """Decodes a numeric attribute."""
    return int.from_bytes(value, "big", signed=True)


def text(value: bytes) -> str:
    """Decodes a string attribute."""
    return value.rstrip(b"\0").decode(errors="surrogateescape")


def data(value: bytes) -> bytes:
    """Returns the constant in a data attribute."""
    return attributes(value, 0)[1]


def loads_source(expression: Expression, version: int) -> bool:
    """Returns whether an expression loads the source address of an IP version."""
    # Attribute 2 selects the header, where 1 is IP, and attribute 3 is the offset.
    name, values = expression
    return name == "payload" and (number(values[2]), number(values[3])) == (1, _SOURCE_OFFSET[version])


class _Evaluation:
    """
    The evaluation of one rule for one packet.

    The method for each kind of expression returns whether evaluation continues with the next expression, or
    None if that cannot be determined.
    """

    def __init__(self, table: RuleTable, packet: Packet) -> None:
        self._table = table
        self._packet = packet
        self._registers: list[int | None] = [None] * _REGISTERS_BYTES
        self._verdict: Step | None = None

    def step(self, rule: Sequence[Expression]) -> Step | None:
        """Returns the rule's verdict, or None if the rule does not match or has no verdict."""
        methods: Mapping[str, Callable[[Mapping[int, bytes]], bool | None]] = {
            "meta": self._meta,
            "ct": self._connection,
            "payload": self._payload,
            "bitwise": self._bitwise,
            "cmp": self._compare,
            "range": self._range,
            "lookup": self._lookup,
            "immediate": self._immediate,
        }
        is_certain = True
        for name, values in rule:
            continues = methods[name](values) if name in methods else self._other(name)
            if continues is False:
                return None
            is_certain &= continues is not None
            if self._verdict is not None:
                return self._verdict._replace(is_certain=is_certain)
        return None

    def _other(self, name: str) -> bool | None:
        """Handles an expression that has no method of its own."""
        if name in _LOADS:
            self._registers = [None] * _REGISTERS_BYTES
        elif name in _CONDITIONS:
            return None
        elif name not in _WITHOUT_EFFECT:  # assume that unknown expressions, such as `queue`, accept
            self._verdict = Step("drop" if name == "reject" else "accept")
        return True

    def _meta(self, values: Mapping[int, bytes]) -> bool:
        """Loads the packet's metadata with the key in attribute 2 into the register in attribute 1."""
        packet = self._packet
        version = packet.source.version
        # The keys are `protocol`, `iif`, `oif`, `iifname`, `oifname`, `nfproto` and `l4proto`.
        metadata = {
            1: b"\x08\x00" if version == min(FAMILIES) else b"\x86\xdd",
            4: struct.pack("=I", packet.incoming.number),
            5: struct.pack("=I", packet.outgoing.number),
            6: packet.incoming.name.encode(errors="surrogateescape").ljust(_REGISTER_BYTES, b"\0"),
            7: packet.outgoing.name.encode(errors="surrogateescape").ljust(_REGISTER_BYTES, b"\0"),
            15: bytes((FAMILIES[version],)),
            16: bytes((_PROTOCOLS[packet.protocol],)),
        }
        return self._store(values.get(1), metadata.get(number(values[2]), _UNKNOWN))

    def _connection(self, values: Mapping[int, bytes]) -> bool:
        """Loads the conntrack value with the key in attribute 2 into the register in attribute 1."""
        connection = _DNAT_CONNECTION if self._packet.is_dnat else _CONNECTION
        return self._store(values.get(1), connection.get(number(values[2]), _UNKNOWN))

    def _payload(self, values: Mapping[int, bytes]) -> bool:
        """Loads part of a packet header. Attributes 1 to 4 are the register, header, offset and length."""
        packet, start, size = self._packet, number(values[3]), number(values[4])
        protocol, addresses = _PROTOCOLS[packet.protocol], packet.source.packed + packet.destination.packed
        # Only the protocol, the addresses and the ports are known. Header 1 is IP, and header 2 is TCP or
        # UDP.
        network: dict[int, Bytes] = {
            4: (*_UNKNOWN[:9], protocol, None, None, *addresses),
            6: (*_UNKNOWN[:6], protocol, None, *addresses),
        }
        ports = struct.pack("!HH", packet.source_port, packet.port)
        headers = {1: network[packet.source.version], 2: ports[:2] if packet.is_dnat else ports}
        header_bytes = headers.get(number(values[2]), ())[start : start + size]
        return self._store(values.get(1), [*header_bytes, *[None] * (size - len(header_bytes))])

    def _bitwise(self, values: Mapping[int, bytes]) -> bool:
        """Computes `source & mask ^ xor`. Attributes 1 to 5 are the source, target, length, mask and xor."""
        size = number(values[3])
        source = self._load(values[1], size)
        if source is None or number(values.get(6, b"")):  # a shift rather than a mask
            return self._store(values[2], [None] * size)
        parts = zip(source, data(values[4]), data(values[5]), strict=True)
        return self._store(values[2], [byte & mask ^ flip for byte, mask, flip in parts])

    def _compare(self, values: Mapping[int, bytes]) -> bool | None:
        """Compares a register with a constant. Attributes 1 to 3 are the register, operator and constant."""
        constant = data(values[3])
        actual = self._load(values[1], len(constant))
        return None if actual is None else bool(_COMPARISONS[number(values[2])](actual, constant))

    def _range(self, values: Mapping[int, bytes]) -> bool | None:
        """Tests a range. Attributes 1 to 4 are the register, a negation flag, and the two bounds."""
        first, last = data(values[3]), data(values[4])
        actual = self._load(values[1], len(first))
        return None if actual is None else (first <= actual <= last) != bool(number(values[2]))

    def _lookup(self, values: Mapping[int, bytes]) -> bool | None:
        """
        Looks up a register's value in a set or map.

        Attributes 1 to 3 are the set's name, the source register and, for a map, the target register. Bit 0
        of attribute 5 negates the result.
        """
        name, target = text(values[1]), values.get(3)
        key = self._load(values[2], self._table.key_bytes(name))
        if key is None:
            if target is not None and not number(target):
                self._verdict = Step("accept")  # the verdict map could return any verdict
            self._store(target, _UNKNOWN)
            return None
        element = self._table.element(name, key)
        if element and target is not None:
            return self._immediate({1: target, 2: element})
        return (element is not None) != bool(number(values.get(5, b"")) & 1)

    def _immediate(self, values: Mapping[int, bytes]) -> bool:
        """Writes the constant in attribute 2 to the register in attribute 1. Register 0 takes a verdict."""
        if number(values[1]):
            return self._store(values[1], data(values[2]))
        verdict = attributes(attributes(values[2], 0)[2], 0)
        action = _ACTIONS.get(number(verdict[1]))
        if action is not None:
            self._verdict = Step(action, chain=text(verdict.get(2, b"")))
        return action is not None

    def _store(self, register: bytes | None, value: Bytes) -> bool:
        """Writes a register. An expression without one modifies the packet instead, which is ignored."""
        if register is not None:
            start, padded = _offset(register), [*value, *[0] * (-len(value) % 4)]
            self._registers[start : start + len(padded)] = padded
        return True

    def _load(self, register: bytes, size: int) -> bytes | None:
        """Returns `size` bytes from a register, or None if any of them is unknown."""
        start = _offset(register)
        known = [byte for byte in self._registers[start : start + size] if byte is not None]
        return bytes(known) if len(known) == size else None


def _offset(register: bytes) -> int:
    """Returns a register's byte offset. Registers are numbered in units of either 16 or 4 bytes."""
    index = number(register)
    if index < _FIRST_SHORT_REGISTER:
        return index * _REGISTER_BYTES
    return _REGISTER_BYTES + 4 * (index - _FIRST_SHORT_REGISTER)
