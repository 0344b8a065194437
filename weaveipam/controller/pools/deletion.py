"""
Deletes a pool when its WeavePool is deleted, and a WeavePool when its pool is deleted.

WeavePools have no finalizer, because `kubectl delete -k deploy/kubernetes` deletes their CRD together with
this controller and its RBAC permissions. Objects with a finalizer would then never go away, and the command
would hang.

Instead, the controller acts after it sees that a WeavePool was deleted. If the pool is still in use, it
recreates the object with the annotation `WHEN_UNUSED`, which users may also set or remove themselves.
"""

from __future__ import annotations

import json
from contextlib import suppress

from weaveipam.client.errors import IncompleteError, RefusedError
from weaveipam.controller.manager import Manager
from weaveipam.controller.pool_cache import refusal_of, user_of
from weaveipam.controller.pools.spec import pool_name
from weaveipam.controller.pools.status import describe_usage
from weaveipam.controller.pools.usage import PoolCounts
from weaveipam.core.protocol.keys import is_node_key
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import NAMED_MAX, listed
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import Key, key_of

POOLS = Kind("weavepools", "weaveipam.io", name="WeavePool")

WHEN_UNUSED = "weaveipam.io/delete-when-unused"
"""The annotation that marks a WeavePool for deletion as soon as all addresses of its pool are released."""
RECREATED = "weaveipam.io/recreated"
"""
An annotation that shows that the controller set `WHEN_UNUSED`.

In that case, reapplying the WeavePool cancels the deletion.
"""
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
_ARGO_TRACKING = frozenset({"argocd.argoproj.io/tracking-id", "app.kubernetes.io/instance"})
"""The annotation and the label by which Argo CD recognizes the objects that it has applied."""


class PoolDeletions:
    """Tracks and carries out the deletion of pools and WeavePools."""

    def __init__(self, manager: Manager, counts: PoolCounts) -> None:
        self.deleted: dict[Key, Object] = {}
        """The last known state of WeavePools that someone else has deleted, until the deletion is handled."""
        self._manager = manager
        self._counts = counts
        self._own: set[str] = set()
        """The UIDs of WeavePools that this controller has deleted, until the watch reports the deletion."""

    def note(self, item: Object) -> None:
        """Records that the watch has reported the deletion of a WeavePool."""
        uid = item["metadata"]["uid"]
        if uid in self._own:
            self._own.discard(uid)
        else:
            self.deleted[key_of(item)] = item

    def pools(self) -> set[str]:
        """Returns the pool names of the WeavePools in `deleted`."""
        return set(map(pool_name, self.deleted.values()))

    def is_own(self, item: Object) -> bool:
        """Returns whether this controller has deleted a WeavePool that is still in the informer's cache."""
        return item["metadata"]["uid"] in self._own

    async def delete_object(self, item: Object) -> None:
        """Deletes a WeavePool whose pool no longer exists."""
        self._own.add(item["metadata"]["uid"])
        try:
            await self._manager.client.delete(POOLS, item["metadata"]["name"])
        except Exception:
            self._own.discard(item["metadata"]["uid"])
            raise

    async def delete_pool(self, pool: str) -> str:
        """
        Deletes a pool unless pods use it. Returns what prevents the deletion, or an empty string on success.

        Addresses that the nodes use for themselves do not block the deletion and are released, because each
        node allocates such an address from any routed pool.
        """
        pools, daemon = self._manager.pools, self._manager.daemon
        network = pools.tables.get(pool, {}).get("network", DEFAULT_NETWORK)
        await self._counts.refresh()
        rows = self._counts.rows.get(pool, ())
        try:
            if usage := describe_usage(rows):
                used_per_node = [node["used"] for row in rows for node in row["nodes"] if node["used"]]
                if sum(used_per_node) > len(used_per_node) + NAMED_MAX:
                    return usage  # too many to list, and they cannot all be the nodes' own addresses
                allocations = (await daemon.listing(network=network, pool=pool)).allocations
                if users := [
                    user_of(user) for user in allocations if not is_node_key(user.key, user.node or "")
                ]:
                    return f"still in use: {listed(users)}"
                # Disable the pool, so that the nodes cannot allocate the addresses again.
                if not pools.tables.get(pool, {}).get("disabled"):
                    await pools.patch(pool, {"disabled": True})
                for allocation in allocations:
                    with suppress(IncompleteError):  # the deletion below then fails and reports why
                        await daemon.release(allocation)
            await pools.delete(pool)
        except RefusedError as error:
            return refusal_of(error).message
        return ""


def is_marked_for_deletion(item: Object) -> bool:
    """Returns whether a WeavePool is marked for deletion once its pool is unused."""
    return bool((item["metadata"].get("annotations") or {}).get(WHEN_UNUSED) == "true")


def with_appliers(item: Object) -> Object:
    """Returns the object with `managedFields` reduced to whether a server-side apply has written to it."""
    entries = item["metadata"].get("managedFields") or ()
    applies = [{"operation": "Apply"} for entry in entries if entry["operation"] == "Apply"]
    return {**item, "metadata": {**item["metadata"], "managedFields": applies}}


def is_reapplied(item: Object) -> bool:
    """
    Returns whether a user has cancelled the deletion of a recreated WeavePool.

    `item` must come from `with_appliers`.
    """
    metadata = item["metadata"]
    return RECREATED in (metadata.get("annotations") or {}) and (
        bool(metadata["managedFields"]) or not is_marked_for_deletion(item)
    )


def build_replacement(item: Object) -> Object:
    """Returns the replacement for a deleted WeavePool whose pool is still in use."""
    metadata = item["metadata"]
    # Argo CD would prune a tracked replacement again, and would see nothing to apply after a revert.
    labels = _without_tracking(metadata.get("labels") or {})
    annotations = _without_tracking(metadata.get("annotations") or {})
    annotations |= {WHEN_UNUSED: "true", RECREATED: "true"}
    # A client-side apply removes the fields that are in the last-applied annotation but not in the manifest.
    # Listing the two annotations there lets `kubectl apply` cancel the deletion.
    marks = {"annotations": {WHEN_UNUSED: "true", RECREATED: "true"}}
    annotations[_LAST_APPLIED] = json.dumps({"metadata": marks, "spec": item["spec"]})
    return {
        "apiVersion": POOLS.api_version,
        "kind": POOLS.name,
        "metadata": {"name": metadata["name"], "labels": labels, "annotations": annotations},
        "spec": item["spec"],
    }


def _without_tracking(entries: dict[str, str]) -> dict[str, str]:
    return {key: value for key, value in entries.items() if key not in _ARGO_TRACKING}


def pending_deletion_message(item: Object, obstacle: str) -> str:
    """Returns the status message for a WeavePool whose pool cannot be deleted yet."""
    name, is_disabled = item["metadata"]["name"], item["spec"].get("disabled")
    disable = "" if is_disabled else " To stop allocating until then, patch spec.disabled."
    return (
        f"{obstacle}. The pool is deleted as soon as it is unused.{disable} "
        f"To keep the pool, apply it again, or run kubectl annotate weavepool {name} {WHEN_UNUSED}-"
    )
