"""
A priority queue of the refills that are waiting for their next attempt.

A refill is a background search for addresses that no client needs yet. There can be a paused refill for each
of thousands of pools, so they are kept apart from the running searches.
"""

from __future__ import annotations

import math
from heapq import heappop, heappush
from itertools import count

from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.space_query import Search, SpaceQuery

UNALIGNED_MAX = 32
"""
The number of paused pool slices above which wake-up times are rounded, so that refills share them.

Waking the daemon costs more than the refill attempt itself.
"""


class PausedRefills:
    """
    The paused searches, indexed by pool slice, by query, and by the time at which they resume.

    A search's `resume_at` must not change while it is in this queue.
    """

    def __init__(self) -> None:
        self._searches: dict[PoolSlice, dict[SpaceQuery, Search]] = {}
        self._heap: list[tuple[float, int, Search]] = []
        """The searches by `resume_at`. A removed search stays in the heap until it reaches the top."""
        self._numbers = count()
        """Tie-breakers for heap entries with equal times, because searches cannot be compared."""

    @property
    def wake_at(self) -> float:
        """When the next search is due, in seconds on the monotonic clock."""
        while self._heap:
            at, _, search = self._heap[0]
            if self.get(search.query) is search and search.resume_at == at:
                return at
            heappop(self._heap)
        return math.inf

    def aligned(self, at: float, step_s: float) -> float:
        """Rounds `at` up to a multiple of `step_s` if many refills are paused, so they share wake-ups."""
        return math.ceil(at / step_s) * step_s if len(self._searches) > UNALIGNED_MAX else at

    def get(self, query: SpaceQuery) -> Search | None:
        """Returns the paused search for a query, or None."""
        return self._searches.get(query.pool_slice, {}).get(query)

    def of(self, pool_slice: PoolSlice) -> list[SpaceQuery]:
        """Returns the queries of a pool slice's paused searches."""
        return [*self._searches.get(pool_slice, ())]

    def add(self, search: Search) -> None:
        """Pauses a search until its `resume_at`."""
        self._searches.setdefault(search.query.pool_slice, {})[search.query] = search
        heappush(self._heap, (search.resume_at, next(self._numbers), search))

    def remove(self, query: SpaceQuery) -> None:
        """Removes the search for a query, if there is one."""
        searches = self._searches.get(query.pool_slice, {})
        if searches.pop(query, None) is not None and not searches:
            del self._searches[query.pool_slice]

    def take_due(self, now: float) -> list[Search]:
        """Removes and returns the searches that are due, earliest first."""
        due: list[Search] = []
        while self.wake_at <= now:
            due.append(heappop(self._heap)[2])
            self.remove(due[-1].query)
        return due
