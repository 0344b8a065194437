"""
Helpers that compute the rings, address ranges and capacity of a set of pools.

A *ring* is the map of address ownership for one network and IP family. Its *domain* is the set of addresses
that pools have in it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ring.address import Range, subtract, union
from simulations.simulator.facts import View
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.values import Pool, RingId
from weaveipam.core.state.nesting import nest


def domains_of(pools: Iterable[Pool]) -> dict[RingId, tuple[Range, ...]]:
    """Returns the merged and sorted ranges that the pools have in each ring, ordered by ring ID."""
    ranges: dict[RingId, list[Range]] = {}
    for pool in pools:
        for addresses in pool.ranges:
            ranges.setdefault(RingId(pool.network, addresses.family), []).append(addresses.range)
    return {ring: union(ranges[ring]) for ring in sorted(ranges)}


def rings_of(pools: Iterable[Pool]) -> tuple[RingId, ...]:
    """Returns the IDs of the rings that contain the pools, sorted."""
    return tuple(domains_of(pools))


def hulls_of(pools: Iterable[Pool]) -> dict[RingId, Range]:
    """Returns the range from the pools' lowest to their highest address in each ring, ordered by ring ID."""
    return {ring: Range(domain[0].start, domain[-1].stop) for ring, domain in domains_of(pools).items()}


def reported_pools(views: Mapping[str, View], before: tuple[Pool, ...]) -> tuple[Pool, ...]:
    """Returns the pools of the first serving daemon that reports them, or `before` if no daemon does."""
    reported = (view.pools for view in views.values() if view.serving and view.pools is not None)
    return next(reported, before)


def pools_at(pools: Iterable[Pool], address: tuple[RingId, Range]) -> list[Pool]:
    """Returns the pools that overlap a range of a ring, in their original order."""
    ring, span = address
    return [
        pool
        for pool in pools
        if any(
            RingId(pool.network, addresses.family) == ring and addresses.range.meet(span)
            for addresses in pool.ranges
        )
    ]


def is_dual_stack(pool: Pool) -> bool:
    """Returns whether a pool is dual-stack. Its counters cover both families, but a client wants one."""
    return len({addresses.family for addresses in pool.ranges}) > 1


def size_of(pools: Iterable[Pool]) -> int:
    """Returns the number of allocatable addresses in the pools, without excluded and reserved ones."""
    pools = tuple(pool for pool in pools if not is_name_pool(pool))
    nesting = nest(pools)
    ranges = ((pool, addresses) for pool in pools for addresses in pool.ranges)
    return sum(
        free.size
        for pool, pool_range in ranges
        for free in subtract(
            nesting.own_ranges(pool, pool_range), (*pool_range.excluded, *pool_range.reserved)
        )
    )
