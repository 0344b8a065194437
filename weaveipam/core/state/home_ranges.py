"""
The home ranges of a node: addresses that only this node is likely to use, so its daemon should own them.

These are pools whose `node_selector` matches only this node, and ranges smaller than their pool that requests
on this node name.
After a restart, the latter are unknown until a request names them again.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from ring.address import Family, Range, meeting, union
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.selectors import Operator, parse_selector
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import Pools, PoolSlice

HOST_LABEL = "kubernetes.io/hostname"
"""The label that distinguishes nodes."""
NAMED_MAX = 256
"""Ranges of requests that are stored. The oldest is dropped first."""


def only_host(selector: str) -> str | None:
    """
    The only host name that a node selector matches; None if there are several, or if it is invalid.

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
    """Whether a node selector matches a node. An invalid one matches none."""
    try:
        return parse_selector(selector).matches(labels)
    except ValueError:
        return False


class HomeRanges:
    """Calculates the home ranges of this node, and which pools are for one other node."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._named: dict[tuple[RingId, tuple[Range, ...]], None] = {}
        self._labels: Mapping[str, str] = {}
        self._pools: Pools | None = None
        """The pools and labels from which `_own` and `_others` were calculated."""
        self._own: dict[PoolSlice, tuple[Range, ...]] = {}
        self._others: frozenset[str] = frozenset()

    def name(self, request: Allocate) -> bool:
        """Store the ranges that a request on this node names. Returns whether some are new."""
        fresh = [
            (RingId(request.network, family), want.within)
            for want in request.wants
            if sum(addresses.size for addresses in want.within) > 1
            for family in ((want.family,) if want.family is not None else tuple(Family))
            if (RingId(request.network, family), want.within) not in self._named
        ]
        for key in fresh:
            self._named[key] = None
            if len(self._named) > NAMED_MAX:
                del self._named[next(iter(self._named))]
            self._pools = None
        return bool(fresh)

    def own(self) -> dict[PoolSlice, tuple[Range, ...]]:
        """The home ranges by pool slice: sorted, disjoint, assignable."""
        pools = self._local.pools
        if self._pools is not pools or self._labels is not self._local.node_labels:
            self._labels = self._local.node_labels
            hosts = {pool.name: host for pool in pools if (host := only_host(pool.node_selector)) is not None}
            here = self._labels.get(HOST_LABEL)
            self._others = frozenset(name for name, host in hosts.items() if host != here)
            self._own = {
                pool_slice: pool_space.assignable
                for pool_slice, pool_space in pools.spaces.items()
                if not pool_slice.reserved
                and pool_slice.pool in hosts
                and pool_slice.pool not in self._others
                if not pools[pool_slice.pool].per_node
            }
            for ring, within in self._named:
                for pool_slice, ranges in self._parts(ring, within):
                    self._own[pool_slice] = union((*self._own.get(pool_slice, ()), *ranges))
            self._pools = pools
        return self._own

    def of(self, pool_slice: PoolSlice) -> tuple[Range, ...]:
        """The home ranges in a pool slice, as `own`."""
        return self.own().get(pool_slice, ())

    def inside(self, ring: RingId) -> list[Range]:
        """All home ranges in a ring."""
        own = self.own()
        return [part for pool_slice in own if pool_slice.ring == ring for part in own[pool_slice]]

    def is_elsewhere(self, pool: str) -> bool:
        """Whether a pool is for one other node."""
        self.own()
        return pool in self._others

    def _parts(self, ring: RingId, within: Sequence[Range]) -> Iterable[tuple[PoolSlice, tuple[Range, ...]]]:
        """The pool slices that a request names in part, with the named addresses."""
        for pool_slice, pool_space in self._local.pools.spaces.items():
            if (
                pool_slice.ring == ring
                and not pool_slice.reserved
                and not self._local.pools[pool_slice.pool].per_node
            ):
                named = tuple(
                    both for addresses in union(within) for both in meeting(pool_space.assignable, addresses)
                )
                if 1 < sum(addresses.size for addresses in named) < pool_space.size:
                    yield pool_slice, named
