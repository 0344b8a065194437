"""
Timers for allocations with a `ttl`.

The disk stores how long the `ttl` is, and the monotonic clock of this daemon measures it. So it begins anew
when the daemon starts, or when the allocation comes from another daemon: an allocation may end late, but
never early. It runs only while the daemon serves, as no client can renew an allocation before.

The timers are a heap with one entry for each allocation. A renewal moves no entry. An entry that comes up too
early is put back at the right time. So renewing is cheap, and so is finding the next one.
"""

from __future__ import annotations

import heapq
import math
from typing import TypeAlias

from weaveipam.core.protocol.values import Allocation

AllocationKey: TypeAlias = tuple[str, str]
"""Network and key."""

LOOKS_MAX = 16
"""
Entries that one look at `wake_at` puts back.

If there are more, `wake_at` is too early, and the next look goes on.
"""
STALE_MAX = 64
"""Outdated entries that the heap may have in addition to one for each allocation."""


class Expirations:
    """The end times of one daemon's allocations. Those without a `ttl` are ignored."""

    def __init__(self) -> None:
        self._ends: dict[AllocationKey, float] = {}
        self._heap: list[tuple[float, AllocationKey]] = []
        """For each allocation an entry at its end or earlier, and some outdated ones."""
        self._fresh: dict[AllocationKey, int] = {}
        """Allocations whose time has not begun, with their `ttl`; in the order in which they came."""

    def __len__(self) -> int:
        return len(self._ends) + len(self._fresh)

    def add(self, allocation: Allocation) -> None:
        """Add an allocation. Its time starts with `begin`."""
        if allocation.ttl_s is not None:
            self._fresh[allocation.network, allocation.key] = allocation.ttl_s

    def remove(self, allocation: Allocation) -> None:
        """Remove an allocation, whether it has a `ttl` or not."""
        holder = (allocation.network, allocation.key)
        self._fresh.pop(holder, None)
        self._ends.pop(holder, None)
        self._sweep()

    def begin(self, now: float) -> None:
        """Start the time of all new allocations; `now` is in seconds on the monotonic clock."""
        ends = {holder: now + ttl_s for holder, ttl_s in self._fresh.items()}
        self._ends.update(ends)
        entries = [(ends_at, holder) for holder, ends_at in ends.items()]
        if len(entries) > len(self._heap):  # as after a start
            self._heap += entries
            heapq.heapify(self._heap)
        else:
            for entry in entries:
                heapq.heappush(self._heap, entry)
        self._fresh.clear()

    def renew(self, allocation: Allocation, now: float) -> None:
        """Start the time of an allocation anew."""
        holder = (allocation.network, allocation.key)
        if allocation.ttl_s is None or holder in self._fresh:
            return
        assert holder in self._ends, "what is renewed was added"
        self._ends[holder] = now + allocation.ttl_s

    def left_s(self, allocation: Allocation, now: float) -> float | None:
        """Seconds until an allocation ends, at least 0; None if it does not."""
        if allocation.ttl_s is None:
            return None
        ends_at = self._ends.get((allocation.network, allocation.key), math.inf)
        return max(0.0, min(ends_at - now, allocation.ttl_s))

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when to call `begin` or `take_expired` next."""
        if self._fresh:
            return -math.inf
        for _ in range(LOOKS_MAX):
            if not self._heap or self._is_first_true():
                break
        return self._heap[0][0] if self._heap else math.inf

    def take_expired(self, now: float, most: int) -> list[AllocationKey]:
        """
        Remove and return the allocations whose time is over, the longest overdue first.

        Args:
            now: Seconds on the monotonic clock.
            most: The most entries to look at. If there are more, `wake_at` is not later than `now`.
        """
        found: list[AllocationKey] = []
        for _ in range(most):
            if not self._heap or self._heap[0][0] > now:
                break
            if self._is_first_true():
                _, holder = heapq.heappop(self._heap)
                del self._ends[holder]
                found.append(holder)
        return found

    def _is_first_true(self) -> bool:
        """Whether the first entry is at its allocation's end. If not, move or remove it."""
        at, holder = self._heap[0]
        ends_at = self._ends.get(holder)
        if ends_at is None or ends_at < at:  # it is over, or has an earlier entry
            heapq.heappop(self._heap)
        elif ends_at > at:
            heapq.heapreplace(self._heap, (ends_at, holder))
        return ends_at == at

    def _sweep(self) -> None:
        """Remove outdated entries if there are many; constant time on average."""
        if len(self._heap) > 2 * len(self._ends) + STALE_MAX:
            self._heap = [(ends_at, holder) for holder, ends_at in self._ends.items()]
            heapq.heapify(self._heap)
