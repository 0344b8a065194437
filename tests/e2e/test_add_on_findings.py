"""Beside another pod network, a node still reports the host settings that drop its packets."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.routed_cluster import RoutedCluster, RoutesProcess
from simulations.testbeds.installation import MANIFESTS
from simulations.testbeds.waiting import wait_until
from support.api_servers import empty_api_server
from support.situations.base import run
from weaveipam.client.sync_transport import Transport
from weaveipam.kube.service_status import Announced

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
]

NODE, ADDRESS = "node-1", "172.30.0.200"


@pytest.mark.nightly
def test_a_node_that_forwards_nothing_is_in_the_metrics(tmp_path_factory: pytest.TempPathFactory) -> None:
    """The periodic inspection finds both causes, although nobody runs `check`."""
    directory = tmp_path_factory.mktemp("nodes")
    with (
        empty_api_server() as server,
        AnnouncingCluster(directory, server.kubeconfig, 1, "test", ["--no-pod-network"]) as cluster,
    ):
        cluster.allow(MANIFESTS.parent / "services" / "node-rights.yaml")
        run(cluster, NODE, *(f"iptables -t nat {it} KUBE-SERVICES" for it in ("-N", "-A PREROUTING -j")))
        run(cluster, NODE, "sysctl -qw net.ipv4.ip_forward=0", "iptables -P FORWARD DROP")
        cluster.add_service("web", [Announced(ADDRESS, "layer2")], [NODE])
        run(cluster, NODE, f"iptables -t nat -A KUBE-SERVICES -d {ADDRESS} -j DNAT --to 10.244.1.5")
        cluster.start(NODE)

        def has_findings() -> bool:
            assert cluster.reach(ADDRESS) is None
            metrics = Transport(str(cluster.daemons[NODE].socket)).fetch("/metrics").decode()
            return all(f'{kind}"}} 1.0' in metrics for kind in ("forwarding-off", "firewall-drops-services"))

        cluster.wait(has_findings, "the metrics have both findings")


@pytest.mark.slow
def test_blocked_gossip_is_found_without_other_owners(program: Path, tmp_path: Path) -> None:
    """The firewall is checked for the other members, even if they own no address of a selected pool."""
    with RoutedCluster(tmp_path, program, {"a": (0, 1), "b": (0, 2)}, ["10.32.0.0/16"]) as cluster:
        daemon = cluster.daemons["a"]
        cluster.routes["a"] = RoutesProcess(daemon, ["--no-pod-network", "--pool=absent"])
        cluster.start()

        run(cluster, "a", "iptables -A INPUT -p tcp -j DROP")

        wait_until(
            lambda: "firewall-drops-gossip" in {it["kind"] for it in daemon.ask("GET", "/v1/check")},
            timeout_s=30,
        )
