"""
Sets the condition `NetworkUnavailable` of each Node to False while its routes are ready.

Kubernetes keeps pods off a Node while the condition is True. Calico sets it when it stops, and some clouds
do for new Nodes. Only a network plugin clears it.

The controller does this, because the right to write the status of Nodes also covers their labels and
addresses, and so no daemon should have it. It never sets True: pods start while `weaveipam routes` restarts.
"""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

from weaveipam.controller.log import Log
from weaveipam.controller.reconciler import Key, Reconciler
from weaveipam.kube.client import NODES, PODS, Client, Object, StrategicPatch
from weaveipam.kube.objects import condition_of
from weaveipam.kube.watch import watch

CONDITION = "NetworkUnavailable"
REASON = "WeaveipamIsUp"
_PODS = "app.kubernetes.io/name=weaveipam"
_CONTAINER = "routes"
"""Its readiness probe shows whether all routes are set. An installation for addresses only has none."""


async def clear_network_unavailable(client: Client, namespace: str, log: Log) -> None:
    """Works until cancelled. `namespace` is that of the DaemonSet."""
    routed: set[str] = set()

    async def clear(key: Key) -> None:
        node, name = nodes.objects.get(key), key[1]
        if node is not None and name in routed and not node["is_cleared"]:
            change = StrategicPatch(status={"conditions": [_cleared()]})
            nodes.wrote(await client.patch(NODES, name, change, part="status"))

    nodes = Reconciler(client, NODES, clear, log, keep=_reduced_node)
    async with asyncio.TaskGroup() as group:
        group.create_task(nodes.run())
        changes = watch(client, PODS, namespace, labels=_PODS, keep=_reduced_pod, failed=log.api_failed)
        async for pods in changes:
            before, routed = routed, {pod["node"] for pod in pods.values() if pod["has_routes"]}
            for name in routed - before:
                nodes.again(("", name))


def _cleared() -> Object:
    wall = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return {
        "type": CONDITION,
        "status": "False",
        "reason": REASON,
        "message": "weaveipam has set the routes of this node",
        "lastTransitionTime": wall,
        "lastHeartbeatTime": wall,
    }


def _reduced_node(node: Object) -> Object:
    return {"metadata": _names(node), "is_cleared": condition_of(node, CONDITION).get("status") == "False"}


def _reduced_pod(pod: Object) -> Object:
    # If a kubelet is silent, only the condition of its pods changes, and not the status of their containers.
    is_ready = condition_of(pod, "Ready").get("status") == "True"
    containers = (pod.get("status") or {}).get("containerStatuses") or ()
    has_routes = is_ready and any(container["name"] == _CONTAINER for container in containers)
    return {"metadata": _names(pod), "node": pod["spec"].get("nodeName"), "has_routes": has_routes}


def _names(item: Object) -> Object:
    return {key: item["metadata"][key] for key in ("name", "uid", "resourceVersion")}
