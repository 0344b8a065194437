"""Pool objects: lets the daemons have their addresses, counts these, and keeps pools that are in use."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from weaveipam.client.errors import RefusedError
from weaveipam.controller.machine_claims import refusals
from weaveipam.controller.machine_claims.contract import PoolFormat, is_paused
from weaveipam.controller.machine_claims.pools import ClaimPool
from weaveipam.controller.machine_claims.shared import Shared
from weaveipam.controller.pool_cache import WAITS, change_waits, refusal_of
from weaveipam.controller.reconciler import Key, Reconciler, RepeatError
from weaveipam.kube.client import Object
from weaveipam.kube.objects import (
    Condition,
    difference,
    with_conditions,
    write_finalizer,
    write_metadata,
    write_status,
)

COUNT_S = 0.5
"""Seconds from a change of the counts until the status has them. So many claims need few writes."""
HOLDERS_PER_S = 500
"""
How many claims with an address delay a status that lists them by one more second.

With 10,000 of them, an API server needs about one second for each change.
"""


class PoolObjects:
    """
    The pool objects of one kind.

    Args:
        shared: Pools and daemon.
        form: How the objects are written.
        cluster: Returns an owner reference to a Cluster; None if it does not exist.
        locate: Puts a pool with this object into its address space.
    """

    def __init__(
        self,
        shared: Shared,
        form: PoolFormat,
        cluster: Callable[[Key], dict[str, Any] | None],
        locate: Callable[[ClaimPool, Object], None],
    ) -> None:
        self.form = form
        self.objects = Reconciler(shared.client, form.kind, self._handle, shared.log, at_once=4)
        self._shared = shared
        self._cluster = cluster
        self._locate = locate
        self._counting: set[Key] = set()
        """Objects whose counts are written soon."""
        self._moved: set[Key] = set()
        """Objects in another address space, until the daemons have their addresses there."""

    def count(self, key: Key) -> None:
        """Writes the status of an object soon."""
        used = len(self._pool(key).addresses)
        if key not in self._counting or not used:  # the deletion of the pool may wait for the last address
            self._counting.add(key)
            self.objects.again(key, COUNT_S + (used / HOLDERS_PER_S if self.form.lists_holders else 0))

    def read(self, key: Key) -> None:
        """Notes an object when a controller begins to lead. The daemons may not have its addresses yet."""
        item = self.objects.objects[key]
        offer, error = refusals.read(self.form, item)
        self._locate(self._pool(key), item)
        self._shared.pools.note(self._pool(key), item, offer, error)

    def note_cluster(self, cluster: Key) -> None:
        """Looks again at the pools of a Cluster if it is a new one."""
        for key, item in self.objects.objects.items():
            about = item["metadata"]
            if (key[0], self.form.cluster_of(item)) == cluster and difference(
                about, {**about, **self._metadata(item)}
            ):
                self.objects.again(key)

    def note_namespace(self, name: str) -> None:
        """Looks again at the pools of a changed namespace, which may name another address space."""
        for key in self.objects.objects:
            if key[0] == name:
                self.objects.again(key)

    def _metadata(self, item: Object) -> dict[str, Any]:
        """Labels and owners that an object must have."""
        namespace = item["metadata"].get("namespace", "")
        return self.form.metadata(item, self._cluster((namespace, self.form.cluster_of(item))))

    def _pool(self, key: Key) -> ClaimPool:
        pool = self._shared.pools.find(self.form.key_of(key))
        assert pool is not None, "the engine knows this kind"
        return pool

    async def _handle(self, key: Key) -> float | None:
        await self._shared.ready.wait()
        self._counting.discard(key)
        pool, item = self._pool(key), self.objects.objects.get(key)
        if item is None:
            self._shared.pools.note(pool, None)
            await self._shared.allocations.cover()
            return None
        network = pool.network
        self._locate(pool, item)
        if network != pool.network:
            self._moved.add(key)
        if "deletionTimestamp" in item["metadata"]:
            return await self._end(pool, item)
        if is_paused(item):
            self._shared.pools.note(pool, item, error=pool.error)
            return None
        client, kind = self._shared.client, self.form.kind
        item = self.objects.wrote(
            await write_finalizer(client, kind, item, self.form.finalizer, is_there=True)
        )
        item = self.objects.wrote(await write_metadata(client, kind, item, self._metadata(item)))
        if pool.item is None:
            self._shared.pools.note(
                pool, item, error="the cluster does not have the addresses of the pool yet"
            )
        offer, error = refusals.read(self.form, item)
        refusal, waits = "", None
        if offer != pool.offer or key in self._moved:
            pool.coming = offer
            try:
                await self._shared.allocations.cover()
                self._moved.discard(key)
            except RefusedError as refused:
                reason, why, _ = refusal_of(refused)
                refusal, offer = f"the cluster does not take the addresses yet: {why}", pool.offer
                waits = change_waits(why) if reason == WAITS and offer.spans and not error else None
            finally:
                pool.coming = None
        is_new = offer != pool.offer
        self._shared.pools.note(pool, item, offer, error or ("" if offer.spans else refusal))
        if is_new:
            await self._shared.allocations.cover()  # now without the addresses that it had before
        await self._write(pool, item, error or refusal, waits)
        if refusal:
            raise RepeatError
        return None

    async def _write(self, pool: ClaimPool, item: Object, error: str, waits: Condition | None = None) -> None:
        """Writes the counts, and whether the settings are in force, or that their change `waits`."""
        conditions = with_conditions(item, waits or _readiness(pool, item, error))
        status = {**self.form.status(item, pool.counts()), "conditions": conditions}
        self.objects.wrote(await write_status(self._shared.client, self.form.kind, item, status))

    async def _end(self, pool: ClaimPool, item: Object) -> float | None:
        """Lets a deleted pool go when no address refers to it."""
        self._shared.pools.note(pool, item, error=pool.error)
        if ips := pool.ips():
            await self._write(pool, item, refusals.needed(self.form, item, ips))
            # Nobody says when a daemon has released the last address.
            return None if pool.addresses else COUNT_S
        await write_finalizer(self._shared.client, self.form.kind, item, self.form.finalizer, is_there=False)
        return None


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
