"""A Service of type LoadBalancer on real nodes, with kube-proxy, `deploy/services` and the controller."""

from __future__ import annotations

import http.client
import json
import os
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from simulations.kubernetes import installing, workload
from simulations.kubernetes.cluster import Cluster, remove_leftovers
from simulations.kubernetes.entering import in_network
from simulations.kubernetes.node import Node
from support.management import until

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
ADDRESS = "192.0.2.200"
GROUP = {
    "apiVersion": "purelb.io/v2",
    "kind": "ServiceGroup",
    "metadata": {"name": "default", "namespace": "kube-system"},
    "spec": {"local": {"v4pools": [{"subnet": "192.0.2.0/24", "pool": f"{ADDRESS}-192.0.2.210"}]}},
}
SLOW_S = 120.0
"""Extra seconds for pods to start on a busy machine."""

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.usefixtures("kubernetes_machine"),
]


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Three nodes with weaveipam as their pod network."""
    remove_leftovers()
    made = Cluster(f"balancer-{os.getpid()}")
    try:
        made.start(3, print, with_image=True)
        installing.install(made, DEPLOY / "kubernetes")
        yield made
    finally:
        made.stop()


def kubectl(cluster: Cluster, *words: str) -> str:
    """The output of a command, which must succeed."""
    done = cluster.control.kubectl(words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def fetch(cluster: Cluster) -> str:
    """The name of the pod that answers a client outside the nodes; empty if none does."""

    def get() -> str:
        connection = http.client.HTTPConnection(ADDRESS, workload.SERVICE_PORT, timeout=0.5)
        with suppress(OSError, http.client.HTTPException), closing(connection):
            connection.request("GET", "/")
            return connection.getresponse().read().decode()
        return ""

    return in_network(cluster.network.control, get)


def holders(cluster: Cluster, nodes: list[Node]) -> list[Node]:
    """The nodes that have the address."""
    table = Path("/proc/thread-self/net/fib_trie")
    return [
        node for node in nodes if ADDRESS in in_network(cluster.network.node(node.number), table.read_text)
    ]


def test_a_client_outside_reaches_the_pods(cluster: Cluster) -> None:
    """It reaches them again after the announcing node has lost its power, while the API server is down."""
    # This server is older than some fields of the definitions.
    kubectl(cluster, "apply", "--validate=false", "-f", str(DEPLOY / "services" / "definitions.yaml"))
    kubectl(cluster, "apply", "-k", str(DEPLOY / "services"))
    kubectl(cluster, "wait", "--for=condition=Established", "crd/servicegroups.purelb.io")
    workload.apply(cluster, [GROUP])
    workload.start(cluster, 3)
    kubectl(cluster, "rollout", "status", f"deployment/{workload.NAME}", "--timeout=3m")
    kubectl(cluster, "patch", "service", workload.NAME, "-p", json.dumps({"spec": {"type": "LoadBalancer"}}))

    assert until(lambda: fetch(cluster), SLOW_S).startswith(workload.NAME)
    (lost,) = until(lambda: len(found := holders(cluster, cluster.nodes)) == 1 and found)
    others = [node for node in cluster.nodes if node.number != lost.number]

    cluster.control.stop_api_server()
    lost.halt()

    assert until(lambda: fetch(cluster)).startswith(workload.NAME)
    until(lambda: len(holders(cluster, others)) == 1)
