"""Creates the Kubernetes objects of a large cluster, at about the size that they have in production."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import cache
from hashlib import sha256

import yaml

from simulations.testbeds.installation import MANIFESTS, NAMESPACE
from weaveipam.kube.client import NODES, PODS, Client, Object
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.service_status import SERVICES

IMAGES = 25
"""The number of images in a Node's status. The kubelet reports up to 50."""
SERVICE_NAMESPACE = "default"
CONCURRENCY = 16
"""The most API requests that `for_each` has in progress concurrently."""
_READY = {"type": "Ready", "status": "True"}


async def for_each(numbers: Iterable[int], work: Callable[[int], Awaitable[object]]) -> None:
    """Awaits `work` for each number, with up to `CONCURRENCY` calls in progress concurrently."""
    remaining = iter(numbers)

    async def worker() -> None:
        for number in remaining:
            await work(number)

    async with asyncio.TaskGroup() as group:
        for _ in range(CONCURRENCY):
            group.create_task(worker())


async def create_node(client: Client, name: str, address: str) -> None:
    """Creates a ready Node, and its pod of the DaemonSet."""
    images = [
        {"names": [f"registry.example.org/app-{number}@sha256:{sha256(bytes(number)).hexdigest()}"]}
        for number in range(IMAGES)
    ]
    status = {
        "addresses": [{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}],
        "conditions": [_READY, {"type": "NetworkUnavailable", "status": "False"}],
        "images": images,
    }
    metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}}
    await client.create(NODES, {"metadata": metadata, "status": status})
    template, pod = _pod_template(), f"weaveipam-{name}"
    new = {"metadata": {**template["metadata"], "name": pod}, "spec": {**template["spec"], "nodeName": name}}
    await client.create(PODS, new, NAMESPACE)


async def mark_ready(client: Client, node: str) -> None:
    """Marks a node's pod of the DaemonSet as ready. Only real daemons need that, to announce Services."""
    status = {"phase": "Running", "conditions": [_READY]}
    await client.patch(PODS, f"weaveipam-{node}", {"status": status}, NAMESPACE, part="status")


@cache
def _pod_template() -> Object:
    template: Object = yaml.safe_load((MANIFESTS / "daemonset.yaml").read_text())["spec"]["template"]
    return template


async def create_balancer(client: Client, name: str, node: str) -> None:
    """Creates a LoadBalancer Service without an address, and with one endpoint on the given node."""
    spec = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False, "ports": [{"port": 80}]}
    await client.create(SERVICES, {"metadata": {"name": name}, "spec": spec}, SERVICE_NAMESPACE)
    metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
    new = {"metadata": metadata, "addressType": "IPv4", **_endpoints([node])}
    await client.create(SLICES[0], new, SERVICE_NAMESPACE)


async def set_endpoints(client: Client, name: str, nodes: Sequence[str]) -> None:
    """Replaces a Service's endpoints with one on each of the given nodes."""
    await client.patch(SLICES[0], name, _endpoints(nodes), SERVICE_NAMESPACE)


def _endpoints(nodes: Sequence[str]) -> Object:
    endpoints = [{"addresses": [f"10.32.0.{1 + index}"], "nodeName": it} for index, it in enumerate(nodes)]
    return {"endpoints": endpoints}
