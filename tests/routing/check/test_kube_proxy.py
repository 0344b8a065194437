"""kube-proxy's idea of pod traffic is read from the rules of each proxy mode, in a real kernel."""

from __future__ import annotations

import shutil
import socket
import subprocess
import threading
from ipaddress import ip_network
from typing import Any

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from weaveipam.config.cluster_facts import HEALTH_PORT, OPENSHIFT_HEALTH_PORT
from weaveipam.routing.check.kube_proxy import FlushWatch, is_running, kube_proxy_findings, pod_prefixes
from weaveipam.routing.kernel.proxy_rules import has_rules
from weaveipam.routing.pods.owners import read

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not all(map(shutil.which, ("nft", "iptables"))), reason="needs nft and iptables"),
]

PODS = [ip_network("10.32.0.0/13"), ip_network("fd00:32::/64")]
POD = "ip link add veth0a1b2c3d up type veth peer name pod; ip route add 10.32.0.9 dev veth0a1b2c3d"
BRIDGE = "ip link add cni0 type bridge"
GATEWAY = f"{BRIDGE}; ip address add 10.32.0.1/13 dev cni0"


def iptables(match: str, program: str = "iptables") -> str:
    """The commands for the rules of iptables mode. `match` selects the clients to masquerade."""
    return f"""
        for chain in SERVICES MARK-MASQ SVC-DB; do {program} -t nat -N KUBE-$chain; done
        {program} -t nat -A KUBE-SERVICES -p tcp --dport 80 -j KUBE-SVC-DB
        {program} -t nat -A KUBE-SVC-DB {match} -p tcp --dport 80 -j KUBE-MARK-MASQ
    """


def ipvs(match: str) -> str:
    """The commands for the rule of IPVS mode, with a port instead of its ipset."""
    return f"""
        for chain in SERVICES MARK-MASQ; do iptables -t nat -N KUBE-$chain; done
        iptables -t nat -A KUBE-SERVICES -s 127.0.0.0/8 -j RETURN
        iptables -t nat -A KUBE-SERVICES {match} -p tcp --dport 80 -j KUBE-MARK-MASQ
    """


def nftables(match: str, family: str = "ip", chain: str = "service-db") -> str:
    """The commands for the rules of nftables mode. Newer releases have the rule in the chain `services`."""
    table = f"{family} kube-proxy"
    return f"""
        nft add table {table}
        for name in services mark-for-masquerade external-db service-db; do nft add chain {table} $name; done
        nft add map {table} service-ips '{{ type inet_service : verdict; }}'
        nft add element {table} service-ips '{{ 80 : goto external-db, 81 : goto service-db }}'
        nft add rule {table} {chain} 'tcp dport 80 {match} jump mark-for-masquerade'
    """


CASES = {
    "no-kube-proxy": ("true", ""),
    "iptables-old": (iptables("! -s 10.244.0.0/16"), "from 10.244.0.0/16"),
    "iptables-node-cidr": (f"{POD}; {iptables('! -s 10.32.0.0/24')}", ""),
    "iptables-other-node-cidr": (f"{POD}; {iptables('! -s 10.32.1.0/24')}", "contains 10.32.0.0/13"),
    "iptables-equal": (iptables("! -s 10.32.0.0/13"), ""),
    "iptables-wider": (iptables("! -s 10.0.0.0/8"), ""),
    "iptables-masquerade-all": (iptables(""), ""),
    "iptables-ipv6": (iptables("! -s fd00:244::/56", "ip6tables"), "from fd00:32::/64 to Services"),
    "iptables-calico": (iptables("! -i cali+"), "interface cali*"),
    "iptables-veth": (iptables("! -i veth+"), ""),
    "iptables-old-bridge": (f"{BRIDGE}; {iptables('! -i cni0')}", "interface cni0"),
    "iptables-own-bridge": (f"{GATEWAY}; {iptables('! -i cni0')}", ""),
    "ipvs-old": (ipvs("! -s 10.244.0.0/16"), "from 10.244.0.0/16"),
    "ipvs-equal": (ipvs("! -s 10.32.0.0/13"), ""),
    "nftables-old": (nftables("ip saddr != 10.244.0.0/16"), "from 10.244.0.0/16"),
    "nftables-mask": (nftables("ip saddr != 10.244.0.0/15", chain="services"), "from 10.244.0.0/15"),
    "nftables-equal": (nftables("ip saddr != 10.32.0.0/13"), ""),
    "nftables-other-match": (nftables("ip daddr != 10.244.0.0/16"), ""),
    "nftables-ipv6": (nftables("ip6 saddr != fd00:244::/57", "ip6"), "from fd00:244::/57"),
    "nftables-ipv6-wider": (nftables("ip6 saddr != fd00:32::/48", "ip6"), ""),
    "nftables-calico": (nftables('iifname != "cali*"'), "interface cali*"),
    "nftables-veth": (nftables('iifname != "veth*"'), ""),
    "nftables-old-bridge": (f"{BRIDGE}; {nftables('iif != cni0')}", "interface cni0"),
}


@pytest.mark.parametrize(("script", "words"), CASES.values(), ids=CASES)
def test_only_unrecognized_pods_are_reported(segments: Segments, script: str, words: str) -> None:
    """
    Only pods that kube-proxy does not recognize are reported, in one finding that contains `words`.

    Empty `words` mean that there must be no finding.
    """

    def findings() -> list[str]:
        subprocess.run(["sh", "-ec", script], check=True)
        return [report.detail for report in kube_proxy_findings(PODS)]

    assert [True] * bool(words) == [words in why for why in within(segments.add("a", 0, 1), findings)]


def test_a_manual_pool_counts_only_with_a_local_pod(segments: Segments) -> None:
    """
    A manual pool counts only if it has a local pod.

    Otherwise the pool may belong to a secondary network, which kube-proxy need not know.
    """
    pool = {"name": "static", "manual": True, "ranges": [{"range": "10.32.0.0/13"}]}
    state: Any = {"version": "1", "name": "a", "state": "ready", "ready": True, "known": True}
    view = read(state | {"unrouted": {}, "pools": [pool], "members": []})
    node = segments.add("a", 0, 1)

    assert PODS[1:] == within(node, lambda: pod_prefixes(view, PODS))
    within(node, lambda: subprocess.run(["sh", "-ec", POD], check=True))
    assert PODS == within(node, lambda: pod_prefixes(view, PODS))


@pytest.mark.parametrize(
    ("script", "versions"),
    [
        ("true", [4, 6]),
        (iptables(""), [4, 6]),
        (f"{iptables('')} iptables -t nat -A PREROUTING -j KUBE-SERVICES", [6]),
        (
            "iptables-legacy -t nat -N KUBE-SERVICES; iptables-legacy -t nat -A PREROUTING -j KUBE-SERVICES",
            [6],
        ),
        (nftables("", "ip6", "services"), [4]),
    ],
    ids=["rebooted", "flushed", "iptables", "legacy", "nftables"],
)
def test_missing_rules(segments: Segments, script: str, versions: list[int]) -> None:
    """An IP version lacks rules unless incoming packets reach those of some proxy mode."""
    node = segments.add("a", 0, 1)
    within(node, lambda: subprocess.run(["sh", "-ec", script], check=True))

    assert versions == within(node, lambda: [version for version in (4, 6) if has_rules(version) is False])


def test_flushed_rules_are_reported_while_kube_proxy_runs(segments: Segments) -> None:
    """Only a running kube-proxy that has lost its rules is reported, not one that has had none."""
    watch = FlushWatch()

    def kinds_after(script: str) -> list[str]:
        subprocess.run(["sh", "-ec", script], check=True)
        return [report.kind for report in watch.findings([4, 6])]

    def flush() -> None:
        with socket.create_server(("127.0.0.1", HEALTH_PORT)):
            assert [] == kinds_after("true")
            assert [] == kinds_after(f"{iptables('')} iptables -t nat -A PREROUTING -j KUBE-SERVICES")
            assert ["kube-proxy-rules-flushed"] == kinds_after("iptables -t nat -F")
        assert [] == kinds_after("true")
        with socket.create_server(("127.0.0.1", HEALTH_PORT)):  # it has been switched to nftables mode
            assert [] == kinds_after("nft 'table ip kube-proxy { chain services { counter; }; }'")
            assert ["kube-proxy-rules-flushed"] == kinds_after("nft flush ruleset")
            assert [] == kinds_after("ip link add cilium_host type veth")

    within(segments.add("a", 0, 1), flush)


@pytest.mark.parametrize(("status", "is_proxy"), [(200, True), (503, True), (404, False)])
def test_the_port_of_openshift(segments: Segments, status: int, *, is_proxy: bool) -> None:
    """kube-proxy is found on its other port, but a kubelet that listens there is not mistaken for it."""
    node = segments.add("a", 0, 1)

    def respond() -> None:
        with server.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(f"HTTP/1.0 {status} Text\r\n\r\n".encode())

    with within(node, lambda: socket.create_server(("127.0.0.1", OPENSHIFT_HEALTH_PORT))) as server:
        threading.Thread(target=respond, daemon=True).start()
        assert is_proxy == within(node, is_running)
