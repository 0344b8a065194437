"""The objects that say which address a claim has: IPAddresses."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, NamedTuple

from weaveipam.client.errors import RefusedError
from weaveipam.controller.allocations import TakenError
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims.contract import ClaimFormat, PoolFormat, key_for
from weaveipam.controller.machine_claims.pools import ClaimPool, UsedAddress
from weaveipam.controller.machine_claims.queue import Claimant
from weaveipam.controller.machine_claims.shared import Shared
from weaveipam.controller.reconciler import Key, Reconciler, RepeatError, key_of
from weaveipam.kube.client import ExistsError, NotFoundError, Object
from weaveipam.kube.events import Event
from weaveipam.kube.objects import difference, write_finalizer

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


class Addresses:
    """
    The address objects of one contract, and what they say about pools and claims.

    Args:
        shared: Pools and daemon.
        form: How the objects are written.
    """

    def __init__(self, shared: Shared, form: ClaimFormat) -> None:
        self.form = form
        self.objects = Reconciler(
            shared.client,
            form.addresses,
            self._handle,
            shared.log,
            at_once=4,
            deleted=self._forget,
        )
        self.objects.seen = self._see
        self._shared = shared
        self._noted: dict[Key, _Noted] = {}
        self._of_claims: dict[Key, dict[Key, None]] = {}
        """The objects of each claim. There should be one."""
        self._gone: set[str] = set()
        """UIDs of objects that this controller has deleted, until this is seen."""

    def of(self, claim: Key) -> Object | None:
        """
        The object with the address of a claim.

        If a paused controller has created another one later, this is the one whose address is allocated,
        or else the oldest.
        """
        for key in tuple(self._of_claims.get(claim, ())):
            if key not in self.objects.objects:
                self._see(key)  # it was deleted just now
        keys = tuple(self._of_claims.get(claim, ()))
        if len(keys) > 1:
            held = self._shared.allocations.held.get(key_for(self.form.name, claim))
            keys = tuple(key for key in keys if held and self._noted[key].use.ip == held.ip) or keys
        items = [self.objects.objects[key] for key in keys]
        return min(items, key=lambda item: item["metadata"]["creationTimestamp"], default=None)

    def has_object(self, claim: Key) -> bool:
        """Whether a claim had an object when that was last noted. Unlike `of`, it calls no claim."""
        return claim in self._of_claims

    def note(self, key: Key) -> tuple[Key, ...]:
        """
        Notes the present state of an object. If an address is free now, claims that wait for it get it.

        Returns the claims that have another address than before. Only the first call after a change returns
        them, so the caller must have them tried again.
        """
        item = self.objects.objects.get(key)
        before, now = self._noted.pop(key, None), self._read(item) if item else None
        if now:
            self._noted[key] = now
        if now == before:
            return ()
        holder = (self.form.name, key)
        if before:
            del self._of_claims[before.claim][key]
            if not self._of_claims[before.claim]:
                del self._of_claims[before.claim]
            if not now or now.pool is not before.pool:
                self._shared.pools.free(before.pool, holder)
        if now:
            self._of_claims.setdefault(now.claim, {})[key] = None
            self._shared.pools.use(now.pool, holder, now.use)
        return tuple(noted.claim for noted in (before, now) if noted)

    def compare(self) -> None:
        """Lets the handler look at objects whose address no daemon has allocated for the claim."""
        for key in self._missing():
            self.objects.again(key)

    def check(self, item: Object) -> None:
        """As `compare`, for one object."""
        if (noted := self._noted.get(key_of(item))) and not self._is_allocated(noted):
            self.objects.again(key_of(item))

    async def restore(self) -> None:
        """
        Allocates the addresses of all objects that no daemon has allocated.

        Raises UnreachableError if the daemon on this host does not answer. The handler tries again what is
        refused.
        """
        missing = self._missing()
        for first in range(0, len(missing), AT_ONCE):
            keys = missing[first : first + AT_ONCE]
            secured = (self._secure(self._noted[key]) for key in keys if key in self._noted)
            for outcome in await asyncio.gather(*secured, return_exceptions=True):
                if isinstance(outcome, BaseException) and not isinstance(outcome, TakenError | RefusedError):
                    raise outcome

    def _missing(self) -> list[Key]:
        """The objects whose address is not the one allocation of their claim."""
        return [key for key, noted in self._noted.items() if not self._is_allocated(noted)]

    def _is_allocated(self, noted: _Noted) -> bool:
        key = key_for(self.form.name, noted.claim)
        return self._shared.allocations.has_only(key, noted.use.ip, noted.pool.network)

    def _read(self, item: Object) -> _Noted | None:
        """What an object says. None: it is gone, or does not belong to a pool that this controller serves."""
        pool = self._shared.pools.find(self.form.pool_of(item))
        if pool is None or item["metadata"]["uid"] in self._gone:
            return None
        address, length = self.form.address_of(item)
        try:
            ip = AddressRange.of(address, length if pool.form.gives_blocks else None)
        except ValueError:
            return None
        claim = self.form.claim_of(item)
        return _Noted(pool, claim, UsedAddress(ip, claim[1]))

    def _see(self, key: Key) -> None:
        """Notes an object at once, so that no other claim gets its address while many objects are created."""
        for claim in self.note(key):
            self._shared.again(Claimant(self.form.name, claim))

    def _forget(self, item: Object) -> None:
        self._gone.discard(item["metadata"]["uid"])

    async def _handle(self, key: Key) -> float | None:
        self._see(key)
        await self._shared.ready.wait()
        item, noted = self.objects.objects.get(key), self._noted.get(key)
        if item is None or noted is None:
            return None
        if "deletionTimestamp" in item["metadata"]:
            self._shared.again(Claimant(self.form.name, noted.claim))  # it can go if there is no claim
            return None
        if self.of(noted.claim) is not item:
            return None  # the claim has another one, and this one ends with it
        if noted.pool.shared and not self._is_allocated(noted):
            # If a claim of another pool has the address, this one takes over at once after its deletion.
            self._shared.pools.wait(Claimant(self.form.name, noted.claim), (noted.pool.key, noted.use.ip))
        try:
            await self._secure(noted)
        except TakenError as error:
            event = Event("AddressInUse", f"somebody else has {noted.use.ip}, too: {error}")
            await self._shared.recorder.record(self.form.addresses, item, event)
            return TAKEN_S
        return None

    async def _secure(self, noted: _Noted) -> None:
        """
        Allocates the address of an object that was moved here, restored, or created by somebody else.

        Raises TakenError if somebody else has the address.
        """
        key = key_for(self.form.name, noted.claim)
        await self._shared.allocations.keep(key, noted.use.ip, noted.pool.network)

    async def confirm(self, item: Object, claim: Object) -> None:
        """
        Makes sure that the status of a claim may name its object.

        A duplicate from before a switch or a move may be named, because a machine uses it already.

        Raises:
            TakenError: somebody else has the address, and the duplicate would be a new one.
            RepeatError: the object is gone.
        """
        if (noted := self._noted.get(key_of(item))) is None:
            raise RepeatError
        try:
            await self._secure(noted)
        except TakenError:
            is_new = (item["metadata"].get("annotations") or {}).get(CREATED_FOR) == claim["metadata"]["uid"]
            # No other program gives an address twice from one pool.
            if is_new or noted.pool.ips().count(noted.use.ip) > 1:
                raise

    def ip_of(self, item: Object) -> AddressRange:
        """The address in an object. Raises RepeatError if the object is gone."""
        if (noted := self._noted.get(key_of(item))) is None:
            raise RepeatError
        return noted.use.ip

    async def create(self, claim: Object, pool: ClaimPool, ip: AddressRange) -> Object | None:
        """
        Creates the object for an address of a claim, and returns it. If the claim has one, returns that.

        Returns None if another claim has an object of this name. Raises RepeatError if it is gone already.
        """
        span = pool.free_list.span_of(ip)
        if span is None or pool.item is None:
            raise RepeatError  # the pool was changed just now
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
        client = self._shared.client
        try:
            item = await client.create(self.form.addresses, new, about["namespace"])
        except ExistsError:
            item = await client.get(self.form.addresses, new["metadata"]["name"], about["namespace"])
            if self.form.claim_of(item) != key_of(claim):
                return None
            if item["metadata"]["uid"] in self._gone:
                raise RepeatError from None  # it is being deleted
        return self._wrote(item)

    async def complete(self, item: Object, claim: Object, pool: ClaimPool) -> Object:
        """
        Adds the finalizer, owners and labels to an object that somebody else has created or moved.

        Raises RepeatError if the object is gone.
        """
        about = item["metadata"]
        change = difference(about, {**about, **self._metadata(claim, pool, about)})
        if not change:
            return item
        change["resourceVersion"] = about["resourceVersion"]
        changed = await self._shared.client.patch(
            self.form.addresses, about["name"], {"metadata": change}, about["namespace"]
        )
        return self._wrote(changed)

    def _metadata(self, claim: Object, pool: ClaimPool, about: Object) -> dict[str, Any]:
        """What the metadata of an object must contain, beside what it has."""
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
        """Notes an object that the handler of its claim has written. Raises RepeatError if it is gone."""
        key = key_of(self.objects.wrote(item))
        for claim in self.note(key):
            if claim != self.form.claim_of(item):  # it had an object of this name
                self._shared.again(Claimant(self.form.name, claim))
        if key not in self.objects.objects:
            raise RepeatError  # the watch was faster than the answer, so no further change calls the claim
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
            client, kind = self._shared.client, self.form.addresses
            with suppress(NotFoundError, RepeatError):
                self._wrote(await write_finalizer(client, kind, item, finalizer, is_there=False))

    async def delete(self, item: Object, form: PoolFormat) -> bool:
        """Deletes an object. Returns whether it is gone. Otherwise another program keeps it for now."""
        about = item["metadata"]
        client, kind = self._shared.client, self.form.addresses
        left: Object | None = item
        with suppress(NotFoundError):
            if "deletionTimestamp" not in about:
                # A controller that was paused must not delete what another one has created since.
                left = await client.delete(kind, about["name"], about["namespace"], seen=item)
            if left is not None:
                finalizer = form.address_finalizers[self.form.name]
                left = await write_finalizer(client, kind, left, finalizer, is_there=False)
                if left["metadata"].get("finalizers"):
                    return False
        known = self.objects.objects.get(key_of(item))
        if known and known["metadata"]["uid"] == about["uid"]:  # otherwise the deletion was seen already
            self._gone.add(about["uid"])
        self.note(key_of(item))
        return True
