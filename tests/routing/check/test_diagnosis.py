"""Which facts about a host are findings."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from ipaddress import ip_address, ip_network
from typing import Any

import pytest

from weaveipam.routing.check.allow_rules import NODES, Drop
from weaveipam.routing.check.diagnosis import Facts, PathToAddress, diagnose, packets
from weaveipam.routing.check.findings import findings_of
from weaveipam.routing.kernel.routes import MAIN_TABLE, RTN_UNICAST, Route, RouteLookup
from weaveipam.routing.model import Device

POOL = ip_network("10.32.0.0/16")
UPLINK = RouteLookup(Device("eth0.7", 2), 1500, ip_address("192.0.2.1"))
OURS = RouteLookup(Device("weaveipam0", 3), 1450, route=ip_network("10.32.1.0/24"), protocol=87)
FAR = PathToAddress("b", POOL, ip_address("10.32.1.128"), OURS, ip_address("198.51.100.2"), UPLINK)
NEAR = FAR._replace(member="c", to_address=OURS._replace(device=UPLINK.device), node=ip_address("192.0.2.3"))
FOREIGN = Route(ip_network("10.32.1.0/24"), MAIN_TABLE, 3, RTN_UNICAST, 0, 0, None, ())
HEALTHY = Facts(own=UPLINK.source, port=6785, mtu=1450, protocol=87, prefixes=[POOL], paths=[FAR, NEAR])


def said(**changes: Any) -> str:
    """The findings of the healthy host after some changes, one on each line."""
    reports = diagnose(replace(HEALTHY, **changes))
    return "\n".join(f"{report.kind}: {report.detail}" for report in reports)


def routed(**changes: Any) -> dict[str, Any]:
    """The change to the healthy host that makes another route win."""
    return {"paths": [FAR._replace(to_address=OURS._replace(**changes))]}


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"strict": ["eth0.7"]},
        {"strict": ["eth0.7"], "uses_borrowed_addresses": True, "paths": [NEAR]},
        {"rp_filter_remedies": {"eth1": 2}},
        {"rp_filter_drops": 9},
        {"connections": 900, "connections_max": 1000},
        {"connections": 900, "connections_max": 0},
        {"mtu": 1500, "paths": [NEAR]},
        {"has_own_address": False, "paths": [NEAR]},
        routed(protocol=12, table=52),
        routed(protocol=3, route=ip_network("0.0.0.0/0")),
        {"runs_calico": True, "hiding_routes": [(FOREIGN, FAR)], **routed(is_blocked=True)},
        routed(protocol=2, table=255, is_local=True),
        {"paths": [FAR._replace(node=None, to_address=RouteLookup(is_blocked=True))]},
        {"drops": dict.fromkeys(packets(HEALTHY)[:1], Drop("iptables", "POLICY-OF-ONE-POD"))},
    ],
)
def test_these_hosts_are_healthy(changes: dict[str, Any]) -> None:
    """Strict filters, routes of BGP daemons and of a running Calico, and policies break nothing."""
    assert not said(**changes)


@pytest.mark.parametrize(
    ("changes", "kind", "words"),
    [
        ({"non_forwarding_devices": ["eth0.7"]}, "forwarding-off", "net.ipv4.conf.eth0/7.forwarding=1"),
        ({"strict": ["eth0.7"], "uses_borrowed_addresses": True}, "reverse-path-strict", "rp_filter=2"),
        (routed(protocol=3, table=52), "route-overridden", "ip rule add to 10.32.0.0/16 lookup main"),
        ({"hiding_routes": [(FOREIGN, FAR)]}, "route-overridden", "ip route del 10.32.1.0/24 proto 3"),
        (routed(is_blocked=True), "route-overridden", "are refused"),
        (
            {"rp_filter_remedies": {"eth1.7": 2}, "rp_filter_drops": 9},
            "reverse-path-strict",
            "eth1/7.rp_filter=2",
        ),
        ({"connections": 990, "connections_max": 1000}, "conntrack-full", "nf_conntrack_max=2000"),
        ({"mtu": 1500}, "mtu-too-large", "mtu = 1450"),
        ({"has_own_address": False}, "node-behind-nat", "--node-address 192.0.2.1"),
    ],
)
def test_each_cause_has_one_finding_with_its_command(changes: dict[str, Any], kind: str, words: str) -> None:
    """Each cause gives one finding with its command, even if several paths show it."""
    (line,) = said(**changes).splitlines()

    assert line.startswith(kind)
    assert words in line


@pytest.mark.parametrize(
    ("hook", "drop", "command"),
    [
        ("forward", Drop("inet firewalld", "x", "firewalld"), "destination address=10.32.0.0/16"),
        ("forward", Drop("iptables", "x", "ufw"), "ufw route allow from 10.32.0.0/16"),
        ("forward", Drop("iptables-legacy", "x"), "iptables-legacy -I FORWARD -s 10.32.0.0/16 -d 10.32."),
        ("input", Drop("inet firewalld", "x", "firewalld"), "port=6785 protocol=udp"),
        ("input", Drop("inet filter", "x"), f"inet filter x ip saddr {NODES} udp dport 6785 accept"),
        ("output", Drop("iptables", "x"), f"iptables -I OUTPUT -d {NODES} -p udp --dport 6785 -j ACCEPT"),
    ],
)
def test_the_command_fits_the_firewall(hook: str, drop: Drop, command: str) -> None:
    """The suggested command uses the host's firewall manager, which would undo a change made without it."""
    drops = {packet: drop for packet in packets(HEALTHY) if packet.hook == hook and not packet.is_reply}

    (line,) = said(drops=drops).splitlines()
    assert command in line


def test_no_advised_mtu_turns_ipv6_off() -> None:
    """On a path that is too narrow for IPv6 in the tunnel, the advice stops at 1280."""
    narrow: dict[str, Any] = {"paths": [FAR._replace(to_node=UPLINK._replace(mtu=1280))]}
    dual = [POOL, ip_network("fd00:32::/64")]

    assert "mtu = 1230" in said(**narrow)
    assert "mtu = 1280" in said(**narrow, prefixes=dual)
    assert not said(**narrow, prefixes=dual, mtu=1280)


def test_the_longest_command_is_not_truncated() -> None:
    """The finding contains the whole command that opens firewalld for a pool with a long IPv6 prefix."""
    facts = replace(HEALTHY, prefixes=[ip_network("fd00:1111:2222:3333:4444:5555:6666:7700/120")], paths=[])
    drop = Drop("inet firewalld", "filter_FORWARD_POLICIES", "firewalld")

    drops = {packet: drop for packet in packets(facts) if packet.hook == "forward"}

    (finding,) = findings_of(diagnose(replace(facts, drops=drops)))

    assert finding.detail.endswith("firewall-cmd --reload")


@pytest.mark.parametrize(("ports", "count"), [([6783], 1), ([6783, 7000], 0)])
def test_one_open_port_is_enough_for_a_daemon(ports: list[int], count: int) -> None:
    """One open port is enough, because a daemon behind NAT advertises another port than it listens on."""
    changes: dict[str, Any] = {"gossip_ports": ports, "peers": {NEAR.node: UPLINK}, "nodes": [NEAR.node]}
    sent = packets(replace(HEALTHY, **changes))
    closed = [packet for packet in sent if (packet.hook, packet.port) == ("input", 6783)]

    found = said(**changes, drops=dict.fromkeys(closed, Drop("iptables", "INPUT")))
    assert count == found.count("firewall-drops-gossip")


def test_a_finding_costs_no_more_in_a_large_cluster(steps: Callable[[Callable[[], object]], int]) -> None:
    """The diagnosis, which repeats often while a finding stands, does no work for each node."""

    def cost(count: int) -> int:
        nodes = frozenset(ip_address("198.18.0.1") + number for number in range(count))
        facts = replace(HEALTHY, nodes=nodes, announced={ip_address("192.0.2.200"): UPLINK.device})
        drop = Drop("iptables", "FORWARD")
        return steps(lambda: diagnose(replace(facts, drops=dict.fromkeys(packets(facts), drop))))

    assert cost(5) >= cost(5000)
