"""A Service's `loadBalancerSourceRanges` hold as the manual says, with the real kube-proxy."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import PORT, AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.rollout import kube_proxy
from simulations.testbeds.kubernetes.programs import find
from support.real_page import running_with_services
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.kube.client import Client, Object
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.service_status import SERVICES

pytestmark = [
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(300),
    pytest.mark.skipif(bool(why_unavailable()), reason=str(why_unavailable())),
    pytest.mark.skipif(not find("kube-proxy"), reason="kube-proxy is not installed"),
]
ADDRESS, NODE, NODE_PORT = "172.30.0.200", "172.30.0.1", 30080
CLIENT, OTHERS = ["172.30.0.100/32"], ["198.51.100.0/24"]


async def expose(client: Client) -> None:
    """Creates a pool, and a Service that admits the client. The node's test server stands for the pod."""
    pool = {"metadata": {"name": "lan"}, "spec": {"ranges": [ADDRESS], "services": "layer2"}}
    await client.create(POOLS, {"apiVersion": POOLS.api_version, "kind": POOLS.name, **pool})
    ports = [{"port": PORT, "nodePort": NODE_PORT}]
    spec = {"type": "LoadBalancer", "ports": ports, "loadBalancerSourceRanges": CLIENT}
    await client.create(SERVICES, {"metadata": {"name": "web"}, "spec": spec}, "default")
    slice_ = {
        "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [NODE], "nodeName": "node-1"}],
        "ports": [{"name": "", "port": PORT}],
    }
    await client.create(SLICES[0], slice_, "default")


def change(cluster: AnnouncingCluster, spec: Object, condition: Callable[[], object], what: str) -> None:
    """Patches the Service's spec, and waits for the result."""
    cluster.administer(lambda client: client.patch(SERVICES, "web", {"spec": spec}, "default"))
    cluster.wait(condition, what)


def test_only_listed_clients_reach_the_address(
    own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Other clients can still use the node port, until it has been removed from the Service."""
    with (
        running_with_services(own_api_server.kubeconfig, 1, tmp_path_factory.mktemp("src")) as cluster,
        kube_proxy(cluster, "node-1", cluster.kubeconfig, "iptables"),
    ):
        by_address, by_node_port = partial(cluster.reach, ADDRESS), partial(cluster.reach, NODE, NODE_PORT)
        cluster.administer(expose)
        cluster.wait(by_address, "the listed client is served")

        change(cluster, {"loadBalancerSourceRanges": OTHERS}, lambda: not by_address(), "it is dropped")
        cluster.wait(by_node_port, "the node port is open")
        assert not any(by_address() for _ in range(10))

        # The setting alone would keep the node port that the Service already has.
        closed = {"allocateLoadBalancerNodePorts": False, "ports": [{"port": PORT}]}
        change(cluster, closed, lambda: not any(by_node_port() for _ in range(10)), "the node port is closed")
        assert not by_address()
        change(cluster, {"loadBalancerSourceRanges": CLIENT}, by_address, "the client is served again")
