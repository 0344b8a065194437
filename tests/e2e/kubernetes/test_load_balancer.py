"""Services of type LoadBalancer on real nodes, with both families, in both modes of kube-proxy."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

import pytest

from simulations.testbeds.hosts.announcing_cluster import home_of
from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.waiting import wait_until
from support import echo
from support.load_balancer import (
    ADDRESSES,
    POOL,
    SLOW_S,
    announcers,
    change,
    check_failover,
    dual_stack_cluster,
    fetch,
    holders,
    kubectl,
    only_holder,
    reach_all,
    serve,
)
from weaveipam.config.cluster_facts import EXCLUDED

GROUP = {
    "apiVersion": "purelb.io/v2",
    "kind": "ServiceGroup",
    "metadata": {"name": "default", "namespace": "kube-system"},
    "spec": {
        "local": {
            "v4pools": [{"subnet": "192.0.2.0/24", "pool": "192.0.2.200-192.0.2.210"}],
            "v6pools": [{"subnet": "2001:db8::/64", "pool": "2001:db8::200/120"}],
        }
    },
}
KUBELET_PORT = 10250
LONG_S = 300.0
"""Long enough for the addresses whose home is a new node to move there."""

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.usefixtures("kubernetes_machine"),
]


@pytest.fixture(params=["iptables", "nftables"])
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Three nodes with weaveipam as their pod network."""
    with dual_stack_cluster(request.param) as made:
        yield made


def service(cluster: Cluster) -> Any:
    """The Service of the pods."""
    return json.loads(kubectl(cluster, "get", "service", workload.NAME, "--output=json"))


def check_reach(cluster: Cluster, pods: set[str]) -> None:
    """A client outside reaches all pods, and no other port. Nodes and pods reach them too."""
    for address in ADDRESSES:
        reach_all(cluster.network.control, address, pods)
        with pytest.raises(TimeoutError):
            in_network(cluster.network.control, partial(socket.create_connection, (address, KUBELET_PORT), 1))
    for address in (*ADDRESSES, *service(cluster)["spec"]["clusterIPs"]):
        for node in cluster.nodes:
            reach_all(cluster.network.node(node.number), address, pods)
        url = f"http://{f'[{address}]' if ':' in address else address}:{workload.SERVICE_PORT}"
        for pod in pods:
            assert kubectl(cluster, "exec", pod, "--", "wget", "-qO-", url).strip() in pods


def check_host_port(cluster: Cluster, pods: set[str]) -> None:
    """A host port with the number of the Service's port gets only the clients of the node's own address."""
    for node in cluster.nodes:
        pod = workload.idle_pod(f"ingress-{node.number}", node.name)
        server = f"mkdir -p /www; echo ingress > /www/index.html; exec httpd -f -p {workload.PORT} -h /www"
        ports = [{"containerPort": workload.PORT, "hostPort": workload.SERVICE_PORT}]
        pod["spec"]["containers"][0] |= {"command": ["/bin/sh", "-c", server], "ports": ports}
        workload.apply(cluster, [pod])
    first_addresses = "--output=jsonpath={.items[*].status.addresses[0].address}"
    for own in kubectl(cluster, "get", "nodes", first_addresses).split():
        reach_all(cluster.network.control, own, {"ingress"})
    for address in ADDRESSES:
        assert "ingress" not in {fetch(cluster.network.control, address) for _ in range(10)}
        reach_all(cluster.network.control, address, pods)


def check_findings(cluster: Cluster) -> None:
    """Checks that the cluster has no findings."""
    inside = ["--namespace=kube-system", "exec", "daemonset/weaveipam", "--container=weaveipam", "--"]
    for option in ("--all", "--network"):
        kubectl(cluster, *inside, "weaveipam", "check", option)


@contextmanager
def open_requests(cluster: Cluster) -> Iterator[None]:
    """Begins a request at each address, and expects its response afterwards."""
    with ExitStack() as stack:
        connections = []
        for address in ADDRESSES:
            connect = partial(socket.create_connection, (address, workload.SERVICE_PORT), SLOW_S)
            connections.append(stack.enter_context(in_network(cluster.network.control, connect)))
            connections[-1].sendall(b"GET / HTTP/1.0\r\n")
        yield
        for connection in connections:
            connection.sendall(b"\r\n")
            assert b" 200 " in connection.recv(100)


def check_open_connections(cluster: Cluster) -> None:
    """Open connections survive the replacement of their node's weaveipam pod, and a move of their address."""

    def names() -> list[str]:
        return [node.name for node in holders(cluster, cluster.nodes, ADDRESSES[0])]

    (name,) = wait_until(names, accept=lambda found: len(found) == 1)
    its_pod = ["--namespace=kube-system", "--selector=app.kubernetes.io/name=weaveipam"]
    its_pod.append(f"--field-selector=spec.nodeName={name}")

    def is_replaced() -> bool:
        assert [name] == names()
        return " 2/2 " in kubectl(cluster, "get", "pods", *its_pod)

    with open_requests(cluster):
        kubectl(cluster, "delete", "pods", *its_pod)
        wait_until(is_replaced, timeout_s=SLOW_S)
    with open_requests(cluster):
        kubectl(cluster, "label", "node", name, f"{EXCLUDED}=")
        wait_until(lambda: len(found := names()) == 1 and name not in found)
    kubectl(cluster, "label", "node", name, f"{EXCLUDED}-")


@pytest.mark.parametrize("source", [POOL, GROUP], ids=["layer2", "local"])
def test_a_client_outside_reaches_the_pods(cluster: Cluster, source: dict[str, Any]) -> None:
    """
    An external client reaches the pods of a Service, also with the policy `Local`.

    It still does after the announcing node loses power while the API server is down.
    """
    pods, outside = serve(cluster, source), cluster.network.control
    check_reach(cluster, set(pods))
    check_host_port(cluster, set(pods))
    check_findings(cluster)
    check_open_connections(cluster)

    change(cluster, f"service/{workload.NAME}", externalTrafficPolicy="Local")

    def is_local(address: str) -> bool:
        answering = {pods.get(fetch(outside, address)) for _ in range(10)}
        return answering == {node.name for node in holders(cluster, cluster.nodes, address)}

    for address in ADDRESSES:
        wait_until(partial(is_local, address))

    lost = only_holder(cluster)
    cluster.control.stop_api_server()
    lost.halt()
    check_failover(cluster, pods, lost)


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("cluster", ["iptables"], indirect=True)
def test_connections_survive_a_scale_up_and_a_new_node(cluster: Cluster) -> None:
    """A new node gets only the addresses whose home it is, and all TCP connections last five minutes."""
    addresses = [f"192.0.2.{number}" for number in range(200, 208)]
    echo.serve(cluster, {"lan": {"ranges": addresses}})

    def grow() -> float:
        change(cluster, "deployment/echo", replicas=4)
        cluster.add()
        kubectl(cluster, "rollout", "status", "deployment/echo", "--timeout=5m")
        return time.monotonic()

    with ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        connections = [stack.enter_context(echo.connect(cluster, address)) for address in addresses]
        before, grown_at = announcers(cluster, addresses), pool.submit(grow)
        while not grown_at.done() or time.monotonic() < grown_at.result() + LONG_S:
            for connection in connections:
                echo.exchange(connection)
            time.sleep(1)

    names = [node.name for node in cluster.nodes]
    assert before == {address: [home_of(address, names[:3])] for address in addresses}
    assert before != announcers(cluster, addresses) == {it: [home_of(it, names)] for it in addresses}
