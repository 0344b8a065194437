"""
Reconciles a claim, from its creation until its address is free again. It is the same for all contracts.

Each step can be repeated, and begins with the objects as they are. So another controller can continue after
any of them.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime

from weaveipam.client.errors import RefusedError
from weaveipam.controller.allocations import DaemonAllocations, TakenError, UnavailableError
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims import refusals
from weaveipam.controller.machine_claims.addresses import AddressReconciler
from weaveipam.controller.machine_claims.claim_queue import Age, Claimant
from weaveipam.controller.machine_claims.contract import (
    CLUSTER_LABEL,
    ClaimFailure,
    ClaimProblem,
    is_moved,
    is_paused,
    key_for,
    label_of,
)
from weaveipam.controller.machine_claims.pools import ClaimPool, ClaimPools
from weaveipam.controller.machine_claims.restores import ASSIGNED, Restores, preferred_by
from weaveipam.controller.manager import Controller
from weaveipam.kube.client import ForbiddenError, InvalidError, NotFoundError, Object
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key, Source, key_of
from weaveipam.kube.objects import why_not_ready
from weaveipam.kube.workqueue import DONE, Result, RetryError, Topic

WORKERS = 8
"""How many claims are served at the same time."""
TRIES_S = 20.0
"""Seconds for which one claim tries addresses that daemons refuse. After that, other claims come first."""
SOON_S, LATER_S = 5.0, 60.0
"""Seconds until a claim is tried again that the daemon refused, or whose obstacle nobody watches."""
POOL_S = 2.0
"""Seconds until a claim says that its pool is missing or not ready. People often create both together."""
TURN_S = 1.0
"""Seconds until a claim checks again whether older claims have taken the free addresses."""
_RETRY_S = {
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


class ClaimReconciler:
    """Reconciles the claims of one contract. `clusters` are those of Cluster API, which can be paused."""

    def __init__(
        self,
        controller: Controller,
        addresses: AddressReconciler,
        pools: ClaimPools,
        allocations: DaemonAllocations,
        clusters: Mapping[Key, Object],
    ) -> None:
        self._form = addresses.form
        self._claims = controller.informer(Source(self._form.claims))
        self.queue = controller.queue(self._reconcile, workers=WORKERS, added=self._line_up)
        self._manager, self._clock = controller.manager, controller.manager.clock
        self._addresses = addresses
        self._pools = pools
        self._allocations = allocations
        self._clusters = clusters
        self._poolless: dict[Claimant, float] = {}
        """Claims that found no pool, and when this was first so."""
        self._moved: set[Key] = set()
        """Claims that `clusterctl move` has deleted, until their address objects are marked."""
        self._restores = Restores()
        controller.watch(self._claims, self.queue.add, self._deleted)
        controller.report_unserved(self._claims, self._why_unserved)

    def _why_unserved(self, claim: Object) -> str:
        """Why a claim has no usable address. Empty if it has one, is paused, or belongs to another IPAM."""
        failure = str((claim.get("status") or {}).get("errorMessage") or why_not_ready(claim))
        if not failure and self._addresses.has_object(key_of(claim)):
            return ""
        pool = self._pools.find(self._form.pool_of(claim))
        if pool is None or self._form.name not in pool.form.claim_finalizers:
            return ""
        if is_paused(claim) or (pool.item and is_paused(pool.item)):
            return ""
        names = {self._form.cluster_of(claim), pool.form.cluster_of(pool.item) if pool.item else ""}
        if any(_is_cluster_paused(self._clusters.get((key_of(claim)[0], name))) for name in names):
            return ""
        return failure or "no address has been assigned. Run kubectl describe to see the claim's events"

    def _line_up(self, key: Key) -> bool:
        """
        Puts a claim without an address into the line of its pool, and returns whether it is there.

        This happens as the claim is enqueued. So the order of the workers does not decide who is served.
        """
        claim = self._claims.objects.get(key)
        if claim is None or "deletionTimestamp" in claim["metadata"] or self._addresses.has_object(key):
            return False
        pool = self._pools.find(self._form.pool_of(claim))
        if pool is None or self._form.name not in pool.form.claim_finalizers:
            return False
        self._pools.join(pool, Age.of(Claimant(self._form.name, key), claim), preferred_by(claim))
        return True

    def _deleted(self, claim: Object) -> None:
        self._restores.forget(key_of(claim))
        if is_moved(claim):
            self._moved.add(key_of(claim))

    async def _reconcile(self, key: Key) -> Result:
        claimant, claim = Claimant(self._form.name, key), self._claims.objects.get(key)
        pool = self._pools.find(self._form.pool_of(claim)) if claim else None
        if not self._line_up(key):
            self._pools.leave(claimant)
        if claim is None:
            self._poolless.pop(claimant, None)
            if key in self._moved:  # its machine still uses the address
                await self._addresses.disown(key)
                self._moved.discard(key)
            return await self._clear(key)
        if pool is None or self._form.name not in pool.form.claim_finalizers:
            return DONE  # another program serves it
        try:
            if paused := DONE if is_moved(claim) else await self._paused(claim, pool):
                self._pools.leave(claimant)
                return paused
            if "deletionTimestamp" in claim["metadata"]:
                return await self._end(claim, pool)
            return await self._serve(claimant, claim, pool)
        except (InvalidError, ForbiddenError):  # other errors pass, so the claim keeps its turn
            self._pools.leave(claimant)
            raise

    async def _paused(self, claim: Object, pool: ClaimPool) -> Result | None:
        """The result for a claim that must be left alone for now. None: it is not paused."""
        if is_paused(claim):
            return DONE
        namespace = claim["metadata"]["namespace"]
        own, of_pool = self._form.cluster_of(claim), pool.form.cluster_of(pool.item) if pool.item else ""
        for name in sorted({own, of_pool} - {""}):
            cluster = self._clusters.get((namespace, name))
            is_needed = name == of_pool or self._form.needs_cluster
            # Clusters can be gone before their claims.
            is_missing = is_needed and cluster is None and "deletionTimestamp" not in claim["metadata"]
            if is_missing:  # only an event: the contract forbids changes of the claim
                event = Event("ClusterMissing", f"the claim waits until Cluster {name} exists")
                await self._manager.recorder.record(self._form.claims, claim, event)
            if is_missing or _is_cluster_paused(cluster):
                return Result(wait_for=[cluster_topic(namespace, name)])
        return Result(wait_for=[pool.topic]) if pool.item and is_paused(pool.item) else None

    async def _serve(self, claimant: Claimant, claim: Object, pool: ClaimPool) -> Result:
        """Gives a claim its address, or writes why it has none."""
        finalizer = pool.form.claim_finalizers[self._form.name]
        claim = await self._claims.write_finalizer(claim, finalizer, is_there=True)
        if paused := await self._paused(claim, pool):  # the pool may have appeared, with its Cluster
            self._pools.leave(claimant)
            return paused
        if address := self._addresses.of(claimant.key):
            self._pools.leave(claimant)
            self._addresses.check(address)
            if pool.item is None:  # the address object needs the pool as an owner
                return await self._publish(claim, address, pool, pool.topic)
            return await self._publish(claim, await self._addresses.complete(address, claim, pool), pool)
        if wait_s := self._restores.wait_s(claim, self._clock.now()):
            self._pools.leave(claimant)
            return Result(wait_s)
        outcome = await self._allocate(claimant, claim, pool)
        if outcome is None:
            return Result(TURN_S)
        if isinstance(outcome, ClaimFailure):
            return await self._fail(claimant, claim, outcome)
        self._pools.leave(claimant)
        self._poolless.pop(claimant, None)
        return await self._publish(claim, outcome, pool)

    async def _publish(self, claim: Object, address: Object, pool: ClaimPool, *wait_for: Topic) -> Result:
        """
        Writes into a claim which address it has. From then on, programs use the address.

        The README says why it is safe that another controller may lead by now.
        """
        status, before = self._form.served(claim, address), claim.get("status") or {}
        ip = self._addresses.ip_of(address)
        if any(before.get(key) != value for key, value in status.items() if key != "conditions"):
            try:
                await self._addresses.confirm(address, claim)
            except TakenError as error:
                message = f"the claim's {self._form.addresses.name} has {ip}, but {error}. "
                await self._report(
                    claim, ClaimFailure(ClaimProblem.IN_USE, message + "Create the claim anew")
                )
                return Result(LATER_S, [*wait_for, pool.topic_of(ip)])
            if not await self._manager.still_leads():
                raise RetryError
        claim = await self._claims.write_status(claim, status)
        if self._restores.needs_annotation(claim, ip):
            await self._claims.patch(claim, {"metadata": {"annotations": {ASSIGNED: str(ip)}}})
            self._restores.note_annotation(claim, ip)
        return Result(wait_for=wait_for)

    async def _fail(self, claimant: Claimant, claim: Object, failure: ClaimFailure) -> Result:
        """Reports why a claim gets no address, and returns when to try again."""
        now = self._clock.now()
        left_s = self._poolless.setdefault(claimant, now) + POOL_S - now if failure.problem in _NO_POOL else 0
        if left_s <= 0:
            await self._report(claim, failure)
        if failure.problem not in _IN_LINE:
            self._pools.leave(claimant)
        return Result(left_s if left_s > 0 else _RETRY_S.get(failure.problem), failure.wait_for)

    async def _report(self, claim: Object, failure: ClaimFailure) -> None:
        claim = await self._claims.write_status(claim, self._form.failed(claim, failure))
        reason = "".join(part.capitalize() for part in failure.problem.name.split("_"))
        await self._manager.recorder.record(self._form.claims, claim, Event(reason, failure.message))

    async def _allocate(
        self, claimant: Claimant, claim: Object, pool: ClaimPool
    ) -> Object | ClaimFailure | None:
        """
        Allocates an address and creates its object.

        Returns None while older claims are about to get the free addresses.
        """
        pools = self._pools
        wanted = refusals.wanted(self._form, claim, pool)
        if isinstance(wanted, ClaimFailure):
            return wanted._replace(wait_for=[pool.topic])
        if wanted:
            pools.leave(claimant)
        else:
            self._line_up(claimant.key)  # its address object may have been deleted just now
        wanted = await self._left_over(claimant, pool, wanted) or wanted
        previous = None if wanted else preferred_by(claim)
        if (
            previous
            and pool.offers(previous)
            and (address := await self._take(claimant, claim, pool, previous, is_choice=False))
        ):
            return address
        began = self._clock.now()
        while self._clock.now() < began + TRIES_S:
            away = self._allocations.away(pool.network)
            next_ip = wanted or pools.next(pool, away.ranges)
            if next_ip is None and pool.free_list.free:
                return ClaimFailure(
                    ClaimProblem.FAILED, f"no free address of {pool.key.name} can be had: {away.why}"
                )
            if next_ip is None:
                pools.sleep(pool, claimant)
                return refusals.exhausted(pool)
            if wanted and pool.free_list.is_held(wanted):
                return refusals.in_use(pool, wanted)
            if not wanted and not pools.has_turn(pool, claimant, next_ip):
                return None
            if address := await self._take(claimant, claim, pool, next_ip, is_choice=not wanted):
                return address
        raise RetryError

    async def _left_over(
        self, claimant: Claimant, pool: ClaimPool, wanted: AddressRange | None
    ) -> AddressRange | None:
        """The address of an earlier try that did not create the object. It is released if it does not fit."""
        key = key_for(*claimant)
        if held := self._allocations.first(key):
            is_free = pool.free_list.span_of(held.ip) and not pool.free_list.is_held(held.ip)
            if is_free and held.is_at(wanted or held.ip, pool.network):
                return held.ip
            await self._allocations.release(key)
        return None

    async def _take(
        self, claimant: Claimant, claim: Object, pool: ClaimPool, ip: AddressRange, *, is_choice: bool
    ) -> Object | ClaimFailure | None:
        """Tries to get one address. Returns None if another one is worth trying."""
        pools = self._pools
        pools.take(pool, claimant, ip)
        try:
            key = key_for(self._form.name, claimant.key)
            await self._allocations.allocate(key, ip, network=pool.network)
            address = await self._addresses.create(claim, pool, ip)
        except TakenError:
            pools.block(pool, ip)
            return None
        except RefusedError as error:
            if is_choice and isinstance(error, UnavailableError):
                return None
            return ClaimFailure(ClaimProblem.FAILED, f"the daemon cannot allocate {ip}: {error}")
        except (InvalidError, ForbiddenError) as error:
            return ClaimFailure(
                ClaimProblem.FAILED if _NEW_KIND in str(error) else ClaimProblem.OBJECT_REFUSED, str(error)
            )
        finally:
            pools.end_take(pool, claimant)
        if address is None:
            name = pool.form.address_name(pool.item, claim, ip) if pool.item else ""
            message = f"another claim has the {self._form.addresses.name} {name}. Delete that object"
            return ClaimFailure(ClaimProblem.NAME_TAKEN, f"{message}, so that this claim can get {ip}")
        return address

    async def _end(self, claim: Object, pool: ClaimPool) -> Result:
        """Frees the address of a deleted claim, and removes its finalizer."""
        about = claim["metadata"]
        own = pool.form.claim_finalizers[self._form.name]
        others = {*(about.get("finalizers") or ())} - {own, *_OF_KUBERNETES}
        if pool.form.waits_for_others and others:
            return DONE
        if pool.is_open and pool.offer.grace_s and self._addresses.of(key_of(claim)):
            deleted_at = datetime.fromisoformat(about["deletionTimestamp"])
            left_s = pool.offer.grace_s - (self._clock.wall() - deleted_at).total_seconds()
            if left_s > 0:
                return Result(left_s, [pool.topic])
        if await self._free(key_of(claim), pool):
            with suppress(NotFoundError):
                await self._claims.write_finalizer(claim, own, is_there=False)
        return DONE

    async def _free(self, key: Key, pool: ClaimPool) -> bool:
        """
        Deletes the address object of a claim, and then releases the address.

        Returns whether the object is gone. If another program keeps it, its deletion enqueues the claim.
        """
        claimant, item = Claimant(self._form.name, key), self._addresses.of(key)
        if held := self._allocations.first(key_for(*claimant)):
            self._pools.take(pool, claimant, held.ip)  # until the daemon has released it
        try:
            if item is not None and not await self._addresses.delete(item, pool.form):
                return False
            await self._allocations.release(key_for(*claimant))
        except RefusedError as error:  # a daemon does not answer. The next comparison releases the address
            self._manager.log.daemon_failed(error)
        finally:
            self._pools.end_take(pool, claimant)
        return True

    async def _clear(self, key: Key) -> Result:
        """Frees the address of a claim that was deleted without its finalizer."""
        item = self._addresses.of(key)
        if item is None and key_for(self._form.name, key) not in self._allocations.by_key:
            return DONE
        pool = None
        if item is not None:
            pool = self._pools.find(self._form.pool_of(item))
            if pool is None or not self._addresses.is_own(item, pool.form):
                return DONE  # somebody has created it by hand, or restores a backup
            name = label_of(item, CLUSTER_LABEL)
            if _is_cluster_paused(self._clusters.get((key[0], name))):
                return Result(wait_for=[cluster_topic(key[0], name)])
        with suppress(NotFoundError):
            await self._manager.client.get(self._form.claims, key[1], key[0])
            return DONE  # it was created just now, and its own event follows
        if pool is not None:
            await self._free(key, pool)
        else:
            await self._allocations.release(key_for(self._form.name, key))
        return DONE


def cluster_topic(namespace: str, name: str) -> Topic:
    """The topic of claims whose Cluster is paused or missing."""
    return Topic("cluster", (namespace, name))


def _is_cluster_paused(cluster: Object | None) -> bool:
    """Whether controllers must leave the objects of a Cluster alone, for example during a move."""
    return cluster is not None and (is_paused(cluster) or bool(cluster["spec"]["paused"]))
