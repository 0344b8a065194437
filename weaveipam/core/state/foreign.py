"""
Foreign and lent addresses: one daemon owns them, and they are in use at another one.

This happens if a daemon was removed while it was away, or if a disk went back in time. `transfer/reclaim.py`
resolves it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import TypeAlias

from ring.address import Range, union
from ring.ring import Peer
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.core.protocol.name_pools import range_in_words
from weaveipam.core.protocol.records import Lent, RecordKey
from weaveipam.core.protocol.values import Allocation, Loan, RingId
from weaveipam.core.state.allocation_table import AllocationTable
from weaveipam.core.state.rings import Rings

Has: TypeAlias = Callable[[RingId, Range], bool]
"""Whether this daemon owns a whole range; `LocalState.has_received`."""

LOANS_MAX = 1 << 16
"""Further loans are ignored, so that a faulty peer cannot fill memory and disk."""


class ForeignAllocations:
    """The allocations of this daemon whose addresses others may own."""

    def __init__(self, me: Peer, allocations: AllocationTable) -> None:
        self._me = me
        self._allocations = allocations
        self._held: dict[tuple[str, str], Allocation] = {}
        self.changed = False
        """Whether these allocations or their owners may have changed. The reader resets it."""

    def __len__(self) -> int:
        return len(self._held)

    def includes(self, allocation: Allocation) -> bool:
        """Whether others may own an address of this allocation."""
        return (allocation.network, allocation.key) in self._held

    def add(self, allocation: Allocation) -> None:
        """Add an allocation; others own some of its addresses."""
        self._held[allocation.network, allocation.key] = allocation
        self.changed = True

    def waiting(self) -> tuple[Allocation, ...]:
        """The allocations that are only kept for a sticky name. The name may have other addresses by now."""
        return tuple(allocation for allocation in self._held.values() if allocation.waits)

    def remove(self, allocation: Allocation) -> None:
        """Remove an allocation that is being released, if it is one of these."""
        if self._held.pop((allocation.network, allocation.key), None) is not None:
            self.changed = True

    def drop_owned(self, has: Has, ring: RingId, gained: Sequence[Range]) -> None:
        """Remove the allocations that this daemon owns in full again, since it has gained some ranges."""
        for allocation in self._near(ring, gained):
            if is_owned_here(allocation, has):
                self._held.pop((allocation.network, allocation.key), None)

    def _near(self, ring: RingId, ranges: Sequence[Range]) -> list[Allocation]:
        """At least those within some ranges. An heir returns thousands of addresses one at a time."""
        if not self._held or any(addresses.size > 1 for addresses in ranges):
            return [*self._held.values()]
        found = (self._allocations.at(ring, addresses.start) for addresses in ranges)
        return [allocation for allocation in found if allocation is not None and self.includes(allocation)]

    def loans(self, rings: Rings) -> list[tuple[Loan, Peer]]:
        """The addresses that others own, with their owners."""
        return [found for allocation in self._held.values() for found in self.loans_of(allocation, rings)]

    def all(self) -> tuple[Allocation, ...]:
        """All these allocations."""
        return tuple(self._held.values())

    def within(self, ring: RingId, addresses: Range) -> list[Range]:
        """The parts of a range that these allocations contain, also those of others."""
        return [
            both
            for allocation in self._near(ring, (addresses,))
            for of_ring, allocated in allocation.ranges
            if of_ring == ring and (both := allocated.meet(addresses))
        ]

    def loans_of(self, allocation: Allocation, rings: Rings) -> list[tuple[Loan, Peer]]:
        """The addresses of one allocation that others own, with their owners."""
        found: list[tuple[Loan, Peer]] = []
        for ring, addresses in allocation.ranges:
            by: dict[Peer, list[Range]] = {}
            for run in rings[ring].within(addresses):
                if run.owner != self._me:
                    by.setdefault(run.owner, []).append(run.range)
            pieces = ((owner, piece) for owner, ranges in by.items() for piece in union(ranges))
            found += [(Loan(ring, piece, allocation.key), owner) for owner, piece in pieces]
        return found


class LentAddresses:
    """The addresses that this daemon owns and that are in use at others; see `LocalState.lend`."""

    def __init__(self) -> None:
        self._held: dict[RecordKey, tuple[Lent, float]] = {}
        self._by_ring: dict[RingId, tuple[tuple[Lent, ...], tuple[Range, ...]]] = {}
        """A cache of `of` and `ranges`."""

    def __len__(self) -> int:
        return len(self._held)

    def keys(self) -> tuple[RecordKey, ...]:
        """The keys of their records, sorted."""
        return tuple(sorted(self._held))

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when the first loan ends."""
        return min(until for _, until in self._held.values()) if self._held else math.inf

    def of(self, ring: RingId) -> tuple[Lent, ...]:
        """The loans of a ring, by address and user. The same object until one changes."""
        return self._in(ring)[0]

    def ranges(self, ring: RingId) -> tuple[Range, ...]:
        """The lent addresses of a ring; sorted, disjoint."""
        return self._in(ring)[1]

    def meeting(self, ring: RingId, addresses: Range) -> list[Lent]:
        """The loans that overlap a range."""
        return [lent for lent in self.of(ring) if lent.loan.range.meet(addresses)]

    def keep(self, lent: Lent, until: float) -> bool:
        """
        Add a loan, or let it last until a later time. A new one is ignored if there are `LOANS_MAX`.

        Returns:
            Whether the record must be written: the loan is new, or its user has asked for it anew.
        """
        before, ends_at = self._held.get(lent.record_key, (None, until))
        if before is None and len(self._held) >= LOANS_MAX:
            return False
        self._held[lent.record_key] = lent, max(until, ends_at)
        if before != lent:
            self._by_ring.pop(lent.loan.ring, None)
        return before != lent

    def release(self, user: Peer, request: int) -> None:
        """End the loan for a request of its user at the next `end`."""
        for key, (lent, _) in self._held.items():
            if (lent.holder, lent.request) == (user, request):
                self._held[key] = lent, -math.inf

    def due(self, now: float) -> list[Lent]:
        """The loans whose time is over, without those that their users have released."""
        return [lent for lent, until in self._held.values() if -math.inf < until <= now]

    def end(self, now: float) -> list[Lent]:
        """Remove and return the loans that were released, or whose time is over."""
        over = [lent for lent, until in self._held.values() if until <= now]
        for lent in over:
            del self._held[lent.record_key]
            self._by_ring.pop(lent.loan.ring, None)
        return over

    def _in(self, ring: RingId) -> tuple[tuple[Lent, ...], tuple[Range, ...]]:
        if ring not in self._by_ring:
            found = [self._held[key][0] for key in self.keys()]
            loans = tuple(lent for lent in found if lent.loan.ring == ring)
            self._by_ring[ring] = loans, union(lent.loan.range for lent in loans)
        return self._by_ring[ring]


def is_owned_here(allocation: Allocation, has: Has) -> bool:
    """Whether this daemon owns all addresses of an allocation."""
    return all(has(ring, addresses) for ring, addresses in allocation.ranges)


def report_lost(ring: RingId, addresses: Range, rings: Rings, allocations: AllocationTable) -> Report:
    """Report that another daemon owns addresses of this one now."""
    text = range_in_words(ring.family, addresses)
    run = rings[ring].at(addresses.start)
    owner = "nobody" if run is None else str(run.owner)
    used = sum(loan.range.size for loan in allocations.held_within(ring, addresses))
    detail = f"{text} now belongs to {owner}; {used} of these addresses are in use on this node"
    level = Level.ERROR if used else Level.WARNING
    return Report(level, "ownership-lost", (("range", text), ("in_use", used), ("detail", detail)))
