"""
Selects the ranges and sticky names that a cordoned daemon hands over, and the receivers of the ranges.

A cordoned host may disappear soon, so its daemon transfers its unused addresses to other members (see
`cordon`). It keeps what the host needs if it stays after all:

- its allocations, including durable ones, because their clients ask only this daemon;
- its blocks in `per_node` pools, because the host's bridge has an address in them;
- a reserve of free addresses, until the host's termination is announced.
"""

from __future__ import annotations

from collections.abc import Sequence

from ring.address import Range, meeting, subtract, union
from ring.changes import new_owners
from ring.ring import Peer, Ring
from ring.space import largest_block
from weaveipam.core.protocol.values import NAMES, Allocation, RingId, by_ring
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import can_transfer_allocation
from weaveipam.core.transfer.headroom import HEADROOM
from weaveipam.core.transfer.islands import own_blocks
from weaveipam.core.transfer.leave_plan import RangeBundle, transferable

FRAGMENTS_MAX = 16
"""
How many separate ranges a daemon may own in a ring before it stops handing over small gaps.

Without this limit, every gap between the pods of a node that is not drained yet would become a separate range
in the ring.
"""
LARGE_GAP_SIZE = 64
"""The number of addresses from which a range is handed over even if that fragments the ring further."""


def idle_names(local: LocalState) -> list[Allocation]:
    """Returns the allocations of sticky names that no pod uses, and that can be transferred now."""
    return [
        allocation
        for allocation in local.allocations
        if allocation.is_idle and can_transfer_allocation(local, allocation)
        if not any(local.loans.meeting(ring, addresses) for ring, addresses in allocation.ranges)
    ]


def spare_ranges(local: LocalState) -> dict[RingId, list[Range]]:
    """Returns the sorted, unused ranges to hand over, by ring. Rings without any are omitted."""
    allocated = local.allocations.allocated_ranges()
    spare: dict[RingId, list[Range]] = {}
    for ring, ranges in by_ring(transferable(local)).items():
        needed_ranges = union((*allocated.get(ring, ()), *local.loans.ranges(ring), *_blocks(local, ring)))
        unused = subtract(ranges, needed_ranges)
        if local.cordons.may_stay:
            unused = subtract(unused, _choose_reserve(local, ring, unused))
        if ring_spare := _limit_fragmentation(local.rings[ring], local.me, unused):
            spare[ring] = ring_spare
    return spare


def bundles(local: LocalState, receivers: Sequence[Peer]) -> list[RangeBundle]:
    """Divides the spare ranges among the receivers, and returns one grant's worth per receiver and ring."""
    all_bundles: list[RangeBundle] = []
    for ring, ranges in spare_ranges(local).items():
        owners = local.rings[ring]
        others = (run for run in owners if run.owner != local.me)
        # Hide the ranges that this daemon keeps, because `new_owners` would reassign them too.
        view = Ring.of((*others, *(run for addresses in ranges for run in owners.within(addresses))))
        parts: dict[Peer, list[tuple[RingId, Range]]] = {}
        for addresses, receiver in new_owners(view, [local.me], receivers):
            parts.setdefault(receiver, []).append((ring, addresses))
        all_bundles += [RangeBundle(receiver, tuple(granted)) for receiver, granted in parts.items()]
    return all_bundles


def ring_neighbours(local: LocalState) -> set[Peer]:
    """Returns the members that own a range adjacent to one of this daemon's ranges."""
    adjacent = (
        local.rings[ring].at(at) for ring, run in local.rings.owned() for at in (run.start - 1, run.stop)
    )
    return {run.owner for run in adjacent if run is not None} - {local.me}


def _blocks(local: LocalState, ring: RingId) -> list[Range]:
    """Returns the blocks that this node has or is collecting."""
    spaces = (space for pool_slice, space in local.pools.spaces.items() if pool_slice.ring == ring)
    return [*own_blocks(local, ring), *(space.collecting for space in spaces if space.collecting)]


def _choose_reserve(local: LocalState, ring: RingId, unused: Sequence[Range]) -> list[Range]:
    """
    Returns the unused addresses to keep in reserve, taken from the largest aligned blocks.

    In each pool the reserve is enough for one node's pods, but at most half of an equal share per owner.
    """
    reserve: list[Range] = []
    for pool_slice, pool_space in local.pools.spaces.items():
        if pool_slice.ring != ring or pool_slice.reserved or local.pools[pool_slice.pool].per_node:
            continue
        missing_count = min(HEADROOM, pool_space.size // (2 * len(local.rings.owners)))
        # Round up to whole blocks.
        missing_count += -missing_count % (pool_space.block or 1)
        remaining = [
            overlap
            for part in unused
            for overlap in meeting(pool_space.assignable, part)
            if overlap.start not in NAMES
        ]
        while missing_count > 0 and remaining:
            block = max(map(largest_block, remaining), key=lambda addresses: addresses.size)
            reserve.append(Range(block.start, block.start + min(missing_count, block.size)))
            missing_count -= block.size
            remaining = list(subtract(remaining, [block]))
    return sorted(reserve)


def _limit_fragmentation(ring: Ring, me: Peer, unused: Sequence[Range]) -> list[Range]:
    """Returns `unused` without the small gaps whose transfer would fragment the ring too much."""

    def splits_own_range(addresses: Range) -> bool:
        adjacent = (ring.at(addresses.start - 1), ring.at(addresses.stop))
        return all(run is not None and run.owner == me for run in adjacent)

    # Transferring a gap between two of this daemon's ranges splits a range. Allow that for the largest gaps
    # until there are `FRAGMENTS_MAX` ranges, and beyond that only for large gaps.
    fragments = len(ring.ranges_of(me))
    gaps = sorted(filter(splits_own_range, unused), key=lambda addresses: -addresses.size)
    small_gaps = {gap for gap in gaps[max(0, FRAGMENTS_MAX - fragments) :] if gap.size < LARGE_GAP_SIZE}
    return [addresses for addresses in unused if addresses not in small_gaps]
