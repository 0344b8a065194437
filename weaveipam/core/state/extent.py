"""
Computes which addresses a pool change adds, removes or otherwise affects.

A *span* (`RingRanges`) is a set of sorted, disjoint ranges in one ring. The public functions return addresses
as a tuple of spans, sorted by ring, and omit the rings that have none.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from itertools import groupby
from operator import attrgetter

from ring.address import Range, meeting, subtract, union
from ring.ring import EMPTY, Ring
from weaveipam.core.protocol.decisions import PoolDifference, RingRanges
from weaveipam.core.protocol.values import Pool, PoolRange, RingId, by_ring
from weaveipam.core.state.nesting import PoolHierarchy, moved, nest

_FAMILY = attrgetter("family")
_SPACE_SETTINGS = attrgetter(
    "network",
    "kind",
    "order",
    "cooldown_s",
    "preallocations",
    "per_node",
    "block_size",
    "pod_cidr",
    "node_selector",
)
"""Extracts the settings of a pool, other than its ranges, on which its free space depends."""


def added_ranges(before: Collection[Pool], after: Collection[Pool]) -> tuple[RingRanges, ...]:
    """Returns the addresses that are in a pool after the change, but were in none before."""
    return _spans(_difference(after, before))


def removed_ranges(before: Collection[Pool], after: Collection[Pool]) -> tuple[RingRanges, ...]:
    """
    Returns the addresses that a change removes from the pools, or newly excludes.

    Addresses that move between a parent pool and a pool nested in it count as removed too, because each
    allocation records the name of its pool.
    """
    removed = {ring: [*ranges] for ring, ranges in _difference(before, after).items()}
    for pool, pool_range, addresses in moved(before, after):
        removed.setdefault(RingId(pool.network, pool_range.family), []).append(addresses)
    pools_before, nest_before = {pool.name: pool for pool in before}, nest(before)
    for pool in after:
        for ring, ranges in _newly_excluded(pools_before.get(pool.name), pool, nest_before).items():
            removed.setdefault(ring, []).extend(ranges)
    return _spans({ring: union(ranges) for ring, ranges in removed.items()})


def changed_ranges(changes: Iterable[PoolDifference]) -> tuple[RingRanges, ...]:
    """Returns the addresses whose pool, pool range or allocation rules are affected by the changes."""
    ranges_by_ring: dict[RingId, list[Range]] = {}
    for _, before, after in changes:
        # The family and first address of each range that the change leaves exactly as it is.
        unchanged_starts: Collection[tuple[int, int]] = ()
        if before is not None and after is not None and same_space_settings(before, after):
            if before.ranges is after.ranges:
                continue
            old = {(part.family, part.range.start): part for part in before.ranges}
            keyed_parts = (((part.family, part.range.start), part) for part in after.ranges)
            unchanged_starts = {key for key, part in keyed_parts if _is_same(old.get(key), part)}
        for pool in filter(None, (before, after)):
            for family, parts in groupby(pool.ranges, key=_FAMILY):
                ranges = (part.range for part in parts if (family, part.range.start) not in unchanged_starts)
                ranges_by_ring.setdefault(RingId(pool.network, family), []).extend(ranges)
    return _spans({ring: union(ranges) for ring, ranges in ranges_by_ring.items()})


def same_space_settings(pool: Pool, other: Pool) -> bool:
    """
    Returns whether two versions of a pool agree in all settings that affect its free space.

    The ranges are not compared.
    """
    return bool(_SPACE_SETTINGS(pool) == _SPACE_SETTINGS(other))


def _is_same(part: PoolRange | None, other: PoolRange) -> bool:
    """Returns whether two pool ranges are equal, including the notation in which they were written."""
    return part is other or (part is not None and part == other and part.written == other.written)


def without_owner(pools: Collection[Pool], known: Mapping[RingId, Ring]) -> tuple[RingRanges, ...]:
    """Returns the pool addresses that have no owner in the rings. Takes time linear in the number of runs."""
    return _spans(
        {
            ring: subtract(ranges, (run.range for run in known.get(ring, EMPTY)))
            for ring, ranges in _ranges(pools).items()
        }
    )


def merge_spans(spans: Iterable[RingRanges]) -> tuple[RingRanges, ...]:
    """Returns the union of the spans."""
    ranges = by_ring((span.ring, part) for span in spans for part in span.ranges)
    return _spans({ring: union(parts) for ring, parts in ranges.items()})


def subtract_spans(spans: Iterable[RingRanges], others: Iterable[RingRanges]) -> tuple[RingRanges, ...]:
    """Returns the addresses of `spans` that are not in `others`."""
    other_ranges = {span.ring: span.ranges for span in merge_spans(others)}
    return _spans(
        {span.ring: subtract(span.ranges, other_ranges.get(span.ring, ())) for span in merge_spans(spans)}
    )


def _spans(ranges: dict[RingId, tuple[Range, ...]]) -> tuple[RingRanges, ...]:
    return tuple(RingRanges(ring, ranges[ring]) for ring in sorted(ranges) if ranges[ring])


def _difference(pools: Iterable[Pool], others: Collection[Pool]) -> dict[RingId, tuple[Range, ...]]:
    """Returns the addresses of `pools` that are in none of `others`, by ring."""
    # A change leaves most pools' ranges as they are. Skip those pools, because they cannot contribute
    # anything.
    ranges_by_pool = {(pool.name, pool.network): pool.ranges for pool in others}
    candidates = _ranges(
        pool for pool in pools if pool.ranges != ranges_by_pool.get((pool.name, pool.network))
    )
    if not candidates:
        return {}
    other_ranges = _ranges(others)
    return {ring: subtract(ranges, other_ranges.get(ring, ())) for ring, ranges in candidates.items()}


def _newly_excluded(
    before: Pool | None, after: Pool, nest_before: PoolHierarchy
) -> dict[RingId, list[Range]]:
    """Returns the addresses that stay in a pool, but are newly excluded."""
    if before is None or before.ranges == after.ranges:
        return {}
    excluded = _ranges([before], excluded=True)
    parts = by_ring(
        (RingId(before.network, pool_range.family), addresses)
        for pool_range in before.ranges
        for addresses in nest_before.own_ranges(before, pool_range)
    )
    own = {ring: union(ranges) for ring, ranges in parts.items()}
    return {
        ring: [
            overlap
            for addresses in subtract(ranges, excluded.get(ring, ()))
            for overlap in meeting(own.get(ring, ()), addresses)
        ]
        for ring, ranges in _ranges([after], excluded=True).items()
    }


def _ranges(pools: Iterable[Pool], *, excluded: bool = False) -> dict[RingId, tuple[Range, ...]]:
    """Returns the addresses of the pools by ring, or with `excluded` only their excluded addresses."""
    ranges_by_ring: dict[RingId, list[Range]] = {}
    for pool in pools:
        for addresses in pool.ranges:
            ranges = addresses.excluded if excluded else (addresses.range,)
            ranges_by_ring.setdefault(RingId(pool.network, addresses.family), []).extend(ranges)
    return {ring: union(ranges) for ring, ranges in ranges_by_ring.items()}
