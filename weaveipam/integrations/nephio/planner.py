"""
The planner, which executes k8s-ipam claims for the gRPC server, the controller and `weaveipam fill`.

In k8s-ipam, a *claim* requests an address or a prefix from a *network instance*, which is an isolated address
space with top-level prefixes called *aggregates*. Each claim is identified by its `Owner`, which has at most
one prefix or address in an instance. The result of a claim is a `Holding`.

The planner keeps no state of its own, and takes no cluster-wide lock. Instead, each operation reads a
snapshot of the instance's prefixes (its *plan*), and starts over if the daemon rejects a change because
another planner has made a conflicting one.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from ipaddress import ip_interface
from typing import TypeVar
from weakref import WeakValueDictionary

from weaveipam.client.errors import DaemonError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.refusals import Reason as Refusal
from weaveipam.integrations.nephio import addresses, inheritance, names, placement, prefixes
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.plan import Address, InstancePlan, PlanPrefix
from weaveipam.integrations.nephio.preview import Preview
from weaveipam.integrations.nephio.store import Listing, PlanStore
from weaveipam.integrations.nephio.values import (
    INSTANCE,
    Claim,
    Holding,
    Instance,
    InstanceName,
    Owner,
    Query,
)

T = TypeVar("T")

TRIES = 12
"""The most attempts at an operation that keeps losing races with other planners."""
PAUSE_S = 0.05
"""The unit of the backoff, in seconds. After N attempts, the pause is a random time of up to N units."""
_RACES = frozenset(
    {Refusal.CONFLICT, Refusal.IN_USE, Refusal.NO_SUCH_POOL, Refusal.NOT_FOUND, Refusal.INVALID}
)
"""The daemon errors that can mean that an operation was based on an outdated plan."""


class Planner:
    """
    Executes claims through one daemon. Calls may run concurrently, even with planners on other nodes.

    Every method is safe to repeat, even after it was cancelled, and raises PlanError on failure.
    """

    def __init__(self, daemon: InternalClient) -> None:
        self._daemon = daemon
        self._store = PlanStore(daemon)
        self._locks: WeakValueDictionary[Hashable, asyncio.Lock] = WeakValueDictionary()

    async def create_instance(self, instance: Instance, *, prune: bool = False) -> list[Holding]:
        """
        Creates an instance and its aggregates, and returns the aggregates' results in the same order.

        Args:
            instance: The result of `documents.read_instance`.
            prune: Whether to delete aggregates that the instance no longer lists, with everything in them.
        """
        await self._run_locked(instance.name, partial(self._create_instance, instance, prune=prune))
        return [await self.claim(aggregate) for aggregate in instance.aggregates]

    async def instances(self) -> list[InstanceName]:
        """Returns the names of all instances."""
        return list(await _with_retries(self._store.plans))

    async def has_peers(self) -> bool:
        """Returns whether the daemon's cluster has any other members."""
        await _with_retries(self._store.plans)
        return sum(not member["removed"] for member in await _with_retries(self._daemon.members)) > 1

    async def delete_instance(self, name: InstanceName) -> None:
        """Deletes an instance and everything in it. Does nothing if the instance does not exist."""
        await self._run_locked(name, partial(self._store.close, name))

    async def claim(self, claim: Claim, *, ttl_s: int | None = None, is_known: bool = False) -> Holding:
        """
        Returns the owner's prefix or address if it satisfies the claim, and otherwise allocates a new one.

        A new allocation replaces the old one. The claim is checked before the old allocation is released, and
        if it still fails afterwards, the planner tries to restore the old allocation.

        Args:
            claim: The result of `documents.read_claim`.
            ttl_s: Seconds after which `expire` deletes the claim unless it is repeated, or None for never. A
                claim that was ever made without a time to live never expires.
            is_known: Whether the claim has succeeded before. If so, and an unreachable daemon may have its
                address, the call fails immediately. Otherwise it waits a few seconds for that daemon.
        """
        # Prefix claims in one instance compete for the same free block, so they are serialized. Address
        # claims only need a lock per owner, because the daemon chooses the address.
        lock_key = claim.instance if claim.is_prefix else (claim.instance, claim.owner)
        return await self._run_locked(lock_key, partial(self._claim, claim, ttl_s, is_known=is_known))

    async def check(self, claim: Claim) -> None:
        """Raises the error that `claim` would currently raise, without changing anything."""
        await _with_retries(partial(self._check, claim))

    async def lookup_satisfying(self, claim: Claim) -> Holding | None:
        """Returns the owner's allocation if `claim` would keep it, and otherwise None. Changes nothing."""
        return await _with_retries(partial(self._lookup, claim.instance, claim.owner, claim))

    async def lookup(self, instance: InstanceName, owner: Owner) -> Holding | None:
        """Returns an owner's prefix or address, or None. Raises PlanError if the instance does not exist."""
        return await _with_retries(partial(self._lookup, instance, owner))

    async def query(self, query: Query) -> Holding:
        """
        Returns the prefix or address that a query selects, preferring the querying owner's.

        If the selector matches nothing, the result is the owner's own allocation. This method changes
        nothing.
        """
        return await _with_retries(partial(self._query, query))

    async def delete_claim(self, instance: InstanceName, owner: Owner) -> None:
        """
        Releases an owner's prefix or address, and everything inside it. Does nothing if it has none.

        Releasing a static address fails with `REFERRED` while other claims refer to it.
        """
        await self._run_locked((instance, owner), partial(self._delete, instance, owner))

    async def revision(self, instance: InstanceName | None = None) -> str:
        """
        Returns a string that changes when an instance's prefixes change, or when a daemon is removed.

        If `instance` is None, the result covers all instances.
        """
        if instance is None:
            return await _with_retries(self._store.revision)
        return (await self.revisions([instance]))[instance]

    async def revisions(self, instances: Iterable[InstanceName]) -> dict[InstanceName, str]:
        """Returns the `revision` of each given instance, using a single request."""
        plans, epoch = await _with_retries(self._store.plans), self._store.epoch
        return {name: epoch + (plans[name].digest if name in plans else "") for name in instances}

    async def stale(self, holdings: Iterable[Holding]) -> list[Holding]:
        """
        Returns those of the given results that are out of date, so that their claims must be repeated.

        A result is out of date if its allocation no longer exists, or if an enclosing prefix has changed.
        This method lists all claims in the affected instances, so call it only when `revision` has changed,
        and after `expire`.
        """
        earlier = list(holdings)
        current: set[Holding] = set()
        for instance in {holding.instance for holding in earlier}:
            current.update(await _with_retries(partial(self._holdings, instance)))
        return [holding for holding in earlier if holding not in current]

    async def expire(self) -> list[tuple[InstanceName, Owner]]:
        """
        Deletes the claims whose time to live has ended, and returns them.

        Callers that use `ttl_s` must call this periodically. An error in one instance is raised only after
        the other instances have been processed.
        """
        deleted, errors = [], []
        for instance in await self.instances():
            try:
                for owner in await _with_retries(partial(self._find_expired, instance)):
                    if await self._run_locked((instance, owner), partial(self._expire, instance, owner)):
                        deleted.append((instance, owner))  # noqa: PERF401 - every iteration awaits
            except PlanError as error:
                errors.append(error)
        if errors:
            raise errors[0]
        return deleted

    async def _run_locked(self, lock_key: Hashable, step: Callable[[], Awaitable[T]]) -> T:
        """Runs an operation, with retries, while holding the local lock for the given key."""
        lock = self._locks.setdefault(lock_key, asyncio.Lock())
        async with lock:
            return await _with_retries(step)

    async def _create_instance(self, instance: Instance, *, prune: bool) -> None:
        if instance.name not in await self._store.plans():
            await self._store.open(instance.name)
        desired_owners = {aggregate.owner for aggregate in instance.aggregates}
        if not prune:
            return
        for prefix in (await self._store.plan(instance.name)).prefixes:
            if prefix.owner.kind == INSTANCE and prefix.owner not in desired_owners:
                await self._delete(instance.name, prefix.owner)

    async def _find_current(
        self, plan: InstancePlan, owner: Owner, *, must_be_complete: bool = True
    ) -> PlanPrefix | Address | None:
        return plan.of(owner) or await self._store.allocation_of(
            plan.instance, owner, must_be_complete=must_be_complete
        )

    async def _fits(self, plan: InstancePlan, claim: Claim, current: PlanPrefix | Address) -> bool:
        claim = inheritance.with_stored_mark(claim, current.block, current.labels)
        if isinstance(current, PlanPrefix):
            return prefixes.fits(plan, claim, current)
        return await addresses.fits(self._store, plan, claim, current)

    async def _lookup(
        self, instance: InstanceName, owner: Owner, claim: Claim | None = None
    ) -> Holding | None:
        plan = await self._store.plan(instance)
        current = await self._find_current(plan, owner)
        if current is None or (claim is not None and not await self._fits(plan, claim, current)):
            return None
        return plan.holding(owner, current)

    async def _query(self, query: Query) -> Holding:
        plan = await self._store.plan(query.instance)
        current = await self._find_current(plan, query.owner)
        if current is None or not placement.is_selected(plan, query.selector, current):
            is_for_address = query.selector.requirements and not query.is_prefix
            listing = await self._store.claims(plan.instance) if is_for_address else Listing([], ())
            if response := placement.resolve_query(plan, query, listing.allocations):
                return response
            listing.require_complete()
        if current is None:
            raise placement.no_answer_error(query)
        return plan.holding(query.owner, current)

    async def _claim(self, claim: Claim, ttl_s: int | None, *, is_known: bool) -> Holding:
        store = self._store
        plan = await store.plan(claim.instance)
        # For a new claim, it is safe to continue even if an unreachable daemon may have its key, because the
        # local daemon would then refuse to allocate that key again.
        current = await self._find_current(plan, claim.owner, must_be_complete=is_known)
        labels = names.stored_labels(claim.labels) | names.owner_labels(claim.owner)
        if current is not None:
            claim = inheritance.with_stored_mark(claim, current.block, current.labels)
        if claim.stores_mark:
            labels[names.INHERITED] = claim.mark
        if ttl_s is not None and (current is None or names.EXPIRES in current.labels):
            await store.start_timer(claim.instance, claim.owner, ttl_s)
            labels[names.EXPIRES] = "true"
        if current is not None and not await self._fits(plan, claim, current):
            if isinstance(current, PlanPrefix) or not await addresses.is_dangling(store, plan, current):
                return await self._replace(plan, claim, labels, current)
            await self._release(plan, current)
            current = None
        holding = await self._store_claim(plan, claim, labels, current)
        if not claim.mark:
            return holding
        block = inheritance.block_of(claim, ip_interface(holding.prefix))
        warning = placement.explain_inheritance(await store.plan(claim.instance), claim, block)
        return replace(holding, warning=warning)

    async def _check(self, claim: Claim) -> None:
        plan = await self._store.plan(claim.instance)
        current = await self._find_current(plan, claim.owner, must_be_complete=False)
        if current is None or not await self._fits(plan, claim, current):
            await self._preview(plan, claim, current)

    async def _preview(self, plan: InstancePlan, claim: Claim, current: PlanPrefix | Address | None) -> None:
        preview = Preview(self._daemon, plan, current)
        create = prefixes.create if claim.is_prefix else addresses.create
        await create(preview, preview.remaining, claim, names.owner_labels(claim.owner) | dict(claim.labels))

    async def _replace(
        self, plan: InstancePlan, claim: Claim, labels: Mapping[str, str], current: PlanPrefix | Address
    ) -> Holding:
        """Replaces an owner's prefix or address, previewing the new claim before releasing the old one."""
        await self._preview(plan, claim, current)
        await self._release(plan, current)
        try:
            return await self._store_claim(await self._store.plan(claim.instance), claim, labels, None)
        except (PlanError, DaemonError):  # another client won a race, or a daemon is unreachable
            with suppress(PlanError, DaemonError):
                if isinstance(current, PlanPrefix):
                    await prefixes.restore(self._store, plan, current)
                else:
                    await addresses.restore(self._store, plan, current)
            raise

    async def _store_claim(
        self,
        plan: InstancePlan,
        claim: Claim,
        labels: Mapping[str, str],
        current: PlanPrefix | Address | None,
    ) -> Holding:
        """Updates the prefix or address that the owner keeps, or creates one if `current` is None."""
        store = self._store
        if isinstance(current, PlanPrefix):
            prefix = prefixes.desired_prefix(claim, current.block, labels, current)
            await prefixes.update(store, plan, current, prefix)
            return plan.holding(claim.owner, prefix)
        if claim.is_prefix:
            return plan.holding(claim.owner, await prefixes.create(store, plan, claim, labels))
        if current is None:
            address = await addresses.create(store, plan, claim, labels)
        else:
            address = await addresses.update(store, plan, claim, labels, current)
        await addresses.record_gateway(store, plan, address)
        return (await store.plan(claim.instance)).holding(claim.owner, address)

    async def _delete(self, instance: InstanceName, owner: Owner) -> None:
        plan = (await self._store.plans()).get(instance)
        if plan is not None and (current := await self._find_current(plan, owner)):
            await self._release(plan, current)

    async def _release(self, plan: InstancePlan, current: PlanPrefix | Address) -> None:
        if isinstance(current, PlanPrefix):
            await prefixes.delete(self._store, plan, current)
        else:
            await addresses.delete(self._store, plan, current)

    async def _holdings(self, instance: InstanceName) -> list[Holding]:
        """Returns the current results of all claims in an instance, except dangling references."""
        plan = (await self._store.plans()).get(instance)
        if plan is None:
            return []
        allocations = (await self._store.claims(instance)).require_complete()
        referable = {address.ip for address in allocations if names.STATIC in address.labels}
        referable.update(prefix.own_gateway for prefix in plan.prefixes if prefix.own_gateway)
        valid = [address for address in allocations if not address.is_reference or address.ip in referable]
        entries: list[PlanPrefix | Address] = [*plan.prefixes, *valid]
        return [plan.holding(current.owner, current) for current in entries if current.owner]

    async def _find_expired(self, instance: InstanceName) -> list[Owner]:
        """Returns the owners of the claims that have a time to live, but no running timer."""
        plan = (await self._store.plans()).get(instance)
        if plan is None:
            return []
        entries: list[PlanPrefix | Address] = [
            *(await self._store.claims(instance, label=f"{names.EXPIRES}=true")).allocations,
            *(prefix for prefix in plan.prefixes if names.EXPIRES in prefix.labels),
        ]
        running = await self._timers(instance) if entries else set()
        return [
            current.owner
            for current in entries
            if current.owner and names.timer_key_of(current.owner) not in running
        ]

    async def _timers(self, instance: InstanceName) -> set[str]:
        """Returns the keys of an instance's records, which are its running timers and its references."""
        return {record.key for record in (await self._store.records(instance)).require_complete()}

    async def _expire(self, instance: InstanceName, owner: Owner) -> bool:
        """Deletes an expired claim, unless it was renewed or others refer to it. Returns whether it did."""
        plan = (await self._store.plans()).get(instance)
        current = await self._find_current(plan, owner) if plan else None
        if plan is None or current is None or names.EXPIRES not in current.labels:
            return False
        if names.timer_key_of(owner) in await self._timers(instance):
            return False
        try:
            await self._release(plan, current)
        except PlanError as error:
            if error.reason is not Reason.REFERRED:
                raise
            return False
        return True


async def _with_retries(step: Callable[[], Awaitable[T]]) -> T:
    """Runs an operation, and retries it if it loses a race. Converts daemon errors to PlanError."""
    tries = 0
    while True:
        tries += 1
        try:
            return await step()
        except DaemonError as error:
            if error.reason not in _RACES or tries == TRIES:
                reason = Reason.INVALID if error.reason == Refusal.INVALID else Reason.UNAVAILABLE
                raise PlanError(
                    reason, f"The daemon cannot do this now: {error.detail.rstrip('.')}."
                ) from error
        await asyncio.sleep(random.uniform(0, PAUSE_S * tries))
