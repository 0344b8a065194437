"""
Reconciles IPAddress objects, each of which records the address that a claim has been assigned.

These *address objects* are the source of truth. The reconciler marks their addresses as used in `ClaimPools`,
and ensures that the daemons have a matching allocation for each. It also creates and deletes the objects on
behalf of the claim reconciler.

There is one reconciler for each *contract*, which is the claim API of either Cluster API or Metal3 (see
`contract`). An object has been *moved* if `clusterctl move` has copied it here from another management
cluster. With a global pool, the original stays in that cluster as a *leftover*.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from weaveipam.client.errors import RefusedError
from weaveipam.controller.allocations import DaemonAllocations, TakenError
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims.claim_queue import Claimant
from weaveipam.controller.machine_claims.contract import ClaimFormat, PoolFormat, key_for
from weaveipam.controller.machine_claims.pools import ClaimPool, ClaimPools, UsedAddress
from weaveipam.controller.machine_claims.refusals import taken_message
from weaveipam.controller.machine_claims.running_machines import KEPT_FOR, is_kept
from weaveipam.controller.manager import Controller
from weaveipam.kube.client import ExistsError, NotFoundError, Object
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key, Source, key_of
from weaveipam.kube.workqueue import DONE, Result, RetryError

CONCURRENT_ALLOCATIONS = 8
"""The number of addresses that a new leader allocates concurrently, if its daemon has lost its store."""
IN_USE_RETRY_S = 60.0
"""Seconds before the controller retries the allocation of an address that is in use elsewhere."""
CREATED_FOR = "weaveipam.io/created-for"
"""
The annotation on address objects that a controller has created.

Its value is the claim's UID at that time.
"""


def is_created_for(item: Object, claim: Object) -> bool:
    """Returns whether an address object was created here for a claim, rather than moved or restored."""
    return bool((item["metadata"].get("annotations") or {}).get(CREATED_FOR) == claim["metadata"]["uid"])


class _Entry(NamedTuple):
    """The pool, claim and address that an address object refers to."""

    pool: ClaimPool
    claim: Key
    use: UsedAddress


class AddressReconciler:
    """Reconciles the address objects of one contract, and indexes them by claim."""

    def __init__(
        self, controller: Controller, form: ClaimFormat, pools: ClaimPools, allocations: DaemonAllocations
    ) -> None:
        self.form = form
        self.informer = controller.informer(Source(form.addresses))
        self.queue = controller.queue(self._reconcile, workers=4)
        self._client, self._recorder = controller.manager.client, controller.manager.recorder
        self._pools = pools
        self._allocations = allocations
        self._entries: dict[Key, _Entry] = {}
        self._by_claim: dict[Key, dict[Key, None]] = {}
        """The keys of each claim's address objects, as an ordered set. There should only be one."""
        self._deleted_uids: set[str] = set()
        """The UIDs of objects that this controller has deleted, until the watch reports the deletion."""
        controller.watch(
            self.informer, self._on_changed, lambda item: self._deleted_uids.discard(item["metadata"]["uid"])
        )

    def of(self, claim: Key) -> Object | None:
        """
        Returns the address object of a claim, or None if it has none.

        A claim can have several if a leader that was paused has created another one. In that case, this
        returns the object whose address is allocated, or otherwise the oldest.
        """
        keys = tuple(self._by_claim.get(claim, ()))
        if len(keys) > 1:
            allocation = self._allocations.first(key_for(self.form.name, claim))
            keys = (
                tuple(key for key in keys if allocation and self._entries[key].use.ip == allocation.ip)
                or keys
            )
        items = [self.informer.objects[key] for key in keys]
        return min(items, key=lambda item: item["metadata"]["creationTimestamp"], default=None)

    def has_object(self, claim: Key) -> bool:
        """Returns whether a claim has an address object."""
        return claim in self._by_claim

    def _on_changed(self, key: Key) -> None:
        self._update_indexes(key)
        self.queue.add(key)

    def _update_indexes(self, key: Key, writer: Key | None = None) -> None:
        """
        Updates the indexes and the pool for an address object, so that no other claim gets its address.

        Also enqueues the claims whose address has changed, except `writer`, the claim whose reconciliation
        has just written the object.
        """
        item = self.informer.objects.get(key)
        before, after = self._entries.pop(key, None), self._read(item) if item else None
        if after:
            self._entries[key] = after
        if after == before:
            return
        holder = (self.form.name, key)
        if before:
            del self._by_claim[before.claim][key]
            if not self._by_claim[before.claim]:
                del self._by_claim[before.claim]
            if not after or after.pool is not before.pool:
                self._pools.free(before.pool, holder)
        if after:
            self._by_claim.setdefault(after.claim, {})[key] = None
            self._pools.use(after.pool, holder, after.use)
        for entry in (before, after):
            if entry and entry.claim != writer:
                self._pools.enqueue(Claimant(self.form.name, entry.claim))

    def check(self, item: Object) -> None:
        """Enqueues an address object, unless its address is already its claim's only allocation."""
        if (entry := self._entries.get(key_of(item))) and not self._is_allocated(entry):
            self.queue.add(key_of(item))

    async def restore(self) -> None:
        """
        Allocates the addresses of all address objects that lack an allocation in the daemons.

        Rejected allocations are left for the work queue to retry.

        Raises:
            UnreachableError: the local daemon does not respond.
        """
        missing = self.unallocated()
        for first in range(0, len(missing), CONCURRENT_ALLOCATIONS):
            keys = missing[first : first + CONCURRENT_ALLOCATIONS]
            attempts = (self._allocate(self._entries[key]) for key in keys if key in self._entries)
            for outcome in await asyncio.gather(*attempts, return_exceptions=True):
                if isinstance(outcome, BaseException) and not isinstance(outcome, TakenError | RefusedError):
                    raise outcome

    def unallocated(self) -> list[Key]:
        """Returns the keys of the address objects whose address is not their claim's only allocation."""
        return [key for key, entry in self._entries.items() if not self._is_allocated(entry)]

    def _is_allocated(self, entry: _Entry) -> bool:
        key = key_for(self.form.name, entry.claim)
        return self._allocations.has_only(key, entry.use.ip, entry.pool.network)

    def _read(self, item: Object) -> _Entry | None:
        """Parses an address object. Returns None if it is deleted or invalid, or belongs to another IPAM."""
        pool = self._pools.find(self.form.pool_of(item))
        if pool is None or item["metadata"]["uid"] in self._deleted_uids:
            return None
        ip, claim = self.form.ip_of(item, pool.form), self.form.claim_of(item)
        return _Entry(pool, claim, UsedAddress(ip, claim[1])) if ip else None

    async def _reconcile(self, key: Key) -> Result:
        item, entry = self.informer.objects.get(key), self._entries.get(key)
        if item is None or entry is None:
            return DONE
        if "deletionTimestamp" in item["metadata"]:
            # The claim reconciler removes the object's finalizer if its claim no longer exists.
            self._pools.enqueue(Claimant(self.form.name, entry.claim))
            return DONE
        if self.of(entry.claim) is not item:
            return DONE  # the claim uses another object, and this one is deleted together with the claim
        try:
            await self._allocate(entry)
        except TakenError as error:
            event = Event("AddressInUse", taken_message(entry.use.ip, error))
            await self._recorder.record(self.form.addresses, item, event)
            # If a claim in another pool has the address, retry as soon as that claim is deleted.
            return Result(IN_USE_RETRY_S, [entry.pool.topic_of(entry.use.ip)])
        return DONE

    async def _allocate(self, entry: _Entry) -> None:
        """
        Allocates the address of an object that was moved here, restored, or created by someone else.

        Raises:
            TakenError: the address is in use elsewhere.
        """
        key = key_for(self.form.name, entry.claim)
        await self._allocations.keep(key, entry.use.ip, entry.pool.network)

    async def confirm(self, item: Object, claim: Object) -> None:
        """
        Allocates the address in an address object, before it is published in the claim's status.

        If the address is in use elsewhere, publishing it would normally create a duplicate IP. The exception
        is an object that another IPAM or management cluster created: its machine is already using the
        address, so withholding it would not help.

        Raises:
            TakenError: the address is in use elsewhere, and publishing it would create a new duplicate.
            RetryError: the address object no longer exists.
        """
        entry = self._require(item)
        try:
            await self._allocate(entry)
        except TakenError:
            # The previous IPAM never assigned an address twice from one pool, so a duplicate within the pool
            # cannot have been inherited from it.
            if is_created_for(item, claim) or entry.pool.ips().count(entry.use.ip) > 1:
                raise

    def ip_of(self, item: Object) -> AddressRange:
        """Returns the address in an address object. Raises RetryError if the object no longer exists."""
        return self._require(item).use.ip

    def _require(self, item: Object) -> _Entry:
        if (entry := self._entries.get(key_of(item))) is None:
            raise RetryError
        return entry

    async def create(self, claim: Object, pool: ClaimPool, ip: AddressRange) -> Object | None:
        """
        Creates and returns the address object for a claim. If it already exists, returns the existing object.

        Returns None if an object with the same name belongs to another claim.

        Raises:
            RetryError: the pool has just changed, or the object has already been deleted again.
        """
        span = pool.free_list.span_of(ip)
        if span is None or pool.item is None:
            raise RetryError  # the pool has just changed
        metadata = claim["metadata"]
        new: Object = {
            "apiVersion": self.form.addresses.api_version,
            "kind": self.form.addresses.name,
            "metadata": {
                "name": pool.form.address_name(pool.item, claim, ip),
                "namespace": metadata["namespace"],
                "annotations": {CREATED_FOR: metadata["uid"]},
                **self._metadata(claim, pool, {}),
            },
            "spec": self.form.spec(claim, pool.key, ip, span),
        }
        try:
            item = await self.informer.create(new, metadata["namespace"])
        except ExistsError:
            item = await self._client.get(self.form.addresses, new["metadata"]["name"], metadata["namespace"])
            if self.form.claim_of(item) != key_of(claim):
                return None
            if item["metadata"]["uid"] in self._deleted_uids:
                raise RetryError from None  # the object is being deleted
            self.informer.wrote(item)
        return self._index_written(item)

    async def complete(self, item: Object, claim: Object, pool: ClaimPool) -> Object:
        """
        Adds our finalizer, owners and labels to an address object that someone else has created or moved.

        Raises:
            RetryError: the object no longer exists.
        """
        metadata = self._metadata(claim, pool, item["metadata"])
        return self._index_written(await self.informer.write_metadata(item, metadata))

    def _metadata(self, claim: Object, pool: ClaimPool, metadata: Object) -> dict[str, Any]:
        """Returns the finalizers, owners and labels of an address object, with ours added."""
        assert pool.item is not None, "the caller has checked it"
        finalizer = pool.form.address_finalizers[self.form.name]
        finalizers = metadata.get("finalizers") or []
        owners = pool.form.owners(self.form.claims, claim, pool.item)
        names = [(owner["kind"], owner["name"]) for owner in owners]
        others = [
            owner
            for owner in metadata.get("ownerReferences") or ()
            # Compare names, because a moved object can have the UIDs of another API server.
            if (owner["kind"], owner["name"]) not in names
        ]
        labels = {**(metadata.get("labels") or {}), **pool.form.labels(claim)}
        return {
            "finalizers": finalizers if finalizer in finalizers else [*finalizers, finalizer],
            "ownerReferences": [*owners, *others],
            **({"labels": labels} if labels else {}),  # the API server drops an empty map
        }

    def _index_written(self, item: Object) -> Object:
        """Indexes an object that was just written for its claim. Raises RetryError if it no longer exists."""
        self._update_indexes(key_of(item), self.form.claim_of(item))
        if key_of(item) not in self.informer.objects:
            raise RetryError  # the watch reported a deletion before the response arrived
        return item

    def is_own(self, item: Object, form: PoolFormat) -> bool:
        """
        Returns whether this controller may delete an address object whose claim does not exist.

        An object that was restored from a backup has our finalizer but no owners. It must be kept, because
        its claim may be restored later.
        """
        metadata = item["metadata"]
        has_finalizer = form.address_finalizers[self.form.name] in (metadata.get("finalizers") or ())
        had_claim = metadata.get("ownerReferences") or "deletionTimestamp" in metadata or is_kept(item)
        return has_finalizer and bool(had_claim)

    def is_leftover(self, item: Object) -> bool:
        """
        Returns whether an address object stayed behind when its claim moved to another management cluster.

        Its global pool owns it, unlike a manual reservation, but `disown` has removed our finalizer.
        """
        entry, metadata = self._entries.get(key_of(item)), item["metadata"]
        if entry is None or not entry.pool.form.is_global or metadata.get("finalizers"):
            return False
        return any(owner["kind"] == entry.pool.key.kind for owner in metadata.get("ownerReferences") or ())

    def having(self, pool: ClaimPool, ip: AddressRange) -> list[Object]:
        """Returns this contract's objects that have an address from a pool. It searches the whole pool."""
        holders = (holder for holder, use in pool.addresses.items() if use.ip == ip)
        return [self.informer.objects[key] for contract, key in holders if contract == self.form.name]

    async def disown(self, claim: Key) -> None:
        """Removes our finalizer from a claim's address object, which then stays until someone deletes it."""
        item = self.of(claim)
        if item is not None:
            finalizer = self._entries[key_of(item)].pool.form.address_finalizers[self.form.name]
            with suppress(NotFoundError):
                await self.informer.write_finalizer(item, finalizer, present=False)

    async def keep_for(self, item: Object, machines: Sequence[str]) -> Object:
        """Marks an address object as kept for some Machines, and removes the owners that wait for it."""
        metadata = {"ownerReferences": None, "annotations": {KEPT_FOR: ",".join(machines)}}
        return self._index_written(await self.informer.patch(item, {"metadata": metadata}))

    async def delete(self, item: Object, form: PoolFormat) -> bool:
        """Deletes an address object. Returns False if another controller's finalizer still keeps it."""
        metadata = item["metadata"]
        remaining: Object | None = item
        with suppress(NotFoundError):
            if "deletionTimestamp" not in metadata:
                # Delete only this version, so that a leader that was paused cannot delete an object that
                # another leader has created since.
                remaining = await self._client.delete(
                    self.form.addresses, metadata["name"], metadata["namespace"], seen=item
                )
            if remaining is not None:
                finalizer = form.address_finalizers[self.form.name]
                remaining = await self.informer.write_finalizer(remaining, finalizer, present=False)
                if remaining["metadata"].get("finalizers"):
                    return False
        cached = self.informer.objects.get(key_of(item))
        # If the object is no longer cached, the watch has already reported its deletion.
        if cached and cached["metadata"]["uid"] == metadata["uid"]:
            self._deleted_uids.add(metadata["uid"])
        self._update_indexes(key_of(item), self.form.claim_of(item))
        return True
