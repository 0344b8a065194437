"""
Chooses the addresses of a daemon's boot reserve (see `state/last_resort.py`).

Every older copy of the disk relies on the reserve that it lists, so the reserve never moves. It only grows,
from addresses that the daemon owns already. `Supply` adds the address of each new container. This module adds
those of older containers and, in a large pod pool, the addresses that containers get next, so that the
reserve costs no routes.
"""

from __future__ import annotations

from collections.abc import Sequence

from ring.address import Range, meeting, subtract, union
from weaveipam.core.protocol.keys import DOCKER
from weaveipam.core.protocol.records import LastResortRange
from weaveipam.core.state.home_ranges import HomeRanges
from weaveipam.core.state.last_resort import RESERVE_MAX, may_have_reserve
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.headroom import EVEN_SHARE_MIN, Headroom

FULL_SHARE_MIN = 192
"""The least even share for a full reserve. Below it, a third at most, since reserves fragment a full pool."""
TOLERANCE = 1 / 8
"""The part of a reserve that may be missing, so that a gateway or a small quarantine adds no CIDR."""


class BootReserve:
    """Fills this daemon's boot reserve in each pool that serves its containers."""

    def __init__(self, local: LocalState, home_ranges: HomeRanges, headroom: Headroom) -> None:
        self._local = local
        self._home_ranges = home_ranges
        self._headroom = headroom
        self._owned: dict[PoolSlice, int] = {}
        """How many addresses this daemon owned in each slice when it last looked for containers there."""

    def follow_members(self) -> None:
        """Decides whether the reserves grow. A single member needs none, because it trusts its disk."""
        local = self._local
        is_growing = bool(local.settings.boot) and local.readiness.trusts_disk and self._headroom.members > 1
        if is_growing and not local.last_resort.is_growing:
            self._owned.clear()
            local.pools.review_all()
        local.last_resort.is_growing = is_growing

    def fill(self, pool_slice: PoolSlice) -> None:
        """Completes the reserve of a slice, which may no longer exist."""
        local = self._local
        if pool_slice not in local.pools.spaces:
            self._owned.pop(pool_slice, None)
        elif local.last_resort.is_growing and may_have_reserve(local.pools, pool_slice):
            self._add_containers(pool_slice)
            self._add_unused(pool_slice)

    def _add_containers(self, pool_slice: PoolSlice) -> None:
        """Adds the addresses of containers that started before the reserve grew, or with another identity."""
        local, owned = self._local, self._local.pools.spaces[pool_slice].owned
        before, self._owned[pool_slice] = self._owned.get(pool_slice), owned
        reserve = local.last_resort.of(local.pools, pool_slice).reserve
        is_short = sum(it.size for it in reserve) < local.pools.spaces[pool_slice].used
        if before is None or (before != owned and is_short):
            for addresses in subtract(self._containers(pool_slice), reserve):
                local.last_resort.keep(pool_slice.ring, addresses, is_static=False)

    def _add_unused(self, pool_slice: PoolSlice) -> None:
        """Adds unused addresses, so that even a node that has run few containers can fill up."""
        missing, tolerated = self._shortfall(pool_slice)
        if missing <= tolerated:
            return
        local, pool_space = self._local, self._local.pools.spaces[pool_slice]
        last_resort = local.last_resort.of(local.pools, pool_slice)
        if not (last_resort.reserve or self._headroom.is_default(pool_slice)):
            return
        unused = (*pool_space.space.free_ranges(), *pool_space.space.cooling_ranges())
        containers = self._containers(pool_slice)
        eligible = subtract((*unused, *containers), last_resort.both)  # containers would leave gaps
        if pool_space.reserve_given_up and sum(addresses.size for addresses in eligible) < 2 * missing:
            return  # other clients would only take the addresses back
        pool_space.reserve_given_up = 0
        for span in self._spans(pool_slice):
            # Stop only between spans, because peers would take the rest of a span, and so split its CIDR.
            if missing <= tolerated:
                return
            run = local.rings[pool_slice.ring].at(span.start)
            # In its share of a new pool, a daemon leaves the lowest addresses to whichever clients come.
            from_top = not containers and run is not None and run.token.epoch == 0
            for part in sorted(meeting(eligible, span), reverse=from_top):
                if size := min(part.size, missing):
                    start = part.stop - size if from_top else part.start
                    local.last_resort.add(LastResortRange(pool_slice.ring, Range(start, start + size)))
                    missing -= size

    def _shortfall(self, pool_slice: PoolSlice) -> tuple[int, int]:
        """Returns how many addresses the reserve of a slice lacks, and how many it may lack."""
        local, share = self._local, self._headroom.even_share(pool_slice)
        pool, pool_space = local.pools[pool_slice.pool], local.pools.spaces[pool_slice]
        has_own_order = pool.per_node or pool.kind or pool.is_derived or pool_space.sequential
        if has_own_order or pool_slice.reserved or pool_space.size < RESERVE_MAX or share < EVEN_SHARE_MIN:
            return 0, 0
        size = RESERVE_MAX if share >= FULL_SHARE_MIN else 1 << int(share / 3).bit_length() - 1
        reserve = local.last_resort.of(local.pools, pool_slice).reserve
        present = sum(part.size for span in self._spans(pool_slice) for part in meeting(reserve, span))
        return size - present, int(size * TOLERANCE)

    def _spans(self, pool_slice: PoolSlice) -> Sequence[Range]:
        """Returns the ranges from which this node's containers get addresses, in the order of their use."""
        return self._home_ranges.of(pool_slice) or self._local.pools.spaces[pool_slice].preferred()

    def _containers(self, pool_slice: PoolSlice) -> tuple[Range, ...]:
        """Returns the addresses that this daemon owns in a slice, and that host-bound clients use."""
        local, ring = self._local, pool_slice.ring
        if not local.pools.spaces[pool_slice].used:
            return ()
        pods = filter(None, (local.allocations.get(*key) for key in local.allocations.boots))
        return union(
            part
            for allocation in (*pods, *local.allocations.starting_with(ring.network, DOCKER))
            if not (allocation.durable or allocation.name)
            for other_ring, addresses in allocation.ranges
            if other_ring == ring
            for piece in local.pools.spaces[pool_slice].assignable_within(addresses)
            for part in local.usable_parts(ring, piece)
        )
