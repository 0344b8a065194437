"""
Defragments the ring: an idle daemon grants small, isolated free ranges to the owners of adjacent ranges.

Addresses are transferred in small pieces, so the ring becomes fragmented over time. An *island* is a
completely unused range of one owner that borders on ranges of other owners. Each owner keeps its
`ISLANDS_KEPT` largest islands in a pool, so that it never gives up its last free address. It grants each
other island as a whole to a reachable owner of an adjacent range.

The process terminates, because each grant removes at least one boundary between owners, unless the receiver
transfers its adjacent range at the same moment. That is rare, because the timing is random. In an idle
cluster, new boundaries appear only when a daemon prefetches addresses, and a daemon that has granted islands
does not prefetch until it has used some of its remaining addresses.

Some fragmentation remains, because a daemon also keeps:

- ranges with addresses in use;
- its *home ranges*, which only its own node is likely to use, and its blocks in `per_node` pools;
- islands whose adjacent owners are unreachable or cordoned.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Sequence
from heapq import nlargest
from random import Random
from typing import NamedTuple

from ring.address import Range, meeting, union
from ring.ring import Peer, Ring, Run
from weaveipam.core.protocol.values import Pool, RingId
from weaveipam.core.state.home_ranges import HomeRanges, selects_node
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.node_blocks import block_of, block_size, ranges_of
from weaveipam.core.state.settings import AllocationSettings

ISLANDS_KEPT = 2
"""How many islands an owner keeps in each pool. With more, the ring would have too many ranges."""
GRANTS_MAX = 16
"""The most islands to grant at a time, which limits the damage if a receiver turns out to be unreachable."""
ISLANDS_FOUND_MAX = 256
"""
The number of spare islands in one pool at which the scan of a ring stops.

The removal of a member can leave one island for each sticky name, so there may be very many.
"""
POSTPONED_PAUSES_MAX = 10
"""The longest time for which allocations can postpone a scan, as a multiple of the usual pause."""
SLICES_PER_PAUSE = 500
"""The number of pool slices above which the pause grows proportionally, because a scan visits every slice."""


class DefragmentTimer:
    """Schedules the scan for islands: after a pause without allocations, or after a maximum delay."""

    def __init__(self, settings: AllocationSettings, rng: Random, slices: Callable[[], int] = int) -> None:
        """Creates a stopped timer. `slices` is a function that returns the current number of pool slices."""
        self._settings = settings
        self._slices = slices
        self._rng = rng
        self.wake_at = math.inf
        """
        When the scan is due, in seconds on the monotonic clock, or `math.inf` if there is nothing to grant.
        """
        self._first_scheduled_at = -math.inf
        """When the pending scan was first scheduled, before any postponement."""
        self.starts = 0
        """How often `start` has been called. It changes whenever there may be new free addresses."""

    def start(self, now: float) -> None:
        """Schedules a scan unless one is already scheduled. Call it whenever there may be new islands."""
        self.starts += 1
        if self.wake_at == math.inf:
            self.restart(now)

    def postpone(self, now: float) -> None:
        """Delays a scheduled scan. Call it after an allocation, because more addresses may be needed soon."""
        if self.wake_at < math.inf:
            self.wake_at = min(
                self._random_time(now), self._first_scheduled_at + POSTPONED_PAUSES_MAX * self._pause_s()
            )

    def restart(self, now: float) -> None:
        """Schedules the next scan after a pause."""
        self._first_scheduled_at = now
        self.wake_at = self._random_time(now)

    def stop(self) -> None:
        """Cancels the scheduled scan, because there is nothing to grant until the next `start`."""
        self.wake_at = math.inf

    def _random_time(self, now: float) -> float:
        """Returns a random time one to two pauses from now, so that owners do not scan simultaneously."""
        return now + self._pause_s() * (1 + self._rng.random())

    def _pause_s(self) -> float:
        return self._settings.defragment_pause_s * max(1.0, self._slices() / SLICES_PER_PAUSE)


class Island(NamedTuple):
    """A free range that its owner can grant to the owner of an adjacent range."""

    ring: RingId
    addresses: Range
    receiver: Peer | None
    """The member that should receive the island, or None if no adjacent owner is reachable."""


def islands(local: LocalState, reachable: Container[Peer], home_ranges: HomeRanges) -> list[Island]:
    """
    Returns the islands that this daemon can grant, with their receivers.

    The result may be incomplete, because the scan of a ring stops early; see `ISLANDS_FOUND_MAX`.

    Args:
        local: This daemon's state.
        reachable: The other reachable members that may receive addresses.
        home_ranges: This node's home ranges, which it keeps.

    Cost: O(n log n) in the runs of the rings and the ranges of the pool slices.
    """
    spare_islands: list[Island] = []
    for ring in local.pools.rings():
        runs = local.rings[ring]
        own_ranges = runs.ranges_of(local.me)
        if not any(adjacent_runs(addresses, runs) for addresses in own_ranges):
            continue
        # The scan may stop early, so start with the ranges that have a receiver.
        if len(own_ranges) > ISLANDS_FOUND_MAX:
            own_ranges = _reachable_first(own_ranges, runs, reachable)
        unused, by_pool = _find_unused(local, ring, own_ranges, home_ranges)
        largest_islands = {
            island
            for pool, sizes in by_pool.items()
            for *_, island in nlargest(_islands_to_keep(local, local.pools[pool]), sizes)
        }
        spare_islands += [
            Island(ring, island, _receiver_of(island, runs, reachable))
            for island in unused
            if island not in largest_islands and adjacent_runs(island, runs)
        ]
    return spare_islands


def _reachable_first(
    own_ranges: Sequence[Range], ring: Ring, reachable: Container[Peer]
) -> tuple[Range, ...]:
    """Sorts the ranges that border on a reachable member's run to the front."""
    edges = {edge for run in ring if run.owner in reachable for edge in (run.start, run.stop)}
    return tuple(sorted(own_ranges, key=lambda part: part.start not in edges and part.stop not in edges))


def _find_unused(
    local: LocalState, ring: RingId, own_ranges: Sequence[Range], home_ranges: HomeRanges
) -> tuple[list[Range], dict[str, list[tuple[int, int, Range]]]]:
    """
    Finds the ranges in `own_ranges` that are unused, and overlap neither a home range nor this node's blocks.

    Returns:
        The ranges, and the same ranges by pool. Each entry of the latter is a tuple that sorts by size: the
            range's free addresses in that pool, its total size, and the range itself.
    """
    pinned = union((*home_ranges.inside(ring, own_ranges), *own_blocks(local, ring)))
    unused: list[Range] = []
    by_pool: defaultdict[str, list[tuple[int, int, Range]]] = defaultdict(list)
    for addresses in own_ranges:
        free = None if meeting(pinned, addresses) else _free_sizes(local, ring, addresses)
        if free is None:
            continue
        unused.append(addresses)
        for pool, size in free.items():
            by_pool[pool].append((size, addresses.size, addresses))
        crowded = (pool for pool in free if len(by_pool[pool]) > ISLANDS_FOUND_MAX)
        if any(
            len(by_pool[pool]) > ISLANDS_FOUND_MAX + _islands_to_keep(local, local.pools[pool])
            for pool in crowded
        ):
            break
    return unused, by_pool


def _islands_to_keep(local: LocalState, pool: Pool) -> int:
    """
    Returns how many islands of a pool to keep.

    In a `per_node` pool, this node's block counts as one island. A node that such a pool does not select
    keeps none, because it never allocates there.

    In a pool with `manual` set, the limit applies once for each of the pool's ranges, so that no range
    depends on a single member.
    """
    if not pool.per_node:
        return ISLANDS_KEPT * (len(pool.ranges) if pool.manual else 1)
    return ISLANDS_KEPT - 1 if selects_node(pool.node_selector, local.node_labels) else 0


def own_blocks(local: LocalState, ring: RingId) -> list[Range]:
    """Returns this node's blocks in those `per_node` pools of a ring that select it."""
    blocks = [
        block_of(local.me, local.rings[ring], ranges_of(pool, ring.family), size)
        for pool in map(local.pools.__getitem__, sorted(local.pools.per_node_pools))
        if pool.network == ring.network and (size := block_size(pool, ring.family))
        if selects_node(pool.node_selector, local.node_labels)
    ]
    return [block for block in blocks if block is not None]


def _free_sizes(local: LocalState, ring: RingId, addresses: Range) -> Counter[str] | None:
    """Counts a range's free, unreserved addresses by pool. Returns None if any address is not free."""
    free: Counter[str] = Counter()
    for pool_slice, piece in local.pools.areas_in(ring, addresses):
        if local.pools.spaces[pool_slice].space.free_within(piece) != piece.size:
            return None
        free[pool_slice.pool] += 0 if pool_slice.reserved else piece.size
    return free


def adjacent_runs(island: Range, ring: Ring) -> list[Run]:
    """Returns the runs directly before and after an island."""
    adjacent = (ring.at(island.start - 1), ring.at(island.stop))
    return [run for run in adjacent if run is not None]


def _receiver_of(island: Range, ring: Ring, reachable: Container[Peer]) -> Peer | None:
    """Returns the reachable owner of the larger adjacent run, which can merge both ranges, or None."""
    runs = [(run.size, run.owner) for run in adjacent_runs(island, ring) if run.owner in reachable]
    return max(runs)[1] if runs else None
