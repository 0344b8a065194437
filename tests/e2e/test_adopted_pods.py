"""Pods that Calico has connected stay reachable after their addresses are taken over."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing
from itertools import permutations
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.pinger import ping_once
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.routed_cluster import RoutedCluster
from simulations.testbeds.hosts.segments import Segments, set_sysctl
from support.cluster_objects import as_list, block, calico_pool, owner, pod_owner
from support.kubernetes_page import ROOT, sections

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
    pytest.mark.skipif(
        not all(map(shutil.which, ("ip", "nft", "iptables-legacy"))),
        reason="not installed: ip, nft or iptables",
    ),
]

RANGE = "10.244.1.0/27"
OLD = {"a": "10.244.1.7", "b": "10.244.1.23"}
"""The pod that Calico has started on each host."""
TUNNEL = {"a": "10.244.1.0", "b": "10.244.1.16"}
"""The address of each host in Calico's tunnel, which is the first one of its block."""
FOREIGN = {"a": "10.244.1.9", "b": "10.244.1.25"}
"""An address of each host's block that a new pod on the other host gets."""
STEPS = sections(ROOT / "docs" / "migration" / "calico.md")["Import the pod network"]
CLEAN = STEPS[4].partition("# Firewall rules")[2]
"""The guide's commands for each node, without the first, because these hosts share the machine's files."""
POLICY = """
for x in iptables-legacy iptables-nft ip6tables-legacy ip6tables-nft; do
    $x -w -N cali-FORWARD
    $x -w -I FORWARD -m comment --comment cali:0123456789abcdef -j cali-FORWARD
    $x -w -A cali-FORWARD -o cali+ -j DROP
    $x -w -N OTHER
    $x -w -A OTHER -j RETURN
    $x -w -A FORWARD -j OTHER
done
for family in ip ip6; do
    nft "table $family calico { chain filter-FORWARD { type filter hook forward priority 0; }; }"
    nft "add rule $family calico filter-FORWARD oifname cali1 drop"
done
"""
"""Rules that protect Calico's pods in each of its modes, and those of another program."""


@pytest.fixture
def cluster(program: Path, tmp_path: Path) -> Iterator[RoutedCluster]:
    """Two hosts whose daemons do not have the pool of Calico yet."""
    arguments = ("--mode", "vxlan", "--pool", "main")
    hosts = {"a": (0, 1), "b": (0, 2)}
    with RoutedCluster(tmp_path, program, hosts, ["10.99.0.0/24"], arguments) as built:
        built.cluster.start()
        yield built


def ip(namespace: str, *lines: str) -> None:
    """Runs commands of `ip` in a namespace."""
    text = "\n".join(lines)
    within(namespace, lambda: subprocess.run(["ip", "-batch", "-"], input=text, text=True, check=True))


def shell(namespace: str, script: str) -> str:
    """Returns the output of a script in a namespace. Its last command must succeed."""
    return within(namespace, lambda: subprocess.check_output(["sh", "-c", script], text=True))


def connect(cluster: RoutedCluster, host: str, device: str) -> str:
    """Connects a pod, and the host with the others, as Calico does. Returns the pod's namespace."""
    netns = cluster.lab.add_pod()
    namespace, pod = cluster.namespace(host), Path(netns).name
    other = "b" if host == "a" else "a"
    node = cluster.lab.place(other).advertise.rpartition(":")[0]
    gateway = node if device == "eth0" else TUNNEL[other]
    set_sysctl(namespace, "net.ipv4.ip_forward", "1")  # a new namespace has the value of this machine
    ip(
        namespace,
        f"link add cali1 type veth peer name eth0 netns {pod}",
        "link set cali1 address ee:ee:ee:ee:ee:ee up",
        f"route add {OLD[host]} dev cali1 scope link",
        f"route add blackhole {TUNNEL[host]}/28 proto 80",
        f"link add vxlan.calico type vxlan id 4096 dstport 4789 remote {node}",
        "link set vxlan.calico up",
        f"address add {TUNNEL[host]}/32 dev vxlan.calico",
        f"route add {TUNNEL[other]}/28 via {gateway} dev {device} onlink proto 80",
    )
    ip(
        pod,
        "link set lo up",
        "link set eth0 up",
        f"address add {OLD[host]}/32 dev eth0",
        "route add 169.254.1.1 dev eth0 scope link",
        "route add default via 169.254.1.1 dev eth0",
        "neighbour replace 169.254.1.1 lladdr ee:ee:ee:ee:ee:ee dev eth0",
    )
    return pod


def unreached(places: dict[str, str]) -> list[tuple[str, str]]:
    """The pairs of pods in which the second does not reply to the first, by address."""
    pairs = permutations(places, 2)
    return [(sender, target) for sender, target in pairs if not ping_once(places[sender], target, 5)]


@pytest.mark.parametrize("device", ["vxlan.calico", "eth0"], ids=["Always", "CrossSubnet"])
def test_old_and_new_pods_reach_each_other(cluster: RoutedCluster, tmp_path: Path, device: str) -> None:
    """Old and new pods reach each other once the guide has removed Calico's routes and rules."""
    places = {OLD[host]: connect(cluster, host, device) for host in OLD}
    source = tmp_path / "calico.json"
    blocks = [
        block(
            f"{TUNNEL[host]}/28",
            host,
            {0: owner(f"vxlan-tunnel-addr-{host}", node=host), 7: pod_owner(7, host, f"db/old-{host}")},
            size=16,
        )
        for host in OLD
    ]
    source.write_text(json.dumps(as_list(calico_pool("main", RANGE, blockSize=28), *blocks)))
    for routes in cluster.routes.values():
        routes.start()
    for daemon in cluster.daemons.values():
        forks.run("--socket", daemon.socket, "import", "calico", source).check_returncode()

    assert [] == unreached(places)
    for host in OLD:
        shell(cluster.namespace(host), f"set -e{POLICY}")
        shell(cluster.namespace(host), CLEAN)
    for host, other in ("ab", "ba"):
        cluster.wait_ready(host)
        place = cluster.add_pod(host, f"IP={FOREIGN[other]}")
        places[place.addresses[0]] = Path(place.attachment.netns).name
    unreached(places)  # the first packets can be sent before the other host has set its routes
    assert [] == unreached(places)


def test_guide_removes_only_the_routes_and_rules_of_calico() -> None:
    """In both families, the guide removes Calico's routes and rules, and keeps those of other programs."""
    show_routes = "ip route; ip -6 route show root fd00::/16"
    with closing(Segments()) as lab:
        host = lab.add("a", 0, 1)
        ip(host, "route add blackhole 10.9.0.0/16", "route add 10.244.1.7 dev eth0")
        before = shell(host, show_routes)
        for protocol in (12, 80):
            for prefix in (f"10.244.{protocol}.{{}}/26", f"fd00:{protocol}:{{}}::/122"):
                ip(host, f"route add {prefix.format(0)} dev eth0 proto {protocol}")
                ip(host, f"route add blackhole {prefix.format(64)} proto {protocol}")
        shell(host, f"set -e{POLICY}")

        shell(host, CLEAN)

        assert before == shell(host, show_routes)
        assert "calico" not in shell(host, "nft list tables")
        for variant in ("iptables-legacy", "iptables-nft", "ip6tables-legacy", "ip6tables-nft"):
            rules = shell(host, f"{variant}-save")
            assert "-A cali-" not in rules
            assert {"-A FORWARD -j OTHER", "-A OTHER -j RETURN"} <= set(rules.splitlines())
