"""Reconciles the objects that say which address a claim has: IPAddresses."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, NamedTuple

from weaveipam.client.errors import RefusedError
from weaveipam.controller.allocations import DaemonAllocations, TakenError
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims.claim_queue import Claimant
from weaveipam.controller.machine_claims.contract import ClaimFormat, PoolFormat, key_for
from weaveipam.controller.machine_claims.pools import ClaimPool, ClaimPools, UsedAddress
from weaveipam.controller.manager import Controller
from weaveipam.kube.client import ExistsError, NotFoundError, Object
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key, Source, key_of
from weaveipam.kube.workqueue import DONE, Result, RetryError

AT_ONCE = 8
"""How many addresses a new leader allocates at the same time, if the store of its daemon was lost."""
TAKEN_S = 60.0
"""Seconds until the controller tries again to allocate an address that somebody else has."""
CREATED_FOR = "weaveipam.io/created-for"
"""An annotation of the objects that a controller has created: the UID of their claim at that time."""


class _Noted(NamedTuple):
    pool: ClaimPool
    claim: Key
    use: UsedAddress


class AddressReconciler:
    """Reconciles the address objects of one contract, and finds the one of a claim."""

    def __init__(
        self, controller: Controller, form: ClaimFormat, pools: ClaimPools, allocations: DaemonAllocations
    ) -> None:
        self.form = form
        self.informer = controller.informer(Source(form.addresses))
        self.queue = controller.queue(self._reconcile, workers=4)
        self._client, self._recorder = controller.manager.client, controller.manager.recorder
        self._pools = pools
        self._allocations = allocations
        self._noted: dict[Key, _Noted] = {}
        self._of_claims: dict[Key, dict[Key, None]] = {}
        """The objects of each claim. There should be one."""
        self._gone: set[str] = set()
        """UIDs of objects that this controller has deleted, until this is seen."""
        controller.watch(
            self.informer, self._changed, lambda item: self._gone.discard(item["metadata"]["uid"])
        )

    def of(self, claim: Key) -> Object | None:
        """
        The object with the address of a claim.

        If a paused controller has created another one later, this is the one whose address is allocated,
        or else the oldest.
        """
        keys = tuple(self._of_claims.get(claim, ()))
        if len(keys) > 1:
            held = self._allocations.first(key_for(self.form.name, claim))
            keys = tuple(key for key in keys if held and self._noted[key].use.ip == held.ip) or keys
        items = [self.informer.objects[key] for key in keys]
        return min(items, key=lambda item: item["metadata"]["creationTimestamp"], default=None)

    def has_object(self, claim: Key) -> bool:
        """Whether a claim has an object."""
        return claim in self._of_claims

    def _changed(self, key: Key) -> None:
        self._note(key)
        self.queue.add(key)

    def _note(self, key: Key, writer: Key | None = None) -> None:
        """
        Notes the state of an object at once, so that no other claim gets its address.

        Enqueues the claims that have another address than before, except the one that has written the object.
        """
        item = self.informer.objects.get(key)
        before, now = self._noted.pop(key, None), self._read(item) if item else None
        if now:
            self._noted[key] = now
        if now == before:
            return
        holder = (self.form.name, key)
        if before:
            del self._of_claims[before.claim][key]
            if not self._of_claims[before.claim]:
                del self._of_claims[before.claim]
            if not now or now.pool is not before.pool:
                self._pools.free(before.pool, holder)
        if now:
            self._of_claims.setdefault(now.claim, {})[key] = None
            self._pools.use(now.pool, holder, now.use)
        for noted in (before, now):
            if noted and noted.claim != writer:
                self._pools.enqueue(Claimant(self.form.name, noted.claim))

    def check(self, item: Object) -> None:
        """Enqueues an object unless its address is the one allocation of its claim."""
        if (noted := self._noted.get(key_of(item))) and not self._is_allocated(noted):
            self.queue.add(key_of(item))

    async def restore(self) -> None:
        """
        Allocates the addresses of all objects that no daemon has allocated.

        Raises UnreachableError if the daemon on this host does not answer. Refusals are left to the queue.
        """
        missing = self.unallocated()
        for first in range(0, len(missing), AT_ONCE):
            keys = missing[first : first + AT_ONCE]
            attempts = (self._allocate(self._noted[key]) for key in keys if key in self._noted)
            for outcome in await asyncio.gather(*attempts, return_exceptions=True):
                if isinstance(outcome, BaseException) and not isinstance(outcome, TakenError | RefusedError):
                    raise outcome

    def unallocated(self) -> list[Key]:
        """The objects whose address is not the one allocation of their claim."""
        return [key for key, noted in self._noted.items() if not self._is_allocated(noted)]

    def _is_allocated(self, noted: _Noted) -> bool:
        key = key_for(self.form.name, noted.claim)
        return self._allocations.has_only(key, noted.use.ip, noted.pool.network)

    def _read(self, item: Object) -> _Noted | None:
        """The pool, claim and address of an object. None: it is gone, or another program serves its pool."""
        pool = self._pools.find(self.form.pool_of(item))
        if pool is None or item["metadata"]["uid"] in self._gone:
            return None
        ip, claim = self.form.ip_of(item, pool.form), self.form.claim_of(item)
        return _Noted(pool, claim, UsedAddress(ip, claim[1])) if ip else None

    async def _reconcile(self, key: Key) -> Result:
        item, noted = self.informer.objects.get(key), self._noted.get(key)
        if item is None or noted is None:
            return DONE
        if "deletionTimestamp" in item["metadata"]:
            self._pools.enqueue(Claimant(self.form.name, noted.claim))  # it can go if there is no claim
            return DONE
        if self.of(noted.claim) is not item:
            return DONE  # the claim has another one, and this one ends with it
        try:
            await self._allocate(noted)
        except TakenError as error:
            event = Event("AddressInUse", f"somebody else has {noted.use.ip}, too: {error}")
            await self._recorder.record(self.form.addresses, item, event)
            # If a claim of another pool has the address, this one takes over at once after its deletion.
            return Result(TAKEN_S, [noted.pool.topic_of(noted.use.ip)])
        return DONE

    async def _allocate(self, noted: _Noted) -> None:
        """
        Allocates the address of an object that was moved here, restored, or created by somebody else.

        Raises TakenError if somebody else has the address.
        """
        key = key_for(self.form.name, noted.claim)
        await self._allocations.keep(key, noted.use.ip, noted.pool.network)

    async def confirm(self, item: Object, claim: Object) -> None:
        """
        Makes sure that the status of a claim may name its object.

        A duplicate from before a switch or a move may be named, because a machine uses it already.

        Raises:
            TakenError: somebody else has the address, and the duplicate would be a new one.
            RetryError: the object is gone.
        """
        noted = self._require(item)
        try:
            await self._allocate(noted)
        except TakenError:
            is_new = (item["metadata"].get("annotations") or {}).get(CREATED_FOR) == claim["metadata"]["uid"]
            # No other program gives an address twice from one pool.
            if is_new or noted.pool.ips().count(noted.use.ip) > 1:
                raise

    def ip_of(self, item: Object) -> AddressRange:
        """The address in an object. Raises RetryError if the object is gone."""
        return self._require(item).use.ip

    def _require(self, item: Object) -> _Noted:
        if (noted := self._noted.get(key_of(item))) is None:
            raise RetryError
        return noted

    async def create(self, claim: Object, pool: ClaimPool, ip: AddressRange) -> Object | None:
        """
        Creates the object for an address of a claim, and returns it. If the claim has one, returns that.

        Returns None if another claim has an object of this name. Raises RetryError if it is gone already.
        """
        span = pool.free_list.span_of(ip)
        if span is None or pool.item is None:
            raise RetryError  # the pool was changed just now
        about = claim["metadata"]
        new: Object = {
            "apiVersion": self.form.addresses.api_version,
            "kind": self.form.addresses.name,
            "metadata": {
                "name": pool.form.address_name(pool.item, claim, ip),
                "namespace": about["namespace"],
                "annotations": {CREATED_FOR: about["uid"]},
                **self._metadata(claim, pool, {}),
            },
            "spec": self.form.spec(claim, pool.key, ip, span),
        }
        try:
            item = await self.informer.create(new, about["namespace"])
        except ExistsError:
            item = await self._client.get(self.form.addresses, new["metadata"]["name"], about["namespace"])
            if self.form.claim_of(item) != key_of(claim):
                return None
            if item["metadata"]["uid"] in self._gone:
                raise RetryError from None  # it is being deleted
            self.informer.wrote(item)
        return self._wrote(item)

    async def complete(self, item: Object, claim: Object, pool: ClaimPool) -> Object:
        """
        Adds the finalizer, owners and labels to an object that somebody else has created or moved.

        Raises RetryError if the object is gone.
        """
        wanted = self._metadata(claim, pool, item["metadata"])
        return self._wrote(await self.informer.write_metadata(item, wanted))

    def _metadata(self, claim: Object, pool: ClaimPool, about: Object) -> dict[str, Any]:
        """The finalizers, owners and labels of an object, with ours added."""
        assert pool.item is not None, "the caller has checked it"
        finalizer = pool.form.address_finalizers[self.form.name]
        finalizers = about.get("finalizers") or []
        owners = pool.form.owners(self.form.claims, claim, pool.item)
        names = [(owner["kind"], owner["name"]) for owner in owners]
        others = [
            owner
            for owner in about.get("ownerReferences") or ()
            if (owner["kind"], owner["name"]) not in names  # they can have the UIDs of another API server
        ]
        labels = {**(about.get("labels") or {}), **pool.form.labels(claim)}
        return {
            "finalizers": finalizers if finalizer in finalizers else [*finalizers, finalizer],
            "ownerReferences": [*owners, *others],
            **({"labels": labels} if labels else {}),  # the API server stores no empty ones
        }

    def _wrote(self, item: Object) -> Object:
        """Notes an object that was written for its claim. Raises RetryError if it is gone."""
        self._note(key_of(item), self.form.claim_of(item))
        if key_of(item) not in self.informer.objects:
            raise RetryError  # the watch was faster than the answer
        return item

    def is_own(self, item: Object, form: PoolFormat) -> bool:
        """
        Whether this controller may delete an object that has no claim.

        An object from a backup has the finalizer and no owners. Its claim may be restored later.
        """
        about = item["metadata"]
        has_finalizer = form.address_finalizers[self.form.name] in (about.get("finalizers") or ())
        return has_finalizer and bool(about.get("ownerReferences") or "deletionTimestamp" in about)

    async def disown(self, claim: Key) -> None:
        """Removes our finalizer from the object of a claim, so that it stays until somebody deletes it."""
        item = self.of(claim)
        if item is not None:
            finalizer = self._noted[key_of(item)].pool.form.address_finalizers[self.form.name]
            with suppress(NotFoundError):
                await self.informer.write_finalizer(item, finalizer, is_there=False)

    async def delete(self, item: Object, form: PoolFormat) -> bool:
        """Deletes an object. Returns whether it is gone. Otherwise another program keeps it for now."""
        about = item["metadata"]
        left: Object | None = item
        with suppress(NotFoundError):
            if "deletionTimestamp" not in about:
                # A controller that was paused must not delete what another one has created since.
                left = await self._client.delete(
                    self.form.addresses, about["name"], about["namespace"], seen=item
                )
            if left is not None:
                finalizer = form.address_finalizers[self.form.name]
                left = await self.informer.write_finalizer(left, finalizer, is_there=False)
                if left["metadata"].get("finalizers"):
                    return False
        known = self.informer.objects.get(key_of(item))
        if known and known["metadata"]["uid"] == about["uid"]:  # otherwise the deletion was seen already
            self._gone.add(about["uid"])
        self._note(key_of(item), self.form.claim_of(item))
        return True
