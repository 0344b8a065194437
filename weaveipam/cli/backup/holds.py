"""
Computes which addresses a pool reserves during and after a restore. This module performs no I/O.

A *hold* is a temporary reservation that keeps other clients from getting the backup's addresses before the
restore has claimed them. Every daemon stores the hold as a list of ranges, so that list should be short.
Small gaps are therefore included: for the addresses .10, .12 and .15, the hold is the single range from .10
to .15.

An included gap always lies between two addresses of the backup. A later restore can thus work out from the
backup alone which gaps to free again, and an interrupted restore needs to save no other state.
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
"""The largest gap, in addresses, that a hold includes. Including gaps lets daemons transfer whole blocks."""


class Addresses:
    """A set of addresses that can span several networks and IP families."""

    def __init__(self, ranges: Iterable[tuple[RingId, Range]] = ()) -> None:
        self._by_ring = {ring: union(parts) for ring, parts in by_ring(ranges).items()}

    @classmethod
    def of(cls, records: Iterable[AllocationRecord]) -> Addresses:
        """Returns the set of all addresses in the records."""
        return cls(
            (RingId(record.network, address.family), address.range)
            for record in records
            for address in record.addresses
        )

    def within(self, network: str, family: Family, addresses: Range) -> tuple[Range, ...]:
        """Returns the parts of the set that lie within a range, sorted."""
        return meeting(self._by_ring.get(RingId(network, family), ()), addresses)


def hold_during_restore(
    pool: Pool, missing: Addresses, nested: Sequence[Range], *, with_gaps: bool = True
) -> Iterator[tuple[Family, Range]]:
    """
    Yields the ranges of a pool's hold for the duration of a restore.

    Args:
        pool: The pool, whose current hold is kept.
        missing: The addresses that the restore will claim.
        nested: The ranges of the pools that the restore will create inside this pool.
        with_gaps: Whether to also include small gaps between the missing addresses.
    """
    # Nodes avoid blocks that are entirely reserved, so gaps would change which node gets which block.
    gap_max = GAP_MAX if with_gaps and not pool.per_node else 0
    for part in pool.ranges:
        added = join_ranges(
            missing.within(pool.network, part.family, part.range), gap_max, ranges_per_part(pool)
        )
        yield from ((part.family, span) for span in union((*held_in(part), *added, *nested)))


def hold_after_restore(
    pool: Pool, backup: Addresses, missing: Addresses, nested: Sequence[Range], *, with_gaps: bool = True
) -> Iterator[tuple[Family, Range]]:
    """
    Yields the ranges that remain in a pool's hold after a restore.

    Args:
        pool: The pool, with its current hold.
        backup: All addresses in the backup, which are removed from the hold.
        missing: The addresses that have not been restored, and therefore stay in the hold.
        nested: The ranges of the backup's pools inside this pool, which are removed from the hold.
        with_gaps: Whether to also remove the gaps between the backup's addresses.
    """
    for part in pool.ranges:
        if not (current_hold := held_in(part)):
            continue
        unavailable = union((*part.reserved, *part.excluded))
        backup_spans = (backup.within(pool.network, part.family, piece) for piece in unavailable)
        # In each contiguous range of reserved or excluded addresses, lift the hold from the backup's first
        # address to its last, so that the gaps between them are freed too.
        if with_gaps:
            backup_spans = ((Range(span[0].start, span[-1].stop),) for span in backup_spans if span)
        to_lift = union((*chain.from_iterable(backup_spans), *nested))
        still_missing = join_ranges(
            missing.within(pool.network, part.family, part.range), 0, ranges_per_part(pool)
        )
        yield from ((part.family, span) for span in subtract(current_hold, subtract(to_lift, still_missing)))
