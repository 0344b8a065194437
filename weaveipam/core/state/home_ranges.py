"""
Determines a node's *home ranges*: addresses that only this node is likely to use, and so should own.

There are two sources of home ranges:

- Pools whose `node_selector` matches only this node.
- Ranges that requests on this node specify, such as a per-node subnet in a CNI configuration. A range does
  not count if it is the whole pool, or if the request declares that all nodes use it (`Want.shared`). After a
  restart, the range is unknown until a request specifies it again.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache

from ring.address import Family, Range, meeting, union
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.selectors import Operator, parse_selector
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice

HOST_LABEL = "kubernetes.io/hostname"
"""The label that identifies a single node."""
REQUESTED_MAX = 256
"""The most requested ranges to remember. The oldest entry is dropped first."""


@lru_cache(1 << 14)
def only_host(selector: str) -> str | None:
    """
    Returns the single hostname to which a node selector is restricted.

    The result is None if the selector does not pin exactly one hostname, or is invalid.

    >>> only_host("kubernetes.io/hostname=a,zone=x"), only_host("kubernetes.io/hostname in (a,b)")
    ('a', None)
    """
    try:
        requirements = parse_selector(selector).requirements
    except ValueError:
        return None
    hosts = [
        set(requirement.values)
        for requirement in requirements
        if (requirement.key, requirement.operator) == (HOST_LABEL, Operator.IN)
    ]
    common = set.intersection(*hosts) if hosts else set()
    return common.pop() if len(common) == 1 else None


def selects_node(selector: str, labels: Mapping[str, str]) -> bool:
    """Returns whether a node selector matches a node's labels. An invalid selector matches no node."""
    try:
        return parse_selector(selector).matches(labels)
    except ValueError:
        return False


class HomeRanges:
    """Computes this node's home ranges, and detects pools that are dedicated to another node."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._requested: dict[tuple[RingId, tuple[Range, ...]], None] = {}
        """The ranges that local requests have specified, oldest first."""
        self._labels: Mapping[str, str] = {}
        self._revision: object = None
        """The pool revision for which `_cache` was computed. The cache also depends on `_labels`."""
        self._cache: dict[PoolSlice, tuple[Range, ...]] = {}
        """The cached results of `of`."""

    def note_request(self, request: Allocate) -> bool:
        """Remembers the ranges that a local request specifies. Returns whether any of them are new."""
        new = [
            (RingId(request.network, family), want.within)
            for want in request.wants
            if not want.shared and sum(addresses.size for addresses in want.within) > 1
            for family in ((want.family,) if want.family is not None else tuple(Family))
            if (RingId(request.network, family), want.within) not in self._requested
        ]
        for key in new:
            self._requested[key] = None
            if len(self._requested) > REQUESTED_MAX:
                del self._requested[next(iter(self._requested))]
        if new:
            self._cache.clear()
            self._local.pools.review_all()
        return bool(new)

    def of(self, pool_slice: PoolSlice) -> tuple[Range, ...]:
        """Returns the home ranges of a pool slice, as sorted, disjoint ranges of assignable addresses."""
        pools = self._local.pools
        if self._revision is not pools.revision or self._labels is not self._local.node_labels:
            self._revision, self._labels, self._cache = pools.revision, self._local.node_labels, {}
        ranges = self._cache.get(pool_slice)
        if ranges is None:
            ranges = self._cache[pool_slice] = self._find(pool_slice)
        return ranges

    def is_for_other_node(self, pool: str) -> bool:
        """Returns whether a pool's node selector restricts it to a single node other than this one."""
        pools = self._local.pools
        host = only_host(pools[pool].node_selector) if pool in pools else None
        return host is not None and host != self._local.node_labels.get(HOST_LABEL)

    def _find(self, pool_slice: PoolSlice) -> tuple[Range, ...]:
        """Computes the home ranges of a pool slice, without the cache."""
        pools = self._local.pools
        pool_space = pools.spaces.get(pool_slice)
        if pool_space is None or pool_slice.reserved or pools[pool_slice.pool].per_node:
            return ()
        host = only_host(pools[pool_slice.pool].node_selector)
        if host is not None and not self.is_for_other_node(pool_slice.pool):
            return pool_space.assignable
        home_ranges: list[Range] = []
        for within in (within for ring, within in self._requested if ring == pool_slice.ring):
            requested = [
                overlap
                for addresses in union(within)
                for overlap in meeting(pool_space.assignable, addresses)
            ]
            # Neither a single address nor the whole slice counts as a home range.
            if 1 < sum(addresses.size for addresses in requested) < pool_space.size:
                home_ranges += requested
        return union(home_ranges)
