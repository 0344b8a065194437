"""The interface of the planner, for gRPC, the controller and `weaveipam fill`."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import TypeVar
from weakref import WeakValueDictionary

from weaveipam.client.errors import DaemonError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.refusals import Reason as Refusal
from weaveipam.integrations.nephio import addresses, names, placement, prefixes
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.plan import Address, InstancePlan, PlanPrefix
from weaveipam.integrations.nephio.preview import Preview
from weaveipam.integrations.nephio.store import Listed, PlanStore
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
PAUSE_S = 0.05
"""After another planner was faster, the pause is up to so long, times the number of tries so far."""
_RACES = frozenset(
    {Refusal.CONFLICT, Refusal.IN_USE, Refusal.NO_SUCH_POOL, Refusal.NOT_FOUND, Refusal.INVALID}
)
"""The daemon's refusals of a step whose plan is out of date."""


class Planner:
    """
    Carries out claims through one daemon. Calls may overlap, also with planners on other nodes.

    Each method can be repeated, also after it was cancelled, and raises PlanError.
    """

    def __init__(self, daemon: InternalClient) -> None:
        self._daemon = daemon
        self._store = PlanStore(daemon)
        self._locks: WeakValueDictionary[Hashable, asyncio.Lock] = WeakValueDictionary()

    async def create_instance(self, instance: Instance, *, prune: bool = False) -> list[Holding]:
        """
        Creates an instance and its aggregates, and returns these in their order.

        Args:
            instance: From `documents.read_instance`.
            prune: Whether to delete the aggregates that it no longer lists, with everything in them.
        """
        await self._in_turn(instance.name, partial(self._open, instance, prune=prune))
        return [await self.claim(aggregate) for aggregate in instance.aggregates]

    async def instances(self) -> list[InstanceName]:
        """All instances."""
        return list(await _repeated(self._store.plans))

    async def has_peers(self) -> bool:
        """Whether the daemon forms a cluster with others."""
        await _repeated(self._store.plans)
        return sum(not member["removed"] for member in await _repeated(self._daemon.members)) > 1

    async def delete_instance(self, name: InstanceName) -> None:
        """Deletes an instance and everything in it. It is no error if there is none."""
        await self._in_turn(name, partial(self._store.close, name))

    async def claim(self, claim: Claim, *, ttl_s: int | None = None, is_known: bool = False) -> Holding:
        """
        Returns what the owner has if that fits the claim. Otherwise gives it up, and claims anew.

        After a refusal, the owner has what it had before.

        Args:
            claim: From `documents.read_claim`.
            ttl_s: Seconds after which `expire` deletes the claim, unless it is repeated. None: never. A claim
                that was once made without a time stays for ever.
            is_known: Whether the owner has had an answer. If a silent daemon may have its address, it is
                refused at once. Otherwise the call waits some seconds for that daemon.
        """
        # Prefixes of one instance compete for the same free block. The daemon chooses addresses itself.
        turn = claim.instance if claim.is_prefix else (claim.instance, claim.owner)
        return await self._in_turn(turn, partial(self._claim, claim, ttl_s, is_known=is_known))

    async def check(self, claim: Claim) -> None:
        """Raises the refusal that `claim` would get now. Changes nothing."""
        await _repeated(partial(self._check, claim))

    async def kept(self, claim: Claim) -> Holding | None:
        """The owner's holding, if `claim` would keep it. None: it would claim anew. Changes nothing."""
        return await _repeated(partial(self._lookup, claim.instance, claim.owner, claim))

    async def lookup(self, instance: InstanceName, owner: Owner) -> Holding | None:
        """The prefix or address of an owner, or None. A missing instance is refused."""
        return await _repeated(partial(self._lookup, instance, owner))

    async def query(self, query: Query) -> Holding:
        """The holding of the owner, or else the one that the selector names. Changes nothing."""
        return await _repeated(partial(self._query, query))

    async def delete_claim(self, instance: InstanceName, owner: Owner) -> None:
        """
        Gives up what an owner has, and everything inside it. It is no error if it has nothing.

        A static address is refused as `REFERRED` while other claims refer to it.
        """
        await self._in_turn((instance, owner), partial(self._delete, instance, owner))

    async def revision(self, instance: InstanceName | None = None) -> str:
        """A text that changes with the prefixes of one instance, or any, and when a daemon is removed."""
        if instance is None:
            return await _repeated(self._store.revision)
        return (await self.revisions([instance]))[instance]

    async def revisions(self, instances: Iterable[InstanceName]) -> dict[InstanceName, str]:
        """The `revision` of each of some instances, with one request for all."""
        plans, epoch = await _repeated(self._store.plans), self._store.epoch
        return {name: epoch + (plans[name].digest if name in plans else "") for name in instances}

    async def stale(self, holdings: Iterable[Holding]) -> list[Holding]:
        """
        The earlier answers that are lost, or whose parent has changed. Their owners claim again.

        It lists all claims of their instances. So call it when `revision` has changed, and after `expire`.
        """
        earlier = list(holdings)
        present: set[Holding] = set()
        for instance in {holding.instance for holding in earlier}:
            present.update(await _repeated(partial(self._holdings, instance)))
        return [holding for holding in earlier if holding not in present]

    async def expire(self) -> list[tuple[InstanceName, Owner]]:
        """
        Deletes the claims whose time is over, and returns them. With `ttl_s`, call it now and then.

        A refusal in one instance is raised after the others are done.
        """
        deleted, refusals = [], []
        for instance in await self.instances():
            try:
                for owner in await _repeated(partial(self._overdue, instance)):
                    if await self._in_turn((instance, owner), partial(self._expire, instance, owner)):
                        deleted.append((instance, owner))  # noqa: PERF401 - each step waits
            except PlanError as error:
                refusals.append(error)
        if refusals:
            raise refusals[0]
        return deleted

    async def _in_turn(self, turn: Hashable, step: Callable[[], Awaitable[T]]) -> T:
        lock = self._locks.setdefault(turn, asyncio.Lock())
        async with lock:
            return await _repeated(step)

    async def _open(self, instance: Instance, *, prune: bool) -> None:
        if instance.name not in await self._store.plans():
            await self._store.open(instance.name)
        listed = {aggregate.owner for aggregate in instance.aggregates}
        if not prune:
            return
        for prefix in (await self._store.plan(instance.name)).prefixes:
            if prefix.owner.kind == INSTANCE and prefix.owner not in listed:
                await self._delete(instance.name, prefix.owner)

    async def _held(
        self, plan: InstancePlan, owner: Owner, *, is_sure: bool = True
    ) -> PlanPrefix | Address | None:
        return plan.of(owner) or await self._store.held(plan.instance, owner, is_sure=is_sure)

    async def _fits(self, plan: InstancePlan, claim: Claim, held: PlanPrefix | Address) -> bool:
        if isinstance(held, PlanPrefix):
            return prefixes.fits(plan, claim, held)
        return await addresses.fits(self._store, plan, claim, held)

    async def _lookup(
        self, instance: InstanceName, owner: Owner, claim: Claim | None = None
    ) -> Holding | None:
        plan = await self._store.plan(instance)
        held = await self._held(plan, owner)
        if held is None or (claim is not None and not await self._fits(plan, claim, held)):
            return None
        return plan.holding(owner, held)

    async def _query(self, query: Query) -> Holding:
        plan = await self._store.plan(query.instance)
        own = await self._held(plan, query.owner)
        if own is None or not placement.is_selected(plan, query.selector, own):
            is_for_address = query.selector.requirements and not query.is_prefix
            listed = await self._store.claims(plan.instance) if is_for_address else Listed([], ())
            if response := placement.answer(plan, query, listed.found):
                return response
            listed.complete()
        if own is None:
            raise placement.no_answer(query)
        return plan.holding(query.owner, own)

    async def _claim(self, claim: Claim, ttl_s: int | None, *, is_known: bool) -> Holding:
        store = self._store
        plan = await store.plan(claim.instance)
        # If a silent daemon has the key, this daemon refuses to allocate it.
        held = await self._held(plan, claim.owner, is_sure=is_known)
        labels = names.stored_labels(claim.labels) | names.owner_labels(claim.owner)
        if ttl_s is not None and (held is None or names.EXPIRES in held.labels):
            await store.start_timer(claim.instance, claim.owner, ttl_s)
            labels[names.EXPIRES] = "true"
        if held is not None and not await self._fits(plan, claim, held):
            if isinstance(held, PlanPrefix) or not await addresses.is_dangling(store, plan, held):
                return await self._replace(plan, claim, labels, held)
            await self._give_up(plan, held)
            held = None
        return await self._store_claim(plan, claim, labels, held)

    async def _check(self, claim: Claim) -> None:
        plan = await self._store.plan(claim.instance)
        held = await self._held(plan, claim.owner, is_sure=False)
        if held is None or not await self._fits(plan, claim, held):
            await self._preview(plan, claim, held)

    async def _preview(self, plan: InstancePlan, claim: Claim, held: PlanPrefix | Address | None) -> None:
        preview = Preview(self._daemon, plan, held)
        create = prefixes.create if claim.is_prefix else addresses.create
        await create(preview, preview.remaining, claim, names.owner_labels(claim.owner) | dict(claim.labels))

    async def _replace(
        self, plan: InstancePlan, claim: Claim, labels: Mapping[str, str], held: PlanPrefix | Address
    ) -> Holding:
        """Replaces the only prefix or address of an owner. It tries the new one before the old one goes."""
        await self._preview(plan, claim, held)
        await self._give_up(plan, held)
        try:
            return await self._store_claim(await self._store.plan(claim.instance), claim, labels, None)
        except (PlanError, DaemonError):  # another client was faster, or a daemon is away
            with suppress(PlanError, DaemonError):
                if isinstance(held, PlanPrefix):
                    await prefixes.restore(self._store, plan, held)
                else:
                    await addresses.restore(self._store, plan, held)
            raise

    async def _store_claim(
        self, plan: InstancePlan, claim: Claim, labels: Mapping[str, str], held: PlanPrefix | Address | None
    ) -> Holding:
        """Updates what the owner has and keeps, or creates what it asks for."""
        store = self._store
        if isinstance(held, PlanPrefix):
            prefix = prefixes.wanted(claim, held.block, labels, held)
            await prefixes.update(store, plan, held, prefix)
            return plan.holding(claim.owner, prefix)
        if claim.is_prefix:
            return plan.holding(claim.owner, await prefixes.create(store, plan, claim, labels))
        if held is None:
            address = await addresses.create(store, plan, claim, labels)
        else:
            address = await addresses.update(store, plan, claim, labels, held)
        await addresses.note_gateway(store, plan, address)
        return (await store.plan(claim.instance)).holding(claim.owner, address)

    async def _delete(self, instance: InstanceName, owner: Owner) -> None:
        plan = (await self._store.plans()).get(instance)
        if plan is not None and (held := await self._held(plan, owner)):
            await self._give_up(plan, held)

    async def _give_up(self, plan: InstancePlan, held: PlanPrefix | Address) -> None:
        if isinstance(held, PlanPrefix):
            await prefixes.delete(self._store, plan, held)
        else:
            await addresses.delete(self._store, plan, held)

    async def _holdings(self, instance: InstanceName) -> list[Holding]:
        plan = (await self._store.plans()).get(instance)
        if plan is None:
            return []
        found = (await self._store.claims(instance)).complete()
        there = {address.ip for address in found if names.STATIC in address.labels}
        there.update(prefix.own_gateway for prefix in plan.prefixes if prefix.own_gateway)
        valid = [address for address in found if not address.is_reference or address.ip in there]
        entries: list[PlanPrefix | Address] = [*plan.prefixes, *valid]
        return [plan.holding(held.owner, held) for held in entries if held.owner]

    async def _overdue(self, instance: InstanceName) -> list[Owner]:
        plan = (await self._store.plans()).get(instance)
        if plan is None:
            return []
        entries: list[PlanPrefix | Address] = [
            *(await self._store.claims(instance, label=f"{names.EXPIRES}=true")).found,
            *(prefix for prefix in plan.prefixes if names.EXPIRES in prefix.labels),
        ]
        running = await self._timers(instance) if entries else set()
        return [
            held.owner for held in entries if held.owner and names.timer_key_of(held.owner) not in running
        ]

    async def _timers(self, instance: InstanceName) -> set[str]:
        """The keys of all timers that run, and of references."""
        return {record.key for record in (await self._store.records(instance)).complete()}

    async def _expire(self, instance: InstanceName, owner: Owner) -> bool:
        """Deletes a claim, unless it was repeated meanwhile or others refer to it."""
        plan = (await self._store.plans()).get(instance)
        held = await self._held(plan, owner) if plan else None
        if plan is None or held is None or names.EXPIRES not in held.labels:
            return False
        if names.timer_key_of(owner) in await self._timers(instance):
            return False
        try:
            await self._give_up(plan, held)
        except PlanError as error:
            if error.reason is not Reason.REFERRED:
                raise
            return False
        return True


async def _repeated(step: Callable[[], Awaitable[T]]) -> T:
    """Repeats a step while other planners get in its way. Refusals of the daemon become PlanErrors."""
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
