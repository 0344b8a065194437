"""
Decides which addresses a daemon prefetches from other daemons, so that clients rarely have to wait.

Such a background request is called a *refill*. A daemon refills the pools in which it is running low, and
collects its *home ranges*, which only its own node is likely to use (`state/home_ranges.py`). A daemon that
has just transferred ranges away does not refill that pool until it has used some of its remaining addresses.

Every grant is gossiped to all members. So when a new pool appears, the daemons stagger their first refills
instead of all sending them at the same moment.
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
"""How many times the pause between refills doubles while no owner has addresses to spare."""
HOME_DOUBLINGS_MAX = 8
"""How many times the pause doubles for a home range, whose addresses other nodes may use for a long time."""


def refill_below(local: LocalState, pool_slice: PoolSlice) -> int:
    """Returns the number of free addresses below which a pool slice is refilled, or 0 if it never is."""
    pool_space = local.pools.spaces[pool_slice]
    # Reserved addresses are requested individually. In a sequential pool, other daemons should use their
    # lower addresses first. With `per_node`, each node has only its block.
    if pool_slice.reserved or pool_space.sequential or local.pools[pool_slice.pool].per_node:
        return 0
    return local.settings.watermark(pool_space.owned, pool_space.size)


class Refiller:
    """Builds the queries for refills, which `Searches` then runs."""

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
        """The value of `Leaver.wants_ranges` at the last call of `take_slices`."""
        self._stagger_ends_at: float | None = None
        """
        The end of the period over which first refills are staggered, or None if no pool has changed yet.
        """

    def start_staggering(self, now: float) -> None:
        """Starts staggering first refills. Call it on a pool change, which reaches all members together."""
        self._stagger_ends_at = now if self._stagger_ends_at is None else self._stagger_ends_at

    def start_time(self, query: SpaceQuery, now: float) -> float:
        """
        Returns when a new refill should start, in seconds on the monotonic clock.

        That is now, unless the pools have changed and this daemon owns nothing in the slice yet. Such a first
        refill gets a random time, in a period that follows the periods of earlier first refills.
        """
        if self._stagger_ends_at is None or query.within or self._local.pools.spaces[query.pool_slice].owned:
            return now
        turns_s = self._local.settings.turns_s(1 + len(self._membership.alive()))
        self._stagger_ends_at = max(self._stagger_ends_at, now) + turns_s
        return self._stagger_ends_at - turns_s * self._rng.random()

    def take_slices(self) -> list[PoolSlice]:
        """Removes and returns the slices that are queued for a refill check, including deleted ones."""
        pools = self._local.pools
        if self._wanted_ranges != self._leaver.wants_ranges:
            self._wanted_ranges = self._leaver.wants_ranges
            pools.review_all()
        slices, pools.to_review = [*pools.to_review], {}
        return slices

    def queries(self, pool_slice: PoolSlice) -> list[SpaceQuery]:
        """Returns a slice's refill queries: one if it is running low, and one if it has home ranges."""
        # Reserved addresses are requested individually.
        if pool_slice.reserved or not self._leaver.wants_ranges or pool_slice not in self._local.pools.spaces:
            return []
        queries = [SpaceQuery(pool_slice, (), 1)] if self._is_low(pool_slice) else []
        home = self._home_ranges.of(pool_slice)
        return [*queries, SpaceQuery(pool_slice, home, 1)] if home else queries

    def _is_low(self, pool_slice: PoolSlice) -> bool:
        """Returns whether a pool slice is low enough on free addresses to need a refill."""
        pool_space = self._local.pools.spaces[pool_slice]
        if pool_space.has_donated and pool_space.space.free_count:
            return False
        if pool_space.space.free_count >= refill_below(self._local, pool_slice):
            return False
        # Do not refill a pool that is dedicated to another node, because that node is collecting it.
        return not self._home_ranges.is_for_other_node(pool_slice.pool)
