"""
Tracks addresses that one daemon owns while they are in use on another daemon.

For example, node A is removed while it is unreachable, and node B inherits its addresses. Then A returns with
its pods still running, on addresses that B now owns. The same can happen after A's disk was rolled back.

- On A, those addresses and their allocations are *foreign*.
- On B, the addresses are *lent*: B records a *loan*, whose *holder* is A, and does not allocate them.

`transfer/reclaim.py` resolves the situation by transferring the addresses back to A.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import TypeAlias

from ring.address import Range, union
from ring.ring import Peer
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.core.protocol.name_pools import describe_address_range
from weaveipam.core.protocol.records import Lent, RecordKey
from weaveipam.core.protocol.values import Allocation, Loan, RingId
from weaveipam.core.state.allocation_table import AllocationTable
from weaveipam.core.state.rings import Rings

OwnsRange: TypeAlias = Callable[[RingId, Range], bool]
"""A function that returns whether this daemon owns a whole range, such as `LocalState.has_received`."""

LOANS_MAX = 1 << 16
"""The most loans to track. Further ones are ignored, so that a faulty peer cannot fill memory and disk."""


class ForeignAllocations:
    """This daemon's allocations that contain addresses which other daemons may own."""

    def __init__(self, me: Peer, allocations: AllocationTable) -> None:
        self._me = me
        self._allocations = allocations
        self._entries: dict[tuple[str, str], Allocation] = {}
        """The foreign allocations by network and key."""
        self.changed = False
        """Whether the foreign allocations or their owners may have changed. The consumer resets it."""

    def __len__(self) -> int:
        return len(self._entries)

    def includes(self, allocation: Allocation) -> bool:
        """Returns whether another daemon may own an address of the allocation."""
        return (allocation.network, allocation.key) in self._entries

    def add(self, allocation: Allocation) -> None:
        """Records that other daemons own some addresses of an allocation."""
        self._entries[allocation.network, allocation.key] = allocation
        self.changed = True

    def idle_names(self) -> tuple[Allocation, ...]:
        """
        Returns the foreign allocations of sticky names that no client uses.

        Another daemon may have given these names different addresses in the meantime.
        """
        return tuple(allocation for allocation in self._entries.values() if allocation.is_idle)

    def remove(self, allocation: Allocation) -> None:
        """Stops tracking an allocation that is being released. Does nothing if it is not foreign."""
        if self._entries.pop((allocation.network, allocation.key), None) is not None:
            self.changed = True

    def drop_owned(self, owns: OwnsRange, ring: RingId, gained: Sequence[Range]) -> None:
        """Stops tracking the allocations that this daemon owns completely, now that it has gained ranges."""
        for allocation in self._candidates(ring, gained):
            if is_owned_here(allocation, owns):
                self._entries.pop((allocation.network, allocation.key), None)

    def _candidates(self, ring: RingId, ranges: Sequence[Range]) -> list[Allocation]:
        """
        Returns a superset of the foreign allocations that overlap the ranges.

        Single addresses are looked up in the index, because a member that has inherited this daemon's
        addresses may return thousands of them one at a time.
        """
        if not self._entries or any(addresses.size > 1 for addresses in ranges):
            return [*self._entries.values()]
        allocations = (self._allocations.at(ring, addresses.start) for addresses in ranges)
        return [
            allocation for allocation in allocations if allocation is not None and self.includes(allocation)
        ]

    def loans(self, rings: Rings) -> list[tuple[Loan, Peer]]:
        """Returns all foreign addresses, each with its owner."""
        return [entry for allocation in self._entries.values() for entry in self.loans_of(allocation, rings)]

    def all(self) -> tuple[Allocation, ...]:
        """Returns all foreign allocations."""
        return tuple(self._entries.values())

    def within(self, ring: RingId, addresses: Range) -> list[Range]:
        """Returns the parts of a range that foreign allocations contain, regardless of their owner."""
        return [
            overlap
            for allocation in self._candidates(ring, (addresses,))
            for ring_id, allocated in allocation.ranges
            if ring_id == ring and (overlap := allocated.meet(addresses))
        ]

    def loans_of(self, allocation: Allocation, rings: Rings) -> list[tuple[Loan, Peer]]:
        """Returns the addresses of an allocation that other daemons own, each with its owner."""
        loans: list[tuple[Loan, Peer]] = []
        for ring, addresses in allocation.ranges:
            by_owner: dict[Peer, list[Range]] = {}
            for run in rings[ring].within(addresses):
                if run.owner != self._me:
                    by_owner.setdefault(run.owner, []).append(run.range)
            pieces = ((owner, piece) for owner, ranges in by_owner.items() for piece in union(ranges))
            loans += [(Loan(ring, piece, allocation.key), owner) for owner, piece in pieces]
        return loans


class LentAddresses:
    """The addresses that this daemon owns, but that are in use on other daemons; see `LocalState.lend`."""

    def __init__(self) -> None:
        self._entries: dict[RecordKey, tuple[Lent, float]] = {}
        """
        Each loan with its expiry time, by record key. The time is `-math.inf` once the loan is released.
        """
        self._by_ring: dict[RingId, tuple[tuple[Lent, ...], tuple[Range, ...]]] = {}
        """The cached results of `of` and `ranges`, by ring."""

    def __len__(self) -> int:
        return len(self._entries)

    def keys(self) -> tuple[RecordKey, ...]:
        """Returns the sorted keys of the loans' records."""
        return tuple(sorted(self._entries))

    @property
    def wake_at(self) -> float:
        """When the next loan expires, in seconds on the monotonic clock."""
        return min(until for _, until in self._entries.values()) if self._entries else math.inf

    def of(self, ring: RingId) -> tuple[Lent, ...]:
        """Returns a ring's loans, sorted by address and holder. The tuple is reused until a loan changes."""
        return self._cached(ring)[0]

    def ranges(self, ring: RingId) -> tuple[Range, ...]:
        """Returns the lent addresses of a ring, as sorted, disjoint ranges."""
        return self._cached(ring)[1]

    def meeting(self, ring: RingId, addresses: Range) -> list[Lent]:
        """Returns the loans that overlap a range."""
        return [lent for lent in self.of(ring) if lent.loan.range.meet(addresses)]

    def add_or_extend(self, lent: Lent, until: float) -> bool:
        """
        Adds a loan, or extends it to `until`. A new loan is ignored if there are already `LOANS_MAX`.

        Returns:
            Whether the record must be written, because the loan is new or its holder has made a new request.
        """
        before, ends_at = self._entries.get(lent.record_key, (None, until))
        if before is None and len(self._entries) >= LOANS_MAX:
            return False
        self._entries[lent.record_key] = lent, max(until, ends_at)
        if before != lent:
            self._by_ring.pop(lent.loan.ring, None)
        return before != lent

    def release(self, holder: Peer, request: int) -> None:
        """
        Marks a loan as released, so that the next `remove_ended` removes it.

        The loan is identified by its holder and the number of the holder's request.
        """
        for key, (lent, _) in self._entries.items():
            if (lent.holder, lent.request) == (holder, request):
                self._entries[key] = lent, -math.inf

    def release_granted(self, receiver: Peer, ring: RingId, addresses: Range) -> None:
        """Releases the loans of a grant's receiver, which never reports a release of addresses it owns."""
        for lent in self.meeting(ring, addresses):
            if lent.holder == receiver and addresses.covers(lent.loan.range):
                self.release(receiver, lent.request)

    def due(self, now: float) -> list[Lent]:
        """Returns the loans that have expired, excluding those that their holders have released."""
        return [lent for lent, until in self._entries.values() if -math.inf < until <= now]

    def remove_ended(self, now: float) -> list[Lent]:
        """Removes and returns the loans that were released or have expired."""
        ended = [lent for lent, until in self._entries.values() if until <= now]
        for lent in ended:
            del self._entries[lent.record_key]
            self._by_ring.pop(lent.loan.ring, None)
        return ended

    def _cached(self, ring: RingId) -> tuple[tuple[Lent, ...], tuple[Range, ...]]:
        if ring not in self._by_ring:
            all_loans = [self._entries[key][0] for key in self.keys()]
            loans = tuple(lent for lent in all_loans if lent.loan.ring == ring)
            self._by_ring[ring] = loans, union(lent.loan.range for lent in loans)
        return self._by_ring[ring]


def is_owned_here(allocation: Allocation, owns: OwnsRange) -> bool:
    """Returns whether this daemon owns all addresses of an allocation."""
    return all(owns(ring, addresses) for ring, addresses in allocation.ranges)


def report_lost(ring: RingId, addresses: Range, rings: Rings, allocations: AllocationTable) -> Report:
    """Reports that this daemon has lost addresses to another owner, as an error if any are in use."""
    text = describe_address_range(ring.family, addresses)
    run = rings[ring].at(addresses.start)
    owner = "nobody" if run is None else str(run.owner)
    used = sum(loan.range.size for loan in allocations.allocated_parts(ring, addresses))
    detail = f"{text} now belongs to {owner}; {used} of these addresses are in use on this node"
    level = Level.ERROR if used else Level.WARNING
    return Report(level, "ownership-lost", (("range", text), ("in_use", used), ("detail", detail)))
