"""
Determines which IPv6 pools serve clients that do not specify an address family.

COMPAT(0.1.0, stored): this module exists for the pools of that release.

Suppose that an operator adds an IPv6 pool to a running IPv4 cluster. In release 0.1.0, clients that specified
no family then received an IPv6 address in addition to their IPv4 address. Later releases leave those clients
unaffected, but a *legacy* pool, which 0.1.0 created, must continue to serve them.

A stored pool does not record which release created it, but there are two clues. Release 0.1.0 had no default
gateways, and later releases set the flag `keeps_families` on new IPv6-only pools.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from ring.address import Family
from weaveipam.core.protocol.values import Pool, is_default


def with_keeps_families(pool: Pool, current: Pool | None) -> Pool:
    """
    Returns `pool` with `keeps_families` set if it is an IPv6-only pool that 0.1.0 cannot have created.

    `current` is the stored pool that it replaces, if any.
    """
    is_legacy = current is not None and _is_only_ipv6(current) and _may_be_legacy(current)
    return replace(pool, keeps_families=_is_only_ipv6(pool) and not is_legacy)


def default_family_pools(pools: Collection[Pool], initial: Collection[Pool]) -> frozenset[str]:
    """
    Returns the names of the pools whose address families apply to a request that specifies no family.

    These are the initial pools and, if release 0.1.0 formed the cluster, the legacy pools. Pools with IPv4
    ranges serve such a request in any case, whether or not they are in the result.

    Args:
        pools: The current pools.
        initial: The pools that the cluster was formed with.
    """
    legacy_pools = [pool for pool in pools if _may_be_legacy(pool)]
    # If the cluster was formed without pools, a legacy pool with IPv4 ranges is the only sign of 0.1.0.
    is_legacy_cluster = (
        all(map(_may_be_legacy, initial)) if initial else not all(map(_is_only_ipv6, legacy_pools))
    )
    return frozenset(pool.name for pool in (*initial, *(legacy_pools if is_legacy_cluster else ())))


def _may_be_legacy(pool: Pool) -> bool:
    """Returns whether release 0.1.0 may have created a pool."""
    return not pool.keeps_families and not any(map(is_default, pool.ranges))


def _is_only_ipv6(pool: Pool) -> bool:
    return all(part.family is Family.V6 for part in pool.ranges)
