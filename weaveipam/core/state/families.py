"""
Decides which IPv6 pools give a second address to clients that name no family.

An IPv6 pool that is created in a running cluster changes nothing for the clients of IPv4 pools. In release
0.1.0 it did, and such a pool goes on serving them. Stored pools do not name their release. But 0.1.0 had no
default gateways, and new pools are marked.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from ring.address import Family
from weaveipam.core.protocol.values import Pool, is_default


def marked(pool: Pool, current: Pool | None) -> Pool:
    """The pool to store. `current` is the pool that it replaces; None for a new one."""
    is_old = current is not None and _is_only_ipv6(current) and _may_be_old(current)
    return replace(pool, keeps_families=_is_only_ipv6(pool) and not is_old)


def serving_all(pools: Collection[Pool], initial: Collection[Pool]) -> frozenset[str]:
    """
    The names of the pools whose families a client gets, besides those of pools with IPv4.

    Args:
        pools: The present pools.
        initial: The pools that the cluster was formed with.
    """
    old = [pool for pool in pools if _may_be_old(pool)]
    began_so = all(map(_may_be_old, initial)) if initial else not all(map(_is_only_ipv6, old))
    return frozenset(pool.name for pool in (*initial, *(old if began_so else ())))


def _may_be_old(pool: Pool) -> bool:
    """Whether release 0.1.0 may have created a pool."""
    return not pool.keeps_families and not any(map(is_default, pool.ranges))


def _is_only_ipv6(pool: Pool) -> bool:
    return all(part.family is Family.V6 for part in pool.ranges)
