"""
Sets each Node's `NetworkUnavailable` condition to False once its routes are ready.

Kubernetes schedules no pods on a Node while this condition is True. Calico sets it when it stops, and some
cloud providers set it on new Nodes, but only a network plugin clears it.

The controller clears it instead of the daemons, because the RBAC permission to write a Node's status also
covers its labels and addresses, and no daemon should have that. The controller never sets the condition to
True, because pods can still start while `weaveipam routes` restarts. During a live migration, the old network
owns the condition until the Node has been switched.
"""

from __future__ import annotations

from collections import Counter

from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.shared_kinds import ALL_NODES, DAEMON_PODS
from weaveipam.kube.client import NODES, PODS, Object, StrategicPatch
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.migration import is_migrating, is_switched
from weaveipam.kube.objects import condition_of, only_identity
from weaveipam.kube.workqueue import DONE, Result

CONDITION = "NetworkUnavailable"
REASON = "WeaveipamIsUp"
_CONTAINER = "routes"
"""The container that is ready once all routes are installed. IPAM-only installations do not have it."""


def register(manager: Manager) -> None:
    """Registers the controller that clears `NetworkUnavailable`."""
    manager.add("network", _setup)


async def _setup(controller: Controller) -> None:
    manager, nodes = controller.manager, controller.informer(ALL_NODES)
    pods = controller.informer(Source(PODS, _reduced_pod, manager.namespace, labels=DAEMON_PODS))
    routed: dict[Key, tuple[str, bool]] = {}
    """For each daemon pod whose routes are ready, its node and whether the pod is in migration mode."""
    counts: Counter[tuple[str, bool]] = Counter()
    """The number of pods in `routed` for each combination of node and mode."""

    def note_pod(key: Key) -> None:
        if (entry := routed.pop(key, None)) is not None:
            counts[entry] -= 1
            if not counts[entry]:
                del counts[entry]
        if (pod := pods.objects.get(key)) and pod["has_routes"]:
            routed[key] = pod["node"], pod["is_migrating"]
            counts[routed[key]] += 1
            queue.add(("", pod["node"]))

    async def reconcile(key: Key) -> Result:
        node, name = nodes.objects.get(key), key[1]
        if node is None or condition_of(node, CONDITION).get("status") == "False":
            return DONE
        if (name, False) in counts or ((name, True) in counts and is_switched(node["metadata"]["labels"])):
            cleared = _cleared_condition(f"{manager.clock.wall():%Y-%m-%dT%H:%M:%SZ}")
            await manager.client.patch(
                NODES, name, StrategicPatch(status={"conditions": [cleared]}), part="status"
            )
        return DONE

    queue = controller.queue(reconcile)
    controller.watch(nodes, queue.add)
    controller.watch(pods, note_pod)


def _cleared_condition(timestamp: str) -> Object:
    return {
        "type": CONDITION,
        "status": "False",
        "reason": REASON,
        "message": "weaveipam has set the routes of this node",
        "lastTransitionTime": timestamp,
        "lastHeartbeatTime": timestamp,
    }


def _reduced_pod(pod: Object) -> Object:
    # If a kubelet is unreachable, only the pod's Ready condition is updated, not its container statuses.
    is_ready = condition_of(pod, "Ready").get("status") == "True"
    containers = (pod.get("status") or {}).get("containerStatuses") or ()
    has_routes = is_ready and any(container["name"] == _CONTAINER for container in containers)
    facts = {"has_routes": has_routes, "is_migrating": is_migrating(pod["spec"])}
    return {**only_identity(pod), "node": pod["spec"].get("nodeName"), **facts}
