"""Derived values of pools: their rings, their address ranges, and how many addresses they can allocate."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ring.address import Range, subtract, union
from simulations.simulator.facts import View
from weaveipam.core.protocol.name_pools import is_for_names
from weaveipam.core.protocol.values import Pool, RingId
from weaveipam.core.state.nesting import nest


def domains_of(pools: Iterable[Pool]) -> dict[RingId, tuple[Range, ...]]:
    """The ranges of each ring over those pools, merged and sorted; the rings are sorted, too."""
    ranges: dict[RingId, list[Range]] = {}
    for pool in pools:
        for addresses in pool.ranges:
            ranges.setdefault(RingId(pool.network, addresses.family), []).append(addresses.range)
    return {ring: union(ranges[ring]) for ring in sorted(ranges)}


def rings_of(pools: Iterable[Pool]) -> tuple[RingId, ...]:
    """The rings over those pools, sorted."""
    return tuple(domains_of(pools))


def hulls_of(pools: Iterable[Pool]) -> dict[RingId, Range]:
    """The range from the first to the last address of each ring over those pools, by ring, sorted."""
    return {ring: Range(domain[0].start, domain[-1].stop) for ring, domain in domains_of(pools).items()}


def shown_pools(views: Mapping[str, View], before: tuple[Pool, ...]) -> tuple[Pool, ...]:
    """The pools that the first serving daemon of these shows; `before` if none shows any."""
    shown = (view.pools for view in views.values() if view.serving and view.pools is not None)
    return next(shown, before)


def pools_at(pools: Iterable[Pool], address: tuple[RingId, Range]) -> list[Pool]:
    """The pools that contain part of this ring's range, in their order."""
    ring, held = address
    return [
        pool
        for pool in pools
        if any(
            RingId(pool.network, addresses.family) == ring and addresses.range.meet(held)
            for addresses in pool.ranges
        )
    ]


def is_mixed(pool: Pool) -> bool:
    """Whether it has IPv4 and IPv6 addresses: daemons count them together, but a client wants one of them."""
    return len({addresses.family for addresses in pool.ranges}) > 1


def size_of(pools: Iterable[Pool]) -> int:
    """How many addresses clients can get from all those pools, without excluded and reserved ones."""
    pools = tuple(pool for pool in pools if not is_for_names(pool))
    lying = nest(pools)
    ranges = ((pool, addresses) for pool in pools for addresses in pool.ranges)
    return sum(
        free.size
        for pool, pool_range in ranges
        for free in subtract(lying.own_ranges(pool, pool_range), (*pool_range.excluded, *pool_range.reserved))
    )
