"""
Prevents a range that all nodes allocate from, such as a Multus network's, from depending on one node.

Daemons balance their free addresses per pool, so a small range inside a pool can end up with a single owner.
Other daemons do not know about the range until they have a pod in it. If the owner failed, its pods could
then not restart on any other node. So a daemon that allocates from such a *shared range* keeps at most half
of it as free addresses, and grants the *surplus* to other members.
"""

from __future__ import annotations

from collections.abc import Iterator

from ring.address import Range, meeting, subtract, union
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.home_ranges import REQUESTED_MAX, only_host
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice


class SharedRanges:
    """The shared ranges that local clients have requested since the last `take_surplus`."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._requested: dict[tuple[RingId, tuple[Range, ...]], None] = {}

    def note(self, request: Allocate) -> bool:
        """Remembers the shared ranges of a request. Returns whether any range is waiting to be checked."""
        for want in request.wants:
            if want.shared and want.family is not None and len(self._requested) < REQUESTED_MAX:
                self._requested[RingId(request.network, want.family), want.within] = None
        return bool(self._requested)

    def take_surplus(self) -> Iterator[tuple[RingId, Range]]:
        """Yields free ranges to grant to other members. Grant each range before taking the next one."""
        requested, self._requested = self._requested, {}
        for ring, within in requested:
            by_slice: dict[PoolSlice, list[Range]] = {}
            for addresses in union(within):
                for pool_slice, part in self._local.pools.areas_in(ring, addresses):
                    by_slice.setdefault(pool_slice, []).append(part)
            for pool_slice, parts in by_slice.items():
                if (surplus := self._find_surplus(pool_slice, parts)) is not None:
                    yield ring, surplus

    def _find_surplus(self, pool_slice: PoolSlice, parts: list[Range]) -> Range | None:
        """
        Returns free addresses to give away, if more than half of the addresses in `parts` are free here.

        The result is a single range, so it may be only a part of the surplus. None means that there is no
        surplus, or that the pool slice is exempt.
        """
        pool, pool_space = self._local.pools[pool_slice.pool], self._local.pools.spaces[pool_slice]
        if pool_slice.reserved or pool.per_node or only_host(pool.node_selector):
            return None
        size = sum(part.size for part in parts)
        reserve = self._local.last_resort.of(self._local.pools, pool_slice).reserve
        all_free = subtract(pool_space.space.free_ranges(), reserve)
        free = [overlap for part in parts for overlap in meeting(all_free, part)]
        excess = sum(part.size for part in free) - (size + 1) // 2
        if excess <= 0:
            return None
        largest = max(free, key=lambda part: part.size)
        return Range(max(largest.start, largest.stop - excess), largest.stop)
