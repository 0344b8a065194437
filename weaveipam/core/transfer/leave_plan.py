"""
Chooses which members receive the ranges of a leaving daemon.

`ring.changes.new_owners` picks the receivers just as it does for a removed member: a small range goes to the
owner of the closest range, and a large range is divided.

A grant must contain whole allocations. So all ranges that contain allocations with several addresses go to a
single member in a single grant. Other ranges with many allocations are transferred in several grants.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from ring.address import Range, meeting, subtract, union
from ring.changes import new_owners
from ring.ring import Peer
from weaveipam.core.protocol.values import RingId, by_ring
from weaveipam.core.state.allocation_table import ranges_in_ring
from weaveipam.core.state.local_state import LocalState


class RangeBundle(NamedTuple):
    """The ranges that one member receives in one grant."""

    receiver: Peer
    parts: tuple[tuple[RingId, Range], ...]
    """The ranges with their rings, sorted."""


def transferable(local: LocalState) -> list[tuple[RingId, Range]]:
    """
    Returns the sorted ranges that this daemon owns and can transfer now.

    The following ranges are excluded:

    - ranges whose own transfer to this daemon is not complete;
    - ranges that a pending decision may remove from their pool;
    - ranges with addresses that are unaccounted for: neither free, in cooldown, nor in use on any daemon.
    """
    ranges: list[tuple[RingId, Range]] = []
    for ring in local.pools.rings():
        runs = tuple(local.rings[ring].owned_by(local.me))
        pinned = union((*local.awaited(runs), *local.cooldowns.withheld(ring)))
        ranges += [
            (ring, addresses)
            for addresses in subtract((run.range for run in runs), pinned)
            if _is_accounted_for(local, ring, addresses)
        ]
    return ranges


def plan(local: LocalState, receivers: Sequence[Peer], limit: int) -> list[RangeBundle]:
    """
    Plans the next grants of this daemon's leave.

    Args:
        local: This daemon's state.
        receivers: The members that accept ranges.
        limit: The maximum number of grants to return.
    """
    if not receivers:
        return []
    owners = {ring: new_owners(local.rings[ring], [local.me], receivers) for ring in local.pools.rings()}
    bundles: list[RangeBundle] = []
    inseparable: list[RangeBundle] = []
    for ring, addresses in transferable(local):
        parts = [
            RangeBundle(receiver, ((ring, overlap),))
            for part, receiver in owners[ring]
            if (overlap := part.meet(addresses))
        ]
        undivided = RangeBundle(parts[0].receiver, ((ring, addresses),))
        if _has_multi_address_allocation(local, ring, addresses):
            inseparable.append(undivided)
        elif local.allocations.has_block_in(ring, addresses):
            # Dividing the range could split an allocated block.
            bundles.append(undivided)
        else:
            bundles += parts
    if inseparable and _contain_whole_allocations(local, inseparable):
        bundles.insert(
            0,
            RangeBundle(
                inseparable[0].receiver, tuple(part for bundle in inseparable for part in bundle.parts)
            ),
        )
    return bundles[:limit]


def next_batch(local: LocalState, bundles: Sequence[RangeBundle], count_max: int) -> list[RangeBundle]:
    """
    Returns the beginning of a plan that has at most `count_max` allocations, which bounds the memory in use.

    The last bundle may be shortened. It stays whole, and can exceed the limit, if an allocation in it has
    several addresses.
    """
    batch: list[RangeBundle] = []
    room = count_max
    for bundle in bundles:
        count = sum(count_within(local, *part) for part in bundle.parts)
        (ring, addresses), *others = bundle.parts
        if count > room and not others and not _has_multi_address_allocation(local, ring, addresses):
            head = local.allocations.head(ring, addresses, room)
            return [*batch, RangeBundle(bundle.receiver, ((ring, head),))]
        batch.append(bundle)
        room -= count
        if room <= 0:
            break
    return batch


def count_within(local: LocalState, ring: RingId, addresses: Range) -> int:
    """Returns the number of allocations in a range of a plan."""
    table = local.allocations
    if table.multi_address_count:
        return len(table.within(ring, addresses))
    return table.count_starting_in(ring, addresses)


def _has_multi_address_allocation(local: LocalState, ring: RingId, addresses: Range) -> bool:
    table = local.allocations
    candidates = table.within(ring, addresses) if table.multi_address_count else ()
    return any(len(allocation.addresses) > 1 for allocation in candidates)


def _contain_whole_allocations(local: LocalState, bundles: Sequence[RangeBundle]) -> bool:
    """Returns whether the bundles contain every address of every allocation that has several addresses."""
    ranges = by_ring(part for bundle in bundles for part in bundle.parts)
    return all(
        meeting(ranges.get(ring, ()), addresses) == (addresses,)
        for allocation in local.allocations
        if len(allocation.addresses) > 1
        for ring, addresses in allocation.ranges
    )


def _is_accounted_for(local: LocalState, ring: RingId, addresses: Range) -> bool:
    """Returns whether every assignable address of a range is free, cooling, lent, or allocated here."""
    table = local.allocations
    at_ends = filter(None, (table.at(ring, addresses.start), table.at(ring, addresses.stop - 1)))
    if any(part.meet(addresses) and not addresses.covers(part) for part in ranges_in_ring(ring, at_ends)):
        return False  # an allocated block reaches beyond the range
    used = union((*table.allocated_ranges_in(ring, addresses), *meeting(local.loans.ranges(ring), addresses)))
    accounted = sum(part.size for part in used)
    assignable = 0
    for pool_space, piece in local.pools.spaces_in(ring, addresses):
        accounted += pool_space.space.free_within(piece)
        accounted += sum(addresses.size for addresses in pool_space.space.cooling_within(piece))
        assignable += piece.size
    return accounted == assignable
