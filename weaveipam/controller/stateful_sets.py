"""
Releases the sticky addresses that are tied to a StatefulSet when it is deleted or scaled down.

A *sticky* address stays allocated after its pod is deleted, so that a recreated pod gets it back. The daemons
store it under a *sticky name*, with a label that identifies the pod. The controller compares these labels
with the existing StatefulSets, so it also catches up on changes that happened while no controller was
running.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import NamedTuple

from weaveipam.client.names import list_named_everywhere
from weaveipam.client.results import Allocation
from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.sticky_names import release_idle_name
from weaveipam.core.protocol.keys import IDLE_NAME_PREFIX
from weaveipam.core.protocol.values import STATEFUL_POD_LABEL
from weaveipam.kube.client import Kind, NotFoundError, Object
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.objects import only_identity
from weaveipam.kube.workqueue import Result

STATEFUL_SETS = Kind("statefulsets", "apps", name="StatefulSet")
RESYNC_S = 300.0
"""The maximum interval between two comparisons of all StatefulSets with all sticky names, in seconds."""
PAUSE_S = 10.0
"""
The minimum interval between two comparisons, in seconds.

While pods are terminating, the interval grows with the time since a StatefulSet last changed.
"""
_POD = re.compile(r"([a-z0-9-]+)/([a-z0-9][a-z0-9.-]*)-([0-9]{1,10})")
"""The format of the label that identifies the pod: `NAMESPACE/STATEFULSET-ORDINAL`."""


class _StatefulPod(NamedTuple):
    """The StatefulSet pod to which a sticky name is tied."""

    stateful_set: Key
    ordinal: int

    def is_part_of(self, item: Object | None) -> bool:
        """Returns whether a StatefulSet from `_strip_stateful_set` exists and still includes this pod."""
        return item is not None and self.ordinal in item["ordinals"]


def register(manager: Manager) -> None:
    """Registers the StatefulSet controller."""
    manager.add("stateful sets", _setup)


async def _setup(controller: Controller) -> None:
    manager, sets = controller.manager, controller.informer(Source(STATEFUL_SETS, _strip_stateful_set))
    ordinals: dict[Key, range] = {}
    changed_at = manager.clock.now()

    async def compare() -> Result | None:
        listing = await list_named_everywhere(manager.daemon)
        is_done = not listing.unanswered
        for allocation in listing.allocations:
            pod = _pod_of(allocation)
            if pod is not None and not pod.is_part_of(sets.objects.get(pod.stateful_set)):
                # The name becomes idle once no pod uses the addresses. Until then, the pod is terminating.
                is_done &= allocation.key.startswith(IDLE_NAME_PREFIX) and await _release(
                    manager, allocation, pod
                )
        return None if is_done else Result(min(max(PAUSE_S, manager.clock.now() - changed_at), RESYNC_S))

    def on_change(key: Key) -> None:
        nonlocal changed_at
        before = ordinals.pop(key, None)
        if key in sets.objects:
            ordinals[key] = sets.objects[key]["ordinals"]
        if before and before != ordinals.get(key):
            changed_at = manager.clock.now()
            compare_soon()

    compare_soon = controller.every(RESYNC_S, compare, at_start=True, pause_s=PAUSE_S)
    controller.watch(sets, on_change)


async def _release(manager: Manager, allocation: Allocation, pod: _StatefulPod) -> bool:
    """Releases a sticky name that no pod uses. Returns False if the release must be retried."""
    namespace, name = pod.stateful_set
    with suppress(NotFoundError):  # ask the API server, because the watch may lag
        if pod.is_part_of(_strip_stateful_set(await manager.client.get(STATEFUL_SETS, name, namespace))):
            return True
    why = f"it has no pod {name}-{pod.ordinal} any more"
    return await release_idle_name(manager, allocation, f"StatefulSet {namespace}/{name}", why)


def _pod_of(allocation: Allocation) -> _StatefulPod | None:
    match = _POD.fullmatch(allocation.labels.get(STATEFUL_POD_LABEL, ""))
    return _StatefulPod((match[1], match[2]), int(match[3])) if match else None


def _strip_stateful_set(item: Object) -> Object:
    spec = item["spec"]
    start = (spec.get("ordinals") or {}).get("start", 0)
    return {**only_identity(item), "ordinals": range(start, start + spec.get("replicas", 1))}
