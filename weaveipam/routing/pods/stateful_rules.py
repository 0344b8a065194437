"""
Finds the rules of other programs that need conntrack for the tunnel's outer packets.

Those packets get no replies, so their state is always NEW, or UNTRACKED if they bypass conntrack. A firewall
that does not distinguish these two states accepts the same nodes either way, and blocks the same strangers.
A rule that is not understood counts as stateful, unless it is for another protocol or port.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping

from weaveipam.routing.kernel import rules
from weaveipam.routing.kernel.iptables import Iptables, IptablesError, in_use, legacy_tables
from weaveipam.routing.kernel.iptables_rules import list_table
from weaveipam.routing.kernel.netlink import FAMILIES, integer
from weaveipam.routing.kernel.nft_netlink import TABLES, Connection
from weaveipam.routing.kernel.nft_schema import INET
from weaveipam.routing.kernel.nftables_rules import NftTable
from weaveipam.routing.kernel.rules import Field, Match, Rule
from weaveipam.routing.model import Address

_UNRELATED = ("KUBE-", "kube-proxy", "WEAVEIPAM-", "weaveipam", "FORWARD")
"""The name prefixes of the tables and chains that are about pods and Services, rather than the tunnel."""
_NEW = rules.known_bytes({rules.CT_STATE: rules.word(rules.CT_NEW), rules.CT_STATUS: b""})
_UNTRACKED = rules.known_bytes({rules.CT_STATE: rules.word(rules.CT_UNTRACKED), rules.CT_STATUS: b""})
_NAT = rules.IPS_SRC_NAT | rules.IPS_DST_NAT


def find_stateful_chain(node: Address, port: int) -> str | None:
    """
    Returns a description of a chain that may treat untracked packets to a UDP port differently, or None.

    `node` is the tunnel's source address. NAT counts too, because it skips untracked packets.

    Raises:
        OSError, IptablesError: the rules cannot be read, or have changed while they were being read.
    """
    udp = bytes([socket.IPPROTO_UDP])
    packet = {
        rules.IP_PROTOCOL: udp,
        rules.NEXT_HEADER[node.version]: udp,
        rules.DESTINATION_PORT: port.to_bytes(2),
    }
    for read in (_nftables_rules, _legacy_rules):
        for table, chain, rule in read(node.version):
            if _is_stateful(rule, packet, node):
                return f"chain {chain} of table {table}"
    return None


def _is_stateful(rule: Rule, packet: Mapping[Field, bytes], node: Address) -> bool:
    action = rule.verdict and rule.verdict.action
    if not (action in {"snat", "dnat"} or rule.uses_connection or any(map(_needs_state, rule.matches))):
        return False
    known = rules.known_bytes(
        {**packet, rules.SOURCE[node.version]: node.packed} if action == "snat" else packet
    )
    return not rule.target.startswith("KUBE-") and all(
        match.test(known) is not False for match in rule.matches
    )


def _needs_state(match: Match) -> bool:
    """Returns whether a match may tell a new connection without NAT from an untracked packet."""
    if match.reads(rules.CT_STATE):
        return match.test(_NEW) is None or match.test(_NEW) != match.test(_UNTRACKED)
    # No test of the status matches an untracked packet. "Is translated" fails for a tracked one too.
    is_about_nat = match.fields[0].mask and not integer(match.fields[0].mask) & ~_NAT
    return match.reads(rules.CT_STATUS) and not (is_about_nat and match.test(_NEW) is False)


def _nftables_rules(version: int) -> Iterator[tuple[str, str, Rule]]:
    """Yields the rules in nftables, which include those of `iptables-nft`, with their tables and chains."""
    with Connection() as connection:
        for family in (INET, FAMILIES[version]):
            for name in [it["table"] for it in connection.dump(TABLES, family)]:
                table = NftTable(connection, family, name)
                if name == "nat":  # kube-proxy can have 100,000 rules here
                    chains = "OUTPUT", "output", "POSTROUTING", "postrouting"
                    yield from ((name, chain, rule) for chain in chains for rule in table.rules(chain))
                elif not name.startswith(_UNRELATED):
                    yield from ((name, chain, rule) for chain, rule in table.all_rules(_UNRELATED))


def _legacy_rules(version: int) -> Iterator[tuple[str, str, Rule]]:
    for iptables in set(in_use()) - {Iptables("nft")}:
        for name, *chain in (("filter",), ("mangle",), ("nat", "OUTPUT"), ("nat", "POSTROUTING")):
            if name not in legacy_tables(version):
                continue
            table = list_table(iptables, version, name, *chain)
            if not table.policies:
                raise IptablesError(f"cannot list the iptables table {name}")
            chains = (it for it in table.policies if not it.startswith(_UNRELATED))
            yield from ((name, it, rule) for it in chains for rule in table.rules(it))
