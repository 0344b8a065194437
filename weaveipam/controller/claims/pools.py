"""
All pool objects, with the addresses that are in use, and the claims that wait for one.

It is rebuilt from the objects when a controller begins to lead. It does no I/O: it calls a function for each
claim that can be tried again.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from typing import NamedTuple, TypeAlias

from ring.address import Family, Range, union
from weaveipam.controller.book import Book, Place
from weaveipam.controller.claims.contract import Counts, Offer, PoolFormat, PoolKey, is_paused
from weaveipam.controller.pool_spec import Places
from weaveipam.controller.reconciling import Key
from weaveipam.kube.client import Object


class Claimant(NamedTuple):
    """A claim, which may be deleted already."""

    contract: str
    """The name of the `ClaimFormat`."""
    key: Key


Holder: TypeAlias = tuple[str, Key]
"""An address object: the name of the `ClaimFormat`, and the object's namespace and name."""


class Use(NamedTuple):
    """An address that an object has."""

    place: Place
    claim: str
    """The name of the claim."""


class Pool:
    """One pool object. It can also be missing, while claims or addresses refer to it."""

    def __init__(self, form: PoolFormat, key: PoolKey) -> None:
        """The pool object is missing, and no address refers to it."""
        self.form = form
        self.key = key
        self.item: Object | None = None
        self.offer = Offer(spans=())
        self.coming: Offer | None = None
        """The next settings, while the daemons are told their addresses."""
        self.error = ""
        """Why the pool gives out no addresses; empty if it does."""
        self.book = Book()
        self.addresses: dict[Holder, Use] = {}
        self.outside = 0
        """How many of them are not in the pool."""
        self.taking: dict[Claimant, Place] = {}
        """Addresses that claims are about to get."""
        self.blocked: dict[Place, None] = {}
        """Addresses that nobody can get from this pool now, although no object of the pool has them."""
        self.queue: dict[Claimant, None] = {}
        """Claims that wait for any address, the oldest first."""
        self.called: set[Claimant] = set()
        """Claims that were in the queue, and are being tried again."""

    @property
    def is_open(self) -> bool:
        """Whether the pool gives out addresses."""
        return self.item is not None and "deletionTimestamp" not in self.item["metadata"] and not self.error

    def counts(self) -> Counts:
        """How many addresses are in use."""

        def holders() -> dict[str, str]:
            uses = sorted(self.addresses.values(), key=lambda use: use.claim)
            return {use.claim: use.place.address for use in uses}

        return Counts(self.book.total, len(self.addresses), self.outside, holders)


class Pools:
    """All pools of all contracts."""

    def __init__(
        self,
        forms: Iterable[PoolFormat],
        again: Callable[[Claimant], None],
        counted: Callable[[Pool], None],
        chance: random.Random | None = None,
    ) -> None:
        """
        There are no pools yet.

        Args:
            forms: The kinds of pools.
            again: Tries to serve a claim again.
            counted: Gets each pool whose counts have changed.
            chance: Chooses addresses of pools that want random ones.
        """
        self.all: dict[PoolKey, Pool] = {}
        """They stay when their objects are deleted, because claims can refer to them."""
        self._forms = {(form.kind.group, form.kind.name): form for form in forms}
        self._again = again
        self._counted = counted
        self._chance = chance or random.Random()
        self._used: Counter[Place] = Counter()
        """Addresses of all objects. Several pools can contain the same address."""
        self._blocked: dict[Place, dict[PoolKey, None]] = {}
        """The pools in which each address is blocked."""
        self._waiting: dict[Hashable, dict[Claimant, None]] = {}
        self._queued: dict[Claimant, Pool] = {}
        """The pool in whose queue each claim was last."""

    def find(self, reference: PoolKey) -> Pool | None:
        """The pool that a claim or an address refers to. None: another program serves pools of this kind."""
        form = self._forms.get((reference.group, reference.kind))
        if form is None:
            return None
        key = reference._replace(namespace="") if form.is_global else reference
        if key not in self.all:
            self.all[key] = Pool(form, key)
        return self.all[key]

    def note(self, pool: Pool, item: Object | None, offer: Offer | None = None, error: str = "") -> None:
        """
        Notes the present state of a pool object, and calls claims that may get an address now.

        Args:
            pool: The pool.
            item: Its object; None if it is gone.
            offer: What the object says, if that has changed.
            error: Why the pool gives out no addresses; empty if it does.
        """
        before = _state(pool)
        pool.item, pool.error = item, error
        if item is None:
            offer = Offer(spans=())
            for claimant in pool.queue:
                self._again(claimant)
            pool.queue.clear()
        if offer is not None and offer != pool.offer:
            self._open(pool, offer)
            self.wake(pool.key)
        elif _state(pool) != before:
            self.wake(pool.key)
        self.call(pool)

    def _open(self, pool: Pool, offer: Offer) -> None:
        """Begins a new book for the settings of a pool."""
        for place in tuple(pool.blocked):
            self._unblock(pool, place)
        chance = self._chance if offer.is_random else None
        pool.offer = offer
        pool.book = Book(offer.spans, block=offer.block, kept=offer.kept.values(), chance=chance)
        places = [use.place for use in pool.addresses.values()]
        for place in (*places, *pool.taking.values()):
            pool.book.hold(place)
        pool.outside = sum(pool.book.span_of(place) is None for place in places)
        for claimant in [claimant for claimant in pool.queue if claimant.key[1] in offer.kept]:
            del pool.queue[claimant]  # it needs no free address
            self._again(claimant)

    def places(self) -> Places:
        """All addresses of pools, and those of objects that are in no pool."""
        found: dict[Family, list[Range]] = {}
        for pool in self.all.values():
            for span in (*pool.offer.spans, *(pool.coming.spans if pool.coming else ())):
                found.setdefault(span.family, []).extend(span.ranges)
            for use in pool.addresses.values() if pool.outside else ():
                found.setdefault(use.place.family, []).append(use.place.addresses)
        return {family: union(ranges) for family, ranges in found.items() if ranges}

    def use(self, pool: Pool, holder: Holder, use: Use) -> None:
        """Notes that an object has an address of a pool."""
        self.free(pool, holder)
        pool.addresses[holder] = use
        pool.outside += pool.book.span_of(use.place) is None
        pool.book.hold(use.place)
        self._used[use.place] += 1
        self._counted(pool)

    def free(self, pool: Pool, holder: Holder) -> None:
        """Notes that an address object is gone, and calls claims that can get the address."""
        use = pool.addresses.pop(holder, None)
        if use is None:
            return
        pool.outside -= pool.book.span_of(use.place) is None
        self._used[use.place] -= 1
        self._release(pool, use.place)
        if not self._used[use.place]:
            del self._used[use.place]
            self._unblock_all(use.place)
        self._counted(pool)

    def next(self, pool: Pool, avoid: Places | None = None) -> Place | None:
        """The next free address of a pool, which no object of another pool has, and not one of `avoid`."""
        while (place := pool.book.next(avoid)) is not None and place in self._used:
            self.block(pool, place)
        return place

    def take(self, pool: Pool, claimant: Claimant, place: Place) -> None:
        """Keeps an address for a claim until `settle`."""
        pool.taking[claimant] = place
        pool.book.hold(place)

    def settle(self, pool: Pool, claimant: Claimant) -> None:
        """Ends `take`. If no object has the address by now, others can get it."""
        place = pool.taking.pop(claimant, None)
        if place is not None:
            self._release(pool, place)

    def block(self, pool: Pool, place: Place) -> None:
        """Gives nobody an address that somebody else has, until this may have changed."""
        if place not in pool.blocked:
            pool.book.hold(place)
            pool.blocked[place] = None
            self._blocked.setdefault(place, {})[pool.key] = None

    def unblock(self) -> None:
        """Tries the addresses again that somebody else than a claim had."""
        for place in [place for place in self._blocked if place not in self._used]:
            self._unblock_all(place)

    def _unblock_all(self, place: Place) -> None:
        for pool in [self.all[key] for key in self._blocked.get(place, ())]:
            self._unblock(pool, place)
            self.wake((pool.key, place))
            self.call(pool)

    def _unblock(self, pool: Pool, place: Place) -> None:
        del pool.blocked[place]
        del self._blocked[place][pool.key]
        if not self._blocked[place]:
            del self._blocked[place]
        pool.book.release(place)

    def _release(self, pool: Pool, place: Place) -> None:
        """Ends a hold in the book of a pool, and calls claims that can get the address."""
        pool.book.release(place)
        self.wake((pool.key, place))
        self.call(pool)

    def enqueue(self, pool: Pool, claimant: Claimant) -> None:
        """Tries a claim again as soon as the pool has a free address."""
        pool.called.discard(claimant)
        pool.queue[claimant] = None
        self._queued[claimant] = pool
        self.call(pool)

    def leave(self, claimant: Claimant, own: Pool | None) -> None:
        """
        Takes a claim out of the queue of a pool that it no longer refers to, so that the next one is called.

        Args:
            claimant: The claim. It may have been deleted, or created anew for another pool.
            own: The pool that it refers to now, if any.
        """
        pool = self._queued.get(claimant)
        if pool is not None and pool is not own:
            del self._queued[claimant]
            pool.queue.pop(claimant, None)
            self.handled(pool, claimant)

    def handled(self, pool: Pool, claimant: Claimant) -> None:
        """Notes that a claim was tried. If it needed no address, the next one in the queue can get it."""
        pool.called.discard(claimant)
        if pool.queue:
            self.call(pool)

    def call(self, pool: Pool) -> None:
        """Tries as many claims in the queue again as there are free addresses."""
        while pool.is_open and pool.queue and len(pool.called) < pool.book.free:
            claimant = next(iter(pool.queue))
            del pool.queue[claimant]
            pool.called.add(claimant)
            self._again(claimant)

    def wait(self, claimant: Claimant, topic: Hashable) -> None:
        """Tries a claim again after `wake` for this topic."""
        self._waiting.setdefault(topic, {})[claimant] = None

    def wake(self, topic: Hashable) -> None:
        """Tries the claims again that wait for this topic."""
        for claimant in self._waiting.pop(topic, {}):
            self._again(claimant)


def _state(pool: Pool) -> tuple[object, ...]:
    """What claims can wait for. Counts in the status of the object are not part of it."""
    if pool.item is None:
        return ()
    about = pool.item["metadata"]
    return pool.error, about["uid"], about["generation"], "deletionTimestamp" in about, is_paused(pool.item)
