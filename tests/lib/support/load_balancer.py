"""A dual-stack Service of type LoadBalancer on real nodes, and a client outside the cluster."""

from __future__ import annotations

import http.client
import json
import os
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Any

from simulations.testbeds.hosts.responding import read_responding
from simulations.testbeds.kubernetes import install, observe, workload
from simulations.testbeds.kubernetes.cluster import Cluster, remove_leftovers
from simulations.testbeds.kubernetes.layout import Variant
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.waiting import wait_until

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
ADDRESSES = ("192.0.2.200", "2001:db8::200")
POOL = {
    "apiVersion": "weaveipam.io/v1",
    "kind": "WeavePool",
    "metadata": {"name": "lan"},
    "spec": {"ranges": [*ADDRESSES], "services": "layer2"},
}
SLOW_S = 180.0
"""Seconds for pods to start on a busy machine."""


@contextmanager
def dual_stack_cluster(proxy_mode: str) -> Iterator[Cluster]:
    """Runs three nodes with the shipped manifests as their pod network."""
    remove_leftovers()
    cluster = Cluster(f"dual-{os.getpid()}")
    try:
        cluster.start(3, print, with_image=True, variant=Variant(proxy_mode, is_dual_stack=True))
        install.install(cluster, DEPLOY / "kubernetes")
        yield cluster
    finally:
        cluster.stop()


def kubectl(cluster: Cluster, *words: str) -> str:
    """The output of a command, which must succeed."""
    done = cluster.control.kubectl(words)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def change(cluster: Cluster, subject: str, **spec: Any) -> None:
    """Changes the spec of `KIND/NAME`."""
    kubectl(cluster, "patch", subject, "--type=merge", "--patch", json.dumps({"spec": spec}))


def fetch(namespace: Path, address: str) -> str:
    """The name of the pod that answers a client in a network namespace; empty if none does."""

    def get() -> str:
        connection = http.client.HTTPConnection(address, workload.SERVICE_PORT, timeout=0.5)
        with suppress(OSError, http.client.HTTPException), closing(connection):
            connection.request("GET", "/")
            return connection.getresponse().read().decode().strip()
        return ""

    return in_network(namespace, get)


def reach_all(namespace: Path, address: str, pods: set[str]) -> None:
    """Waits until each of these pods has answered at an address."""
    seen: set[str] = set()

    def has_all() -> bool:
        seen.update(fetch(namespace, address) for _ in range(4))
        return seen >= pods

    wait_until(has_all, timeout_s=SLOW_S)


def holders(cluster: Cluster, nodes: list[Node], address: str) -> list[Node]:
    """The nodes that have an address, or respond for it."""
    return [
        node
        for node in nodes
        if ip_address(address) in in_network(cluster.network.node(node.number), read_responding)
        or node.run(["ip", "address", "show", "to", address]).stdout
    ]


def announcers(cluster: Cluster, addresses: Iterable[str]) -> dict[str, list[str]]:
    """The names of the nodes that hold each address."""
    return {it: [node.name for node in holders(cluster, cluster.nodes, it)] for it in addresses}


def serve(cluster: Cluster, source: dict[str, Any]) -> dict[str, str]:
    """Adds IPv6 to the pods' pool, and starts two pods behind a Service. Returns the node of each pod."""
    kubectl(cluster, "apply", "-f", str(DEPLOY / "services" / "definitions.yaml"))
    kubectl(cluster, "apply", "-k", str(DEPLOY / "services"))
    wait_until(
        lambda: cluster.control.kubectl(["get", "weavepool/pods"]).returncode == 0,
        timeout_s=SLOW_S,
    )
    change(cluster, "weavepool/pods", ranges=["10.32.0.0/13", "fd00:32::/64"])
    wait_until(
        lambda: all("fd00:32::" in str(observe.ask(node, "/v1/ring")) for node in cluster.nodes),
        timeout_s=SLOW_S,
    )
    kubectl(cluster, "wait", "--for=condition=Established", "crd/servicegroups.purelb.io")
    workload.apply(cluster, [source])
    workload.start(cluster, 2)
    kubectl(cluster, "rollout", "status", f"deployment/{workload.NAME}", "--timeout=3m")
    change(cluster, f"service/{workload.NAME}", type="LoadBalancer", ipFamilyPolicy="RequireDualStack")
    return {pod.name.partition("/")[2]: pod.node for pod in observe.pods(cluster) if workload.has(pod.name)}


def only_holder(cluster: Cluster) -> Node:
    """Waits until exactly one node has the IPv4 address, and returns that node."""
    found = partial(holders, cluster, cluster.nodes, ADDRESSES[0])
    return wait_until(found, accept=lambda nodes: len(nodes) == 1)[0]


def check_failover(cluster: Cluster, pods: dict[str, str], lost: Node) -> None:
    """Checks that a client reaches the remaining pods at each address, which exactly one other node holds."""
    others = [node for node in cluster.nodes if node.number != lost.number]
    remaining = {pod for pod, node in pods.items() if node != lost.name}
    assert remaining
    for address in ADDRESSES:
        reach_all(cluster.network.control, address, remaining)
    wait_until(lambda: all(len(holders(cluster, others, address)) == 1 for address in ADDRESSES))
