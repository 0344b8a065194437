"""Calculates the addresses that a change of the pools adds and removes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from ring.address import Range, meeting, subtract, union
from ring.ring import EMPTY, Ring
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.values import Pool, RingId, by_ring
from weaveipam.core.state.nesting import Nest, moved, nest


def added_ranges(before: Collection[Pool], after: Collection[Pool]) -> tuple[RingRanges, ...]:
    """The addresses that are new in the pools; one entry for each ring, sorted."""
    return _spans(_beyond(after, before))


def removed_ranges(before: Collection[Pool], after: Collection[Pool]) -> tuple[RingRanges, ...]:
    """
    The addresses that leave the pools, or that are newly excluded; as `added_ranges`.

    Addresses that move between a pool of a kind and a pool inside it are included: allocations name their
    pool.
    """
    gone = {ring: [*ranges] for ring, ranges in _beyond(before, after).items()}
    for pool, pool_range, addresses in moved(before, after):
        gone.setdefault(RingId(pool.network, pool_range.family), []).append(addresses)
    pools_before, earlier = {pool.name: pool for pool in before}, nest(before)
    for pool in after:
        for ring, ranges in _set_aside(pools_before.get(pool.name), pool, earlier).items():
            gone.setdefault(ring, []).extend(ranges)
    return _spans({ring: union(ranges) for ring, ranges in gone.items()})


def without_owner(pools: Collection[Pool], known: Mapping[RingId, Ring]) -> tuple[RingRanges, ...]:
    """The addresses of pools that have no owner in some rings; as `added_ranges`. Linear in the runs."""
    return _spans(
        {
            ring: subtract(ranges, (run.range for run in known.get(ring, EMPTY)))
            for ring, ranges in _ranges(pools).items()
        }
    )


def merge_spans(spans: Iterable[RingRanges]) -> tuple[RingRanges, ...]:
    """All these addresses, as `added_ranges`."""
    ranges = by_ring((span.ring, part) for span in spans for part in span.ranges)
    return _spans({ring: union(parts) for ring, parts in ranges.items()})


def subtract_spans(spans: Iterable[RingRanges], others: Iterable[RingRanges]) -> tuple[RingRanges, ...]:
    """The addresses of `spans` that are not in `others`, as `added_ranges`."""
    theirs = {span.ring: span.ranges for span in merge_spans(others)}
    return _spans(
        {span.ring: subtract(span.ranges, theirs.get(span.ring, ())) for span in merge_spans(spans)}
    )


def _spans(ranges: dict[RingId, tuple[Range, ...]]) -> tuple[RingRanges, ...]:
    return tuple(RingRanges(ring, ranges[ring]) for ring in sorted(ranges) if ranges[ring])


def _beyond(pools: Iterable[Pool], others: Collection[Pool]) -> dict[RingId, tuple[Range, ...]]:
    """The addresses of some pools that none of the others has."""
    # Most pools stay the same objects when one changes; those have nothing that the others lack.
    same = {id(pool) for pool in others}
    its = _ranges(pool for pool in pools if id(pool) not in same)
    if not its:
        return {}
    theirs = _ranges(others)
    return {ring: subtract(ranges, theirs.get(ring, ())) for ring, ranges in its.items()}


def _set_aside(before: Pool | None, after: Pool, earlier: Nest) -> dict[RingId, list[Range]]:
    """The addresses that stay in a pool, but are excluded from now on."""
    if before is None or before is after or before == after:
        return {}
    excluded = _ranges([before], excluded=True)
    own: dict[RingId, tuple[Range, ...]] = {}
    for pool_range in before.ranges:
        ring = RingId(before.network, pool_range.family)
        own[ring] = union((*own.get(ring, ()), *earlier.own_ranges(before, pool_range)))
    return {
        ring: [
            both
            for addresses in subtract(ranges, excluded.get(ring, ()))
            for both in meeting(own.get(ring, ()), addresses)
        ]
        for ring, ranges in _ranges([after], excluded=True).items()
    }


def _ranges(pools: Iterable[Pool], *, excluded: bool = False) -> dict[RingId, tuple[Range, ...]]:
    found: dict[RingId, list[Range]] = {}
    for pool in pools:
        for addresses in pool.ranges:
            ranges = addresses.excluded if excluded else (addresses.range,)
            found.setdefault(RingId(pool.network, addresses.family), []).extend(ranges)
    return {ring: union(ranges) for ring, ranges in found.items()}
