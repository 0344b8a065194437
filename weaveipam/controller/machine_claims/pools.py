"""
All pool objects, with the addresses that are in use, and the claims that wait for one.

It is rebuilt from the objects when a controller begins to lead, and does no I/O.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterable
from typing import NamedTuple, TypeAlias

from ring.address import Family, Range, union
from weaveipam.controller.free_list import AddressRange, FreeList
from weaveipam.controller.machine_claims.claim_queue import Age, Claimant, ClaimQueue
from weaveipam.controller.machine_claims.contract import Counts, Offer, PoolFormat, PoolKey, is_paused
from weaveipam.controller.pools.spec import AddressSet
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key
from weaveipam.kube.workqueue import Topic

Holder: TypeAlias = tuple[str, Key]
"""An address object: the name of the `ClaimFormat`, and the object's namespace and name."""


class UsedAddress(NamedTuple):
    """An address that an object has."""

    ip: AddressRange
    claim: str
    """The name of the claim."""


class ClaimPool:
    """One pool object. It can also be missing, while claims or addresses refer to it."""

    def __init__(self, form: PoolFormat, key: PoolKey) -> None:
        """The pool object is missing, and no address refers to it."""
        self.form = form
        self.key = key
        self.item: Object | None = None
        self.network = DEFAULT_NETWORK
        """Its address space."""
        self.offer = Offer(spans=())
        self.coming: Offer | None = None
        """The next settings, while the daemons are told their addresses."""
        self.error = ""
        """Why the pool gives out no addresses; empty if it does."""
        self.free_list = FreeList()
        self.addresses: dict[Holder, UsedAddress] = {}
        self.outside = 0
        """How many of them are not in the pool."""
        self.taking: dict[Claimant, AddressRange] = {}
        """Addresses that claims are about to get."""
        self.blocked: dict[AddressRange, None] = {}
        """Addresses that nobody can get from this pool now, although no object of the pool has them."""
        self.neighbours: dict[ClaimPool, None] = {}
        """The other pools of its address space that have some of its addresses."""
        self.shared: Counter[ClaimPool] = Counter()
        """How many addresses of this pool each of them uses. The free list holds these, too."""
        self.line = ClaimQueue()
        self.topic = Topic("pool", key)
        """The pool has other settings, or another state."""

    def topic_of(self, ip: AddressRange) -> Topic:
        """The topic for one of its addresses, which is woken when the address may be free."""
        return Topic("address", (self.key, ip))

    @property
    def is_open(self) -> bool:
        """Whether the pool gives out addresses."""
        return self.item is not None and "deletionTimestamp" not in self.item["metadata"] and not self.error

    def counts(self) -> Counts:
        """How many addresses are in use."""

        def holders() -> dict[str, str]:
            uses = sorted(self.addresses.values(), key=lambda use: use.claim)
            return {use.claim: use.ip.address for use in uses}

        elsewhere = {ip for other in self.shared for ip in other.ips()}
        if elsewhere:
            elsewhere -= {use.ip for use in self.addresses.values()}
        shared = sum(self.free_list.span_of(ip) is not None for ip in elsewhere)
        return Counts(self.free_list.total, len(self.addresses), self.outside, holders, shared)

    def ips(self) -> list[AddressRange]:
        """The addresses that its objects have, and those that its claims are about to get."""
        return [*(use.ip for use in self.addresses.values()), *self.taking.values()]

    def offers(self, ip: AddressRange) -> bool:
        """Whether any claim of this pool could get an address now."""
        return (
            bool(self.free_list.span_of(ip))
            and not self.free_list.is_held(ip)
            and not self.free_list.is_kept(ip)
        )


class ClaimPools:
    """All pools of all contracts."""

    def __init__(
        self,
        forms: Iterable[PoolFormat],
        enqueue: Callable[[Claimant], None],
        wake: Callable[[Topic], None],
        counted: Callable[[ClaimPool], None],
        chance: random.Random | None = None,
    ) -> None:
        """
        There are no pools yet.

        Args:
            forms: The kinds of pools.
            enqueue: Has a claim reconciled soon.
            wake: Gets the topics of each change.
            counted: Gets each pool whose counts have changed.
            chance: Chooses addresses of pools that want random ones.
        """
        self.all: dict[PoolKey, ClaimPool] = {}
        """They stay when their objects are deleted, because claims can refer to them."""
        self._forms = {(form.kind.group, form.kind.name): form for form in forms}
        self.enqueue = enqueue
        self._wake = wake
        self._counted = counted
        self._chance = chance or random.Random()
        self._used: Counter[tuple[str, AddressRange]] = Counter()
        """The addresses of all objects, each with its network."""
        self._lines: dict[Claimant, ClaimPool] = {}
        """The pool in whose line each claim is."""
        self._preferred: dict[Claimant, tuple[str, AddressRange]] = {}
        """The network and address that claims in a line request, or had before a restore."""

    def find(self, reference: PoolKey) -> ClaimPool | None:
        """The pool that a claim or an address refers to. None: another program serves pools of this kind."""
        form = self._forms.get((reference.group, reference.kind))
        if form is None:
            return None
        key = reference._replace(namespace="") if form.is_global else reference
        if key not in self.all:
            self.all[key] = ClaimPool(form, key)
        return self.all[key]

    def note(self, pool: ClaimPool, item: Object | None, offer: Offer | None = None, error: str = "") -> None:
        """
        Notes the present state of a pool object, and enqueues claims that may get an address now.

        Args:
            pool: The pool.
            item: Its object; None if it is gone.
            offer: Its settings, if they have changed.
            error: Why the pool gives out no addresses; empty if it does.
        """
        before = _state(pool)
        pool.item, pool.error = item, error
        if item is None:
            offer = Offer(spans=())
            for claimant in tuple(pool.line.ages):
                self.enqueue(claimant)
        if offer is not None and offer != pool.offer:
            self._rebuild(pool, offer)
            self._wake(pool.topic)
        elif _state(pool) != before:
            self._wake(pool.topic)
        self._advance_line(pool)

    def move(self, pool: ClaimPool, network: str) -> None:
        """Puts a pool with all its addresses into another address space."""
        for use in pool.addresses.values():
            self._unuse(pool.network, use.ip)
            self._used[network, use.ip] += 1
        pool.network = network
        self._rebuild(pool, pool.offer)
        self._wake(pool.topic)
        self._advance_line(pool)

    def _rebuild(self, pool: ClaimPool, offer: Offer) -> None:
        """Makes a new free list for the settings of a pool."""
        ips, before = pool.ips(), pool.neighbours
        for other in before:
            del other.neighbours[pool]
            for ip in ips:
                self._unshare(other, pool, ip)
        chance = self._chance if offer.is_random else None
        pool.offer, pool.neighbours, pool.shared, pool.blocked = offer, {}, Counter(), {}
        pool.free_list = FreeList(offer.spans, block=offer.block, kept=offer.kept.values(), chance=chance)
        for ip in ips:
            pool.free_list.hold(ip)
        pool.outside = sum(pool.free_list.span_of(use.ip) is None for use in pool.addresses.values())
        ranges = [(span.family, addresses) for span in offer.spans for addresses in span.ranges]
        for other in self.all.values():
            is_near = other is not pool and other.network == pool.network
            if is_near and any(other.free_list.meets(*addresses) for addresses in ranges):
                pool.neighbours[other] = other.neighbours[pool] = None
                for ip in ips:
                    self._share(other, pool, ip)
                for ip in other.ips():
                    self._share(pool, other, ip)
        for other in before:
            self._advance_line(other)
        for claimant in [claimant for claimant in pool.line.ages if claimant.key[1] in offer.kept]:
            self.enqueue(claimant)  # it needs no free address

    def ranges(self) -> dict[str, AddressSet]:
        """By network: all addresses of pools, and those of objects that are in no pool."""
        found: dict[str, dict[Family, list[Range]]] = {}
        for pool in self.all.values():
            spans = (*pool.offer.spans, *(pool.coming.spans if pool.coming else ()))
            ranges = [(span.family, addresses) for span in spans for addresses in span.ranges]
            ranges += [use.ip for use in pool.addresses.values()] if pool.outside else ()
            for family, addresses in ranges:
                found.setdefault(pool.network, {}).setdefault(family, []).append(addresses)
        return {
            network: {family: union(ranges) for family, ranges in families.items()}
            for network, families in found.items()
        }

    def use(self, pool: ClaimPool, holder: Holder, use: UsedAddress) -> None:
        """Notes that an object has an address of a pool."""
        self.free(pool, holder)
        pool.addresses[holder] = use
        pool.outside += pool.free_list.span_of(use.ip) is None
        self._hold(pool, use.ip)
        self._used[pool.network, use.ip] += 1
        self._counted(pool)

    def free(self, pool: ClaimPool, holder: Holder) -> None:
        """Notes that an address object is gone, and enqueues claims that can get the address."""
        use = pool.addresses.pop(holder, None)
        if use is None:
            return
        pool.outside -= pool.free_list.span_of(use.ip) is None
        self._unuse(pool.network, use.ip)
        self._release(pool, use.ip)
        self._counted(pool)

    def _unuse(self, network: str, ip: AddressRange) -> None:
        self._used[network, ip] -= 1
        if not self._used[network, ip]:
            del self._used[network, ip]

    def next(self, pool: ClaimPool, avoid: AddressSet | None = None) -> AddressRange | None:
        """The next free address of a pool, which no object of another pool has, and not one of `avoid`."""
        while (ip := pool.free_list.next(avoid)) is not None and (pool.network, ip) in self._used:
            self.block(pool, ip)  # the other pool no longer contains it
        return ip

    def take(self, pool: ClaimPool, claimant: Claimant, ip: AddressRange) -> None:
        """Keeps an address for a claim until `end_take`."""
        pool.taking[claimant] = ip
        self._hold(pool, ip)

    def end_take(self, pool: ClaimPool, claimant: Claimant) -> None:
        """Ends `take`. If no object has the address by now, others can get it."""
        ip = pool.taking.pop(claimant, None)
        if ip is not None:
            self._release(pool, ip)

    def block(self, pool: ClaimPool, ip: AddressRange) -> None:
        """Marks an address as in use elsewhere. `next` skips it until `unblock`."""
        if ip not in pool.blocked:
            pool.free_list.hold(ip)
            pool.blocked[ip] = None

    def unblock(self) -> None:
        """Tries the addresses again that somebody else than a claim had."""
        for pool in tuple(self.all.values()):
            for ip in [ip for ip in pool.blocked if (pool.network, ip) not in self._used]:
                del pool.blocked[ip]
                pool.free_list.release(ip)
                self._wake(pool.topic_of(ip))
                self._advance_line(pool)

    def _hold(self, pool: ClaimPool, ip: AddressRange) -> None:
        """Holds an address in the free list of a pool, and in those of its neighbours."""
        pool.free_list.hold(ip)
        for other in pool.neighbours:
            self._share(other, pool, ip)

    def _release(self, pool: ClaimPool, ip: AddressRange) -> None:
        """Ends `_hold`, and enqueues claims that can get the address."""
        pool.free_list.release(ip)
        for other in pool.neighbours:
            self._unshare(other, pool, ip)
        self._wake(pool.topic_of(ip))
        for changed in (pool, *pool.neighbours):
            self._advance_line(changed)

    def _share(self, pool: ClaimPool, user: ClaimPool, ip: AddressRange) -> None:
        """Notes in a pool that a neighbour uses an address."""
        if pool.free_list.meets(*ip):
            pool.free_list.hold(ip)
            pool.shared[user] += 1
            self._counted(pool)

    def _unshare(self, pool: ClaimPool, user: ClaimPool, ip: AddressRange) -> None:
        if pool.free_list.meets(*ip):
            pool.free_list.release(ip)
            pool.shared[user] -= 1
            if not pool.shared[user]:
                del pool.shared[user]
            self._counted(pool)
            self._wake(pool.topic_of(ip))

    def join(self, pool: ClaimPool, age: Age, preferred: AddressRange | None = None) -> None:
        """Puts a claim into the line of a pool. The caller tries the claim soon."""
        if self._lines.get(age.claimant, pool) is not pool:  # it was created anew for another pool
            self.leave(age.claimant)
        self._lines[age.claimant] = pool
        self._preferred.pop(age.claimant, None)
        if preferred and pool.offers(preferred):
            self._preferred[age.claimant] = pool.network, preferred
        pool.line.join(age)

    def leave(self, claimant: Claimant) -> None:
        """Takes a claim out of its line, if it is in one, so that the next one has its turn."""
        self._preferred.pop(claimant, None)
        if pool := self._lines.pop(claimant, None):
            pool.line.leave(claimant)
            self._advance_line(pool)

    def has_turn(self, pool: ClaimPool, claimant: Claimant, ip: AddressRange) -> bool:
        """Whether older claims leave a free address to this one. Those of neighbours can need it, too."""
        age = pool.line.ages.get(claimant)
        if age is None:
            return False  # it was deleted just now
        if (pool.network, ip) in self._preferred.values():
            return False  # that claim is about to take it
        competing = (pool, *(other for other in pool.neighbours if other.offers(ip)))
        return (
            sum(min(other.line.before(age, other.taking), other.free_list.free) for other in competing)
            < pool.free_list.free
        )

    def sleep(self, pool: ClaimPool, claimant: Claimant) -> None:
        """Has a claim in the line enqueued as soon as older ones leave it a free address."""
        pool.line.sleep(claimant)
        self._advance_line(pool)

    def _advance_line(self, pool: ClaimPool) -> None:
        """Enqueues those claims in the line for which the pool has free addresses."""
        while pool.is_open and (claimant := pool.line.wake(pool.free_list.free, pool.taking)):
            self.enqueue(claimant)


def _state(pool: ClaimPool) -> tuple[object, ...]:
    """The fields whose change wakes the topic of a pool. The counts in its status are none of them."""
    if pool.item is None:
        return ()
    about = pool.item["metadata"]
    return pool.error, about["uid"], about["generation"], "deletionTimestamp" in about, is_paused(pool.item)
