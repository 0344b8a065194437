"""New connections to a `Local` Service in `layer2` mode, while its only pod moves to another node."""

from __future__ import annotations

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.rollout import count_connections
from simulations.testbeds.kubernetes.programs import find
from support.machine_claims import DEPLOY
from weaveipam.kube.service_status import Announced

pytestmark = [
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(300),
    pytest.mark.skipif(bool(why_unavailable()), reason=str(why_unavailable())),
    pytest.mark.skipif(not find("kube-proxy"), reason="kube-proxy is not installed"),
]
ADDRESS = "172.30.0.200"


def test_a_rollout_and_a_drain(own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Only connections that are opened while the address moves, which takes a moment, can fail."""
    with AnnouncingCluster(tmp_path_factory.mktemp("roll"), own_api_server.kubeconfig, 2, "lan") as cluster:
        cluster.allow(DEPLOY / "services" / "node-rights.yaml")
        cluster.start(*cluster.daemons)
        cluster.add_service("web", [Announced(ADDRESS, "layer2")], ["node-1"], "Local")

        counts = count_connections(cluster, "web", ADDRESS)

    assert max(it.failed for it in counts.values()) <= 2, counts
