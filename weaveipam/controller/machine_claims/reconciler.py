"""
Reconciles a machine's IP claim, from its creation until its address is released.

To serve a claim, the reconciler adds a finalizer, allocates an address from the daemon, creates the *address
object* (an IPAddress), and finally writes the claim's status. A deletion undoes these steps. Each step is
idempotent and starts from the current state of the objects, so another leader can take over after any of
them. The steps are the same for the APIs (*contracts*) of Cluster API and Metal3, whose differences the
`contract` module hides.

Claims are reconciled concurrently, but the oldest must get the last free addresses. Each pool therefore has a
queue of claims (see `claim_queue`), and it is a claim's *turn* when the pool has enough free addresses for it
and all older claims.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime

from weaveipam.client.errors import RefusedError
from weaveipam.controller.address_set import AddressSet, union_of
from weaveipam.controller.allocations import DaemonAllocations, TakenError, UnavailableError
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims import refusals
from weaveipam.controller.machine_claims.addresses import AddressReconciler, is_created_for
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
from weaveipam.controller.machine_claims.restores import (
    ASSIGNED,
    Restores,
    preferred_address_of,
    recorded_address_of,
)
from weaveipam.controller.machine_claims.restricted import restriction_warning
from weaveipam.controller.machine_claims.running_machines import (
    FOREGROUND,
    is_kept,
    machine_topic,
    machines_before,
    remaining_machine,
)
from weaveipam.controller.manager import Controller
from weaveipam.controller.shared_kinds import ALL_NAMESPACES
from weaveipam.kube.client import ForbiddenError, InvalidError, NotFoundError, Object
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key, Source, key_of
from weaveipam.kube.objects import why_not_ready
from weaveipam.kube.workqueue import DONE, Result, RetryError, Topic

WORKERS = 8
"""The number of claims that are reconciled concurrently."""
ATTEMPTS_TIMEOUT_S = 20.0
"""Seconds for which a claim keeps trying addresses that the daemons reject, before it is requeued."""
SHORT_RETRY_S, LONG_RETRY_S = 5.0, 60.0
"""Retry delays in seconds: after a daemon error, and for problems whose end triggers no watch event."""
POOL_GRACE_S = 2.0
"""
Seconds before a claim reports that its pool is missing or not ready.

The delay avoids a spurious error when a claim and its pool are created together.
"""
TURN_RETRY_S = 1.0
"""Seconds before a claim checks again whether older claims have taken the free addresses."""
_RETRY_S = {
    ClaimProblem.FAILED: SHORT_RETRY_S,
    ClaimProblem.NAME_TAKEN: LONG_RETRY_S,
    ClaimProblem.OBJECT_REFUSED: LONG_RETRY_S,
}
_NO_POOL = (ClaimProblem.POOL_MISSING, ClaimProblem.POOL_NOT_READY)
_KEEPS_TURN = (ClaimProblem.EXHAUSTED, ClaimProblem.FAILED)
"""The problems with which a claim keeps its position in the pool's queue."""
_KUBERNETES_FINALIZERS = (FOREGROUND, "orphan")
"""Kubernetes' own finalizers. They wait for the address object, so its deletion must not wait for them."""
_REST_IS_RESERVED = (
    "a WeaveReservation or an overlapping pool reserves the rest, or that pool is disabled. Add addresses to "
    "the pool"
)
_NEW_KIND_ERROR = "cannot find RESTMapping"
"""
Part of a transient error message.

An API server that checks owner references rejects them with this text for 30 s after the CRD of the owner is
installed.
"""


class ClaimReconciler:
    """
    Reconciles the claims of one contract.

    `clusters` contains the Cluster API Clusters, which can be paused, and `machines` their Machines.
    """

    def __init__(
        self,
        controller: Controller,
        addresses: AddressReconciler,
        pools: ClaimPools,
        allocations: DaemonAllocations,
        clusters: Mapping[Key, Object],
        machines: Mapping[Key, Object],
    ) -> None:
        self._form = addresses.form
        self._claims = controller.informer(Source(self._form.claims))
        self.queue = controller.queue(self._reconcile, workers=WORKERS, added=self._join_pool_queue)
        self._manager, self._clock = controller.manager, controller.manager.clock
        self._addresses = addresses
        self._pools = pools
        self._allocations = allocations
        self._clusters = clusters
        self._machines = machines
        self._namespaces = controller.informer(ALL_NAMESPACES).objects
        self._without_pool_since: dict[Claimant, float] = {}
        """For each claim whose pool is missing or not ready, when that was first noticed."""
        self._moved: set[Key] = set()
        """Claims that `clusterctl move` has deleted, and whose address objects still have our finalizer."""
        self._restores = Restores()
        controller.watch(self._claims, self.queue.add, self._on_deleted)
        controller.report_unserved(self._claims, self._why_unserved)

    def _why_unserved(self, claim: Object) -> str:
        """
        Returns why a claim has no usable address.

        The result is empty if the claim has one, is paused, or belongs to another IPAM.
        """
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

    def _join_pool_queue(self, key: Key) -> bool:
        """
        Adds a claim to its pool's queue if it needs an address, and returns whether it is queued.

        This is called as soon as the claim enters the work queue, so that the scheduling of the workers does
        not determine which claim is served first.
        """
        claim = self._claims.objects.get(key)
        self._withhold_recorded(Claimant(self._form.name, key), claim)
        if claim is None or "deletionTimestamp" in claim["metadata"] or self._addresses.has_object(key):
            return False
        pool = self._pools.find(self._form.pool_of(claim))
        if pool is None or self._form.name not in pool.form.claim_finalizers:
            return False
        self._pools.join(pool, Age.of(Claimant(self._form.name, key), claim), preferred_address_of(claim))
        return True

    def _withhold_recorded(self, claimant: Claimant, claim: Object | None) -> None:
        """Withholds the address that a claim records until the claim has its object, even if it is paused."""
        if claim and "deletionTimestamp" not in claim["metadata"] and (ip := recorded_address_of(claim)):
            pool, address = self._pools.find(self._form.pool_of(claim)), self._addresses.of(claimant.key)
            lacks_object = address is None or self._addresses.is_leftover(address)
            if pool and lacks_object and ip == preferred_address_of(claim):
                self._pools.withhold(pool, claimant, ip, is_proven=self._form.is_served(claim))
                return
        self._pools.stop_withholding(claimant)

    def _on_deleted(self, claim: Object) -> None:
        self._restores.forget(key_of(claim))
        if is_moved(claim):
            self._moved.add(key_of(claim))

    async def _reconcile(self, key: Key) -> Result:
        claimant, claim = Claimant(self._form.name, key), self._claims.objects.get(key)
        pool = self._pools.find(self._form.pool_of(claim)) if claim else None
        if not self._join_pool_queue(key):
            self._pools.leave(claimant)
        if claim is None:
            self._without_pool_since.pop(claimant, None)
            if key in self._moved:  # its machine still uses the address
                await self._addresses.disown(key)
                self._moved.discard(key)
            return await self._clean_up_orphan(key)
        if pool is None or self._form.name not in pool.form.claim_finalizers:
            return DONE  # another IPAM serves this claim
        try:
            if is_moved(claim):
                self._pools.leave(claimant)
                return DONE
            if paused := await self._check_paused(claim, pool):
                self._pools.leave(claimant)
                return paused
            if "deletionTimestamp" in claim["metadata"]:
                return await self._finalize(claim, pool)
            return await self._serve(claimant, claim, pool)
        except (InvalidError, ForbiddenError):  # other errors are transient, so the claim keeps its turn
            self._pools.leave(claimant)
            raise

    async def _check_paused(self, claim: Object, pool: ClaimPool) -> Result | None:
        """Returns the result for a claim that must be left alone for now, or None if it is not paused."""
        if is_paused(claim):
            return DONE
        namespace = claim["metadata"]["namespace"]
        claim_cluster, pool_cluster = (
            self._form.cluster_of(claim),
            pool.form.cluster_of(pool.item) if pool.item else "",
        )
        for name in sorted({claim_cluster, pool_cluster} - {""}):
            cluster = self._clusters.get((namespace, name))
            is_needed = name == pool_cluster or self._form.needs_cluster
            # A Cluster can be deleted before its claims, so a deleted claim does not wait for it.
            is_missing = is_needed and cluster is None and "deletionTimestamp" not in claim["metadata"]
            if is_missing:  # only record an event, because the contract forbids changing the claim
                event = Event("ClusterMissing", f"the claim waits until Cluster {name} exists")
                await self._manager.recorder.record(self._form.claims, claim, event)
            if is_missing or _is_cluster_paused(cluster):
                return Result(wait_for=[cluster_topic(namespace, name)])
        return Result(wait_for=[pool.topic]) if pool.item and is_paused(pool.item) else None

    async def _serve(self, claimant: Claimant, claim: Object, pool: ClaimPool) -> Result:
        """Assigns an address to a claim, or reports why it cannot get one."""
        finalizer = pool.form.claim_finalizers[self._form.name]
        claim = await self._claims.write_finalizer(claim, finalizer, present=True)
        # Check again, because the pool and its Cluster may have appeared during the write.
        if paused := await self._check_paused(claim, pool):
            self._pools.leave(claimant)
            return paused
        if failure := await self._drop_kept_address(claimant.key) or await self._drop_outdated_leftover(
            claim, pool
        ):
            return await self._fail(claimant, claim, failure)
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
            return Result(TURN_RETRY_S)
        if isinstance(outcome, ClaimFailure):
            return await self._fail(claimant, claim, outcome)
        self._pools.leave(claimant)
        self._without_pool_since.pop(claimant, None)
        await self._warn_if_restricted(claim, outcome, pool)
        return await self._publish(claim, outcome, pool)

    async def _warn_if_restricted(self, claim: Object, address: Object, pool: ClaimPool) -> None:
        namespace = self._namespaces.get(("", claim["metadata"]["namespace"]))
        labels = namespace["metadata"]["labels"] if namespace else None
        ip = self._addresses.ip_of(address)
        if warning := restriction_warning(claim, ip, pool.network, self._manager.pools, labels):
            await self._manager.recorder.record(self._form.claims, claim, warning)

    async def _drop_kept_address(self, key: Key) -> ClaimFailure | None:
        """Releases the address that has outlived an earlier claim with this name, or returns why it stays."""
        item = self._addresses.of(key)
        if item is None or not is_kept(item):
            return None
        if machine := remaining_machine(item, self._machines):
            message = f"an earlier claim with this name keeps its address until Machine {machine[1]} has gone"
            return ClaimFailure(ClaimProblem.NAME_TAKEN, message, [machine_topic(*machine)])
        pool = self._pools.find(self._form.pool_of(item))
        if pool is None or not await self._release_address(key, pool):
            raise RetryError
        return None

    async def _drop_outdated_leftover(self, claim: Object, pool: ClaimPool) -> ClaimFailure | None:
        """
        Deletes the leftover of a claim that has moved back with another address, or returns why it must wait.

        `clusterctl move` does not overwrite the leftover, so only the claim records the machine's address.
        """
        addresses, key = self._addresses, key_of(claim)
        item, ip = addresses.of(key), recorded_address_of(claim)
        if not (item and ip and addresses.is_leftover(item)):
            return None
        if ip == addresses.ip_of(item) or self._form.is_served(claim):
            return None
        if not pool.offers(ip) or not all(map(addresses.is_leftover, addresses.having(pool, ip))):
            return refusals.recorded_address_failure(pool, ip)
        await self._release_address(key, pool)
        return None

    async def _resolve_duplicate(self, claim: Object, address: Object, pool: ClaimPool) -> str:
        """
        Returns the advice for a claim whose address object has an address that is in use elsewhere.

        Raises:
            RetryError: only a leftover had the address, and has been deleted. The other management cluster
                had reassigned the address to this claim.
        """
        if is_created_for(address, claim) and not recorded_address_of(claim):
            return "Recreate the claim"  # its machine has never been given an address
        ip = self._addresses.ip_of(address)
        for other in self._addresses.having(pool, ip):
            key = self._form.claim_of(other)
            is_abandoned = self._addresses.is_leftover(other) and key not in self._claims.objects
            if is_abandoned and not is_created_for(address, claim):
                await self._release_address(key, pool)
                raise RetryError
        return refusals.duplicate_advice(pool, ip, address)

    async def _publish(self, claim: Object, address: Object, pool: ClaimPool, *wait_for: Topic) -> Result:
        """
        Writes the address to a claim's status. From then on, consumers use the address.

        The package's README explains why this is safe even if another controller has become the leader.
        """
        status, before = self._form.assigned_status(claim, address), claim.get("status") or {}
        ip = self._addresses.ip_of(address)
        if any(before.get(key) != value for key, value in status.items() if key != "conditions"):
            try:
                await self._addresses.confirm(address, claim)
            except TakenError as error:
                message = f"the claim's {self._form.addresses.name} has {ip}, but {error}. "
                message += await self._resolve_duplicate(claim, address, pool)
                await self._report(claim, ClaimFailure(ClaimProblem.IN_USE, message))
                return Result(LONG_RETRY_S, [*wait_for, pool.topic_of(ip)])
            if not await self._manager.still_leads():
                raise RetryError
        claim = await self._claims.write_status(claim, status)
        if self._restores.needs_annotation(claim, ip):
            await self._claims.patch(claim, {"metadata": {"annotations": {ASSIGNED: str(ip)}}})
            self._restores.note_annotation(claim, ip)
        return Result(wait_for=wait_for)

    async def _fail(self, claimant: Claimant, claim: Object, failure: ClaimFailure) -> Result:
        """Reports why a claim cannot get an address, and returns when to retry it."""
        now = self._clock.now()
        left_s = (
            self._without_pool_since.setdefault(claimant, now) + POOL_GRACE_S - now
            if failure.problem in _NO_POOL
            else 0
        )
        if left_s <= 0:
            await self._report(claim, failure)
        if failure.problem not in _KEEPS_TURN:
            self._pools.leave(claimant)
        return Result(left_s if left_s > 0 else _RETRY_S.get(failure.problem), failure.wait_for)

    async def _report(self, claim: Object, failure: ClaimFailure) -> None:
        claim = await self._claims.write_status(claim, self._form.failed_status(claim, failure))
        reason = "".join(part.capitalize() for part in failure.problem.name.split("_"))
        await self._manager.recorder.record(self._form.claims, claim, Event(reason, failure.message))

    async def _allocate(
        self, claimant: Claimant, claim: Object, pool: ClaimPool
    ) -> Object | ClaimFailure | None:
        """
        Chooses and allocates an address for a claim, and returns the new address object or the failure.

        Returns None if the claim has to wait, because older claims are about to take the free addresses.
        """
        pools = self._pools
        required = refusals.resolve_required_address(self._form, claim, pool)
        if isinstance(required, ClaimFailure):
            return required._replace(wait_for=[pool.topic])
        if required:
            pools.leave(claimant)
        else:
            self._join_pool_queue(claimant.key)  # its address object may have just been deleted
        required = await self._reuse_allocation(claimant, pool, required) or required
        recorded = None if required else recorded_address_of(claim)
        if recorded and (outcome := await self._try_recorded(claimant, claim, pool, recorded)):
            return outcome
        started_at = self._clock.now()
        while self._clock.now() < started_at + ATTEMPTS_TIMEOUT_S:
            unavailable = self._allocations.unavailable(pool.network)
            next_ip = required or pools.next(pool, unavailable.ranges | self._reserved_in(pool))
            if next_ip is None and pool.free_list.free:
                why = unavailable.why or _REST_IS_RESERVED
                return ClaimFailure(
                    ClaimProblem.FAILED, f"no free address of {pool.key.name} is available: {why}"
                )
            if next_ip is None:
                pools.sleep(pool, claimant)
                # The queue does not wake a claim for a withheld address, which never counts as free.
                topics = [pool.topic_of(recorded), pool.topic] if recorded else []
                return refusals.exhausted_failure(pool)._replace(wait_for=topics)
            if required and pool.is_held_against(claimant, required):
                return refusals.in_use_failure(pool, required)
            if not required and not pools.has_turn(pool, claimant, next_ip):
                return None
            if address := await self._try_address(
                claimant, claim, pool, next_ip, can_choose_another=not required
            ):
                return address
        raise RetryError

    def _reserved_in(self, pool: ClaimPool) -> AddressSet:
        """Returns the addresses that WeaveReservations and overlapping pools keep for exact requests."""
        spans = (AddressSet({span.family: span.ranges}) for span in pool.settings.spans)
        return self._allocations.skipped_in(pool.network, union_of(*spans))

    async def _try_recorded(
        self, claimant: Claimant, claim: Object, pool: ClaimPool, ip: AddressRange
    ) -> Object | ClaimFailure | None:
        """Tries to assign the address that a claim records. Returns None if it should get another one."""
        if not pool.offers(ip):
            return None
        if not pool.is_held_against(claimant, ip):
            return await self._try_address(claimant, claim, pool, ip, can_choose_another=False)
        if ip in pool.in_flight.values():
            raise RetryError  # it may be about to be released
        if any(map(self._addresses.is_leftover, self._addresses.having(pool, ip))):
            return refusals.recorded_address_failure(pool, ip)
        return None

    async def _reuse_allocation(
        self, claimant: Claimant, pool: ClaimPool, required: AddressRange | None
    ) -> AddressRange | None:
        """
        Returns the address that an earlier attempt allocated without creating the address object, if any.

        If that address is no longer free in the pool, or the claim now requires a different one, it is
        released and the result is None.
        """
        key = key_for(*claimant)
        if allocation := self._allocations.first(key):
            is_held = pool.is_held_against(claimant, allocation.ip)
            is_free = pool.free_list.span_of(allocation.ip) and not is_held
            if is_free and allocation.is_at(required or allocation.ip, pool.network):
                return allocation.ip
            await self._allocations.release(key)
        return None

    async def _try_address(
        self,
        claimant: Claimant,
        claim: Object,
        pool: ClaimPool,
        ip: AddressRange,
        *,
        can_choose_another: bool,
    ) -> Object | ClaimFailure | None:
        """
        Tries to assign one address to a claim. Returns None if the caller should try another address.

        If `can_choose_another` is true, an unavailable address is skipped instead of being reported as a
        failure.
        """
        pools = self._pools
        pools.begin_in_flight(pool, claimant, ip)
        try:
            key = key_for(self._form.name, claimant.key)
            await self._allocations.allocate(key, ip, network=pool.network)
            address = await self._addresses.create(claim, pool, ip)
        except TakenError:
            pools.block(pool, ip)
            return None
        except RefusedError as error:
            if can_choose_another and isinstance(error, UnavailableError):
                return None
            return ClaimFailure(ClaimProblem.FAILED, f"the daemon cannot allocate {ip}: {error}")
        except (InvalidError, ForbiddenError) as error:
            return ClaimFailure(
                ClaimProblem.FAILED if _NEW_KIND_ERROR in str(error) else ClaimProblem.OBJECT_REFUSED,
                str(error),
            )
        finally:
            pools.end_in_flight(pool, claimant)
        if address is None:
            name = pool.form.address_name(pool.item, claim, ip) if pool.item else ""
            message = f"another claim has the {self._form.addresses.name} {name}"
            message += ". If no machine uses that object's address, delete the object"
            return ClaimFailure(ClaimProblem.NAME_TAKEN, f"{message}, so that this claim can get {ip}")
        return address

    async def _finalize(self, claim: Object, pool: ClaimPool) -> Result:
        """Releases the address of a deleted claim, and removes the claim's finalizer."""
        metadata = claim["metadata"]
        our_finalizer = pool.form.claim_finalizers[self._form.name]
        others = {*(metadata.get("finalizers") or ())} - {our_finalizer, *_KUBERNETES_FINALIZERS}
        if others:
            return DONE  # the machine may still run
        if cluster := self._outliving_cluster(claim, pool):
            return Result(wait_for=[cluster_topic(*cluster)])
        if not pool.is_deleted and pool.settings.grace_s and self._addresses.of(key_of(claim)):
            deleted_at = datetime.fromisoformat(metadata["deletionTimestamp"])
            left_s = pool.settings.grace_s - (self._clock.wall() - deleted_at).total_seconds()
            if left_s > 0:
                return Result(left_s, [pool.topic])
        if await self._keep_address(claim) or await self._release_address(key_of(claim), pool):
            with suppress(NotFoundError):
                await self._claims.write_finalizer(claim, our_finalizer, present=False)
        return DONE

    async def _keep_address(self, claim: Object) -> bool:
        """Lets a deleted claim's address object outlive it if a machine may still run, and returns if so."""
        if (item := self._addresses.of(key_of(claim))) is None:
            return False
        if not is_kept(item) and (
            names := machines_before(claim, self._form.cluster_of(claim), self._machines)
        ):
            item = await self._addresses.keep_for(item, names)
        return is_kept(item)

    def _outliving_cluster(self, claim: Object, pool: ClaimPool) -> Key | None:
        """
        Returns the Cluster whose machines may still run, although their namespace's deletion hit this claim.

        A Cluster that is deleted in the foreground waits for the claim, so the claim cannot wait for it.
        """
        namespace = claim["metadata"]["namespace"]
        if "deletionTimestamp" not in self._namespaces.get(("", namespace), {}).get("metadata", ()):
            return None
        name = self._form.cluster_of(claim) or (pool.form.cluster_of(pool.item) if pool.item else "")
        cluster = self._clusters.get((namespace, name))
        if cluster is None or FOREGROUND in cluster["metadata"]["finalizers"]:
            return None
        return (namespace, name) if self._addresses.of(key_of(claim)) else None

    async def _release_address(self, key: Key, pool: ClaimPool) -> bool:
        """
        Deletes a claim's address object, and then releases the address.

        Returns False if another controller's finalizer still keeps the object. The claim is enqueued again
        when the object is finally deleted.
        """
        claimant, item = Claimant(self._form.name, key), self._addresses.of(key)
        if allocation := self._allocations.first(key_for(*claimant)):
            # No other claim may choose the address until the daemon has released it.
            self._pools.begin_in_flight(pool, claimant, allocation.ip)
        try:
            if item is not None and not await self._addresses.delete(item, pool.form):
                return False
            await self._allocations.release(key_for(*claimant))
        except RefusedError as error:  # a daemon is unreachable, so the next resync releases the address
            self._manager.log.daemon_failed(error)
        finally:
            self._pools.end_in_flight(pool, claimant)
        return True

    async def _clean_up_orphan(self, key: Key) -> Result:
        """Releases the address of a claim that has disappeared without being finalized."""
        item = self._addresses.of(key)
        if item is None and key_for(self._form.name, key) not in self._allocations.by_key:
            return DONE
        pool = None
        if item is not None:
            if is_kept(item) and (machine := remaining_machine(item, self._machines)):
                return Result(wait_for=[machine_topic(*machine)])
            pool = self._pools.find(self._form.pool_of(item))
            if pool is None or not self._addresses.is_own(item, pool.form):
                return DONE  # the object was created manually, or is being restored from a backup
            name = label_of(item, CLUSTER_LABEL)
            if _is_cluster_paused(self._clusters.get((key[0], name))):
                return Result(wait_for=[cluster_topic(key[0], name)])
        with suppress(NotFoundError):
            await self._manager.client.get(self._form.claims, key[1], key[0])
            return DONE  # the claim has just been created, and its watch event will follow
        if pool is not None:
            await self._release_address(key, pool)
        else:
            await self._allocations.release(key_for(self._form.name, key))
        return DONE


def cluster_topic(namespace: str, name: str) -> Topic:
    """Returns the topic on which claims wait while their Cluster is paused or missing."""
    return Topic("cluster", (namespace, name))


def _is_cluster_paused(cluster: Object | None) -> bool:
    """Returns whether controllers must leave a Cluster's objects alone, for example during a move."""
    return cluster is not None and (is_paused(cluster) or bool(cluster["spec"]["paused"]))
