"""The commands that open a firewall. `tests/e2e/test_situations.py` runs them."""

from __future__ import annotations

from ipaddress import ip_address

import pytest

from weaveipam.routing.check.allow_rules import NODES, Drop, for_gossip
from weaveipam.routing.check.verdicts import Packet


@pytest.mark.parametrize(
    "drop",
    [Drop("iptables", "x"), Drop("iptables", "x", "ufw"), Drop("ip a", "x"), Drop("ip a", "x", "firewalld")],
)
@pytest.mark.parametrize(
    ("addresses", "network"),
    [
        ("10.0.0.1 10.0.0.2 fd00::1", "10.0.0.0/24"),
        ("10.0.0.1 10.0.3.1", "10.0.0.0/22"),
        ("fd00::1 fd00::2", "fd00::/64"),
        ("10.0.0.1 192.168.0.1", NODES),
        ("11.0.0.1 11.0.0.2", NODES),
    ],
)
def test_the_port_of_daemons_stays_closed_to_the_internet(drop: Drop, addresses: str, network: str) -> None:
    """Each rule names a private network, or leaves the choice to the operator."""
    nodes = [*map(ip_address, addresses.split())]
    commands = for_gossip(drop, Packet("input", nodes[0], nodes[1], "udp", 6783), nodes)

    assert commands.count(network) == commands.count("6783") > 0
