"""Tells `weaveipam routes` which members own the addresses of each pool, and on which hosts they run."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeAlias

from ring.address import Family, Range, meeting, union
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.requests.routing import ALL, GetRouting, MemberAddresses, RoutingView
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Loan, Pool, RingId
from weaveipam.core.protocol.wording import did_you_mean
from weaveipam.core.requests.pool_choice import LIST_POOLS_HINT
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.node_blocks import ranges_of

CACHED_MAX = 4
"""The most cached responses. The clients on one node rarely ask for different sets of pools."""

_RINGS = tuple(RingId(DEFAULT_NETWORK, family) for family in Family)

_RangesByMember: TypeAlias = dict[str, list[tuple[Family, Range]]]
"""Address ranges with their family, by member name."""


class Routing:
    """The handler for `GetRouting` requests. It returns a cached response for as long as nothing changes."""

    def __init__(self, name: str, host_of: Callable[[str], str | None]) -> None:
        self._name = name
        self._host_of = host_of
        """Returns the host in a member's endpoint, given the member's name, or None if it is unknown."""
        self._cache: dict[GetRouting, tuple[object, RoutingView]] = {}
        """The last response to each query, together with the state from which it was computed."""

    def respond(
        self,
        query: GetRouting,
        local: LocalState,
        borrowed: Sequence[Loan],
        state: str,
        host_changes: int,
        *,
        known: bool,
    ) -> RoutingView:
        """
        Returns the current owners of the requested pools' addresses, and their hosts.

        Args:
            query: The request, which specifies the pools.
            local: The state of this node.
            borrowed: The addresses that are in use on this node, but owned by other members.
            state: The state of this daemon, as in `Status`.
            host_changes: A counter that changes whenever a member's host may have changed.
            known: Whether this node knows the owners yet.
        """
        rings, loans = map(local.rings.__getitem__, _RINGS), map(local.loans.of, _RINGS)
        # Comparing this tuple is cheap, because unchanged parts are identical objects.
        inputs = (state, host_changes, known, local.pools.revision, *rings, *loans, borrowed)
        cached_inputs, view = self._cache.get(query, (None, None))
        if view is not None and inputs == cached_inputs:
            return view
        unknown = RoutingView(self._name, state, False, (), (), ())
        fresh = self._build_view(query, local, borrowed, state) if known else unknown
        if view is None and len(self._cache) >= CACHED_MAX:
            self._cache.clear()
        # If the response is unchanged, keep returning the same object.
        view = view if view == fresh else fresh
        self._cache[query] = inputs, view
        return view

    def _build_view(
        self, query: GetRouting, local: LocalState, borrowed: Sequence[Loan], state: str
    ) -> RoutingView:
        pools, unrouted = _select_pools(query, tuple(local.pools))
        owned: _RangesByMember = {self._name: []}
        # The addresses that each member uses although another member owns them.
        lent: _RangesByMember = {}
        for ring in _RINGS:
            pool_ranges = union(addresses for pool in pools for addresses in ranges_of(pool, ring.family))
            _collect_owners(local, ring, pool_ranges, owned)
            for lent_out in local.loans.of(ring):
                for piece in meeting(pool_ranges, lent_out.loan.range):
                    lent.setdefault(lent_out.holder.name, []).append((ring.family, piece))
            for addresses in union(loan.range for loan in borrowed if loan.ring == ring):
                lent.setdefault(self._name, []).extend(
                    (ring.family, piece) for piece in meeting(pool_ranges, addresses)
                )
        members = tuple(
            MemberAddresses(name, self._host_of(name), tuple(owned.get(name, ())), tuple(lent.get(name, ())))
            for name in sorted({**owned, **lent})
        )
        missing = tuple(name for name, _ in unrouted if name not in local.pools)
        return RoutingView(self._name, state, True, pools, unrouted, members, missing=missing)


def _select_pools(
    query: GetRouting, pools: Sequence[Pool]
) -> tuple[tuple[Pool, ...], tuple[tuple[str, str], ...]]:
    """Returns the pools to route, and the name and reason for each requested pool that cannot be routed."""
    reasons = {pool.name: _why_unrouted(pool) for pool in pools}
    named = {*(query.pools or reasons)} - {ALL}
    selected_names = named.union(pool.name for pool in pools if ALL in query.pools and _has_gateway(pool))
    routed = tuple(pool for pool in pools if not reasons[pool.name] and pool.name in selected_names)
    for name in named:
        if name not in reasons:
            reasons[name] = f"there is no pool {name}.{did_you_mean(name, reasons)} {LIST_POOLS_HINT}"
    return routed, tuple((name, reasons[name]) for name in sorted(named) if query.pools and reasons[name])


def _has_gateway(pool: Pool) -> bool:
    return any(addresses.gateway is not None for addresses in pool.ranges)


def _why_unrouted(pool: Pool) -> str:
    """Explains why a pool cannot be routed. Returns "" if it can."""
    if pool.network != DEFAULT_NETWORK:
        return (
            f"pool {pool.name} is in network {pool.network}, but only network {DEFAULT_NETWORK} is routed, "
            "because networks can have overlapping addresses"
        )
    if is_name_pool(pool):
        return f"pool {pool.name} only stores names, so its addresses are never assigned to an interface"
    return ""


def _collect_owners(
    local: LocalState, ring: RingId, pool_ranges: Sequence[Range], owned: _RangesByMember
) -> None:
    """Adds each part of `pool_ranges` to `owned` under its owner's name, merging adjacent runs."""
    for addresses in pool_ranges:
        start, stop, name = addresses.start, addresses.start, ""
        for run in local.rings[ring].within(addresses):
            if run.start > stop or run.owner.name != name:
                if start < stop:
                    owned.setdefault(name, []).append((ring.family, Range(start, stop)))
                start, name = run.start, run.owner.name
            stop = run.stop
        if start < stop:
            owned.setdefault(name, []).append((ring.family, Range(start, stop)))
