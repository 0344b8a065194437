"""
Chooses the ranges and names that a cordoned daemon gives away, and their receivers.

It keeps what this host needs if it stays after all: allocations, durable ones too, whose clients ask only
here; its blocks in pools with `per_node`, as the host's bridge has an address there; and a reserve.
"""

from __future__ import annotations

from collections.abc import Sequence

from ring.address import Range, meeting, subtract, union
from ring.changes import new_owners
from ring.ring import Peer, Ring
from ring.space import largest_block
from weaveipam.core.protocol.values import NAMES, Allocation, RingId, by_ring
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import can_move
from weaveipam.core.transfer.defragment import own_blocks
from weaveipam.core.transfer.grant_selection import SHARE_MIN
from weaveipam.core.transfer.leave_plan import RangeBundle, transferable

FRAGMENTS_MAX = 16
"""
A daemon that owns so many ranges in a ring divides none of them for a small grant.

Otherwise the gaps between the pods of a node that is not drained yet would each become a range of the ring.
"""
LARGE = 64
"""Addresses of a range that is worth another border in the ring."""


def idle_names(local: LocalState) -> list[Allocation]:
    """The allocations of sticky names that no pod uses, and that can be transferred now."""
    return [
        allocation
        for allocation in local.allocations
        if allocation.waits and can_move(local, allocation)
        if not any(local.loans.meeting(ring, addresses) for ring, addresses in allocation.ranges)
    ]


def spare_ranges(local: LocalState) -> dict[RingId, list[Range]]:
    """The ranges to give away, in which nothing is in use; sorted. Rings without any are left out."""
    taken = local.allocations.taken()
    spare: dict[RingId, list[Range]] = {}
    for ring, ranges in by_ring(transferable(local)).items():
        kept = union((*taken.get(ring, ()), *local.loans.ranges(ring), *_blocks(local, ring)))
        unused = subtract(ranges, kept)
        if local.cordons.may_stay:
            unused = subtract(unused, _reserve(local, ring, unused))
        if found := _with_few_fragments(local.rings[ring], local.me, unused):
            spare[ring] = found
    return spare


def bundles(local: LocalState, receivers: Sequence[Peer]) -> list[RangeBundle]:
    """The spare ranges, divided as those of a daemon that leaves: one grant for each receiver and ring."""
    found: list[RangeBundle] = []
    for ring, ranges in spare_ranges(local).items():
        owners = local.rings[ring]
        others = (run for run in owners if run.owner != local.me)
        view = Ring.of((*others, *(run for addresses in ranges for run in owners.within(addresses))))
        parts: dict[Peer, list[tuple[RingId, Range]]] = {}
        for addresses, receiver in new_owners(view, [local.me], receivers):
            parts.setdefault(receiver, []).append((ring, addresses))
        found += [RangeBundle(receiver, tuple(given)) for receiver, given in parts.items()]
    return found


def ring_neighbours(local: LocalState) -> set[Peer]:
    """The members that own a range beside one of this daemon."""
    beside = (
        local.rings[ring].at(at) for ring, run in local.rings.owned() for at in (run.start - 1, run.stop)
    )
    return {run.owner for run in beside if run is not None} - {local.me}


def _blocks(local: LocalState, ring: RingId) -> list[Range]:
    """The blocks that this node has or collects."""
    spaces = (space for pool_slice, space in local.pools.spaces.items() if pool_slice.ring == ring)
    return [*own_blocks(local, ring), *(space.collecting for space in spaces if space.collecting)]


def _reserve(local: LocalState, ring: RingId, unused: Sequence[Range]) -> list[Range]:
    """
    The unused addresses to keep, from the largest blocks.

    In each pool it is enough for the pods of one node, but at most half of an equal share for each owner.
    """
    reserve: list[Range] = []
    for pool_slice, pool_space in local.pools.spaces.items():
        if pool_slice.ring != ring or pool_slice.reserved or local.pools[pool_slice.pool].per_node:
            continue
        wanted = min(SHARE_MIN, pool_space.size // (2 * len(local.rings.owners)))
        wanted += -wanted % (pool_space.block or 1)
        left = [
            both
            for part in unused
            for both in meeting(pool_space.assignable, part)
            if both.start not in NAMES
        ]
        while wanted > 0 and left:
            block = max(map(largest_block, left), key=lambda addresses: addresses.size)
            reserve.append(Range(block.start, block.start + min(wanted, block.size)))
            wanted -= block.size
            left = list(subtract(left, [block]))
    return sorted(reserve)


def _with_few_fragments(ring: Ring, me: Peer, unused: Sequence[Range]) -> list[Range]:
    """The unused ranges, but only a few of the small ones between addresses that stay here."""

    def divides(addresses: Range) -> bool:
        beside = (ring.at(addresses.start - 1), ring.at(addresses.stop))
        return all(run is not None and run.owner == me for run in beside)

    fragments = len(ring.ranges_of(me))
    gaps = sorted(filter(divides, unused), key=lambda addresses: -addresses.size)
    kept = {gap for gap in gaps[max(0, FRAGMENTS_MAX - fragments) :] if gap.size < LARGE}
    return [addresses for addresses in unused if addresses not in kept]
