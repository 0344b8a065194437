"""The refills that wait for their next attempt. There may be one for each of thousands of pools."""

from __future__ import annotations

import math
from heapq import heappop, heappush
from itertools import count

from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.space_query import Search, SpaceQuery

APART_MAX = 32
"""Pool slices whose refills may each wake the daemon. To wake it costs more than an attempt."""


class PausedRefills:
    """Searches by their query, their pool slice and their `resume_at`, which must not change meanwhile."""

    def __init__(self) -> None:
        self._searches: dict[PoolSlice, dict[SpaceQuery, Search]] = {}
        self._heap: list[tuple[float, int, Search]] = []
        """It also has searches that were removed, until they come first."""
        self._numbers = count()

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when the first one is due."""
        while self._heap:
            at, _, search = self._heap[0]
            if self.get(search.query) is search and search.resume_at == at:
                return at
            heappop(self._heap)
        return math.inf

    def aligned(self, at: float, step_s: float) -> float:
        """A time to resume at. If many refills wait it is rounded up, so that they share their wake-ups."""
        return math.ceil(at / step_s) * step_s if len(self._searches) > APART_MAX else at

    def get(self, query: SpaceQuery) -> Search | None:
        """The search for a query, or None."""
        return self._searches.get(query.pool_slice, {}).get(query)

    def of(self, pool_slice: PoolSlice) -> list[SpaceQuery]:
        """The queries for a pool slice."""
        return [*self._searches.get(pool_slice, ())]

    def add(self, search: Search) -> None:
        """Keep a search until it is removed."""
        self._searches.setdefault(search.query.pool_slice, {})[search.query] = search
        heappush(self._heap, (search.resume_at, next(self._numbers), search))

    def remove(self, query: SpaceQuery) -> None:
        """Remove the search for a query, if there is one."""
        searches = self._searches.get(query.pool_slice, {})
        if searches.pop(query, None) is not None and not searches:
            del self._searches[query.pool_slice]

    def take_due(self, now: float) -> list[Search]:
        """Remove and return the searches that are due, the earliest first."""
        due: list[Search] = []
        while self.wake_at <= now:
            due.append(heappop(self._heap)[2])
            self.remove(due[-1].query)
        return due
