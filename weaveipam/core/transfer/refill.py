"""
Decides which addresses a daemon prefetches from other daemons, so that clients rarely have to wait.

Such a background request is called a *refill*. Refills are planned separately for each *pool slice*
(`PoolSlice`), which is the part of a pool in one address family. Reserved addresses form a slice of their
own. There are three reasons for a refill:

- The daemon is running low on free addresses in the slice. If it has just donated addresses to another
  daemon, it waits until it has used some of its remaining addresses.
- The daemon is not running low, but could not fill its node during a network partition (see `headroom`).
- The slice has *home ranges*: addresses that only this node is likely to use, such as a pool whose node
  selector matches no other node (see `state/home_ranges.py`). The daemon tries to own all of them.

Every transfer is gossiped to all members. So when a new pool appears, the daemons stagger their first refills
instead of all sending them at the same moment. They also stagger their requests for headroom.
"""

from __future__ import annotations

from random import Random

from weaveipam.core.state.home_ranges import HomeRanges
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.boot_reserve import BootReserve
from weaveipam.core.transfer.headroom import Headroom
from weaveipam.core.transfer.leave import Leaver
from weaveipam.core.transfer.space_query import SpaceQuery

REFILL_DOUBLINGS_MAX = 4
"""The maximum number of times that the backoff doubles while no daemon has addresses to spare."""
HOME_DOUBLINGS_MAX = 8
"""
The maximum number of times that the backoff doubles for a home range.

This limit is higher, because other nodes may keep using addresses in the range for a long time.
"""


def refill_below(local: LocalState, pool_slice: PoolSlice) -> int:
    """Returns the number of free addresses below which a pool slice is refilled, or 0 if it never is."""
    pool_space = local.pools.spaces[pool_slice]
    # Reserved addresses are requested individually. In a sequential pool, other daemons should use their
    # lower addresses first. With `per_node`, a node gets a single block and nothing more.
    if pool_slice.reserved or pool_space.sequential or local.pools[pool_slice.pool].per_node:
        return 0
    return local.settings.watermark(pool_space.owned, pool_space.size)


class Refiller:
    """Builds the refill queries, which `Searches` then sends to other daemons."""

    def __init__(
        self,
        membership: MembershipView,
        rng: Random,
        local: LocalState,
        home_ranges: HomeRanges,
        headroom: Headroom,
        leaver: Leaver,
    ) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self._home_ranges = home_ranges
        self._headroom = headroom
        self._leaver = leaver
        self._boot_reserve = BootReserve(local, home_ranges, headroom)
        self._headroom_turns: dict[PoolSlice, float] = {}
        """For each slice that lacks headroom, the time from which this daemon gathers it."""
        self._wanted_ranges = False
        """The value of `Leaver.wants_ranges` at the last call of `take_slices`."""
        self._stagger_ends_at: float | None = None
        """The end of the last time window assigned to a first refill, or None if no pool has changed yet."""

    def start_staggering(self, now: float) -> None:
        """Enables staggering. Call it when a pool changes, because all members then refill at once."""
        self._stagger_ends_at = now if self._stagger_ends_at is None else self._stagger_ends_at

    def start_time(self, query: SpaceQuery, now: float) -> float:
        """
        Returns when a new refill should start, in seconds on the monotonic clock.

        Most refills start immediately. The exception is the first refill of a slice after the pools have
        changed, when this daemon owns nothing in the slice yet. That refill starts at a random time within a
        window whose length grows with the cluster. If several slices need a first refill, each gets its own
        window, and the windows follow one another. Requests for home ranges are never delayed.

        Gathering headroom also starts at a random time, but then continues without further delays.
        """
        members, turns = 1 + self._membership.alive_count, self._headroom_turns
        window_s = self._local.settings.turns_s(members)
        if query.is_for_headroom:
            window_s = min(window_s, self._local.settings.headroom_turn_s * members * (1 + len(turns)))
            return turns.setdefault(query.pool_slice, now + window_s * self._rng.random())
        if self._stagger_ends_at is None or query.within or self._local.pools.spaces[query.pool_slice].owned:
            return now
        self._stagger_ends_at = max(self._stagger_ends_at, now) + window_s
        return self._stagger_ends_at - window_s * self._rng.random()

    def take_slices(self, now: float) -> list[PoolSlice]:
        """
        Removes and returns the slices that are queued for a refill check. Some may no longer exist.

        It first completes their boot reserves from the addresses that this daemon has.
        """
        pools = self._local.pools
        self._headroom.follow_members(now)
        self._boot_reserve.follow_members()
        if self._wanted_ranges != self._leaver.wants_ranges:
            self._wanted_ranges = self._leaver.wants_ranges
            pools.review_all()
        slices, pools.to_review = [*pools.to_review], {}
        for pool_slice in slices if self._wanted_ranges else ():
            self._boot_reserve.fill(pool_slice)
        return slices

    def queries(self, pool_slice: PoolSlice) -> list[SpaceQuery]:
        """Returns a slice's refill queries: one if it needs any addresses, and one for its home ranges."""
        # Reserved addresses are requested individually.
        if pool_slice.reserved or not self._leaver.wants_ranges or pool_slice not in self._local.pools.spaces:
            self._headroom_turns.pop(pool_slice, None)
            return []
        queries = []
        if self._is_low(pool_slice):
            queries.append(SpaceQuery(pool_slice, (), 1))
        elif self._headroom.is_lacking(pool_slice):
            queries.append(SpaceQuery(pool_slice, (), 1, is_for_headroom=True))
        else:
            self._headroom_turns.pop(pool_slice, None)
        home = self._home_ranges.of(pool_slice)
        return [*queries, SpaceQuery(pool_slice, home, 1)] if home else queries

    def _is_low(self, pool_slice: PoolSlice) -> bool:
        """Returns whether a pool slice is low enough on free addresses to need a refill."""
        pool_space = self._local.pools.spaces[pool_slice]
        if pool_space.has_donated and pool_space.space.free_count:
            return False
        if pool_space.space.free_count >= refill_below(self._local, pool_slice):
            return False
        # Leave the pools of other nodes alone, because those nodes would take the addresses back.
        is_dedicated = self._home_ranges.is_for_other_node(pool_slice.pool)
        return not is_dedicated and not self._headroom.is_for_other_nodes(pool_slice)
