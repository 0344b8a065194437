"""
Maintains one WeavePool object for each pool in the cluster.

This module handles the life cycle: it creates the object for a pool that has none, and deletes a pool or an
object when its counterpart is deleted. `sync` keeps the settings of each pair equal, and `deletion` explains
what happens if a deleted pool is still in use.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from weaveipam.config.pools import KEYS
from weaveipam.controller.address_set import address_set
from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.pools.cidr_overlaps import CidrOverlaps
from weaveipam.controller.pools.config_sync import ConfigSync
from weaveipam.controller.pools.deletion import (
    POOLS,
    RECREATED,
    WHEN_UNUSED,
    PoolDeletions,
    build_replacement,
    is_marked_for_deletion,
    is_reapplied,
    with_appliers,
)
from weaveipam.controller.pools.index import PoolIndex
from weaveipam.controller.pools.migration import is_outdated, spec_migration
from weaveipam.controller.pools.reservations import Reservations
from weaveipam.controller.pools.spec import camel, object_name, pool_name, ranges_of, spec_of
from weaveipam.controller.pools.sync import (
    OVERLAPPING,
    PoolSync,
    applied_condition,
    deleting_condition,
    was_applied,
)
from weaveipam.controller.pools.usage import PoolCounts
from weaveipam.core.protocol.name_pools import are_name_addresses
from weaveipam.core.protocol.wording import listed
from weaveipam.errors import ConfigError
from weaveipam.kube.client import Client, Object
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.objects import DEFINITIONS, Condition, is_uninstall
from weaveipam.kube.workqueue import DONE, Result

COUNT_S = 10.0
"""Seconds between two refreshes of the pools' usage counts, in a small cluster."""
COUNT_PAUSE_S = 1.0
"""
The minimum interval between two counts, in seconds.

A pool change triggers an early count for new pools.
"""
COUNT_PAUSE_FACTOR = 20
"""The pause after a count, as a multiple of its duration. It makes counts rarer if there are many pools."""
COUNT_SOON_MAX = 100
"""The number of pools above which a change triggers no early count, because each count reads all pools."""
DELETE_S = 10.0
"""
Seconds between two attempts to delete a pool that is in use.

It is also how long a pool must be missing before its WeavePool is deleted.
"""


def register(manager: Manager, *, pod_network: bool = True) -> None:
    """Registers the controller for WeavePools and WeaveReservations. See `ConfigSync` for `pod_network`."""
    manager.has_reservations = True
    manager.add("pools", partial(_setup, pod_network=pod_network))


async def _setup(controller: Controller, *, pod_network: bool) -> None:
    pools = PoolController(controller, pod_network=pod_network)
    await controller.synced()
    await controller.retry_until_success(partial(_check_crd, controller.manager.client))
    controller.watch_pools(pools.note_pools)


async def _check_crd(client: Client) -> None:
    """Raises ConfigError if the WeavePool CRD is outdated, because the API server would drop settings."""
    crd = await client.get(DEFINITIONS, f"{POOLS.plural}.{POOLS.group}")
    schema = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    spec_fields = schema["properties"]["spec"]["properties"]
    if missing := listed([key for key in map(camel, KEYS) if key not in spec_fields]):
        raise ConfigError(f"the WeavePool CRD lacks {missing}. Apply the manifest of this version")


class PoolController:
    """Reconciles WeavePools, and creates those that are missing."""

    def __init__(self, controller: Controller, *, pod_network: bool) -> None:
        self._manager = manager = controller.manager
        self._pools = manager.pools
        self._objects = controller.informer(Source(POOLS, with_appliers))
        controller.report_unserved(self._objects)
        self._queue = controller.queue(self._reconcile, workers=4)
        self._counts = PoolCounts(manager.daemon, self._enqueue)
        self._reservations = Reservations(controller, self._enqueue)
        self._deletions = PoolDeletions(manager, self._counts)
        self._index = PoolIndex()
        self._overlaps = CidrOverlaps(controller, self._enqueue)
        self._config = ConfigSync(controller, self._is_edited, self._enqueue, pod_network=pod_network)
        self._sync = PoolSync(
            controller, self._objects, self._counts, self._reservations, self._config.configured
        )
        self._cluster = ""
        """The ID of the cluster whose pools are cached."""
        self._missing: dict[Key, str] = {}
        """The names of the pools that have no WeavePool, by the key that the new object will have."""
        self._to_check: set[str] = set()
        """Pools that may lack a WeavePool. They are checked after each cache refresh until they have one."""
        self._delete_at: dict[Key, float] = {}
        """For each WeavePool whose pool is missing, when to delete it unless the pool appears."""
        self._count_soon = controller.every(
            COUNT_S, self._count, pause_s=COUNT_PAUSE_S, pause_factor=COUNT_PAUSE_FACTOR
        )
        controller.watch(self._objects, self._on_object_changed, self._deletions.note)

    async def _count(self) -> Result:
        await self._counts.refresh()  # queries every member
        return Result(self._pools.stretched(COUNT_S))

    def note_pools(self, changed: Collection[str]) -> None:
        """Enqueues the WeavePools of changed pools, and the pools that have no WeavePool."""
        if changed:
            self._reservations.note_pools(changed)
            self._overlaps.note_pools(changed)
            self._enqueue(changed)
            self._queue.add_all(self._sync.refused)  # another pool may have freed the addresses they need
            if len(self._pools.tables) <= COUNT_SOON_MAX:
                self._count_soon()
        if self._cluster != self._pools.cluster:
            self._cluster = self._pools.cluster
            self._reservations.note_cluster()
            self._queue.add_all([*self._objects.objects, *self._deletions.deleted])
        deleted = self._deletions.pools()
        self._to_check.update(changed)
        for pool in changed or sorted(self._to_check):
            if pool not in deleted:
                self._enqueue_if_missing(pool)

    def _on_object_changed(self, key: Key) -> None:
        item = self._objects.objects.get(key)
        self._queue.add(key)
        if former_pool := self._index.note(key, item):
            self._enqueue([former_pool])  # another WeavePool may take over that pool
            self._to_check.add(former_pool)
            if item is not None:
                self._enqueue_if_missing(former_pool)

    def _enqueue(self, pools: Collection[str]) -> None:
        for pool in pools:
            self._queue.add_all(self._index.of(pool))

    def _enqueue_if_missing(self, pool: str) -> None:
        """
        Enqueues the creation of a pool's WeavePool if it has none.

        The internal pools in which the daemons track sticky names get no WeavePool.
        """
        table = self._pools.tables.get(pool)
        if table is not None and not self._index.of(pool) and not are_name_addresses(ranges_of(table)):
            key = ("", object_name(pool, is_taken=("", object_name(pool)) in self._objects.objects))
            self._missing[key] = pool
            self._queue.add(key)
        else:
            self._to_check.discard(pool)

    async def _reconcile(self, key: Key) -> Result:
        item = self._objects.objects.get(key)
        if not self._cluster or (item and self._deletions.is_own(item)):
            return DONE
        if item is None:
            self._delete_at.pop(key, None)
            self._sync.refused.pop(key, None)
            await self._reconcile_missing(key)
            return DONE
        self._deletions.deleted.pop(key, None)  # the object has been created again
        pool = pool_name(item)
        if is_outdated(item):
            item = await self._objects.patch(item, spec_migration(item, self._config.configured(pool)))
        first = self._index.of(pool)[0]
        if first != key:
            detail = f"{first[1]} already represents pool {pool}. Delete one of them"
            await self._sync.write(
                item, pool, Condition("Ready", is_true=False, reason="NameTaken", message=detail)
            )
            return DONE
        if self._is_pool_deleted(item, pool):
            now = self._manager.clock.now()
            left_s = self._delete_at.setdefault(key, now + DELETE_S) - now
            if left_s > 0:  # the local daemon may not have heard of a new pool yet
                return Result(left_s)
            await self._deletions.delete_object(item)
            return DONE
        self._delete_at.pop(key, None)
        return await self._reconcile_pool(key, item, pool)

    async def _reconcile_pool(self, key: Key, item: Object, pool: str) -> Result:
        """Syncs a pool with its WeavePool, and deletes both if the WeavePool is marked for deletion."""
        if is_reapplied(item):
            item = await self._objects.patch(
                item, {"metadata": {"annotations": {WHEN_UNUSED: None, RECREATED: None}}}
            )
        item = await self._sync.sync(key, item, pool)
        if not is_marked_for_deletion(item):
            drain = self._sync.drains.get(key)
            condition = (
                drain or self._config.conditions.get(pool) or applied_condition(self._sync.table(pool))
            )
            if condition.reason == "Ready" and pool in self._overlaps.messages:
                condition = condition._replace(reason=OVERLAPPING, message=self._overlaps.messages[pool])
            await self._sync.write(item, pool, condition)
            return Result(DELETE_S) if drain else DONE
        if obstacle := await self._deletions.delete_pool(pool):
            await self._sync.write(item, pool, deleting_condition(item, obstacle))
            return Result(DELETE_S)
        await self._deletions.delete_object(item)
        return DONE

    async def _reconcile_missing(self, key: Key) -> None:
        """Deletes the pool of a deleted WeavePool, or creates the WeavePool for a pool that has none."""
        if deleted_item := self._deletions.deleted.get(key):
            pool = pool_name(deleted_item)
            if pool in self._pools.tables and not self._index.of(pool):
                if await is_uninstall(self._manager.client, POOLS, deleted_item):
                    self._missing[key] = pool  # the pool gets a new object if weaveipam is reinstalled
                elif obstacle := await self._deletions.delete_pool(pool):
                    await self._create(key, pool, build_replacement(deleted_item), obstacle)
            self._deletions.deleted.pop(key, None)
        pool = self._missing.get(key, "")
        if pool in self._pools.tables and not self._index.of(pool):
            reserved = address_set(self._reservations.share_of(pool))
            spec = spec_of(self._pools.tables[pool], reserved) | ({} if pool == key[1] else {"name": pool})
            await self._create(key, pool, {"metadata": {"name": key[1]}, "spec": spec})
        self._missing.pop(key, None)

    async def _create(self, key: Key, pool: str, new: Object, obstacle: str = "") -> None:
        """
        Creates the WeavePool for an existing pool.

        `obstacle` is what blocks a pending deletion, if any.
        """
        new = {"apiVersion": POOLS.api_version, "kind": POOLS.name, **new}
        item = await self._objects.create(new)
        self._index.note(key, self._objects.objects.get(key))
        item = await self._sync.note_reserved(item, self._reservations.share_of(pool))
        # Write the status immediately, so that the new object is not mistaken for a user's edit.
        condition = (
            deleting_condition(item, obstacle) if obstacle else applied_condition(self._sync.table(pool))
        )
        item = await self._sync.write(item, pool, condition)
        if obstacle:
            await self._manager.recorder.record(POOLS, item, Event("DeletionWaits", condition.message))
        self._queue.add(key)

    def _is_edited(self, pool: str) -> bool:
        items = map(self._objects.objects.get, self._index.of(pool))
        return any(item and (self._sync.is_edited(item) or is_outdated(item)) for item in items)

    def _is_pool_deleted(self, item: Object, pool: str) -> bool:
        """Returns whether a WeavePool's pool has been deleted by other means, such as the CLI."""
        return pool not in self._pools.tables and was_applied(item) and not self._sync.is_edited(item)
