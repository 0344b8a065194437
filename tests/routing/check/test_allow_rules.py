"""The commands that open a firewall. `tests/e2e/test_situations.py` runs them."""

from __future__ import annotations

import re
from ipaddress import ip_address

import pytest

from weaveipam.routing.check.allow_rules import (
    CLIENTS,
    NODES,
    Drop,
    for_nodes,
    for_pods,
    for_service_port,
    for_services,
)
from weaveipam.routing.check.verdicts import Packet


@pytest.mark.parametrize(
    "drop",
    [Drop("iptables", "x"), Drop("iptables", "x", "ufw"), Drop("ip a", "x"), Drop("ip a", "x", "firewalld")],
)
def test_no_rule_admits_strangers(drop: Drop) -> None:
    """Each rule is limited to pods, or to a network that the operator chooses."""
    packet = Packet("input", ip_address("10.0.0.1"), ip_address("10.0.0.2"), "udp", 6783)
    for peers, command in (
        (NODES, for_nodes(drop, packet, "udp", "tcp")),
        (NODES, for_nodes(drop, packet._replace(hook="output"), "udp")),
        (NODES, for_pods(drop, 4, [(NODES, "10.32.0.0/16")])),
        (CLIENTS, for_services(drop, packet.destination)),
        (CLIENTS, for_service_port(drop, packet)),
    ):
        assert command.count(peers) == sum(map(command.lower().count, ("accept", "allow"))) > 0


def test_firewalld_gets_one_kind_of_change_per_call() -> None:
    """No call of firewall-cmd combines different `--add` options, because they are mutually exclusive."""
    command = for_pods(Drop("inet firewalld", "x", "firewalld"), 4, [(NODES, "10.32.0.0/16")])

    kinds = [set(re.findall(r"--add-([a-z-]+)", call)) for call in command.split("firewall-cmd")]
    assert [{"source"}, {"ingress-zone"}, {"egress-zone"}, {"rich-rule"}] == [*filter(None, kinds)]
