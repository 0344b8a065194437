"""
Computes which addresses a pool holds during and after a restore. This module performs no I/O.

A *hold* reserves addresses until the restore has claimed them, so that no other client can get them. Every
daemon stores the hold, so nearby addresses are joined across small gaps to keep the list of ranges short.
Such a gap always lies between two addresses of the backup. A repeated restore recognizes the gaps by this
property, so an interrupted restore needs no other state.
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
    """A set of addresses that can span several networks and IP families."""

    def __init__(self, ranges: Iterable[tuple[RingId, Range]] = ()) -> None:
        self._by_ring = {ring: union(parts) for ring, parts in by_ring(ranges).items()}

    @classmethod
    def of(cls, records: Iterable[AllocationRecord]) -> Addresses:
        """Returns the set of all addresses in the records."""
        return cls(
            (RingId(record.network, each.family), each.range)
            for record in records
            for each in record.addresses
        )

    def within(self, network: str, family: Family, addresses: Range) -> tuple[Range, ...]:
        """Returns the parts of the set that lie within a range, sorted."""
        return meeting(self._by_ring.get(RingId(network, family), ()), addresses)


def widened_hold(
    pool: Pool, missing: Addresses, nested: Sequence[Range], *, with_gaps: bool = True
) -> Iterator[tuple[Family, Range]]:
    """
    Yields the ranges that a pool holds during a restore.

    These are its current hold, the `missing` addresses that will be claimed, and the ranges of the `nested`
    pools that will be created.
    """
    # Nodes avoid blocks that are entirely reserved, so gaps would change which node gets which block.
    gap_max = GAP_MAX if with_gaps and not pool.per_node else 0
    for part in pool.ranges:
        wanted = join_ranges(
            missing.within(pool.network, part.family, part.range), gap_max, ranges_per_part(pool)
        )
        yield from ((part.family, each) for each in union((*held_in(part), *wanted, *nested)))


def narrowed_hold(
    pool: Pool, backup: Addresses, missing: Addresses, nested: Sequence[Range], *, with_gaps: bool = True
) -> Iterator[tuple[Family, Range]]:
    """
    Yields the ranges that a pool still holds after a restore.

    The addresses of the `backup` and the ranges of the `nested` pools are removed from its current hold,
    except for the addresses that are still `missing`.
    """
    for part in pool.ranges:
        if not (held := held_in(part)):
            continue
        pieces = union((*part.reserved, *part.excluded))
        found = (backup.within(pool.network, part.family, piece) for piece in pieces)
        # Within each run of unavailable addresses, lift the hold from the backup's first address to its last,
        # which includes the gaps between them.
        if with_gaps:
            found = ((Range(each[0].start, each[-1].stop),) for each in found if each)
        spans = union((*chain.from_iterable(found), *nested))
        kept = join_ranges(missing.within(pool.network, part.family, part.range), 0, ranges_per_part(pool))
        yield from ((part.family, each) for each in subtract(held, subtract(spans, kept)))
