"""
The pods and NetworkPolicies with which `enforcer` fills a cluster.

Pods and namespaces are numbered. Each namespace has `APPS` applications of equal size, and one policy for
each. The policy isolates its application in both directions, and lets it call the next application, in its
own namespace and in the neighbouring one. So pod N may usually call pod N + 1.
"""

from __future__ import annotations

from collections.abc import Collection
from ipaddress import IPv4Network

from simulations.scale.cluster_objects import for_each
from weaveipam.kube.client import NAMESPACES, PODS, Client, Kind, Object

POLICIES = Kind("networkpolicies", "networking.k8s.io")
APPS, NAMESPACE_PODS = 10, 100
POOL = "10.32.0.0/13"
FIRST_PORT = 9000
"""The only UDP port on which a pod accepts the previous application, until `open_port` changes it."""
CLUSTER_PORT = 8000
"""The UDP port that `admit_all_namespaces` opens."""

_REMOTE_ADDRESSES = IPv4Network("10.35.0.0/16")
"""A part of `POOL` from which the real nodes do not allocate, unless they have thousands of pods."""
_NODE_PODS = 110
_TCP = {"protocol": "TCP", "port": 1024, "endPort": 65535}
_CONTAINER = {
    "name": "app",
    "image": "registry.example.org/app:1.0.0",
    "ports": [{"name": "http", "containerPort": 8080}],
    "env": [{"name": f"SETTING_{number}", "value": "value"} for number in range(5)],
    "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}},
}


def namespace_of(pod: int) -> str:
    """Returns the name of a pod's namespace."""
    return f"team-{pod // NAMESPACE_PODS}"


def app_of(pod: int) -> str:
    """Returns the name of a pod's application, which is also the name of its policy."""
    return f"app-{pod % APPS}"


async def create_namespaces(client: Client, numbers: range) -> None:
    """Creates empty namespaces."""
    for number in numbers:
        await client.create(NAMESPACES, {"metadata": {"name": namespace_of(number * NAMESPACE_PODS)}})


def build_pod(pod: int, name: str, node: str) -> Object:
    """Returns a Pod with the namespace and labels of the pod with this number."""
    labels = {"app": app_of(pod), "team": namespace_of(pod), "pod-template-hash": f"5d8f7c{pod % APPS}"}
    metadata = {"name": name, "namespace": namespace_of(pod), "labels": labels}
    return {"metadata": metadata, "spec": {"nodeName": node, "containers": [_CONTAINER]}}


async def delete_pod(client: Client, namespace: str, name: str) -> None:
    """Deletes a Pod without a grace period, as the kubelet does after DEL."""
    path = PODS.path(namespace, name)
    async with await client.request("DELETE", path, {"gracePeriodSeconds": "0"}) as response:
        response.raise_for_status()


async def create_remote_pods(client: Client, pods: Collection[int]) -> None:
    """Creates running Pods on nodes that do not exist."""

    async def create(pod: int) -> None:
        name, node, address = f"pod-{pod}", pod // _NODE_PODS, str(_REMOTE_ADDRESSES[pod])
        await client.create(PODS, build_pod(pod, name, f"remote-{node}"), namespace_of(pod))
        status = {"phase": "Running", "hostIP": f"172.31.0.{node + 1}", "podIP": address}
        await client.patch(PODS, name, {"status": status}, namespace_of(pod), part="status")

    await for_each(pods, create)


async def create_policies(client: Client, namespaces: range) -> None:
    """Creates the policy of each application in these namespaces."""

    async def create(pod: int) -> None:
        egress = {"to": _peers(pod, 1), "ports": [_TCP, {"protocol": "UDP"}]}
        spec = {"podSelector": _select(pod), "ingress": [_ingress(pod, FIRST_PORT)], "egress": [egress]}
        await client.create(POLICIES, {"metadata": {"name": app_of(pod)}, "spec": spec}, namespace_of(pod))

    await for_each([number * NAMESPACE_PODS + app for number in namespaces for app in range(APPS)], create)


async def open_port(client: Client, pod: int, port: int) -> None:
    """Replaces the UDP port in the ingress rule of a pod's policy."""
    await client.patch(POLICIES, app_of(pod), {"spec": {"ingress": [_ingress(pod, port)]}}, namespace_of(pod))


async def admit_all_namespaces(client: Client, pod: int) -> None:
    """
    Adds a policy for a pod's application whose peers are in all namespaces.

    One rule admits all pods to TCP port 80. The other admits the previous application to `CLUSTER_PORT`, so
    an enforcer also needs the labels of all pods.
    """
    everywhere: Object = {"namespaceSelector": {}}
    rules = [
        {"from": [everywhere], "ports": [{"port": 80}]},
        {"from": [{**everywhere, "podSelector": _select(pod - 1)}], "ports": [_udp(CLUSTER_PORT)]},
    ]
    spec = {"podSelector": _select(pod), "ingress": rules}
    await client.create(POLICIES, {"metadata": {"name": "everywhere"}, "spec": spec}, namespace_of(pod))


def _select(pod: int) -> Object:
    return {"matchLabels": {"app": app_of(pod)}}


def _udp(port: int) -> Object:
    return {"protocol": "UDP", "port": port}


def _ingress(pod: int, port: int) -> Object:
    return {"from": _peers(pod, -1), "ports": [_TCP, _udp(port)]}


def _peers(pod: int, step: int) -> list[Object]:
    """Returns the application that is `step` away, in the pod's namespace and in the one `step` away."""
    neighbour = {"matchLabels": {"kubernetes.io/metadata.name": namespace_of(pod + step * NAMESPACE_PODS)}}
    application = {"podSelector": _select(pod + step)}
    return [application, {**application, "namespaceSelector": neighbour}]
