"""
Chooses the addresses to ask for ahead of need: those of pools that run low, and home ranges.

A daemon that has just given ranges away asks for none in return before it has used some of what it kept.
Daemons take turns to fetch their first addresses of a new pool.
"""

from __future__ import annotations

from random import Random

from weaveipam.core.state.home_ranges import HomeRanges
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.leave import Leaver
from weaveipam.core.transfer.space_query import SpaceQuery

REFILL_DOUBLINGS_MAX = 4
"""If no owner could give any, the pause before the next refill doubles, so many times at most."""
HOME_DOUBLINGS_MAX = 8
"""The same for home ranges. Others may use addresses there for a long time."""


def refill_below(local: LocalState, pool_slice: PoolSlice) -> int:
    """With fewer free addresses in a pool slice, this daemon asks others for more. 0: it never does."""
    pool_space = local.pools.spaces[pool_slice]
    # Reserved addresses are asked for one by one. In a sequential pool, others should use their lower
    # addresses first. With `per_node`, each node has only its block.
    if pool_slice.reserved or pool_space.sequential or local.pools[pool_slice.pool].per_node:
        return 0
    return local.settings.watermark(pool_space.owned, pool_space.size)


class Refiller:
    """Makes the queries for refills. `Searches` runs them."""

    def __init__(
        self,
        membership: MembershipView,
        rng: Random,
        local: LocalState,
        home_ranges: HomeRanges,
        leaver: Leaver,
    ) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self._home_ranges = home_ranges
        self._leaver = leaver
        self._wanted_ranges = False
        """Whether this daemon wanted any at the last `take_slices`."""
        self._turns_end: float | None = None
        """When the turns for all pools so far are over. None: the pools are those of this daemon's start."""

    def take_turns(self, now: float) -> None:
        """Wait for a turn from now on. Call it when pools change, as all members learn of that at once."""
        self._turns_end = now if self._turns_end is None else self._turns_end

    def begins_at(self, query: SpaceQuery, now: float) -> float:
        """When a new refill begins: now, or at a random time for the first addresses of a pool slice."""
        if self._turns_end is None or query.within or self._local.pools.spaces[query.pool_slice].owned:
            return now
        turns_s = self._local.settings.turns_s(1 + len(self._membership.alive()))
        self._turns_end = max(self._turns_end, now) + turns_s
        return self._turns_end - turns_s * self._rng.random()

    def take_slices(self) -> list[PoolSlice]:
        """The pool slices whose `queries` may have changed since the last call, also deleted ones."""
        pools = self._local.pools
        if self._wanted_ranges != self._leaver.wants_ranges:
            self._wanted_ranges = self._leaver.wants_ranges
            pools.review_all()
        slices, pools.to_review = [*pools.to_review], {}
        return slices

    def queries(self, pool_slice: PoolSlice) -> list[SpaceQuery]:
        """The queries for one pool slice; none if it has enough."""
        # Reserved addresses are asked for one by one.
        if pool_slice.reserved or not self._leaver.wants_ranges or pool_slice not in self._local.pools.spaces:
            return []
        queries = [SpaceQuery(pool_slice, (), 1)] if self._is_low(pool_slice) else []
        home = self._home_ranges.of(pool_slice)
        return [*queries, SpaceQuery(pool_slice, home, 1)] if home else queries

    def _is_low(self, pool_slice: PoolSlice) -> bool:
        """Whether this daemon should ask for any addresses of a pool slice."""
        pool_space = self._local.pools.spaces[pool_slice]
        if pool_space.in_surplus and pool_space.space.free_count:
            return False
        if pool_space.space.free_count >= refill_below(self._local, pool_slice):
            return False
        return not self._home_ranges.is_elsewhere(pool_slice.pool)  # the node of that home range collects it
