"""Pools inside other pools. `protocol/nesting.py` has the rules; the pools here obey them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from ring.address import Family, Range, subtract
from weaveipam.core.protocol.nesting import Prefix, PrefixKind
from weaveipam.core.protocol.values import Pool, PoolRange


@dataclass(frozen=True, slots=True)
class Nest:
    """The parent and the children of each nested pool."""

    parents: Mapping[str, str]
    """By name of a pool, the one that directly contains it. Top-level pools are missing."""
    children: Mapping[str, tuple[Range, ...]]
    """By name of a pool, the ranges of the pools directly inside it; sorted, disjoint."""

    def own_ranges(self, pool: Pool, pool_range: PoolRange) -> tuple[Range, ...]:
        """The parts of a pool's range that are in no other pool inside it."""
        below = self.children.get(pool.name)
        return subtract((pool_range.range,), below) if below else (pool_range.range,)


def nest(pools: Iterable[Pool]) -> Nest:
    """
    Find the parent and the children of each pool that has a kind.

    Invariant: no two pools conflict.
    Cost: n log n in the number of pools with a kind. The others do not take part.
    """
    nested = [
        (pool.network, addresses.family, addresses.range, pool.name)
        for pool in pools
        if pool.kind
        for addresses in pool.ranges
    ]
    nested.sort(key=lambda entry: (entry[0], entry[1], entry[2].start, -entry[2].size, entry[3]))
    parents: dict[str, str] = {}
    children: dict[str, list[Range]] = {}
    above: list[tuple[str, Family, Range, str]] = []
    for network, family, addresses, name in nested:
        while above and not (above[-1][:2] == (network, family) and above[-1][2].covers(addresses)):
            above.pop()
        if above:
            parents[name] = above[-1][3]
            children.setdefault(above[-1][3], []).append(addresses)
        above.append((network, family, addresses, name))
    return Nest(parents, {name: tuple(ranges) for name, ranges in children.items()})


def prefix_of(pool: Pool) -> Prefix:
    """
    A pool of a kind as a prefix.

    Raises:
        ValueError: the kind is unknown, or the pool is not one CIDR.
    """
    kinds = ", ".join(PrefixKind)
    if pool.kind not in list(PrefixKind):
        raise ValueError(f"there is no kind {pool.kind}; use one of: {kinds}")
    if len(pool.ranges) != 1:
        raise ValueError(
            f"a pool of a kind is one CIDR, and not {len(pool.ranges)} ranges; make several pools"
        )
    (pool_range,) = pool.ranges
    prefix = Prefix(pool.name, PrefixKind(pool.kind), pool_range.family, pool_range.range)
    if prefix.is_address:
        raise ValueError(
            f"{prefix.cidr} is one address, and a pool of a kind is a prefix; leave the kind out"
        )
    return prefix


def prefixes(pools: Collection[Pool], network: str) -> list[Prefix]:
    """The pools of a kind in a network, as prefixes. Kinds of later releases are left out."""
    kinds = list(PrefixKind)
    return [prefix_of(pool) for pool in pools if pool.network == network and pool.kind in kinds]


def moved(before: Collection[Pool], after: Collection[Pool]) -> Iterator[tuple[Pool, PoolRange, Range]]:
    """The addresses that each pool with a kind loses by a change, also to a pool inside it."""
    kinds = [pool for pool in before if pool.kind]
    if not kinds:
        return
    nest_before, nest_after = nest(before), nest(after)
    pools_after = {pool.name: pool for pool in after}
    for pool in kinds:
        kept: list[Range] = []
        if (changed := pools_after.get(pool.name)) is not None:
            for pool_range in changed.ranges:
                kept += nest_after.own_ranges(changed, pool_range)
        for pool_range in pool.ranges:
            for addresses in subtract(nest_before.own_ranges(pool, pool_range), kept):
                yield pool, pool_range, addresses
