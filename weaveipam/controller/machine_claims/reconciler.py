"""
The life of a claim, from its creation until its address is free again. It is the same for all contracts.

Each step can be repeated, and begins with the objects as they are. So another controller can continue after
any of them.
"""

from __future__ import annotations

import time
from collections.abc import Hashable, Mapping
from contextlib import suppress
from datetime import UTC, datetime

from weaveipam.client.errors import RefusedError
from weaveipam.controller.allocations import AwayError, TakenError
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims import refusals
from weaveipam.controller.machine_claims.addresses import Addresses
from weaveipam.controller.machine_claims.contract import (
    CLUSTER_LABEL,
    ClaimFailure,
    ClaimProblem,
    is_moved,
    is_paused,
    key_for,
    label_of,
)
from weaveipam.controller.machine_claims.pools import ClaimPool
from weaveipam.controller.machine_claims.queue import Age, Claimant
from weaveipam.controller.machine_claims.shared import Shared
from weaveipam.controller.reconciler import Key, Reconciler, RepeatError, key_of
from weaveipam.kube.client import ForbiddenError, InvalidError, NotFoundError, Object
from weaveipam.kube.events import Event
from weaveipam.kube.objects import write_finalizer, write_status

AT_ONCE = 8
"""How many claims are served at the same time."""
TRIES_S = 20.0
"""Seconds for which one claim tries addresses that daemons refuse. After that, other claims come first."""
SOON_S, LATER_S = 5.0, 60.0
"""Seconds until a claim is tried again that the daemon refused, or whose obstacle nobody watches."""
POOL_S = 2.0
"""Seconds until a claim says that its pool is missing or not ready. People often create both together."""
TURN_S = 1.0
"""Seconds until a claim looks again whether older claims have taken the free addresses."""
_AGAIN_S = {
    ClaimProblem.FAILED: SOON_S,
    ClaimProblem.NAME_TAKEN: LATER_S,
    ClaimProblem.OBJECT_REFUSED: LATER_S,
}
_NO_POOL = (ClaimProblem.POOL_MISSING, ClaimProblem.POOL_NOT_READY)
_IN_LINE = (ClaimProblem.EXHAUSTED, ClaimProblem.FAILED)
"""A claim keeps its turn while it has one of these problems."""
_OF_KUBERNETES = ("foregroundDeletion", "orphan")
"""Finalizers that wait for the address object itself."""
_NEW_KIND = "cannot find RESTMapping"
"""An API server that checks owners refuses them with these words for 30 s after their kind was installed."""


class Engine:
    """
    Serves the claims of one contract.

    Args:
        shared: Pools and daemon.
        addresses: The objects with the addresses of the claims.
        clusters: The Clusters of Cluster API, which can be paused.
    """

    def __init__(self, shared: Shared, addresses: Addresses, clusters: Mapping[Key, Object]) -> None:
        self._shared = shared
        self._addresses = addresses
        self._form = addresses.form
        self._clusters = clusters
        self._poolless: dict[Claimant, float] = {}
        """Claims that found no pool, and when this was first so."""
        self._moved: set[Key] = set()
        """Claims that `clusterctl move` has deleted, until their address objects are marked."""
        self.claims = Reconciler(
            shared.client, self._form.claims, self._handle, shared.log, at_once=AT_ONCE, deleted=self._gone
        )
        self.claims.seen = self.again

    def again(self, key: Key) -> None:
        """Tries to serve a claim again."""
        self._line_up(key)
        self.claims.again(key)

    def _line_up(self, key: Key) -> bool:
        """
        Puts a claim without an address into the line of its pool, and returns whether it is there.

        This happens before any handler runs. So the order of the handlers does not decide who is served.
        """
        claim = self.claims.objects.get(key)
        if claim is None or "deletionTimestamp" in claim["metadata"] or self._addresses.has_object(key):
            return False
        pool = self._shared.pools.find(self._form.pool_of(claim))
        if pool is None or self._form.name not in pool.form.claim_finalizers:
            return False
        self._shared.pools.join(pool, Age.of(Claimant(self._form.name, key), claim))
        return True

    def _gone(self, claim: Object) -> None:
        if is_moved(claim):
            self._moved.add(key_of(claim))

    async def _handle(self, key: Key) -> float | None:
        await self._shared.ready.wait()
        claimant, claim = Claimant(self._form.name, key), self.claims.objects.get(key)
        pool = self._shared.pools.find(self._form.pool_of(claim)) if claim else None
        if not self._line_up(key):
            self._shared.pools.leave(claimant)
        if claim is None:
            self._poolless.pop(claimant, None)
            if key in self._moved:  # its machine still uses the address
                await self._addresses.disown(key)
                self._moved.discard(key)
            return await self._clear(key)
        if pool is None or self._form.name not in pool.form.claim_finalizers:
            return None  # another program serves it
        try:
            if is_moved(claim) or await self._is_stopped(claimant, claim, pool):
                self._shared.pools.leave(claimant)
                return None
            if "deletionTimestamp" in claim["metadata"]:
                return await self._end(claim, pool)
            return await self._serve(claimant, claim, pool)
        except (InvalidError, ForbiddenError):  # other errors pass, so the claim keeps its turn
            self._shared.pools.leave(claimant)
            raise

    async def _is_stopped(self, claimant: Claimant, claim: Object, pool: ClaimPool) -> bool:
        """Whether a claim must be left alone for now. It is called again when that may have changed."""
        if is_paused(claim):
            return True
        pools, namespace = self._shared.pools, claim["metadata"]["namespace"]
        own, of_pool = self._form.cluster_of(claim), pool.form.cluster_of(pool.item) if pool.item else ""
        for name in sorted({own, of_pool} - {""}):
            cluster = self._clusters.get((namespace, name))
            is_needed = name == of_pool or self._form.needs_cluster
            # Clusters can be gone before their claims.
            is_missing = is_needed and cluster is None and "deletionTimestamp" not in claim["metadata"]
            if is_missing or (cluster is not None and is_cluster_paused(cluster)):
                pools.wait(claimant, topic_of(namespace, name))
                if is_missing:  # only an event: the contract forbids changes of the claim
                    event = Event("ClusterMissing", f"the claim waits until Cluster {name} exists")
                    await self._shared.recorder.record(self._form.claims, claim, event)
                return True
        if pool.item is not None and is_paused(pool.item):
            pools.wait(claimant, pool.key)
            return True
        return False

    async def _serve(self, claimant: Claimant, claim: Object, pool: ClaimPool) -> float | None:
        """Gives a claim its address, or writes why it has none."""
        client, kind = self._shared.client, self._form.claims
        finalizer = pool.form.claim_finalizers[self._form.name]
        claim = self.claims.wrote(await write_finalizer(client, kind, claim, finalizer, is_there=True))
        if await self._is_stopped(claimant, claim, pool):  # the pool may have appeared, with its Cluster
            self._shared.pools.leave(claimant)
            return None
        address = self._addresses.of(claimant.key)
        if address is None:
            outcome = await self._allocate(claimant, claim, pool)
            if outcome is None:
                return TURN_S
            if not isinstance(outcome, ClaimFailure) or outcome.problem not in _IN_LINE:
                self._shared.pools.leave(claimant)
            if isinstance(outcome, ClaimFailure):
                if outcome.problem in _NO_POOL:
                    now = time.monotonic()
                    since = self._poolless.setdefault(claimant, now)
                    if now < since + POOL_S:
                        return since + POOL_S - now
                await self._tell(claim, outcome)
                return _AGAIN_S.get(outcome.problem)
            self._poolless.pop(claimant, None)
            return await self._publish(claim, outcome)
        self._shared.pools.leave(claimant)
        self._addresses.check(address)
        if pool.item is not None:
            address = await self._addresses.complete(address, claim, pool)
        else:
            self._shared.pools.wait(claimant, pool.key)  # the address object needs the pool as an owner
        return await self._publish(claim, address)

    async def _publish(self, claim: Object, address: Object) -> float | None:
        """
        Writes into a claim which address it has. From then on, programs use the address.

        The README says why it is safe that another controller may lead by now.
        """
        status, before = self._form.served(claim, address), claim.get("status") or {}
        if any(before.get(key) != value for key, value in status.items() if key != "conditions"):
            ip = self._addresses.ip_of(address)
            try:
                await self._addresses.confirm(address, claim)
            except TakenError as error:
                message = f"the claim's {self._form.addresses.name} has {ip}, but {error}. "
                await self._tell(claim, ClaimFailure(ClaimProblem.IN_USE, message + "Create the claim anew"))
                return LATER_S
            if not await self._shared.still_leads():
                raise RepeatError
        self.claims.wrote(await write_status(self._shared.client, self._form.claims, claim, status))
        return None

    async def _tell(self, claim: Object, failure: ClaimFailure) -> None:
        """Writes why a claim has no address."""
        client, kind = self._shared.client, self._form.claims
        claim = self.claims.wrote(await write_status(client, kind, claim, self._form.failed(claim, failure)))
        reason = "".join(part.capitalize() for part in failure.problem.name.split("_"))
        await self._shared.recorder.record(kind, claim, Event(reason, failure.message))

    async def _allocate(
        self, claimant: Claimant, claim: Object, pool: ClaimPool
    ) -> Object | ClaimFailure | None:
        """
        Allocates an address and creates its object. After a failure, the claim waits for a change.

        Returns None while older claims are about to get the free addresses.
        """
        pools = self._shared.pools
        wanted = refusals.wanted(self._form, claim, pool)
        if isinstance(wanted, ClaimFailure):
            pools.wait(claimant, pool.key)
            return wanted
        if wanted:
            pools.leave(claimant)
        else:
            self._line_up(claimant.key)  # its address object may have been deleted just now
        wanted = await self._left_over(claimant, pool, wanted) or wanted
        began = time.monotonic()
        while time.monotonic() < began + TRIES_S:
            away = self._shared.allocations.away_in(pool.network)
            next_ip = wanted or pools.next(pool, away.ranges)
            if next_ip is None and pool.free_list.free:
                return ClaimFailure(
                    ClaimProblem.FAILED, f"no free address of {pool.key.name} can be had: {away.why}"
                )
            if next_ip is None:
                pools.sleep(pool, claimant)
                return refusals.exhausted(pool)
            if wanted and pool.free_list.is_held(wanted):
                pools.wait(claimant, (pool.key, wanted))
                pools.wait(claimant, pool.key)  # it may keep another address for the claim later
                return refusals.in_use(pool, wanted)
            if not wanted and not pools.has_turn(pool, claimant, next_ip):
                return None
            if address := await self._take(claimant, claim, pool, next_ip, is_choice=not wanted):
                return address
        raise RepeatError

    async def _left_over(
        self, claimant: Claimant, pool: ClaimPool, wanted: AddressRange | None
    ) -> AddressRange | None:
        """The address of an earlier try that did not create the object. It is released if it does not fit."""
        key = key_for(*claimant)
        if held := self._shared.allocations.held.get(key):
            is_free = pool.free_list.span_of(held.ip) and not pool.free_list.is_held(held.ip)
            if is_free and held.is_at(wanted or held.ip, pool.network):
                return held.ip
            await self._shared.allocations.release(key)
        return None

    async def _take(
        self, claimant: Claimant, claim: Object, pool: ClaimPool, ip: AddressRange, *, is_choice: bool
    ) -> Object | ClaimFailure | None:
        """Tries to get one address. Returns None if another one is worth trying."""
        pools = self._shared.pools
        pools.take(pool, claimant, ip)
        try:
            key = key_for(self._form.name, claimant.key)
            await self._shared.allocations.allocate(key, ip, network=pool.network)
            address = await self._addresses.create(claim, pool, ip)
        except TakenError:
            pools.block(pool, ip)
            return None
        except RefusedError as error:
            if is_choice and isinstance(error, AwayError):
                return None
            return ClaimFailure(ClaimProblem.FAILED, f"the daemon cannot allocate {ip}: {error}")
        except (InvalidError, ForbiddenError) as error:
            return ClaimFailure(
                ClaimProblem.FAILED if _NEW_KIND in str(error) else ClaimProblem.OBJECT_REFUSED, str(error)
            )
        finally:
            pools.settle(pool, claimant)
        if address is None:
            name = pool.form.address_name(pool.item, claim, ip) if pool.item else ""
            message = f"another claim has the {self._form.addresses.name} {name}. Delete that object"
            return ClaimFailure(ClaimProblem.NAME_TAKEN, f"{message}, so that this claim can get {ip}")
        return address

    async def _end(self, claim: Object, pool: ClaimPool) -> float | None:
        """Frees the address of a deleted claim, and lets the claim go."""
        about = claim["metadata"]
        own = pool.form.claim_finalizers[self._form.name]
        others = {*(about.get("finalizers") or ())} - {own, *_OF_KUBERNETES}
        if pool.form.waits_for_others and others:
            return None
        if pool.is_open and pool.offer.grace_s and self._addresses.of(key_of(claim)):
            deleted_at = datetime.fromisoformat(about["deletionTimestamp"])
            left_s = pool.offer.grace_s - (datetime.now(UTC) - deleted_at).total_seconds()
            if left_s > 0:
                self._shared.pools.wait(Claimant(self._form.name, key_of(claim)), pool.key)
                return left_s
        if await self._free(key_of(claim), pool):
            with suppress(NotFoundError):
                await write_finalizer(self._shared.client, self._form.claims, claim, own, is_there=False)
        return None

    async def _free(self, key: Key, pool: ClaimPool) -> bool:
        """
        Deletes the address object of a claim, and then releases the address.

        Returns whether the object is gone. Otherwise another program keeps it, and its deletion calls again.
        """
        claimant, item = Claimant(self._form.name, key), self._addresses.of(key)
        if held := self._shared.allocations.held.get(key_for(*claimant)):
            self._shared.pools.take(pool, claimant, held.ip)  # until the daemon has released it
        try:
            if item is not None and not await self._addresses.delete(item, pool.form):
                return False
            await self._shared.allocations.release(key_for(*claimant))
        except RefusedError as error:  # a daemon does not answer. The next comparison releases the address
            self._shared.log.daemon_failed(error)
        finally:
            self._shared.pools.settle(pool, claimant)
        return True

    async def _clear(self, key: Key) -> float | None:
        """Frees what a claim has left that was deleted without its finalizer."""
        item = self._addresses.of(key)
        if item is None and key_for(self._form.name, key) not in self._shared.allocations.held:
            return None
        pool = None
        if item is not None:
            pool = self._shared.pools.find(self._form.pool_of(item))
            if pool is None or not self._addresses.is_own(item, pool.form):
                return None  # somebody has created it by hand, or restores a backup
            name = label_of(item, CLUSTER_LABEL)
            cluster = self._clusters.get((key[0], name))
            if cluster is not None and is_cluster_paused(cluster):
                self._shared.pools.wait(Claimant(self._form.name, key), topic_of(key[0], name))
                return None
        with suppress(NotFoundError):
            await self._shared.client.get(self._form.claims, key[1], key[0])
            return None  # it was created just now, and its own call follows
        if pool is not None:
            await self._free(key, pool)
        else:
            await self._shared.allocations.release(key_for(self._form.name, key))
        return None


def topic_of(namespace: str, cluster: str) -> Hashable:
    """What claims wait for while a Cluster is paused or missing."""
    return "cluster", namespace, cluster


def is_cluster_paused(cluster: Object) -> bool:
    """Whether controllers must leave the objects of a Cluster alone, for example during a move."""
    return is_paused(cluster) or bool((cluster.get("spec") or {}).get("paused"))
