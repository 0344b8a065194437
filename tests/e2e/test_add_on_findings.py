"""Beside another pod network, a node that drops the clients of its Services says so."""

from __future__ import annotations

import pytest

from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.installation import MANIFESTS
from support.api_servers import empty_api_server
from support.situations.base import run
from weaveipam.client.sync_transport import Transport
from weaveipam.kube.service_status import Announced

NODE, ADDRESS = "node-1", "172.30.0.200"


@pytest.mark.root
@pytest.mark.nightly
@pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}")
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
        cluster.start(NODE)

        def has_findings() -> bool:
            metrics = Transport(str(cluster.daemons[NODE].socket)).fetch("/metrics").decode()
            return all(f'{kind}"}} 1.0' in metrics for kind in ("forwarding-off", "firewall-drops-services"))

        cluster.wait(has_findings, "the metrics have both findings")
