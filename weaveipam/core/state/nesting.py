"""
Computes the hierarchy of nested pools.

A pool can have a `kind` that describes its role in an address plan, such as `aggregate` or `network`. Such a
pool is a single CIDR, and only such pools can contain other pools: for example, a /16 aggregate can contain
several /24 networks. `protocol/nesting.py` defines the rules, and this module assumes that the pools obey
them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from ring.address import Family, Range, subtract
from weaveipam.core.protocol.nesting import Prefix, PrefixKind
from weaveipam.core.protocol.values import Pool, PoolRange


@dataclass(frozen=True, slots=True)
class PoolHierarchy:
    """The parent and the children of each nested pool."""

    parents: Mapping[str, str]
    """Maps a pool's name to the name of the pool that directly contains it. Top-level pools have no entry."""
    children: Mapping[str, tuple[Range, ...]]
    """Maps a pool's name to the sorted, disjoint ranges of the pools directly inside it."""

    def own_ranges(self, pool: Pool, pool_range: PoolRange) -> tuple[Range, ...]:
        """Returns the parts of a pool's range that do not belong to a pool nested in it."""
        nested = self.children.get(pool.name)
        return subtract((pool_range.range,), nested) if nested else (pool_range.range,)


def nest(pools: Iterable[Pool]) -> PoolHierarchy:
    """
    Finds the parent and the children of each pool that has a kind.

    Invariant: no two pools conflict.
    Cost: O(n log n) in the number of pools with a kind. Other pools are ignored.
    """
    nested = [
        (pool.network, addresses.family, addresses.range, pool.name)
        for pool in pools
        if pool.kind
        for addresses in pool.ranges
    ]
    # Sort by network, family and first address, with larger ranges first, so that a parent precedes its
    # children.
    nested.sort(key=lambda entry: (entry[0], entry[1], entry[2].start, -entry[2].size, entry[3]))
    parents: dict[str, str] = {}
    children: dict[str, list[Range]] = {}
    # A stack of the pools that contain the current one, innermost last, as (network, family, range, name).
    ancestors: list[tuple[str, Family, Range, str]] = []
    for network, family, addresses, name in nested:
        while ancestors and not (
            ancestors[-1][:2] == (network, family) and ancestors[-1][2].covers(addresses)
        ):
            ancestors.pop()
        if ancestors:
            parents[name] = ancestors[-1][3]
            children.setdefault(ancestors[-1][3], []).append(addresses)
        ancestors.append((network, family, addresses, name))
    return PoolHierarchy(parents, {name: tuple(ranges) for name, ranges in children.items()})


def prefix_of(pool: Pool) -> Prefix:
    """
    Converts a pool with a kind to a `Prefix`.

    Raises:
        ValueError: the kind is unknown, or the pool is not a single CIDR with more than one address.
    """
    kinds = ", ".join(PrefixKind)
    if pool.kind not in list(PrefixKind):
        raise ValueError(f"there is no kind {pool.kind}; use one of: {kinds}")
    if len(pool.ranges) != 1:
        raise ValueError(
            f"a pool with a kind must be one CIDR, not {len(pool.ranges)} ranges; create several pools"
        )
    (pool_range,) = pool.ranges
    prefix = Prefix(pool.name, PrefixKind(pool.kind), pool_range.family, pool_range.range)
    if prefix.is_address:
        raise ValueError(
            f"{prefix.cidr} is a single address, but a pool with a kind must be a prefix; omit the kind"
        )
    return prefix


def prefixes(pools: Collection[Pool], network: str) -> list[Prefix]:
    """Returns a network's pools with a kind as prefixes, skipping kinds that only later releases know."""
    kinds = list(PrefixKind)
    return [prefix_of(pool) for pool in pools if pool.network == network and pool.kind in kinds]


def moved(before: Collection[Pool], after: Collection[Pool]) -> Iterator[tuple[Pool, PoolRange, Range]]:
    """
    Yields the addresses that pools with a kind lose in a change, each with its former pool and range.

    A pool also loses the addresses that pass to a pool nested in it.
    """
    with_kind = [pool for pool in before if pool.kind]
    if not with_kind:
        return
    nest_before, nest_after = nest(before), nest(after)
    pools_after = {pool.name: pool for pool in after}
    for pool in with_kind:
        remaining_ranges: list[Range] = []
        if (changed := pools_after.get(pool.name)) is not None:
            for pool_range in changed.ranges:
                remaining_ranges += nest_after.own_ranges(changed, pool_range)
        for pool_range in pool.ranges:
            for addresses in subtract(nest_before.own_ranges(pool, pool_range), remaining_ranges):
                yield pool, pool_range, addresses
