"""
Decides which addresses a pool holds during a restore, and afterwards. No I/O.

Every daemon stores the hold, so it is kept short by including the gaps between nearby addresses. Such a gap
always lies between two addresses of the backup. A repeated restore recognizes it by that, so an interrupted
restore needs no other state.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from ring.address import Family, Range, meeting, subtract, union
from weaveipam.cli.records.prefetch import DENSITY_MIN
from weaveipam.config.pool_holds import join_ranges, ranges_per_part
from weaveipam.core.protocol.holds import held_in
from weaveipam.core.protocol.values import Pool, RingId, by_ring
from weaveipam.integrations.migration.allocation_records import AllocationRecord

GAP_MAX = round(1 / DENSITY_MIN)
"""Gaps of up to this many addresses are held too, so that daemons can transfer whole blocks."""


class Addresses:
    """A set of addresses of any networks."""

    def __init__(self, ranges: Iterable[tuple[RingId, Range]] = ()) -> None:
        self._by_ring = {ring: union(parts) for ring, parts in by_ring(ranges).items()}

    @classmethod
    def of(cls, records: Iterable[AllocationRecord]) -> Addresses:
        """The addresses of some allocations."""
        return cls((RingId(it.network, each.family), each.range) for it in records for each in it.addresses)

    def within(self, network: str, family: Family, addresses: Range) -> tuple[Range, ...]:
        """The parts that are inside a range; sorted."""
        return meeting(self._by_ring.get(RingId(network, family), ()), addresses)


def widened_hold(
    pool: Pool, missing: Addresses, inner: Sequence[Range], *, with_gaps: bool = True
) -> Iterator[tuple[Family, Range]]:
    """The hold of a pool while the `missing` addresses are claimed, and its `inner` pools are created."""
    # Nodes avoid blocks that are entirely reserved, so gaps would change which node gets which block.
    gap_max = GAP_MAX if with_gaps and not pool.per_node else 0
    for part in pool.ranges:
        wanted = join_ranges(
            missing.within(pool.network, part.family, part.range), gap_max, ranges_per_part(pool)
        )
        yield from ((part.family, each) for each in union((*held_in(part), *wanted, *inner)))


def narrowed_hold(
    pool: Pool, backup: Addresses, missing: Addresses, inner: Sequence[Range], *, with_gaps: bool = True
) -> Iterator[tuple[Family, Range]]:
    """The hold of a pool without the addresses of a backup, except for the `missing` ones."""
    for part in pool.ranges:
        if not (held := held_in(part)):
            continue
        pieces = union((*part.reserved, *part.excluded))
        found = (backup.within(pool.network, part.family, piece) for piece in pieces)
        if with_gaps:
            found = ((Range(each[0].start, each[-1].stop),) for each in found if each)
        spans = union((*chain.from_iterable(found), *inner))
        kept = join_ranges(missing.within(pool.network, part.family, part.range), 0, ranges_per_part(pool))
        yield from ((part.family, each) for each in subtract(held, subtract(spans, kept)))
