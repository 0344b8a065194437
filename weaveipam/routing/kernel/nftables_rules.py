"""
Decodes other programs' nftables rules, which include those of `iptables-nft`.

Chains are read on demand, and set elements are looked up individually, so the size of kube-proxy's ruleset
does not matter. Reading raises OSError if the kernel has no nftables, or if the rules change meanwhile.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Iterator
from contextlib import suppress
from functools import cache, partial

from weaveipam.routing.kernel import nft_schema, rules
from weaveipam.routing.kernel.iptables_rules import state_match, target_verdict
from weaveipam.routing.kernel.netlink import FAMILIES, string
from weaveipam.routing.kernel.nft_netlink import RULES, SET_ELEMENTS, SETS, Connection, read_elements
from weaveipam.routing.kernel.nft_schema import Object, expressions_of
from weaveipam.routing.kernel.rules import Field, Match, Rule, Verdict

_ACTIONS = {code: action for action, code in nft_schema.VERDICTS.items()}
_META_FIELDS = (rules.ETHER_PROTOCOL, rules.IP_FAMILY, rules.IP_PROTOCOL, rules.MARK)
_DEVICE_FIELDS = (rules.IN_INDEX, rules.OUT_INDEX, rules.IN_NAME, rules.OUT_NAME)
_META = {nft_schema.META[field.source]: field for field in _META_FIELDS + _DEVICE_FIELDS}
_CT = {0: rules.CT_STATE, 2: rules.CT_STATUS}
_UNKNOWN = Field("")
_WITHOUT_EFFECT = frozenset({"counter", "log", "notrack", "flow_offload"})
_CONDITIONS = frozenset({"limit", "quota", "dynset", "connlimit", "objref", "last"})
"""Expressions that may or may not match, depending on state that is not modelled here."""
_LOADS = frozenset({"rt", "exthdr", "hash", "numgen", "socket", "xfrm", "byteorder", "osf"})
"""Expressions that load values that are not modelled here."""
_REG32_00 = 8
"""The number of the first 4-byte register. Lower numbers refer to 16-byte registers, which overlap them."""
_XT_CONNTRACK = struct.Struct("=146xHHH")
"""The options in use, the negated options, and the states in `xt_conntrack_mtinfo3`."""
_XT_STATE_OPTIONS = 0x2001
_XT_STATES = {
    "INVALID": 1,
    "ESTABLISHED": 2,
    "RELATED": 4,
    "NEW": 8,
    "SNAT": 64,
    "DNAT": 128,
    "UNTRACKED": 256,
}


class NftTable:
    """A table, with a cache of what has been read. It can be used while `connection` is open."""

    def __init__(self, connection: Connection, family: int, name: str) -> None:
        self.family = family
        self.name = name
        self.get = partial(connection.get, family=family, table=name)
        self._connection = connection
        self._rules: dict[str, list[Rule]] = {}
        self.set_named = cache(partial(_NftSet, self))

    def rules(self, chain: str) -> list[Rule]:
        if chain not in self._rules:
            self._rules[chain] = [_Decoder(self).decode(rule) for rule in self._dump(chain=chain)]
        return self._rules[chain]

    def all_rules(self, skipped: tuple[str, ...] = ()) -> Iterator[tuple[str, Rule]]:
        """Yields each rule with its chain, unless the chain's name starts with one of `skipped`."""
        return (
            (it["chain"], _Decoder(self).decode(it))
            for it in self._dump()
            if not it["chain"].startswith(skipped)
        )

    def _dump(self, **values: str) -> list[Object]:
        return [*self._connection.dump(RULES, self.family, table=self.name, **values)]


def nftables_chain(version: int, table: str, chain: str) -> list[Rule]:
    """Returns the rules of a chain in an `ip` or `ip6` table. Their sets cannot be read."""
    with Connection() as connection:
        return NftTable(connection, FAMILIES[version], table).rules(chain)


def mapped_chains(version: int, table: str, name: str) -> Iterator[str]:
    """Yields the chains that a verdict map in an `ip` or `ip6` table calls."""
    return (element["data"]["verdict"]["chain"] for element in read_elements(FAMILIES[version], table, name))


class _NftSet:
    def __init__(self, table: NftTable, name: str) -> None:
        self._table = table
        self._name = name
        self.key_size: int = table.get(SETS, name=name)["key_len"]

    def __iter__(self) -> Iterator[bytes]:
        return (it["key"]["value"] for it in read_elements(self._table.family, self._table.name, self._name))

    def look_up(self, key: bytes) -> Verdict | bool:
        with suppress(FileNotFoundError):
            (element,) = self._table.get(SET_ELEMENTS, set=self._name, elements=[{"key": {"value": key}}])[
                "elements"
            ]
            return "verdict" not in element["data"] or _verdict(element) or False
        return False


def _verdict(values: Object) -> Verdict | None:
    verdict = values["data"]["verdict"]
    return Verdict(_ACTIONS[verdict["code"]], verdict["chain"]) if verdict["code"] in _ACTIONS else None


def _comment_in(userdata: bytes) -> str:
    """Returns the comment in a rule's user data, whose entries have one byte each for type and length."""
    while len(userdata) > 1:
        kind, end = userdata[0], 2 + userdata[1]
        if kind == 0:  # NFTNL_UDATA_RULE_COMMENT
            return string(userdata[2:end])
        userdata = userdata[end:]
    return ""


class _Decoder:
    """Decodes one rule, whose expressions load fields into registers, and compare those."""

    def __init__(self, table: NftTable) -> None:
        self._table = table
        self._rule = Rule([])
        self._registers: dict[int, Field] = {}
        """The loaded fields, by their position in units of 4 bytes."""

    def decode(self, rule: Object) -> Rule:
        self._rule.comment = _comment_in(rule["userdata"])
        for name, values in expressions_of(rule):
            if name == "immediate" and values["dreg"] == nft_schema.REG_VERDICT:
                self._rule.verdict = _verdict(values)
            elif name in {"meta", "ct", "payload", "bitwise", "fib", "immediate"}:
                self._assign(name, values)
            elif name in {"cmp", "range", "lookup", "match", *_CONDITIONS}:
                self._rule.matches.append(self._match(name, values))
            elif name in _LOADS:
                self._registers.clear()
            elif name not in _WITHOUT_EFFECT:
                self._rule.verdict = self._statement(name, values)
        return self._rule

    def _assign(self, name: str, values: Object) -> None:
        field = Field(name)
        if name == "meta":
            field = _META.get(values["key"], _UNKNOWN)
        elif name == "ct":
            field = _CT.get(values["key"], _UNKNOWN)
            self._rule.uses_connection |= field == _UNKNOWN
        elif name == "payload" and values["base"] < len(nft_schema.HEADERS):
            field = Field(nft_schema.HEADERS[values["base"]], values["len"], values["offset"])
        elif name == "bitwise" and "mask" in values and not (source := self._fields(values, 1)[0]).mask:
            field = source._replace(mask=values["mask"]["value"], xor=values["xor"]["value"])
        if "dreg" in values:
            self._registers[_position(values["dreg"])] = field

    def _fields(self, values: Object, size: int) -> tuple[Field, ...]:
        """Returns the fields in the first `size` bytes from an expression's source register."""
        fields = []
        position = start = _position(values["sreg"])
        while 4 * (position - start) < size:
            fields.append(self._registers.get(position, _UNKNOWN))
            position += math.ceil(fields[-1].size / 4)
        return tuple(fields)

    def _match(self, name: str, values: Object) -> Match:
        if name == "lookup":
            keys = self._table.set_named(values["set"])
            if "dreg" in values and values["dreg"] == nft_schema.REG_VERDICT:
                self._rule.verdict = Verdict("accept")  # for a key that is unknown
            match = Match(self._fields(values, keys.key_size), keys.key_size, (), bool(values["flags"]), keys)
            self._registers.pop(_position(values["dreg"]), None)
            return match
        if name == "range":
            low, high = values["from_data"]["value"], values["to_data"]["value"]
        elif name == "cmp":
            low = high = values["data"]["value"]
            if values["op"] in {nft_schema.CMP_LTE, nft_schema.CMP_GT}:
                low = bytes(len(high))
            elif values["op"] in {nft_schema.CMP_GTE, nft_schema.CMP_LT}:
                high = b"\xff" * len(low)
        else:
            return self._extension(values) if name == "match" else Match()
        is_negated = values["op"] in {nft_schema.CMP_NEQ, nft_schema.CMP_LT, nft_schema.CMP_GT}
        return Match(self._fields(values, len(low)), len(low), [(low, high)], is_negated)

    def _extension(self, values: Object) -> Match:
        """Decodes a match extension of iptables."""
        if values["name"] == "conntrack" and values["rev"] > 1:
            options, negated, states = _XT_CONNTRACK.unpack_from(values["info"])
            if not options & ~_XT_STATE_OPTIONS:
                return state_match(
                    [it for it, bit in _XT_STATES.items() if states & bit], is_negated=bool(negated)
                )
        self._rule.uses_connection |= values["name"].startswith("conn") or values["name"] == "state"
        return Match()

    def _statement(self, name: str, values: Object) -> Verdict | None:
        if name == "target":
            self._rule.uses_connection |= values["name"].startswith("CONN")
            verdict = target_verdict(values["name"])
            return Verdict("accept") if verdict and verdict.chain else verdict
        if name in {"nat", "masq"}:
            return Verdict("dnat" if name == "nat" and values["type"] == nft_schema.NAT_DNAT else "snat")
        return Verdict("drop" if name == "reject" else "accept")


def _position(register: int) -> int:
    return 4 * register if register < _REG32_00 else 4 + register - _REG32_00
