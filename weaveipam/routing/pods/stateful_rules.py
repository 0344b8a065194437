"""
Finds the rules of other programs that need conntrack for the tunnel's outer packets.

Those packets get no replies, so their state is always NEW, or UNTRACKED if they bypass conntrack. A firewall
that does not distinguish these two states accepts the same nodes either way, and blocks the same strangers.
A rule that is not understood counts as stateful, unless it is for another protocol or port.
"""

from __future__ import annotations

import re
import socket
import struct
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import ip_network
from itertools import pairwise

from weaveipam.routing.check.nftables_rules import FAMILIES, Expression, data, loads_source, number, text
from weaveipam.routing.kernel import nft_netlink as nft
from weaveipam.routing.kernel.iptables import Iptables, IptablesError, in_use, legacy_tables
from weaveipam.routing.kernel.netlink import attributes
from weaveipam.routing.model import Address

_UNRELATED = ("KUBE-", "kube-proxy", "WEAVEIPAM-", "weaveipam", "FORWARD")
"""The name prefixes of the tables and chains that are about pods and Services, rather than the tunnel."""
_STATE, _STATUS = 0, 2
"""`NFT_CT_*` keys."""
_NEW, _UNTRACKED, _XT_UNTRACKED = 0x8, 0x40, 0x100
_NAT_STATUS = 0x30
_XT_CONNTRACK = struct.Struct("=146xH2xH")
"""The options in use and the state mask in `xt_conntrack_mtinfo3`."""
_XT_STATE_OPTIONS = 0x2001
"""The options `--ctstate` and `--state`."""


def find_stateful_chain(node: Address, port: int) -> str | None:
    """
    Returns a description of a chain that may treat untracked packets to a UDP port differently, or None.

    `node` is the tunnel's source address. NAT counts too, because it skips untracked packets.

    Raises:
        OSError, IptablesError: the rules cannot be read, or have changed while they were being read.
    """
    return next(_nftables_chains(node, port), None) or next(_legacy_chains(node, port), None)


def _nftables_chains(node: Address, port: int) -> Iterator[str]:
    """Yields the stateful chains in nftables, which include those of `iptables-nft`."""
    with nft.Connection() as connection:
        for family, values in [*connection.request(nft.GET_TABLE, 0, {}, nft.DUMP)]:
            table = text(values[1])
            if family not in {nft.INET, FAMILIES[node.version]} or table.startswith(_UNRELATED):
                continue
            scopes = [{1: table}]
            if table == "nat":  # kube-proxy can have 100,000 rules here
                scopes = [{1: table, 2: name} for name in ("OUTPUT", "output", "POSTROUTING", "postrouting")]
            dumps = (connection.request(nft.GET_RULE, family, scope, nft.DUMP) for scope in scopes)
            for rule in (rule for dump in dumps for _, rule in dump):
                if not (chain := text(rule[2])).startswith(_UNRELATED):
                    parts = nft.items(rule.get(4, b""))
                    expressions = [Expression(text(it[1]), attributes(it.get(2, b""), 0)) for it in parts]
                    if _is_stateful(expressions, node, port, partial(_look_up_state, family, table)):
                        yield f"chain {chain} of table {table}"


def _look_up_state(family: int, table: str, name: str, state: int) -> bytes | None:
    """Returns the value of a state in a map, an empty value for a set, or None if the state is absent."""
    query: nft.Attributes = {1: table, 2: name, 3: [{1: {1: state.to_bytes(4, sys.byteorder)}}]}
    with suppress(FileNotFoundError), nft.Connection() as connection:
        ((_, values),) = connection.request(nft.GET_ELEMENT, family, query)
        return next(nft.items(values[3])).get(2, b"")
    return None


def _is_stateful(
    rule: Sequence[Expression], node: Address, port: int, look_up: Callable[[str, int], bytes | None]
) -> bool:
    padded = [*rule, Expression("", {}), Expression("", {})]
    if any(_is_unrelated(*pair, port) for pair in pairwise(padded)):
        return False
    if any(map(_is_snat, rule)):
        return not any(_excludes_source(padded[start:], node) for start in range(len(rule)))
    return any(_needs_conntrack(padded[start:], look_up) for start in range(len(rule)))


def _is_snat(expression: Expression) -> bool:
    name, values = expression
    if name == "target":
        return text(values[1]) in {"MASQUERADE", "SNAT"}
    return name == "masq" or (name == "nat" and number(values[1]) == 0)


def _excludes_source(rest: Sequence[Expression], node: Address) -> bool:
    """Returns whether the expressions begin by requiring a source prefix that lacks `node`."""
    first, second, third = rest[:3]
    is_masked = second.name == "bitwise"
    comparison = third if is_masked else second
    if not loads_source(first, node.version) or comparison.name != "cmp" or number(comparison.values[2]):
        return False
    prefix = data(comparison.values[3])
    mask = int.from_bytes(data(second.values[4])) if is_masked else -1
    return int.from_bytes(node.packed[: len(prefix)]) & mask != int.from_bytes(prefix)


def _is_unrelated(first: Expression, second: Expression, port: int) -> bool:
    """Returns whether adjacent expressions select another protocol or port, or call kube-proxy."""
    if first.name == "immediate":
        verdict = attributes(attributes(first.values[2], 0).get(2, b""), 0)
        return text(verdict.get(2, b"")).startswith("KUBE-")
    if second.name != "cmp" or number(second.values[2]):  # not a test for equality
        return False
    constant = int.from_bytes(data(second.values[3]))
    match first.name, *(number(first.values.get(key, b"")) for key in (2, 3, 4)):
        case ("meta", 16, _, _) | ("payload", 1, 9, 1):  # meta l4proto, ip protocol
            return constant != socket.IPPROTO_UDP
        case ("payload", 2, 2, 2):  # th dport
            return constant != port
    return False


def _needs_conntrack(rest: Sequence[Expression], look_up: Callable[[str, int], bytes | None]) -> bool:
    """Returns whether the first expression, as the next two use its value, tells NEW from UNTRACKED."""
    first, second, third = rest[:3]
    if first.name in {"match", "target"}:
        return _extension_needs_conntrack(first.values)
    if first.name != "ct":
        return first.name == "nat" and number(first.values[1]) == 1  # dnat
    key = number(first.values[2])
    if key == _STATE and second.name == "lookup":
        name = text(second.values[1])
        return look_up(name, _NEW) != look_up(name, _UNTRACKED)
    if key not in {_STATE, _STATUS} or second.name != "bitwise" or not second.values.get(4):
        return True
    mask = int.from_bytes(data(second.values[4]), sys.byteorder)
    if key == _STATUS:
        # No test of the status matches an untracked packet. "Is translated" fails for a tracked one too.
        is_any_set = third.name == "cmp" and number(third.values[2]) == 1 and not any(data(third.values[3]))
        return bool(mask & ~_NAT_STATUS) or not is_any_set
    return bool(mask & _NEW) != bool(mask & _UNTRACKED)


def _extension_needs_conntrack(values: Mapping[int, bytes]) -> bool:
    """Judges an iptables extension, whose attributes are its name, revision and options."""
    name = text(values[1])
    if name == "conntrack" and number(values[2]) > 1:
        options, mask = _XT_CONNTRACK.unpack_from(values[3])
        return bool(options & ~_XT_STATE_OPTIONS) or bool(mask & _NEW) != bool(mask & _XT_UNTRACKED)
    return name.lower().startswith("conn") or name in {"state", "DNAT"}


def _legacy_chains(node: Address, port: int) -> Iterator[str]:
    """Yields the stateful chains of `iptables-legacy`."""
    for iptables in in_use():
        if iptables == Iptables("nft"):
            continue
        for table, *chain in (("filter",), ("mangle",), ("nat", "OUTPUT"), ("nat", "POSTROUTING")):
            if table not in legacy_tables(node.version):
                continue
            listing = iptables.run(node.version, ["-t", table, "-S", *chain])
            if listing is None:
                raise IptablesError(f"cannot list the iptables table {table}")
            for name, rule in re.findall(r"^-A (\S+)( .*)", listing, re.MULTILINE):
                if not name.startswith(_UNRELATED) and _is_stateful_text(rule, node, port):
                    yield f"chain {name} of table {table}"


def _is_stateful_text(rule: str, node: Address, port: int) -> bool:
    rule = re.sub(r'"(\\.|[^"\\])*"', "", rule)  # comments
    if re.search(rf"(?<!!) (-p (?!udp|17)|--dport (?!{port} )\d+ |-j KUBE-)", rule):
        return False
    if re.search(" -j (MASQUERADE|SNAT)", rule):
        return all(node in ip_network(source) for source in re.findall(r"(?<!!) -s (\S+/\d+) ", rule))
    states = re.findall(r" --(?:ct)?state (\S+)", rule)
    return any(("NEW" in names) != ("UNTRACKED" in names) for names in states) or bool(
        re.search(r" (--ct(?!state)|-m conn(?!track)|-j CONN|-j DNAT)", rule)
    )
