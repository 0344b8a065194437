"""
Chooses the ranges and names that a cordoned daemon gives away, and their receivers.

It keeps what this host needs if it stays after all: allocations, durable ones too, whose clients ask only
here; and its blocks in pools with `per_node`, as the host's bridge has an address there.
"""

from __future__ import annotations

from collections.abc import Sequence

from ring.address import Range, subtract, union
from ring.changes import new_owners
from ring.ring import Peer, Ring
from weaveipam.core.protocol.values import Allocation, RingId, by_ring
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import can_move
from weaveipam.core.transfer.defragment import own_blocks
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
        lease
        for lease in local.leases
        if lease.waits and can_move(local, lease)
        if not any(local.loans.meeting(ring, addresses) for ring, addresses in lease.ranges)
    ]


def spare_ranges(local: LocalState) -> dict[RingId, list[Range]]:
    """The ranges to give away, in which nothing is in use; sorted. Rings without any are left out."""
    taken = local.leases.taken()
    spare: dict[RingId, list[Range]] = {}
    for ring, ranges in by_ring(transferable(local)).items():
        kept = union((*taken.get(ring, ()), *local.loans.ranges(ring), *_blocks(local, ring)))
        if found := _with_few_fragments(local.rings[ring], local.me, subtract(ranges, kept)):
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


def _with_few_fragments(ring: Ring, me: Peer, unused: Sequence[Range]) -> list[Range]:
    """The unused ranges, but only a few of the small ones between addresses that stay here."""

    def divides(addresses: Range) -> bool:
        beside = (ring.at(addresses.start - 1), ring.at(addresses.stop))
        return all(run is not None and run.owner == me for run in beside)

    fragments = len(ring.ranges_of(me))
    gaps = sorted(filter(divides, unused), key=lambda addresses: -addresses.size)
    kept = {gap for gap in gaps[max(0, FRAGMENTS_MAX - fragments) :] if gap.size < LARGE}
    return [addresses for addresses in unused if addresses not in kept]
