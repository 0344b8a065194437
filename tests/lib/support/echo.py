"""Echo servers behind LoadBalancer Services on real nodes, and long TCP connections to them."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from functools import partial
from typing import Any

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.base_image import BUSYBOX
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.waiting import wait_until
from support.load_balancer import DEPLOY, SLOW_S, kubectl

PORT = 7007
_TIMEOUT_S = 30.0


def service_of(address: str) -> str:
    """Returns the name of the Service that has an IPv4 address."""
    return f"echo-{address.rpartition('.')[2]}"


def serve(cluster: Cluster, pools: Mapping[str, Mapping[str, Any]]) -> None:
    """
    Starts the Deployment `echo` with one pod. Each further pod gets another node.

    `pools` has the spec of each layer 2 pool, whose ranges are single addresses. Each address gets a Service.
    """
    labels = {"app": "echo"}
    container = {
        "name": "echo",
        "image": BUSYBOX,
        "imagePullPolicy": "Never",
        "command": ["nc", "-ll", "-p", str(PORT), "-e", "cat"],
        "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 2},
    }
    apart = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}
    pod_spec = {"containers": [container], "affinity": affinity, "terminationGracePeriodSeconds": 0}
    pod = {"metadata": {"labels": labels}, "spec": pod_spec}
    balancer = {"type": "LoadBalancer", "selector": labels, "ports": [{"port": PORT}]}
    addresses = [address for spec in pools.values() for address in spec["ranges"]]
    objects: list[tuple[str, str, str, object]] = [
        *(("weaveipam.io/v1", "WeavePool", it, {**pools[it], "services": "layer2"}) for it in pools),
        *(("v1", "Service", service_of(it), {**balancer, "loadBalancerIP": it}) for it in addresses),
        ("apps/v1", "Deployment", "echo", {"selector": {"matchLabels": labels}, "template": pod}),
    ]
    kubectl(cluster, "apply", "-k", str(DEPLOY / "services"))
    workload.apply(
        cluster,
        [
            {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
            for version, kind, name, spec in objects
        ],
    )
    kubectl(cluster, "rollout", "status", "deployment/echo", "--timeout=3m")


def connect(cluster: Cluster, address: str) -> socket.socket:
    """Opens a connection from outside the cluster, as soon as the Service accepts one."""
    create = partial(socket.create_connection, (address, PORT), _TIMEOUT_S)
    attempt = partial(in_network, cluster.network.control, create)
    return wait_until(attempt, f"a connection to {address}", ignoring=(OSError,), timeout_s=SLOW_S)


def exchange(connection: socket.socket) -> None:
    """Checks that a byte comes back through a connection."""
    connection.sendall(b"x")
    assert connection.recv(1) == b"x", connection
