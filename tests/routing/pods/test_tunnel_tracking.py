"""Whether a real kernel tracks the tunnel's outer packets, beside various firewalls."""

from __future__ import annotations

import io
import shutil
import socket
import subprocess
from dataclasses import replace
from ipaddress import ip_address

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from simulations.testbeds.waiting import wait_until
from support.patience import PATIENCE_S
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.pods.stateful_rules import find_stateful_chain
from weaveipam.routing.pods.tunnel import TunnelPlan
from weaveipam.routing.pods.tunnel_filter import LEASE_S, NONCE_BYTES, FilterPlan, TunnelFilter
from weaveipam.routing.pods.tunnel_tracking import TunnelTracking
from weaveipam.system.log import PlainLog

MISSING = [name for name in ("nft", "conntrack", "iptables-nft", "iptables-legacy") if not shutil.which(name)]
pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}"),
]

TUNNEL = TunnelPlan(node=ip_address("172.30.0.1"), mtu=1450, vni=87, port=6785)
VXLAN = bytes([8, 0, 0, 0, 0, 0, 87, 0])
FIREWALL = "nft 'table inet wall { chain in { type filter hook input priority 0; ct state invalid drop; }; }'"
IPTABLES = {
    "-A INPUT -p udp --dport 6785 -m conntrack --ctstate NEW -j ACCEPT": True,
    "-A INPUT ! -s 172.30.0.0/24 -m state --state NEW -j DROP": True,
    "-A OUTPUT ! -p tcp -m conntrack --ctstate UNTRACKED -j DROP": True,
    "-A INPUT -m conntrack --ctorigdstport 6785 -j ACCEPT": True,
    "-t mangle -A OUTPUT -j CONNMARK --restore-mark": True,
    "-t nat -A OUTPUT -d 172.30.0.2 -j DNAT --to 172.30.1.2": True,
    "-t nat -A POSTROUTING -o wg0 -j MASQUERADE": True,
    "-t nat -A POSTROUTING -s 172.16.0.0/12 -j SNAT --to 192.0.2.1": True,
    "-t nat -A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE": False,
    "-A INPUT -m conntrack --ctstate NEW,UNTRACKED -j ACCEPT": False,
    "-A INPUT -m state --state ESTABLISHED,RELATED -j ACCEPT": False,
    "-A INPUT -p tcp -m conntrack --ctstate NEW -j ACCEPT": False,
    "-A INPUT -m conntrack --ctstate NEW -j KUBE-SERVICES": False,
}
NFTABLES = {
    "udp dport 6785 ct state new accept": True,
    "ct state vmap { new : accept, untracked : drop }": True,
    "ct mark 1 accept": True,
    "ct status ! dnat drop": True,
    "udp dport 53 ct state new accept": False,
    "udp dport 6785 ct state { new, untracked } accept": False,
    "ct state vmap { established : accept, invalid : drop }": False,
    "ct status dnat accept": False,
}


def run(host: str, command: str) -> str:
    """Returns the output of a shell command on a host."""
    return within(host, lambda: subprocess.check_output(["sh", "-ec", command], text=True))


class Process:
    """The parts of a new process that maintain the exemption. Its filter admits the neighbour."""

    def __init__(self, mode: str = "auto", lease_s: float = LEASE_S) -> None:
        self._tracking = TunnelTracking(mode, PlainLog("json", Level.INFO, io.StringIO()))
        self._filter = TunnelFilter(lease_s)

    def reconcile(self, tunnel: TunnelPlan, now: float) -> None:
        self._tracking.update(tunnel)
        self._filter.read_sightings()
        plan = FilterPlan(tunnel, b"n" * NONCE_BYTES, self._tracking.exemption)
        self._filter.apply(plan, frozenset({tunnel.node + 1}), now)


def entries(host: str, peer: str, tunnel: TunnelPlan = TUNNEL, payload: bytes = VXLAN) -> int:
    """Sends a packet to the tunnel's port in each direction, and counts the host's new conntrack entries."""
    family = FAMILIES[tunnel.node.version]
    run(host, "conntrack -F")
    for sender, receiver, address in ((host, peer, tunnel.node + 1), (peer, host, tunnel.node)):
        with (
            within(sender, lambda: socket.socket(family, socket.SOCK_DGRAM)) as client,
            within(receiver, lambda: socket.socket(family, socket.SOCK_DGRAM)) as server,
        ):
            server.bind(("", tunnel.port))
            server.settimeout(PATIENCE_S)
            client.sendto(payload, (str(address), tunnel.port))
            assert server.recv(64) == payload
    return len(run(host, f"conntrack -L -f ipv{tunnel.node.version} -p udp").splitlines())


@pytest.fixture
def peer(segments: Segments, host: str) -> str:
    """A neighbour of the host, whose own firewall uses conntrack."""
    run(host, FIREWALL)
    return segments.add("two", 0, 2)


@pytest.mark.parametrize("node", ["172.30.0.1", "fd30::1"])
def test_the_exemption_follows_the_firewall(host: str, peer: str, node: str) -> None:
    """Only VXLAN packets are exempt, also after a reload, until a rule needs their state."""
    tunnel, process = replace(TUNNEL, node=ip_address(node)), Process()
    for change, expected in (
        ("true", 0),
        (f"nft list ruleset | nft -c -f -; nft flush ruleset; {FIREWALL}", 0),
        ("nft add rule inet wall in udp dport 6785 ct state != new drop", 2),
    ):
        run(host, change)
        within(host, lambda: process.reconcile(tunnel, 0))
        assert entries(host, peer, tunnel) == expected
        assert entries(host, peer, tunnel, b"a DNS response") == 2


def test_the_setting_overrides_the_judgement(host: str, peer: str) -> None:
    """A node behind NAT is tracked unless the setting is `never`, and `always` removes the exemption."""
    behind_nat = replace(TUNNEL, advertised_address=ip_address("192.0.2.1"))
    within(host, lambda: Process().reconcile(behind_nat, 0))
    assert entries(host, peer) == 2
    within(host, lambda: Process("never").reconcile(behind_nat, 0))
    assert entries(host, peer) == 0
    within(host, lambda: Process("always").reconcile(TUNNEL, 0))
    assert entries(host, peer) == 2


def test_the_exemption_expires_unless_it_is_renewed(host: str, peer: str) -> None:
    """The exemption has no effect once no process maintains it, and is back when the lease is renewed."""
    process = Process(lease_s=3)
    within(host, lambda: process.reconcile(TUNNEL, 0))
    wait_until(lambda: entries(host, peer) == 2)

    within(host, lambda: process.reconcile(TUNNEL, 2))
    assert entries(host, peer) == 0


@pytest.mark.parametrize("program", ["iptables-nft", "iptables-legacy"])
def test_stateful_iptables_rules(host: str, program: str) -> None:
    """A rule counts if the exemption could block a node, or admit a stranger."""
    run(host, f"{program} -N KUBE-SERVICES")
    for rule, expected in IPTABLES.items():
        run(host, f"{program} {rule}")
        assert bool(within(host, lambda: find_stateful_chain(TUNNEL.node, 6785))) == expected, rule
        run(host, f"{program} {rule.replace('-A ', '-D ')}")


def test_stateful_nftables_rules(host: str) -> None:
    """States are recognized in masks, sets and verdict maps."""
    run(host, FIREWALL)
    for rule, expected in NFTABLES.items():
        run(host, f"nft 'flush table inet wall; add rule inet wall in {rule}'")
        assert bool(within(host, lambda: find_stateful_chain(TUNNEL.node, 6785))) == expected, rule
