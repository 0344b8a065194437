"""
Reconciles pool objects, such as InClusterIPPools and Metal3's IPPools.

Users create a *pool object* to define the addresses that claims can get. The daemons only allocate from their
own pools, so the reconciler first adds the object's addresses to one of those. It also writes the usage to
the object's status, and uses a finalizer to delay the object's deletion while any address is in use.
Kubernetes cannot undo a deletion, so the pool keeps serving in the meantime.

Pool objects that overlap but belong to unrelated networks can be put into different *address spaces*, each of
which is a separate network in the daemons (see `address_spaces`).
"""

from __future__ import annotations

from collections.abc import Callable

from weaveipam.client.errors import RefusedError
from weaveipam.controller.allocations import DaemonAllocations
from weaveipam.controller.machine_claims import refusals
from weaveipam.controller.machine_claims.contract import (
    PoolFormat,
    PoolMetadata,
    is_moved,
    is_paused,
    owner_reference,
)
from weaveipam.controller.machine_claims.pools import ClaimPool, ClaimPools
from weaveipam.controller.manager import Controller
from weaveipam.controller.pool_cache import NOT_READY_REASON, pending_change_condition, refusal_of
from weaveipam.kube.client import Object
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Informer, Key, Source
from weaveipam.kube.objects import (
    Condition,
    difference,
    with_conditions,
)
from weaveipam.kube.workqueue import DONE, Result, RetryError

STATUS_DELAY_S = 0.5
"""Seconds by which a status update is delayed, so that a burst of claims causes only a few writes."""
HOLDERS_PER_S = 500
"""
If a status lists its claims, its update is delayed by one more second for every this many claims.

With 10,000 claims, the API server needs about one second for each update.
"""


class PoolReconciler:
    """
    Reconciles the pool objects of one kind.

    `clusters` watches the Cluster API Clusters, if that kind is installed. `assign_address_space` is called
    with each pool and its object, and updates the pool's `network`.
    """

    def __init__(
        self,
        controller: Controller,
        form: PoolFormat,
        pools: ClaimPools,
        allocations: DaemonAllocations,
        clusters: Informer | None,
        assign_address_space: Callable[[ClaimPool, Object], None],
    ) -> None:
        self.form = form
        self.informer = controller.informer(Source(form.kind))
        controller.report_unserved(self.informer)
        self.queue = controller.queue(self._reconcile, workers=4)
        self._clock = controller.manager.clock
        self._recorder = controller.manager.recorder
        self._pools = pools
        self._allocations = allocations
        self._clusters = clusters
        self._assign_address_space = assign_address_space
        self._moved: set[Key] = set()
        """Pools whose address space has changed, until the daemons have added their ranges to the new one."""
        controller.watch(self.informer, self.queue.add)
        if clusters:
            controller.watch(clusters, self._cluster_changed)

    def schedule_status_update(self, pool: ClaimPool) -> None:
        """Schedules an update of a pool's status."""
        delay_s = STATUS_DELAY_S + (len(pool.addresses) / HOLDERS_PER_S if self.form.lists_holders else 0)
        self.queue.add_after((pool.key.namespace, pool.key.name), delay_s)

    def read_all(self) -> None:
        """Loads all pool objects when the controller starts. The daemons may not have their addresses yet."""
        for key, item in self.informer.objects.items():
            self._assign_address_space(self._pool(key), item)
            self._pools.note(self._pool(key), item, *refusals.parse_settings(self.form, item))

    def _cluster_changed(self, cluster: Key) -> None:
        """Enqueues the pools of a Cluster that do not yet have its labels and owner reference."""
        for key, item in self.informer.objects.items():
            if (key[0], self.form.cluster_of(item)) == cluster:
                metadata = item["metadata"]
                if difference(metadata, {**metadata, **self._metadata(item)}):
                    self.queue.add(key)

    def _metadata(self, item: Object) -> PoolMetadata:
        """Returns the labels and owner references that a pool object must have."""
        key = item["metadata"].get("namespace", ""), self.form.cluster_of(item)
        if self._clusters and (cluster := self._clusters.objects.get(key)):
            return self.form.metadata(item, owner_reference(self._clusters.source.kind, cluster))
        return self.form.metadata(item, None)

    def _pool(self, key: Key) -> ClaimPool:
        pool = self._pools.find(self.form.key_of(key))
        assert pool is not None, "the pools know this kind"
        return pool

    async def _reconcile(self, key: Key) -> Result:
        pool, item = self._pool(key), self.informer.objects.get(key)
        if item is None:
            self._pools.note(pool, None)
            await self._allocations.sync_pools()
            return DONE
        network = pool.network
        self._assign_address_space(pool, item)
        if network != pool.network:
            self._moved.add(key)
        is_deleted = "deletionTimestamp" in item["metadata"]
        if is_deleted and (is_moved(item) or not pool.addresses):
            return await self._finalize(pool, item)
        if is_paused(item):
            self._pools.note(pool, item, error=pool.error)
            return DONE
        if not is_deleted:
            item = await self.informer.write_finalizer(item, self.form.finalizer, present=True)
            item = await self.informer.write_metadata(item, self._metadata(item))
        elif not pool.is_deleted:
            event = Event("DeletedWhileInUse", refusals.deleted_message(self.form, item))
            await self._recorder.record(self.form.kind, item, event)
        return await self._apply_settings(key, pool, item)

    async def _apply_settings(self, key: Key, pool: ClaimPool, item: Object) -> Result:
        """Gives the daemons and the claims a pool's current addresses, and writes its status."""
        if pool.item is None:
            self._pools.note(pool, item, error="the cluster does not have the addresses of the pool yet")
        settings, error = refusals.parse_settings(self.form, item)
        refusal, pending = "", None
        if settings != pool.settings or key in self._moved:
            # The daemons must have the new addresses before claims can get them.
            pool.pending_settings = settings
            try:
                await self._allocations.sync_pools()
                self._moved.discard(key)
            except RefusedError as refused:
                reason, why, _ = refusal_of(refused)
                refusal, settings = f"the cluster cannot accept the addresses yet: {why}", pool.settings
                pending = (
                    pending_change_condition(why)
                    if reason == NOT_READY_REASON and settings.spans and not error
                    else None
                )
            finally:
                pool.pending_settings = None
        is_new = settings != pool.settings
        self._pools.note(pool, item, settings, error or ("" if settings.spans else refusal))
        if is_new:
            await self._allocations.sync_pools()  # drops the addresses that the pool no longer offers
        await self._write_status(pool, item, error or refusal, pending)
        if refusal:
            raise RetryError
        return DONE

    async def _write_status(
        self, pool: ClaimPool, item: Object, error: str, pending: Condition | None = None
    ) -> None:
        """
        Writes a pool's usage counts and Ready condition.

        If `pending` is given, it replaces the usual condition, to report that a change is still waiting for
        the daemons.
        """
        conditions = with_conditions(item, pending or _readiness(pool, item, error))
        status = {**self.form.status(item, pool.counts(), self._clock.wall()), "conditions": conditions}
        await self.informer.write_status(item, status)

    async def _finalize(self, pool: ClaimPool, item: Object) -> Result:
        """Removes the finalizer from a deleted pool once none of its addresses are in use."""
        self._pools.note(pool, item, error=f"{pool.key.kind} {pool.key.name} is being deleted")
        if ips := pool.ips():
            await self._write_status(pool, item, refusals.blocked_deletion_message(self.form, item, ips))
            # Deleting an address object requeues the pool. If none is left, the pool is only waiting for a
            # daemon to release an address, which triggers no event, so poll.
            return DONE if pool.addresses else Result(STATUS_DELAY_S)
        await self.informer.write_finalizer(item, self.form.finalizer, present=False)
        return DONE


def _readiness(pool: ClaimPool, item: Object, error: str) -> Condition:
    """Returns a pool's Ready condition, which says whether claims can get addresses from it."""
    if error:
        return Condition("Ready", is_true=False, reason="NotReady", message=error)
    if pool.settings.errors:
        message = f"{'; '.join(pool.settings.errors)}. Claims get the other addresses"
        return Condition("Ready", is_true=False, reason="Incomplete", message=message)
    if not pool.free_list.total:
        message = "; ".join(pool.settings.notes) or "the pool has no addresses. Add some"
        return Condition("Ready", is_true=False, reason="Empty", message=message)
    message = "claims get addresses of this pool"
    if pool.is_deleted:
        message = refusals.deleted_message(pool.form, item)
    if pool.settings.notes:
        message += f". Note: {'; '.join(pool.settings.notes)}"
    if pool.used_by_neighbours:
        message += f". {refusals.overlap_message(pool)}"
    if pool.outside:
        ips = [use.ip for use in pool.addresses.values() if pool.free_list.span_of(use.ip) is None]
        message += f". {refusals.out_of_range_message(pool.form, item, ips)}"
    return Condition("Ready", is_true=True, reason="Ready", message=message)
