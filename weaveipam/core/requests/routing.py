"""Tells `weaveipam routes` which members own the addresses of each pool, and on which hosts they run."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from operator import is_
from typing import NamedTuple, TypeAlias

from ring.address import Family, Range, meeting, subtract, union
from ring.ring import Ring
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

_Ranges: TypeAlias = Sequence[tuple[Family, Range]]
_RangesByMember: TypeAlias = dict[str, list[tuple[Family, Range]]]
"""Address ranges with their family, by member name."""
_PoolRanges: TypeAlias = Mapping[RingId, Sequence[Range]]
"""The addresses of the routed pools in each ring, sorted and disjoint."""


class _Cached(NamedTuple):
    """A response, together with the state from which it was computed."""

    view: RoutingView
    revision: object
    pool_ranges: _PoolRanges
    rings: Sequence[Ring]
    lent: _RangesByMember
    host_changes: int


class Routing:
    """
    The handler for `GetRouting` requests.

    It returns a cached response for as long as nothing changes. After a change, it rebuilds only the entries
    of the members that are affected.
    """

    def __init__(self, name: str, host_of: Callable[[str], str | None]) -> None:
        self._name = name
        self._host_of = host_of
        """Returns the host in a member's endpoint, given the member's name, or None if it is unknown."""
        self._cache: dict[GetRouting, tuple[object, _Cached]] = {}
        """The last response to each query, after the inputs that are compared by value."""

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
        rings = [local.rings[ring] for ring in _RINGS]
        draining = tuple((ring.family, part) for ring in _RINGS for part in local.cooldowns.withheld(ring))
        # Comparing this tuple is cheap, because unchanged parts are identical objects.
        loans = (*map(local.loans.of, _RINGS), borrowed)
        inputs = (state, host_changes, known, local.pools.revision, loans, draining)
        cached_inputs, cached = self._cache.get(query, (None, None))
        if cached is not None and inputs == cached_inputs and all(map(is_, rings, cached.rings)):
            return cached.view
        view = RoutingView(self._name, state, known, (), (), ())
        fresh = _Cached(view, local.pools.revision, {}, rings, {}, host_changes)
        if known:
            fresh = self._fill(fresh, cached, query, local, borrowed)
            fresh = fresh._replace(view=replace(fresh.view, draining=draining))
        if cached is None and len(self._cache) >= CACHED_MAX:
            self._cache.clear()
        if cached is not None and cached.view == fresh.view:  # keep returning the same object
            fresh = fresh._replace(view=cached.view)
        self._cache[query] = inputs, fresh
        return fresh.view

    def _fill(
        self,
        empty: _Cached,
        cached: _Cached | None,
        query: GetRouting,
        local: LocalState,
        borrowed: Sequence[Loan],
    ) -> _Cached:
        """Adds the pools and members to `empty`, and reuses the parts of `cached` that are still valid."""
        if cached is not None and cached.view.known and cached.revision == empty.revision:
            view, pool_ranges = replace(cached.view, state=empty.view.state), cached.pool_ranges
        else:
            pools, unrouted = _select_pools(query, tuple(local.pools))
            missing = tuple(name for name, _ in unrouted if name not in local.pools)
            view = replace(empty.view, pools=pools, unrouted=unrouted, missing=missing)
            pool_ranges = {
                ring: union(addresses for pool in pools for addresses in ranges_of(pool, ring.family))
                for ring in _RINGS
            }
        fresh = empty._replace(pool_ranges=pool_ranges, lent=self._lent(local, borrowed, pool_ranges))
        if cached is not None and cached.pool_ranges == pool_ranges:
            members = self._update_members(cached, fresh)
        else:
            members = self._all_members(local, fresh)
        return fresh._replace(view=replace(view, members=members))

    def _lent(self, local: LocalState, borrowed: Sequence[Loan], pool_ranges: _PoolRanges) -> _RangesByMember:
        """Returns the addresses that each member uses although another member owns them."""
        lent: _RangesByMember = {}
        for ring, ranges in pool_ranges.items():
            for lent_out in local.loans.of(ring):
                for piece in meeting(ranges, lent_out.loan.range):
                    lent.setdefault(lent_out.holder.name, []).append((ring.family, piece))
            for addresses in union(loan.range for loan in borrowed if loan.ring == ring):
                lent.setdefault(self._name, []).extend(
                    (ring.family, piece) for piece in meeting(ranges, addresses)
                )
        return lent

    def _all_members(self, local: LocalState, fresh: _Cached) -> tuple[MemberAddresses, ...]:
        owned: _RangesByMember = {self._name: []}
        for ring, ranges in fresh.pool_ranges.items():
            _collect_owners(local, ring, ranges, owned)
        return tuple(
            self._entry(name, owned.get(name, ()), fresh) for name in sorted({**owned, **fresh.lent})
        )

    def _update_members(self, cached: _Cached, fresh: _Cached) -> tuple[MemberAddresses, ...]:
        """Returns the same as `_all_members`, but keeps the objects of the entries that have not changed."""
        lost = _owned_only_in(cached.rings, fresh.rings, fresh.pool_ranges)
        gained = _owned_only_in(fresh.rings, cached.rings, fresh.pool_ranges)
        members = list(cached.view.members)
        names = {**lost, **gained, **cached.lent, **fresh.lent}
        if cached.host_changes != fresh.host_changes:
            names |= {member.name: [] for member in members if member.host != self._host_of(member.name)}
        for name in names:
            index = bisect_left(members, name, key=lambda member: member.name)
            old = [member for member in members[index : index + 1] if member.name == name]
            owned = _updated(old[0].owned if old else (), lost.get(name, ()), gained.get(name, ()))
            is_listed = owned or name in fresh.lent or name == self._name
            new = [self._entry(name, owned, fresh)] if is_listed else []
            if new != old:
                members[index : index + len(old)] = new
        return tuple(members)

    def _entry(self, name: str, owned: _Ranges, fresh: _Cached) -> MemberAddresses:
        return MemberAddresses(name, self._host_of(name), tuple(owned), tuple(fresh.lent.get(name, ())))


def _owned_only_in(
    rings: Sequence[Ring], others: Sequence[Ring], pool_ranges: _PoolRanges
) -> _RangesByMember:
    """Returns the pools' addresses in the runs that `rings` have and `others` lack, by owner."""
    owned: _RangesByMember = {}
    for ring_id, ring, other in zip(_RINGS, rings, others, strict=True):
        for run in ring.runs_not_in(other):
            for piece in meeting(pool_ranges[ring_id], run.range):
                owned.setdefault(run.owner.name, []).append((ring_id.family, piece))
    return owned


def _updated(owned: _Ranges, lost: _Ranges, gained: _Ranges) -> _Ranges:
    """Returns `owned` without `lost` and with `gained`, sorted, with adjacent ranges merged."""
    result: list[tuple[Family, Range]] = []
    for family in Family:
        before, minus, plus = (
            [part for kind, part in each if kind is family] for each in (owned, lost, gained)
        )
        result += [(family, part) for part in union([*subtract(before, minus), *plus])]
    return result


def _select_pools(
    query: GetRouting, pools: Sequence[Pool]
) -> tuple[tuple[Pool, ...], tuple[tuple[str, str], ...]]:
    """Returns the pools to route, and the name and reason for each requested pool that cannot be routed."""
    reasons = {pool.name: _why_unrouted(pool) for pool in pools}
    named = {*(query.pools or reasons)} - {ALL}
    selected_names = named.union(pool.name for pool in pools if ALL in query.pools and _is_for_pods(pool))
    routed = tuple(pool for pool in pools if not reasons[pool.name] and pool.name in selected_names)
    for name in named:
        if name not in reasons:
            reasons[name] = f"there is no pool {name}.{did_you_mean(name, reasons)} {LIST_POOLS_HINT}"
    return routed, tuple((name, reasons[name]) for name in sorted(named) if query.pools and reasons[name])


def _is_for_pods(pool: Pool) -> bool:
    return pool.pods and any(addresses.gateway is not None for addresses in pool.ranges)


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
