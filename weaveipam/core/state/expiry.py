"""
Expiry timers for allocations with a `ttl`.

Only the length of the `ttl` is persisted, and this daemon measures it with its monotonic clock. The timer
therefore restarts when the daemon starts, or when the allocation arrives from another daemon: an allocation
may expire late, but never early. Timers start only once the daemon serves requests, because no client can
renew an allocation before that.

The timers form a heap with one entry per allocation. A renewal does not touch the heap. Instead, an entry
that reaches the top too early is reinserted with the correct time. So both renewing and finding the next
expiry are cheap.
"""

from __future__ import annotations

import heapq
import math
from typing import TypeAlias

from weaveipam.core.protocol.values import Allocation

AllocationKey: TypeAlias = tuple[str, str]
"""The network and key of an allocation."""

CORRECTIONS_MAX = 16
"""
The most heap entries that one read of `wake_at` corrects.

If more need correcting, `wake_at` returns a time that is too early, and the next read continues the work.
"""
STALE_MAX = 64
"""How many stale entries the heap may have, beyond one stale entry per allocation, before it is rebuilt."""


class Expirations:
    """The expiry times of a daemon's allocations. Allocations without a `ttl` are ignored."""

    def __init__(self) -> None:
        self._expires_at: dict[AllocationKey, float] = {}
        """The expiry time of each running timer, in seconds on the monotonic clock."""
        self._heap: list[tuple[float, AllocationKey]] = []
        """An entry for each running timer, at or before its expiry time, and some stale entries."""
        self._unstarted: dict[AllocationKey, int] = {}
        """The `ttl` of each allocation whose timer has not started yet, in order of arrival."""

    def __len__(self) -> int:
        return len(self._expires_at) + len(self._unstarted)

    def add(self, allocation: Allocation) -> None:
        """Adds an allocation. Its timer starts at the next call of `begin`."""
        if allocation.ttl_s is not None:
            self._unstarted[allocation.network, allocation.key] = allocation.ttl_s

    def remove(self, allocation: Allocation) -> None:
        """Cancels the timer of an allocation, if it has one."""
        key = (allocation.network, allocation.key)
        self._unstarted.pop(key, None)
        self._expires_at.pop(key, None)
        self._compact()

    def begin(self, now: float) -> None:
        """Starts the timers of all new allocations. `now` is in seconds on the monotonic clock."""
        ends = {key: now + ttl_s for key, ttl_s in self._unstarted.items()}
        self._expires_at.update(ends)
        entries = [(ends_at, key) for key, ends_at in ends.items()]
        if len(entries) > len(self._heap):  # after startup, for example
            self._heap += entries
            heapq.heapify(self._heap)
        else:
            for entry in entries:
                heapq.heappush(self._heap, entry)
        self._unstarted.clear()

    def renew(self, allocation: Allocation, now: float) -> None:
        """Restarts the timer of an allocation."""
        key = (allocation.network, allocation.key)
        if allocation.ttl_s is None or key in self._unstarted:
            return
        assert key in self._expires_at, "what is renewed was added"
        self._expires_at[key] = now + allocation.ttl_s

    def left_s(self, allocation: Allocation, now: float) -> float | None:
        """Returns the seconds until an allocation expires (at least 0), or None if it has no `ttl`."""
        if allocation.ttl_s is None:
            return None
        ends_at = self._expires_at.get((allocation.network, allocation.key), math.inf)
        return max(0.0, min(ends_at - now, allocation.ttl_s))

    @property
    def wake_at(self) -> float:
        """When to call `begin` or `take_expired` next, in seconds on the monotonic clock."""
        if self._unstarted:
            return -math.inf
        for _ in range(CORRECTIONS_MAX):
            if not self._heap or self._validate_top():
                break
        return self._heap[0][0] if self._heap else math.inf

    def take_expired(self, now: float, limit: int) -> list[AllocationKey]:
        """
        Removes and returns the keys of expired allocations, the most overdue first.

        Args:
            now: Seconds on the monotonic clock.
            limit: The most heap entries to examine. If more are due, `wake_at` stays at or before `now`.
        """
        expired_keys: list[AllocationKey] = []
        for _ in range(limit):
            if not self._heap or self._heap[0][0] > now:
                break
            if self._validate_top():
                _, key = heapq.heappop(self._heap)
                del self._expires_at[key]
                expired_keys.append(key)
        return expired_keys

    def _validate_top(self) -> bool:
        """Returns True if the top heap entry is current. Otherwise moves or removes it, and returns False."""
        at, key = self._heap[0]
        ends_at = self._expires_at.get(key)
        if ends_at is None or ends_at < at:  # the timer is gone, or has an earlier entry
            heapq.heappop(self._heap)
        elif ends_at > at:
            heapq.heapreplace(self._heap, (ends_at, key))
        return ends_at == at

    def _compact(self) -> None:
        """Rebuilds the heap if it has many stale entries. Takes amortized constant time."""
        if len(self._heap) > 2 * len(self._expires_at) + STALE_MAX:
            self._heap = [(ends_at, key) for key, ends_at in self._expires_at.items()]
            heapq.heapify(self._heap)
