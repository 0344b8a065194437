"""Pods that Calico has connected stay reachable after their addresses are taken over."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from itertools import permutations
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.pinger import ping_once
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.routed_cluster import RoutedCluster
from simulations.testbeds.hosts.segments import set_sysctl
from support.cluster_objects import as_list, block, calico_pool, owner, pod_owner

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
    pytest.mark.skipif(shutil.which("ip") is None, reason="not installed: ip"),
]

RANGE = "10.244.1.0/27"
OLD = {"a": "10.244.1.7", "b": "10.244.1.23"}
"""The pod that Calico has started on each host."""
TUNNEL = {"a": "10.244.1.0", "b": "10.244.1.16"}
"""The address of each host in Calico's tunnel, which is the first one of its block."""
FOREIGN = {"a": "10.244.1.9", "b": "10.244.1.25"}
"""An address of each host's block that a new pod on the other host gets."""
CLEAN = ("link delete vxlan.calico", "route flush type blackhole")
"""Removes what Calico leaves behind, as docs/migration/calico.md says."""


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


def connect(cluster: RoutedCluster, host: str) -> str:
    """Connects a pod, and the host with the others, as Calico does. Returns the pod's namespace."""
    netns = cluster.lab.add_pod()
    namespace, pod = cluster.namespace(host), Path(netns).name
    other = "b" if host == "a" else "a"
    node = cluster.lab.place(other).advertise.rpartition(":")[0]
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
        f"route add {TUNNEL[other]}/28 via {TUNNEL[other]} dev vxlan.calico onlink proto 80",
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


def test_old_and_new_pods_reach_each_other(cluster: RoutedCluster, tmp_path: Path) -> None:
    """Old and new pods reach each other through Calico's tunnel, and afterwards by the imported addresses."""
    places = {OLD[host]: connect(cluster, host) for host in OLD}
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
        ip(cluster.namespace(host), *CLEAN)
    for host, other in ("ab", "ba"):
        cluster.wait_ready(host)
        place = cluster.add_pod(host, f"IP={FOREIGN[other]}")
        places[place.addresses[0]] = Path(place.attachment.netns).name
    unreached(places)  # the first packets can be sent before the other host has set its routes
    assert [] == unreached(places)
