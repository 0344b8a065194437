"""Whether the rules of iptables drop a packet."""

from __future__ import annotations

from ipaddress import ip_address

import pytest

from weaveipam.routing.check.firewalls import iptables_drops
from weaveipam.routing.check.verdicts import Packet
from weaveipam.routing.kernel.iptables_rules import IptablesTable
from weaveipam.routing.model import Device

PACKET = Packet(
    "forward", ip_address("10.32.0.0"), ip_address("10.32.0.255"), "tcp", 80, Device("eth0"), Device("veth12")
)


@pytest.mark.parametrize(
    ("policy", "rules", "chain"),
    [
        ("ACCEPT", [], None),
        ("DROP", [], "FORWARD"),
        ("DROP", ["FORWARD -j X", "X -s 10.32.0.0/24 -j ACCEPT"], None),
        ("DROP", ["FORWARD -j X", "X ! -s 10.32.0.0/24 -j ACCEPT"], "FORWARD"),
        ("ACCEPT", ["FORWARD -j X", "X -j REJECT --reject-with icmp-host-prohibited"], "X"),
        ("ACCEPT", ["FORWARD -j X", "X -j RETURN", "X -j DROP"], None),
        ("ACCEPT", ["FORWARD -g X", "FORWARD -j DROP"], None),
        ("ACCEPT", ["FORWARD -i eth0 -o veth+ -j DROP"], "FORWARD"),
        ("ACCEPT", ["FORWARD -i eth -j DROP", "FORWARD -p udp -j DROP"], None),
        ("DROP", ["FORWARD -p tcp -m multiport --dports 22,70:90 -j ACCEPT"], None),
        ("DROP", ["FORWARD -p tcp -m tcp ! --dport 80 -j ACCEPT", "FORWARD -j LOG"], "FORWARD"),
        ("DROP", ['FORWARD -m comment --comment "-j ACCEPT" -j DROP'], "FORWARD"),
        ("DROP", ["FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"], "FORWARD"),
        ("DROP", ["FORWARD -m mark --mark 0x4000/0x4000 -j ACCEPT"], "FORWARD"),
        # These may pass, for all that is known.
        ("DROP", ["FORWARD -m mark --mark 0x10000/0x10000 -j ACCEPT"], None),
        ("DROP", ["FORWARD -m set --match-set pods src -j ACCEPT"], None),
        ("DROP", ["FORWARD -j NFQUEUE --queue-num 1"], None),
        ("DROP", ["FORWARD -s 10.0.0.1/255.0.255.0 -j ACCEPT"], None),
        ("ACCEPT", ["FORWARD -m set ! --match-set pods src -j DROP"], None),
        ("ACCEPT", ["FORWARD -j X", "X -m limit --limit 3/min -j RETURN", "X -j DROP"], None),
        ("ACCEPT", ["FORWARD -j X", "X -j X"], None),
    ],
)
def test_the_chain_that_drops_is_named(policy: str, rules: list[str], chain: str | None) -> None:
    """The dropping chain is named only if it drops the packet for all values of the unknown fields."""
    lines = [f"-P FORWARD {policy}", "-N X", *(f"-A {rule}" for rule in rules)]

    drops = iptables_drops(IptablesTable("\n".join(lines)), "iptables", [PACKET])

    assert chain == next((drop.chain for _, drop in drops), None)


def test_a_host_without_rules_drops_nothing() -> None:
    """A host without rules, or without iptables, drops nothing."""
    assert [] == [*iptables_drops(IptablesTable(""), "iptables", [PACKET])]
