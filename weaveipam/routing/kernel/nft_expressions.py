"""
Builds the rules of our nftables tables. This module performs no I/O.

Each function returns a part of a rule, and the parts are joined with `+`. A rule ends at the first match that
fails.
"""

from __future__ import annotations

from typing import TypeAlias

from weaveipam.routing.kernel import nft_schema
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.kernel.nft_schema import Values
from weaveipam.routing.kernel.rules import CT_STATE, IP_FAMILY, MARK, Action, Field
from weaveipam.routing.model import Address

Expressions: TypeAlias = list[Values]
Value: TypeAlias = Field | bytes | Expressions
"""A field, a constant, or the expressions that load a value."""

_REG_1, _REG_2 = 1, 2
_REG32_00, _REG32_BYTES = 8, 4
"""The first four bytes of `_REG_1`. The following numbers are the following bytes."""
_DYNSET_UPDATE = 1
_FIB_RESULT_OIF, _FIB_RESULT_OIFNAME, _FIB_RESULT_ADDRTYPE = 1, 2, 3
_FIB_F_SADDR, _FIB_F_DADDR, _FIB_F_MARK, _FIB_F_IIF = 0x1, 0x2, 0x4, 0x8
_CT_STATE = 0
_CSUM_INET, _L4CSUM_PSEUDOHDR, _ICMP_CHECKSUM_OFFSET = 1, 1, 2


def _expression(name: str, **values: object) -> Expressions:
    return [{"name": name, "data": nft_schema.encode(nft_schema.EXPRESSIONS.get(name, {}), values)}]


ROUTED_DEVICE = _expression("fib", dreg=_REG_1, result=_FIB_RESULT_OIFNAME, flags=_FIB_F_DADDR | _FIB_F_MARK)
"""The name of the device to which the destination and mark are routed. Empty for local delivery."""
REVERSE_DEVICE = _expression("fib", dreg=_REG_1, result=_FIB_RESULT_OIF, flags=_FIB_F_SADDR | _FIB_F_IIF)
"""The index of the incoming device if the source is routed to that device, and otherwise 0."""
SOURCE_TYPE = _expression("fib", dreg=_REG_1, result=_FIB_RESULT_ADDRTYPE, flags=_FIB_F_SADDR)
"""The type of the route to the source, such as `RTN_LOCAL`."""
NOTRACK, COUNTER = _expression("notrack"), _expression("counter")


def counter(packets: int) -> Expressions:
    """Counts packets, starting at a number."""
    return _expression("counter", packets=packets.to_bytes(8))


def verdict(action: Action, **chain: str) -> Expressions:
    """Ends the rule. A `jump` needs the argument `chain`."""
    data = {"verdict": {"code": nft_schema.VERDICTS[action], **chain}}
    return _expression("immediate", dreg=nft_schema.REG_VERDICT, data=data)


def equals(value: Value, constant: bytes) -> Expressions:
    """Matches if a value is `constant`."""
    return _load(value) + _expression("cmp", sreg=_REG_1, op=nft_schema.CMP_EQ, data={"value": constant})


def differs(value: Value, constant: bytes) -> Expressions:
    """Matches unless a value is `constant`."""
    return _load(value) + _expression("cmp", sreg=_REG_1, op=nft_schema.CMP_NEQ, data={"value": constant})


def is_between(value: Value, first: bytes, last: bytes) -> Expressions:
    """Matches if a value is in an inclusive range."""
    if first == last:
        return equals(value, first)
    bounds = {"from_data": {"value": first}, "to_data": {"value": last}}
    return _load(value) + _expression("range", sreg=_REG_1, op=nft_schema.CMP_EQ, **bounds)


def is_in(value: Value, set_name: str) -> Expressions:
    """Matches if a value is in a set."""
    return _load(value) + _expression("lookup", set=set_name, sreg=_REG_1)


def is_pair_in(first: Field, second: Field, set_name: str) -> Expressions:
    """Matches if the concatenation of two fields is in a set."""
    loads = _load(first) + _payload(second, dreg=_REG32_00 + first.size // _REG32_BYTES)
    return is_in(loads, set_name)


def jump_by(value: Value, map_name: str) -> Expressions:
    """Ends the rule with the verdict that a map has for a value, if it has one."""
    return _load(value) + _expression("lookup", set=map_name, sreg=_REG_1, dreg=nft_schema.REG_VERDICT)


def record(set_name: str, address: Field) -> Expressions:
    """Adds the packet's mark and address to a set of `Definition.records`. Fails if the set is full."""
    update = _expression("dynset", set=set_name, op=_DYNSET_UPDATE, sreg_key=_REG_1)
    return _load(MARK) + _payload(address, dreg=_REG32_00 + 1) + update


def set_mark(value: Value) -> Expressions:
    """Overwrites the packet's mark."""
    return _load(value) + _expression("meta", key=nft_schema.META["mark"], sreg=_REG_1)


def has_version(version: int) -> Expressions:
    """Matches the packets of an IP version."""
    return equals(IP_FAMILY, bytes([FAMILIES[version]]))


def assign(field: Field, value: Value) -> Expressions:
    """Overwrites a field."""
    return _load(value) + _payload(field, sreg=_REG_1)


def assign_summed(field: Field, value: Value) -> Expressions:
    """Overwrites a field with an even offset and size, and updates the ICMPv6 checksum."""
    if field.source == "transport":
        return _load(value) + _payload(
            field, sreg=_REG_1, csum_type=_CSUM_INET, csum_offset=_ICMP_CHECKSUM_OFFSET
        )
    return _load(value) + _payload(field, sreg=_REG_1, csum_flags=_L4CSUM_PSEUDOHDR)


def swap(first: Field, second: Field) -> Expressions:
    """Exchanges the values of two fields."""
    return _payload(first, dreg=_REG_2) + assign(first, second) + _payload(second, sreg=_REG_2)


def send_on(device: Value) -> Expressions:
    """Transmits the frame on the device with this index, instead of receiving it."""
    return _load(device) + _expression("fwd", sreg_dev=_REG_1)


def dnat(address: Address) -> Expressions:
    """Translates the destination of the packet's connection."""
    nat = _expression("nat", type=nft_schema.NAT_DNAT, family=FAMILIES[address.version], reg_addr_min=_REG_1)
    return _load(address.packed) + nat


def _load(value: Value) -> Expressions:
    if isinstance(value, bytes):
        return _expression("immediate", dreg=_REG_1, data={"value": value})
    if not isinstance(value, Field):
        return value
    if value.mask:
        operands = {"len": value.size, "mask": {"value": value.mask}, "xor": {"value": value.xor}}
        return _load(value.masked(b"")) + _expression("bitwise", sreg=_REG_1, dreg=_REG_1, **operands)
    if value == CT_STATE:
        return _expression("ct", dreg=_REG_1, key=_CT_STATE)
    if value.source in nft_schema.META:
        return _expression("meta", dreg=_REG_1, key=nft_schema.META[value.source])
    return _payload(value, dreg=_REG_1)


def _payload(field: Field, **values: int) -> Expressions:
    base = nft_schema.HEADERS.index(field.source)
    return _expression("payload", base=base, offset=field.offset, len=field.size, **values)
