"""The facts that are read from a real kernel lead to the right findings."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from ipaddress import ip_address
from typing import Any

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from weaveipam.config.routes import RoutesConfig
from weaveipam.routing.check.allow_rules import CLIENTS
from weaveipam.routing.check.diagnosis import diagnose, packets
from weaveipam.routing.check.facts import read_facts
from weaveipam.routing.check.firewalls import Nftables, read_drops
from weaveipam.routing.kernel.addresses import SERVICE_METRIC
from weaveipam.routing.model import Port, Prefix
from weaveipam.routing.pods.owners import read
from weaveipam.routing.services.choice import Choice

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
]

RESPONSE: Any = {
    "version": "1",
    "name": "a",
    "state": "ready",
    "ready": True,
    "known": True,
    "unrouted": {},
    "pools": [
        {
            "name": "pods",
            "ranges": [{"range": "10.32.0.0/16"}, {"range": "fd00:32::/64"}],
            "reserve": ["10.32.2.224/27"],
        }
    ],
    "members": [
        {"name": "a", "host": "172.30.0.1", "owned": ["10.32.0.0/24"], "lent": ["10.32.1.7"]},
        {"name": "b", "host": "172.30.0.2", "owned": ["10.32.1.0/24"], "lent": []},
        {"name": "c", "host": "172.30.1.1", "owned": ["10.32.2.0/24", "fd00:32::/96"], "lent": []},
    ],
}
VIEW = read(RESPONSE)
HEALTHY = """
    ip link add weaveipam0 mtu 1450 up type vxlan id 87 dstport 6785
    sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=2 net.ipv4.conf.eth0.rp_filter=1
    ip route add unreachable 10.32.0.0/24 proto 87 metric 2087
    ip route add 10.32.1.0/24 via 172.30.0.2 proto 87 metric 2087
    ip route add 10.32.2.0/24 dev weaveipam0 proto 87 metric 2087
    ip route add fd00:32::/96 dev weaveipam0 proto 87 metric 2087
"""
IPVS = "ip link add kube-ipvs0 type bridge; ip address add 172.30.0.200/32 dev kube-ipvs0"
ANNOUNCE = f"ip address add 172.30.0.200/32 metric {SERVICE_METRIC} valid_lft 600 preferred_lft 0 dev"
STRICT_IPVS = f"{IPVS}; {ANNOUNCE} eth0; sysctl -qw net.ipv4.conf.all.arp_ignore=1"
NO_INPUT = "iptables -A INPUT -p tcp -m conntrack --ctstate NEW -j DROP"
OFFICE = "198.51.100.64/26"
OPEN_FORWARD = f"iptables -A FORWARD -m conntrack --ctorigsrc {CLIENTS} --ctorigdst 172.30.0.200 -j ACCEPT"
NFT_INSERT = "nft insert rule ip host pass"
NFT_OPEN = f"{NFT_INSERT} ct original ip saddr {CLIENTS} ct original ip daddr 172.30.0.200 accept"
OPEN_INPUT = f"iptables -I INPUT -s {CLIENTS} -d 172.30.0.200 -p tcp --dport 80 -j ACCEPT"
WEB = Choice(
    ip_address("172.30.0.200"),
    "a/web",
    mode="local",
    here=True,
    device="eth0",
    ports=frozenset({Port("tcp", 80)}),
)
FAR = WEB._replace(address=ip_address("172.30.0.201"), mode="remote")
POD_SOURCES = "iptables -P FORWARD DROP; iptables -A FORWARD -s 10.32.0.0/16 -j ACCEPT"
NODE_SOURCES = "iptables -A FORWARD -s 172.30.0.2 -j ACCEPT"
NFT_POD_SOURCES = (
    "nft 'table ip host { chain pass { type filter hook forward priority 0; policy drop; "
    "ip saddr { 10.32.0.0/16, 172.30.0.2 } accept; }; }'"
)
CLOSED, NFT_CLOSED = f"{ANNOUNCE} eth0; {POD_SOURCES}; {NODE_SOURCES}", f"{ANNOUNCE} eth0; {NFT_POD_SOURCES}"


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("true", ""),
        (IPVS, "ipvs-without-strict-arp: strictARP"),
        (f"{ANNOUNCE} eth0", ""),
        (f"{IPVS}; {ANNOUNCE} eth0", "ipvs-without-strict-arp: strictARP"),
        (STRICT_IPVS, ""),
        (IPVS.replace(".200", ".201"), ""),
        (f"{ANNOUNCE} eth0; {NO_INPUT}", ""),
        (f"{STRICT_IPVS}; {NO_INPUT}", f"firewall-drops-services: {OPEN_INPUT}"),
        (f"{STRICT_IPVS}; {NO_INPUT}; {OPEN_INPUT}", ""),
        (f"{STRICT_IPVS}; {NFT_POD_SOURCES}", ""),
        ("sysctl -qw net.ipv4.conf.all.rp_filter=0", "reverse-path-strict: eth0"),
        ("sysctl -qw net.ipv4.conf.weaveipam0.forwarding=0", "forwarding-off: weaveipam0"),
        ("ip route add 10.32.2.0/24 dev eth0", "route-overridden: ip route del 10.32.2.0/24 proto 3"),
        ("ip rule add to 10.0.0.0/8 blackhole", "route-overridden: are refused"),
        ("ip -6 rule add table 51820; ip -6 route add ::/0 dev eth0 table 51820", "route-overridden: 51820"),
        ("ip route add 172.30.1.0/24 via 172.30.0.254 mtu 1400", "mtu-too-large: mtu = 1350"),
        ("ip6tables -P FORWARD DROP", "firewall-drops-pods: ip6tables -A FORWARD"),
        ("ip6tables -A INPUT -p tcp -j DROP", "firewall-drops-pods: ip6tables -I INPUT -i veth+"),
        ("iptables -A OUTPUT -p udp -j REJECT", "firewall-drops-tunnel: iptables -I OUTPUT"),
        (NFT_POD_SOURCES, ""),
        (NFT_CLOSED, f"firewall-drops-services: {NFT_OPEN}"),
        (f"{NFT_CLOSED}; {NFT_OPEN}", ""),
        (f"{NFT_CLOSED}; {NFT_INSERT} ip saddr {OFFICE} ct status dnat accept", ""),
        (f"{NFT_CLOSED}; {NFT_INSERT} ip saddr 198.51.100.0/24 accept", ""),
        (f"{NFT_CLOSED}; {NFT_INSERT} ip saddr 198.51.100.7-198.51.100.9 accept", ""),
        (f"{NFT_CLOSED}; {NFT_INSERT} ip saddr {{ 10.32.0.0/16, {OFFICE} }} accept", ""),
        (f"{NFT_CLOSED}; {NFT_INSERT} ip protocol . ip saddr {{ tcp . {OFFICE} }} accept", ""),
        (f"{NFT_CLOSED}; {NFT_INSERT} ip saddr {OFFICE} drop", "firewall-drops-services: nft"),
        (f"{NFT_CLOSED}; nft insert rule ip host pass ct status dnat accept", ""),
        (f"{NFT_CLOSED}; nft insert rule ip host pass tcp dport 443 accept", ""),
        (f"{NFT_CLOSED}; nft insert rule ip host pass ip saddr 172.30.0.0/24 accept", ""),
        (CLOSED, f"firewall-drops-services: {OPEN_FORWARD}"),
        (f"{CLOSED}; {OPEN_FORWARD}", ""),
        (f"{CLOSED}; iptables -A FORWARD -s {OFFICE} -j ACCEPT", ""),
        (f"{CLOSED}; iptables -A FORWARD -m conntrack --ctstate DNAT -j ACCEPT", ""),
        (f"{CLOSED}; iptables -A FORWARD -p tcp --dport 443 -j ACCEPT", ""),
    ],
)
def test_each_change_of_a_host_has_its_finding(change: str, expected: str) -> None:
    """Each change to a host gives the finding whose kind and words are in `expected`."""
    assert_finding(change, expected, VIEW.pools[0].prefixes)


VIA_B = "via 172.30.0.2"


@pytest.mark.parametrize(
    ("route", "words"),
    [
        (f"10.32.2.64/26 {VIA_B} proto 80", "ip route del 10.32.2.64/26 proto 80"),
        (f"10.32.2.64/26 {VIA_B} proto bird", "ip route del 10.32.2.64/26 proto 12"),
        (f"10.32.2.9 {VIA_B} proto 80", "10.32.2.9/32"),
        ("blackhole 10.32.2.64/26 proto bird", "on c are refused"),
        ("unreachable 10.32.2.64/26", "on c are refused"),
        ("fd00:32::40/122 dev eth0 proto 80", "ip -6 route del fd00:32::40/122 proto 80"),
        ("10.32.2.0/26 dev eth0; ip route add 10.32.2.0/27 dev weaveipam0 proto 87", "10.32.2.0/26"),
        ("10.32.2.64/26 dev eth0 table 52; ip rule add table 52", "table 52"),
        ("10.32.2.64/26 dev eth0 table 52", ""),  # no rule selects the table
        ("10.32.2.0/24 dev eth0 metric 3000", ""),
        ("10.32.0.0/16 dev eth0", ""),  # our routes are longer
        ("blackhole 10.32.0.64/26 proto 80", ""),  # local pods have longer routes
        ("10.32.2.128 dev eth0", ""),  # a local pod with a borrowed address
        (f"10.32.1.64/26 {VIA_B} proto bird", ""),  # the owner
        ("10.32.2.64/26 via 172.30.0.99 proto bird", ""),  # a router
        (f"10.32.2.224/27 {VIA_B} proto 80", ""),  # reserved by an import
        (f"10.244.2.0/26 {VIA_B} proto 80", ""),  # the old network of a live migration
    ],
)
def test_foreign_routes(route: str, words: str) -> None:
    """A foreign route is named if it hides any part of another node's ranges, and not otherwise."""
    assert_finding(f"ip route add {route}", words and f"route-overridden: {words}", VIEW.pools[0].prefixes)


CLIENT = """
    for pod in 10.32.1.5 fd00:32::5; do
        ip route add $pod dev eth0; ip neighbour add $pod lladdr 02:00:00:00:00:01 dev eth0
        echo > /dev/udp/$pod/80
    done
"""
KUBE_PROXY = """
    ip link set eth0 address 02:00:00:00:00:01
    for it in iptables ip6tables; do $it -t nat -N KUBE-SERVICES; $it -t nat -A PREROUTING -j KUBE-SERVICES
    done
    iptables -t nat -N KUBE-MARK-MASQ; iptables -t nat -A KUBE-SERVICES ! -s 10.32.0.0/16 -j KUBE-MARK-MASQ
"""
NO_FORWARDING = "sysctl -qw net.ipv4.ip_forward=0"
NOT_FROM_CLIENTS = "sysctl -qw net.ipv4.conf.eth0.forwarding=0"
ANNOUNCE_V6 = ANNOUNCE.replace("172.30.0.200/32", "fd30::200/128")


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (f"{ANNOUNCE} eth0", ""),
        (f"{NO_FORWARDING}; {NFT_POD_SOURCES}", ""),
        (f"{ANNOUNCE} eth0; {NO_FORWARDING}", "forwarding-off: net.ipv4.ip_forward=1"),
        (f"{ANNOUNCE} eth0; {NOT_FROM_CLIENTS}", "forwarding-off: net.ipv4.conf.eth0.forwarding=1"),
        (f"{STRICT_IPVS}; {NO_FORWARDING}", "forwarding-off: net.ipv4.ip_forward=1"),
        (f"{STRICT_IPVS}; {NOT_FROM_CLIENTS}", ""),
        (f"{ANNOUNCE_V6} eth0", "forwarding-off: net.ipv6.conf.all.forwarding=1"),
        (f"{ANNOUNCE_V6} eth0; sysctl -qw net.ipv6.conf.all.forwarding=1; {NO_FORWARDING}", ""),
        (NFT_CLOSED, f"firewall-drops-services: {NFT_OPEN}"),
        (CLOSED, f"firewall-drops-services: {OPEN_FORWARD}"),
        (f"{NFT_CLOSED}; {NFT_OPEN}", ""),
        (f"{NFT_CLOSED}; {NFT_INSERT} ip daddr 10.32.7.0/24 accept", ""),
        (f"{CLOSED}; iptables -A FORWARD -o cali+ -j ACCEPT", ""),
        (f"{NFT_CLOSED}; {NO_FORWARDING}; iptables -t nat -F", ""),
        (f"{NFT_CLOSED}; {NO_FORWARDING}; ip link add cilium_host type veth", ""),
    ],
)
def test_forwarding_beside_another_pod_network(change: str, expected: str) -> None:
    """A node must forward the clients of its Services, unless they may bypass kube-proxy."""
    assert_finding(KUBE_PROXY + change, expected, (), CLIENT)


def test_forwarding_may_be_off_if_no_client_needs_it() -> None:
    """All endpoints may be on the host network."""
    assert_finding(f"{KUBE_PROXY}{ANNOUNCE} eth0; {ANNOUNCE_V6} eth0; {NO_FORWARDING}", "", ())


def assert_finding(change: str, expected: str, prefixes: Sequence[Prefix], client: str = "") -> None:
    """Changes a healthy host that routes `prefixes`, and compares its findings with `expected`."""
    if not (shutil.which("iptables") and shutil.which("nft")):
        pytest.skip("not installed: iptables or nft")

    def findings() -> list[tuple[str, str]]:
        choices = WEB, FAR, WEB._replace(address=ip_address("fd30::200"))
        facts = read_facts(RoutesConfig(), VIEW, prefixes, 1450, {it.address: it for it in choices})
        facts = replace(facts, drops=read_drops(Nftables(), packets(facts), force_reload=True))
        return [(report.kind, report.detail) for report in diagnose(facts)]

    with closing(Segments()) as lab:
        host, script = lab.add("a", 0, 1), HEALTHY + change.replace(CLIENTS, OFFICE)
        within(host, lambda: subprocess.run(["sh", "-ec", script], check=True))
        if client:
            within(lab.add("b", 0, 2), lambda: subprocess.run(["bash", "-ec", client], check=True))
        found = within(host, findings)

    kind, _, words = expected.partition(": ")
    assert [kind] * bool(kind) == [event for event, _ in found]
    assert all(words in why for _, why in found)
