"""Reconciles pool objects: gives their addresses to the daemons, counts these, and protects pools in use."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from weaveipam.client.errors import RefusedError
from weaveipam.controller.allocations import DaemonAllocations
from weaveipam.controller.machine_claims import refusals
from weaveipam.controller.machine_claims.contract import PoolFormat, is_paused, owner
from weaveipam.controller.machine_claims.pools import ClaimPool, ClaimPools
from weaveipam.controller.manager import Controller
from weaveipam.controller.pool_cache import WAITS, change_waits, refusal_of
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Informer, Key, Source
from weaveipam.kube.objects import (
    Condition,
    difference,
    with_conditions,
)
from weaveipam.kube.workqueue import DONE, Result, RetryError

COUNT_S = 0.5
"""Seconds from a change of the counts until the status has them. So many claims need few writes."""
HOLDERS_PER_S = 500
"""
How many claims with an address delay a status that lists them by one more second.

With 10,000 of them, an API server needs about one second for each change.
"""


class PoolReconciler:
    """Reconciles the pool objects of one kind. `locate` puts a pool into its address space."""

    def __init__(
        self,
        controller: Controller,
        form: PoolFormat,
        pools: ClaimPools,
        allocations: DaemonAllocations,
        clusters: Informer | None,
        locate: Callable[[ClaimPool, Object], None],
    ) -> None:
        self.form = form
        self.informer = controller.informer(Source(form.kind))
        controller.report_unserved(self.informer)
        self.queue = controller.queue(self._reconcile, workers=4)
        self._clock = controller.manager.clock
        self._pools = pools
        self._allocations = allocations
        self._clusters = clusters
        self._locate = locate
        self._moved: set[Key] = set()
        """Objects in another address space, until the daemons have their addresses there."""
        controller.watch(self.informer, self.queue.add)
        if clusters:
            controller.watch(clusters, self._cluster_changed)

    def count_later(self, pool: ClaimPool) -> None:
        """Has the status of a pool written soon."""
        delay_s = COUNT_S + (len(pool.addresses) / HOLDERS_PER_S if self.form.lists_holders else 0)
        self.queue.add_after((pool.key.namespace, pool.key.name), delay_s)

    def read_all(self) -> None:
        """Notes all objects at the start of the controller. The daemons may not have their addresses yet."""
        for key, item in self.informer.objects.items():
            self._locate(self._pool(key), item)
            self._pools.note(self._pool(key), item, *refusals.read(self.form, item))

    def _cluster_changed(self, cluster: Key) -> None:
        """Enqueues the pools of a Cluster that do not have it as their owner yet."""
        for key, item in self.informer.objects.items():
            if (key[0], self.form.cluster_of(item)) == cluster:
                about = item["metadata"]
                if difference(about, {**about, **self._metadata(item)}):
                    self.queue.add(key)

    def _metadata(self, item: Object) -> dict[str, Any]:
        """Labels and owners that an object must have."""
        key = item["metadata"].get("namespace", ""), self.form.cluster_of(item)
        if self._clusters and (cluster := self._clusters.objects.get(key)):
            return self.form.metadata(item, owner(self._clusters.source.kind, cluster))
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
        self._locate(pool, item)
        if network != pool.network:
            self._moved.add(key)
        if "deletionTimestamp" in item["metadata"]:
            return await self._end(pool, item)
        if is_paused(item):
            self._pools.note(pool, item, error=pool.error)
            return DONE
        item = await self.informer.write_finalizer(item, self.form.finalizer, is_there=True)
        item = await self.informer.write_metadata(item, self._metadata(item))
        if pool.item is None:
            self._pools.note(pool, item, error="the cluster does not have the addresses of the pool yet")
        offer, error = refusals.read(self.form, item)
        refusal, waits = "", None
        if offer != pool.offer or key in self._moved:
            pool.coming = offer
            try:
                await self._allocations.sync_pools()
                self._moved.discard(key)
            except RefusedError as refused:
                reason, why, _ = refusal_of(refused)
                refusal, offer = f"the cluster does not take the addresses yet: {why}", pool.offer
                waits = change_waits(why) if reason == WAITS and offer.spans and not error else None
            finally:
                pool.coming = None
        is_new = offer != pool.offer
        self._pools.note(pool, item, offer, error or ("" if offer.spans else refusal))
        if is_new:
            await self._allocations.sync_pools()  # now without the addresses that it had before
        await self._write(pool, item, error or refusal, waits)
        if refusal:
            raise RetryError
        return DONE

    async def _write(self, pool: ClaimPool, item: Object, error: str, waits: Condition | None = None) -> None:
        """Writes the counts, and whether the settings are in force, or that their change `waits`."""
        conditions = with_conditions(item, waits or _readiness(pool, item, error))
        status = {**self.form.status(item, pool.counts(), self._clock.wall()), "conditions": conditions}
        await self.informer.write_status(item, status)

    async def _end(self, pool: ClaimPool, item: Object) -> Result:
        """Removes the finalizer of a deleted pool when no address refers to it."""
        self._pools.note(pool, item, error=pool.error)
        if ips := pool.ips():
            await self._write(pool, item, refusals.needed(self.form, item, ips))
            # Nobody says when a daemon has released the last address.
            return DONE if pool.addresses else Result(COUNT_S)
        await self.informer.write_finalizer(item, self.form.finalizer, is_there=False)
        return DONE


def _readiness(pool: ClaimPool, item: Object, error: str) -> Condition:
    """Whether claims get addresses of a pool."""
    if error:
        return Condition("Ready", is_true=False, reason="NotReady", message=error)
    if pool.offer.flaws:
        message = f"{'; '.join(pool.offer.flaws)}. Claims get the other addresses"
        return Condition("Ready", is_true=False, reason="Incomplete", message=message)
    if not pool.free_list.total:
        message = "; ".join(pool.offer.notes) or "the pool has no addresses. Add some"
        return Condition("Ready", is_true=False, reason="Empty", message=message)
    message = "claims get addresses of this pool"
    if pool.offer.notes:
        message += f". Note: {'; '.join(pool.offer.notes)}"
    if pool.shared:
        message += f". {refusals.sharing(pool)}"
    if pool.outside:
        ips = [use.ip for use in pool.addresses.values() if pool.free_list.span_of(use.ip) is None]
        message += f". {refusals.missing(pool.form, item, ips)}"
    return Condition("Ready", is_true=True, reason="Ready", message=message)
