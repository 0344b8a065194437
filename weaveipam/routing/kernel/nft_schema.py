"""
Names the netlink attributes of nftables, and encodes and decodes them. This module performs no I/O.

The names and numbers are those in `linux/netfilter/nf_tables.h`, so `RULE["chain"]` is `NFTA_RULE_CHAIN`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypeAlias

from weaveipam.routing.kernel.netlink import attributes, pack_attribute, split_attributes, string
from weaveipam.routing.kernel.rules import Action

Schema: TypeAlias = Mapping[str, tuple[int, Any]]
"""The number and type of each attribute. A type is `int`, `str`, `bytes`, a schema, or a schema in a list."""
Values: TypeAlias = Mapping[str, Any]

DATA: Schema = {"value": (1, bytes), "verdict": (2, {"code": (1, int), "chain": (2, str)})}
EXPRESSIONS: Mapping[str, Schema] = {
    "immediate": {"dreg": (1, int), "data": (2, DATA)},
    "meta": {"dreg": (1, int), "key": (2, int), "sreg": (3, int)},
    "ct": {"dreg": (1, int), "key": (2, int)},
    "fib": {"dreg": (1, int), "result": (2, int), "flags": (3, int)},
    "payload": {"dreg": (1, int), "base": (2, int), "offset": (3, int), "len": (4, int), "sreg": (5, int)}
    | {"csum_type": (6, int), "csum_offset": (7, int), "csum_flags": (8, int)},
    "bitwise": {"sreg": (1, int), "dreg": (2, int), "len": (3, int), "mask": (4, DATA), "xor": (5, DATA)},
    "cmp": {"sreg": (1, int), "op": (2, int), "data": (3, DATA)},
    "range": {"sreg": (1, int), "op": (2, int), "from_data": (3, DATA), "to_data": (4, DATA)},
    "lookup": {"set": (1, str), "sreg": (2, int), "dreg": (3, int), "flags": (5, int)},
    "dynset": {"set": (1, str), "op": (3, int), "sreg_key": (4, int)},
    "nat": {"type": (1, int), "family": (2, int), "reg_addr_min": (3, int)},
    "fwd": {"sreg_dev": (1, int)},
    "counter": {"packets": (2, bytes)},
    "match": {"name": (1, str), "rev": (2, int), "info": (3, bytes)},
    "target": {"name": (1, str)},
}
"""The schema of each expression's `data`, by the expression's name."""
_EXPRESSION: Schema = {"name": (1, str), "data": (2, bytes)}
_HOOK: Schema = {"hooknum": (1, int), "priority": (2, int), "dev": (3, str)}
_EXPIRY: Schema = {"timeout": (4, bytes), "expiration": (5, int)}
_ELEMENT: Schema = {"key": (1, DATA), "data": (2, DATA), "flags": (3, int), **_EXPIRY}
_TABLE: Schema = {"table": (1, str)}
TABLE: Schema = {**_TABLE, "flags": (2, int), "use": (3, int), "handle": (4, int)}
CHAIN: Schema = {**_TABLE, "name": (3, str), "hook": (4, _HOOK), "policy": (5, int), "type": (7, str)}
RULE: Schema = {**_TABLE, "chain": (2, str), "expressions": (4, [_EXPRESSION]), "userdata": (7, bytes)}
_KEY: Schema = {"key_type": (4, int), "key_len": (5, int), "data_type": (6, int)}
_LIMITS: Schema = {"desc": (9, {"size": (1, int)}), "timeout": (11, bytes)}
SET: Schema = {**_TABLE, **_KEY, **_LIMITS, "name": (2, str), "flags": (3, int), "id": (10, int)}
ELEMENTS: Schema = {**_TABLE, "set": (2, str), "elements": (3, [_ELEMENT])}

INET, NETDEV = 1, 5
"""The table families for both IP versions, and for the frames of single devices."""
HOOKS = {"ingress": 0, "prerouting": 0, "input": 1, "forward": 2, "output": 3}
HEADERS = ("link", "network", "transport")
"""The `base` of a payload expression, in the order of its numbers."""
META = {"protocol": 1, "mark": 3, "iif": 4, "oif": 5, "iifname": 6, "oifname": 7}
META |= {"nfproto": 15, "l4proto": 16, "pkttype": 19}
VERDICTS: Mapping[Action, int] = {"drop": 0, "accept": 1, "jump": -3, "goto": -4, "return": -5}
CMP_EQ, CMP_NEQ, CMP_LT, CMP_LTE, CMP_GT, CMP_GTE = range(6)
REG_VERDICT, NAT_DNAT = 0, 1

_NLA_F_NESTED, _LIST_ELEM = 0x8000, 1


class Object:
    """Received attributes, which are decoded on demand. A missing one is 0 or empty."""

    def __init__(self, schema: Schema, payload: bytes) -> None:
        self.payload = payload
        self._schema = schema
        self._values = attributes(payload)

    def __contains__(self, name: str) -> bool:
        return self._schema[name][0] in self._values

    def __getitem__(self, name: str) -> Any:
        number, kind = self._schema[name]
        value = self._values.get(number, b"")
        if kind is int:
            return int.from_bytes(value, signed=True)
        if isinstance(kind, type):
            return string(value) if kind is str else value
        if isinstance(kind, list):
            return [Object(kind[0], item) for _, item in split_attributes(value)]
        return Object(kind, value)


def expressions_of(rule: Object) -> list[tuple[str, Object]]:
    """Returns the name and the attributes of each expression of a rule."""
    return [(it["name"], Object(EXPRESSIONS.get(it["name"], {}), it["data"])) for it in rule["expressions"]]


def encode(schema: Schema, values: Values) -> bytes:
    """Encodes attributes. Integers get 32 bits, and an `Object` is passed on as it was received."""
    return b"".join(_encode(*schema[name], value) for name, value in values.items())


def _encode(number: int, kind: Any, value: Any) -> bytes:
    body: bytes = value
    if kind is int:
        body = value.to_bytes(4, signed=True)
    elif kind is str:
        body = value.encode(errors="surrogateescape") + b"\0"
    elif isinstance(kind, list):
        body = b"".join(_encode(_LIST_ELEM, kind[0], item) for item in value)
    elif kind is not bytes:
        body = value.payload if isinstance(value, Object) else encode(kind, value)
    flags = 0 if isinstance(kind, type) else _NLA_F_NESTED
    return pack_attribute(flags | number, body)
