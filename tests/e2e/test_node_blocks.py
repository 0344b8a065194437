"""A pool with one block for each node, with real daemons."""

from __future__ import annotations

from typing import Any

import pytest

from simulations.testbeds.hosts.cluster import Cluster
from weaveipam.daemon.kubernetes.node_watch import POD_CIDRS_NAME

pytestmark = pytest.mark.slow


def blocks(cluster: Cluster, name: str) -> dict[str, list[str]]:
    """The blocks of each node in pool `routed`, as one daemon shows them."""
    pools = cluster.daemons[name].ask("GET", "/v1/pools")
    found: dict[str, list[str]] = next(pool["blocks"] for pool in pools if pool["name"] == "routed")
    return found


def test_each_node_serves_its_block(trio: Cluster) -> None:
    """Each node allocates addresses of its block, with its own gateway. All daemons show the blocks."""
    table = {"name": "routed", "ranges": ["10.244.0.0/16", "fd00::/48"], "per_node": ["/24", "/64"]}
    trio.daemons["a"].ask("POST", "/v1/pools", table)
    expected = {
        name: [f"10.244.{index}.0/24", "fd00::/64" if index == 0 else f"fd00:0:0:{index}::/64"]
        for index, name in enumerate("abc")
    }
    trio.daemons["a"].wait(lambda: all(blocks(trio, name) == expected for name in "abc"), "one block each")

    for index, name in enumerate("abc"):
        ipam: dict[str, Any] = {
            "type": "weaveipam",
            "socket": str(trio.daemons[name].cni_socket),
            "pools": ["routed"],
        }
        (given,) = trio.runtimes[name].call("ADD", f"pod-{name}", ipam=ipam)["ips"]
        assert (given["address"], given["gateway"]) == (f"10.244.{index}.2/24", f"10.244.{index}.1")


def test_a_node_serves_its_pod_cidr(trio: Cluster) -> None:
    """After a restart, a daemon still knows the podCIDR that Kubernetes had assigned to its node."""
    daemon = trio.daemons["b"]
    daemon.terminate()
    (daemon.plan.directory / "data" / POD_CIDRS_NAME).write_text("10.245.7.0/24\n")
    daemon.start()
    daemon.wait_ready()
    trio.daemons["a"].ask("POST", "/v1/pools", {"name": "k8s", "ranges": ["10.245.0.0/16"], "pod_cidr": True})
    daemon.wait(lambda: any(pool["name"] == "k8s" for pool in daemon.ask("GET", "/v1/pools")), "the pool")

    ipam = {"type": "weaveipam", "socket": str(daemon.cni_socket), "pools": ["k8s"]}
    (given,) = trio.runtimes["b"].call("ADD", "pod", ipam=ipam)["ips"]
    assert (given["address"], given["gateway"]) == ("10.245.7.2/24", "10.245.7.1")
