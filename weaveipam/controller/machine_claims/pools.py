"""
The in-memory state of all pool objects: their used and free addresses, and the waiting claims.

The claim reconciler chooses addresses from this state. An address of a pool is not free in these cases:

- It is *used*: an *address object* (an IPAddress resource) has assigned it to a claim.
- It is *in flight*: a worker is allocating or releasing it, so no other worker may choose it.
- It is *blocked*: something other than a claim of this pool has it, for example a pod.
- It is *withheld*: a moved or restored claim records it, but its address object has not arrived yet.
- It is used, in flight, withheld or preallocated in a *neighbour*, which is an overlapping pool in the same
  address space.

In each case the address is *held* in the pool's `FreeList`, which counts the holds. Claims that cannot be
served wait for a work queue `Topic`, and are reconciled again when that topic is woken.

A new leader rebuilds this state from the Kubernetes objects. This module performs no I/O.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, TypeAlias

from ring.address import Family, Range
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.address_set import AddressSet, union_of
from weaveipam.controller.free_list import AddressRange, FreeList
from weaveipam.controller.machine_claims.claim_queue import Age, Claimant, ClaimQueue
from weaveipam.controller.machine_claims.contract import (
    Counts,
    PoolFormat,
    PoolKey,
    PoolSettings,
    is_moved,
    is_paused,
)
from weaveipam.controller.manager import RangeSource
from weaveipam.controller.pools.spec import network_of_pool
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key
from weaveipam.kube.workqueue import Topic

Holder: TypeAlias = tuple[str, Key]
"""The identity of an address object: the name of its `ClaimFormat`, and its namespace and name."""


class UsedAddress(NamedTuple):
    """The address in an address object, and the claim that it belongs to."""

    ip: AddressRange
    claim: str
    """The name of the claim."""


class ClaimPool:
    """The state of one pool object. It also exists for a missing pool that claims or addresses refer to."""

    def __init__(self, form: PoolFormat, key: PoolKey) -> None:
        """Creates the state for a pool whose object has not been seen yet, and that has no used addresses."""
        self.form = form
        self.key = key
        self.item: Object | None = None
        """The pool object, or None if it does not exist."""
        self.network = DEFAULT_NETWORK
        """The daemons' network for the pool's address space."""
        self.settings = PoolSettings(spans=())
        """The pool's current settings, as parsed from its spec."""
        self.pending_settings: PoolSettings | None = None
        """The pool's new settings, while their addresses are being added to the daemons."""
        self.error = ""
        """Why the pool cannot assign addresses. Empty if it can."""
        self.free_list = FreeList()
        self.addresses: dict[Holder, UsedAddress] = {}
        self.outside = 0
        """How many of the entries in `addresses` are outside the pool's ranges."""
        self.in_flight: dict[Claimant, AddressRange] = {}
        """The address that is being allocated or released for each claim."""
        self.recorded: dict[AddressRange, list[Claimant]] = {}
        """The claims that record each address but lack its address object. Only the first can get it."""
        self.blocked: dict[AddressRange, None] = {}
        """Addresses that are in use elsewhere, although no address object of this pool has them."""
        self.neighbours: dict[ClaimPool, None] = {}
        """The other pools in the same address space that overlap this pool."""
        self.used_by_neighbours: Counter[ClaimPool] = Counter()
        """
        How many of this pool's addresses each neighbour uses.

        These addresses are held in the free list too.
        """
        self.waiting = ClaimQueue()
        """The claims that are waiting for a free address."""
        self.topic = Topic("pool", key)
        """The topic that is woken when the pool's settings or state change."""

    def topic_of(self, ip: AddressRange) -> Topic:
        """Returns the topic that is woken when one of the pool's addresses may have become free."""
        return Topic("address", (self.key, ip))

    @property
    def can_assign(self) -> bool:
        """Whether the pool can assign addresses. A deleted pool can, unless `clusterctl` has moved it."""
        return self.item is not None and not self.error and not (self.is_deleted and is_moved(self.item))

    @property
    def is_deleted(self) -> bool:
        """Whether only finalizers keep the pool object."""
        return self.item is not None and "deletionTimestamp" in self.item["metadata"]

    def counts(self) -> Counts:
        """Returns the pool's usage, for its status."""

        def holders() -> dict[str, str]:
            uses = sorted(self.addresses.values(), key=lambda use: use.claim)
            return {use.claim: use.ip.address for use in uses}

        elsewhere = {ip for other in self.used_by_neighbours for ip in (*other.ips(), *other.kept_from(self))}
        if elsewhere:
            elsewhere -= {use.ip for use in self.addresses.values()}
        shared = sum(self.free_list.span_of(ip) is not None for ip in elsewhere)
        return Counts(self.free_list.total, len(self.addresses), self.outside, holders, shared)

    def ips(self) -> list[AddressRange]:
        """Returns the pool's used and in-flight addresses."""
        return [*(use.ip for use in self.addresses.values()), *self.in_flight.values()]

    def withheld(self) -> list[AddressRange]:
        """Returns the recorded addresses that the pool offers. Others are ignored, as they may be forged."""
        return [ip for ip in self.recorded if self.offers(ip)]

    def kept_from(self, neighbour: ClaimPool) -> set[AddressRange]:
        """Returns the preallocated addresses, except those that `neighbour` has also preallocated."""
        preallocated = filter(self.free_list.span_of, self.settings.preallocated.values())
        return {ip for ip in preallocated if not neighbour.free_list.is_reserved(ip)}

    def offers(self, ip: AddressRange) -> bool:
        """Returns whether `ip` is exactly one address or block of the pool, and is not preallocated."""
        is_aligned = ip.addresses.start % ip.addresses.size == 0
        return is_aligned and bool(self.free_list.span_of(ip)) and not self.free_list.is_reserved(ip)

    def is_free(self, ip: AddressRange) -> bool:
        """Returns whether an address is in the pool, free, and not preallocated."""
        return self.offers(ip) and not self.free_list.is_held(ip)

    def is_held_against(self, claimant: Claimant, ip: AddressRange) -> bool:
        """Returns whether an address is held, other than by being withheld for this claim."""
        if self.recorded.get(ip, [])[:1] != [claimant]:
            return self.free_list.is_held(ip)
        withholding = sum(ip in pool.recorded and pool.offers(ip) for pool in (self, *self.neighbours))
        # The claim's machine already has the address, which outranks a preallocation.
        preallocating = sum(ip in other.kept_from(self) for other in self.neighbours)
        return self.free_list.count_holders(ip) > withholding + preallocating


class ClaimPools:
    """Tracks the pools of all contracts, and wakes waiting claims when addresses become free."""

    def __init__(
        self,
        forms: Iterable[PoolFormat],
        enqueue: Callable[[Claimant], None],
        wake: Callable[[Topic], None],
        usage_changed: Callable[[ClaimPool], None],
    ) -> None:
        """
        Creates an empty set of pools.

        Args:
            forms: The installed pool kinds.
            enqueue: Adds a claim to the work queue.
            wake: Called with the topic of each change.
            usage_changed: Called with each pool whose usage has changed.
        """
        self.all: dict[PoolKey, ClaimPool] = {}
        """All pools by key. A pool stays here after its object is deleted, because claims can refer to it."""
        self._forms = {(form.kind.group, form.kind.name): form for form in forms}
        self.enqueue = enqueue
        self._wake = wake
        self._usage_changed = usage_changed
        self._rng = random.Random()
        self._used: Counter[tuple[str, AddressRange]] = Counter()
        """The number of address objects that have each address, by network and address."""
        self._queued_in: dict[Claimant, ClaimPool] = {}
        """For each waiting claim, the pool in whose queue it is."""
        self._preferred: dict[Claimant, tuple[str, AddressRange]] = {}
        """The network and address that each waiting claim requests."""
        self._recorded: dict[Claimant, tuple[ClaimPool, AddressRange]] = {}
        """Where each claim is listed in `ClaimPool.recorded`."""

    def find(self, reference: PoolKey) -> ClaimPool | None:
        """Returns the pool that a reference points to, or None if another IPAM serves pools of that kind."""
        form = self._forms.get((reference.group, reference.kind))
        if form is None:
            return None
        key = reference._replace(namespace="") if form.is_global else reference
        if key not in self.all:
            self.all[key] = ClaimPool(form, key)
        return self.all[key]

    def note(
        self, pool: ClaimPool, item: Object | None, settings: PoolSettings | None = None, error: str = ""
    ) -> None:
        """
        Records the current state of a pool object, and enqueues the claims that may now get an address.

        Args:
            pool: The pool to update.
            item: The pool object, or None if it has been deleted.
            settings: The pool's settings, or None to keep the current ones.
            error: Why the pool cannot assign addresses. Empty if it can.
        """
        before = _state(pool)
        pool.item, pool.error = item, error
        if item is None:
            settings = PoolSettings(spans=())
            for claimant in tuple(pool.waiting.ages):
                self.enqueue(claimant)
        if settings is not None and settings != pool.settings:
            self._rebuild(pool, settings)
            self._wake(pool.topic)
        elif _state(pool) != before:
            self._wake(pool.topic)
        self._advance_queue(pool)

    def move(self, pool: ClaimPool, network: str) -> None:
        """Moves a pool and all of its addresses to another address space."""
        for use in pool.addresses.values():
            self._decrement_use(pool.network, use.ip)
            self._used[network, use.ip] += 1
        pool.network = network
        self._rebuild(pool, pool.settings)
        self._wake(pool.topic)
        self._advance_queue(pool)

    def _rebuild(self, pool: ClaimPool, settings: PoolSettings) -> None:
        """Applies new settings to a pool, and recomputes its free list and its neighbours."""
        ips, old_neighbours = [*pool.ips(), *pool.withheld()], pool.neighbours
        for other in old_neighbours:
            del other.neighbours[pool]
            for ip in (*ips, *pool.kept_from(other)):
                self._release_for_neighbour(other, pool, ip)
        rng = self._rng if settings.is_random else None
        pool.settings, pool.neighbours, pool.used_by_neighbours, pool.blocked = settings, {}, Counter(), {}
        pool.free_list = FreeList(
            settings.spans, block=settings.block, reserved=settings.preallocated.values(), rng=rng
        )
        ips = [*pool.ips(), *pool.withheld()]  # the pool may offer other addresses now
        for ip in ips:
            pool.free_list.hold(ip)
        pool.outside = sum(pool.free_list.span_of(use.ip) is None for use in pool.addresses.values())
        ranges = [(span.family, addresses) for span in settings.spans for addresses in span.ranges]
        for other in self.all.values():
            is_same_space = other is not pool and other.network == pool.network
            if is_same_space and any(other.free_list.meets(*addresses) for addresses in ranges):
                pool.neighbours[other] = other.neighbours[pool] = None
                for ip in (*ips, *pool.kept_from(other)):
                    self._hold_for_neighbour(other, pool, ip)
                for ip in (*other.ips(), *other.withheld(), *other.kept_from(pool)):
                    self._hold_for_neighbour(pool, other, ip)
        for other in old_neighbours:
            self._advance_queue(other)
        for claimant in [
            claimant for claimant in pool.waiting.ages if claimant.key[1] in settings.preallocated
        ]:
            self.enqueue(claimant)  # it has a preallocated address now, so it need not wait

    def ranges(self) -> dict[str, AddressSet]:
        """Returns all pool ranges, plus used addresses outside them, by network. The daemons need both."""
        by_network: dict[str, dict[Family, list[Range]]] = {}
        for pool in self.all.values():
            spans = (*pool.settings.spans, *(pool.pending_settings.spans if pool.pending_settings else ()))
            ranges = [(span.family, addresses) for span in spans for addresses in span.ranges]
            ranges += [use.ip for use in pool.addresses.values()] if pool.outside else ()
            for family, addresses in ranges:
                by_network.setdefault(pool.network, {}).setdefault(family, []).append(addresses)
        return {network: union_of(families) for network, families in by_network.items()}

    def find_range_sources(self, claimant: PoolDefinition, addresses: AddressSet) -> Iterator[RangeSource]:
        """Yields each pool object whose ranges have any of these addresses, with its preallocations."""
        network = network_of_pool(claimant)
        ranges = [(family, part) for family, parts in addresses.items() for part in parts]
        for key, pool in self.all.items():
            if pool.network == network and any(pool.free_list.meets(*part) for part in ranges):
                name = "/".join(filter(None, (key.namespace, key.name)))
                preallocated = filter(pool.free_list.span_of, pool.settings.preallocated.values())
                promised = union_of(*(AddressSet.of(*ip) for ip in preallocated))
                yield RangeSource(f"{key.kind} {name}", promised)

    def use(self, pool: ClaimPool, holder: Holder, use: UsedAddress) -> None:
        """Records that an address object has an address from a pool."""
        self.free(pool, holder)
        pool.addresses[holder] = use
        pool.outside += pool.free_list.span_of(use.ip) is None
        self._hold(pool, use.ip)
        self._used[pool.network, use.ip] += 1
        self._usage_changed(pool)

    def free(self, pool: ClaimPool, holder: Holder) -> None:
        """Records that an address object is gone, and enqueues the claims that can get its address."""
        use = pool.addresses.pop(holder, None)
        if use is None:
            return
        pool.outside -= pool.free_list.span_of(use.ip) is None
        self._decrement_use(pool.network, use.ip)
        self._release(pool, use.ip)
        self._usage_changed(pool)

    def _decrement_use(self, network: str, ip: AddressRange) -> None:
        self._used[network, ip] -= 1
        if not self._used[network, ip]:
            del self._used[network, ip]

    def next(self, pool: ClaimPool, avoid: AddressSet | None = None) -> AddressRange | None:
        """
        Returns a pool's next free address, or None if there is none.

        Addresses in `avoid`, and addresses that are in use through another pool, are skipped.
        """
        while (ip := pool.free_list.next(avoid)) is not None and (pool.network, ip) in self._used:
            self.block(pool, ip)  # it is used through another pool, which no longer contains it
        return ip

    def begin_in_flight(self, pool: ClaimPool, claimant: Claimant, ip: AddressRange) -> None:
        """Marks an address as in flight for a claim, so that no other claim chooses it."""
        pool.in_flight[claimant] = ip
        self._hold(pool, ip)

    def end_in_flight(self, pool: ClaimPool, claimant: Claimant) -> None:
        """
        Ends a claim's in-flight operation, if it has one.

        The address becomes free, unless an address object has been created for it in the meantime.
        """
        ip = pool.in_flight.pop(claimant, None)
        if ip is not None:
            self._release(pool, ip)

    def withhold(self, pool: ClaimPool, claimant: Claimant, ip: AddressRange, *, is_proven: bool) -> None:
        """
        Withholds a claim's recorded address from other claims, without revoking an existing allocation.

        If several claims record an address, the first one wins, unless a later one `is_proven` by its status.
        """
        if self._recorded.get(claimant) == (pool, ip):
            return
        self.stop_withholding(claimant)
        self._recorded[claimant] = pool, ip
        if ip not in pool.recorded and pool.offers(ip):
            self._hold(pool, ip)
        claimants = pool.recorded.setdefault(ip, [])
        claimants.insert(0 if is_proven else len(claimants), claimant)

    def stop_withholding(self, claimant: Claimant) -> None:
        """Undoes `withhold`, if an address is withheld for the claim."""
        if claimant not in self._recorded:
            return
        pool, ip = self._recorded.pop(claimant)
        pool.recorded[ip].remove(claimant)
        if pool.recorded[ip]:
            self._wake(pool.topic_of(ip))
            return
        del pool.recorded[ip]
        if pool.offers(ip):
            self._release(pool, ip)

    def block(self, pool: ClaimPool, ip: AddressRange) -> None:
        """Marks an address as in use elsewhere, so that `next` skips it until `unblock` is called."""
        if ip not in pool.blocked:
            pool.free_list.hold(ip)
            pool.blocked[ip] = None

    def unblock(self) -> None:
        """Makes blocked addresses available for another try, unless an address object has them."""
        for pool in tuple(self.all.values()):
            for ip in [ip for ip in pool.blocked if (pool.network, ip) not in self._used]:
                del pool.blocked[ip]
                pool.free_list.release(ip)
                self._wake(pool.topic_of(ip))
                self._advance_queue(pool)

    def _hold(self, pool: ClaimPool, ip: AddressRange) -> None:
        """Holds an address in the free lists of a pool and its neighbours."""
        pool.free_list.hold(ip)
        for other in pool.neighbours:
            self._hold_for_neighbour(other, pool, ip)

    def _release(self, pool: ClaimPool, ip: AddressRange) -> None:
        """Undoes `_hold`, and enqueues the claims that can get the address."""
        pool.free_list.release(ip)
        for other in pool.neighbours:
            self._release_for_neighbour(other, pool, ip)
        self._wake(pool.topic_of(ip))
        for changed in (pool, *pool.neighbours):
            self._advance_queue(changed)

    def _hold_for_neighbour(self, pool: ClaimPool, user: ClaimPool, ip: AddressRange) -> None:
        """Records in `pool` that its neighbour `user` is using an address."""
        if pool.free_list.meets(*ip):
            pool.free_list.hold(ip)
            pool.used_by_neighbours[user] += 1
            self._usage_changed(pool)

    def _release_for_neighbour(self, pool: ClaimPool, user: ClaimPool, ip: AddressRange) -> None:
        if pool.free_list.meets(*ip):
            pool.free_list.release(ip)
            pool.used_by_neighbours[user] -= 1
            if not pool.used_by_neighbours[user]:
                del pool.used_by_neighbours[user]
            self._usage_changed(pool)
            self._wake(pool.topic_of(ip))

    def join(self, pool: ClaimPool, age: Age, preferred: AddressRange | None = None) -> None:
        """Adds a claim to a pool's queue. The caller must reconcile the claim soon."""
        if self._queued_in.get(age.claimant, pool) is not pool:  # the claim was recreated for another pool
            self.leave(age.claimant)
        self._queued_in[age.claimant] = pool
        self._preferred.pop(age.claimant, None)
        if preferred and pool.is_free(preferred):
            self._preferred[age.claimant] = pool.network, preferred
        pool.waiting.join(age)

    def leave(self, claimant: Claimant) -> None:
        """Removes a claim from its pool's queue, if it is queued, so that the next claim gets its turn."""
        self._preferred.pop(claimant, None)
        if pool := self._queued_in.pop(claimant, None):
            pool.waiting.leave(claimant)
            self._advance_queue(pool)

    def has_turn(self, pool: ClaimPool, claimant: Claimant, ip: AddressRange) -> bool:
        """
        Returns whether a claim may take a free address, because enough remain for all older claims.

        Older claims in neighbouring pools count too, if those pools also offer the address.
        """
        age = pool.waiting.ages.get(claimant)
        if age is None:
            return False  # the claim has just been deleted
        if (pool.network, ip) in self._preferred.values():
            return False  # the claim that prefers this address is about to take it
        competing = (pool, *(other for other in pool.neighbours if other.is_free(ip)))
        # Older claims can take no more addresses from a pool than it has free.
        return (
            sum(min(other.waiting.before(age, other.in_flight), other.free_list.free) for other in competing)
            < pool.free_list.free
        )

    def sleep(self, pool: ClaimPool, claimant: Claimant) -> None:
        """
        Puts a queued claim to sleep because its pool is full.

        The claim is reconciled again once the pool has enough free addresses for it and all older claims.
        """
        pool.waiting.sleep(claimant)
        self._advance_queue(pool)

    def _advance_queue(self, pool: ClaimPool) -> None:
        """Enqueues the sleeping claims for which the pool has free addresses."""
        while pool.can_assign and (claimant := pool.waiting.wake(pool.free_list.free, pool.in_flight)):
            self.enqueue(claimant)


def _state(pool: ClaimPool) -> tuple[object, ...]:
    """Returns the fields whose change wakes a pool's topic. They exclude the counts in the pool's status."""
    if pool.item is None:
        return ()
    metadata = pool.item["metadata"]
    return (
        pool.error,
        metadata["uid"],
        metadata["generation"],
        pool.is_deleted,
        is_paused(pool.item),
    )
