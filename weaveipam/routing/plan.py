"""
Plans the routes that a node needs, and the order in which to change them. This module performs no I/O.

The pools are first divided into *stretches*, which are address ranges with a single next hop. The module
`prefixes` then converts the stretches to as few routes as possible.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from typing import Final, Literal, TypeAlias

from ring.address import Family, Range, union
from weaveipam.routing.model import Address, MemberRange, NodeRoute, RouteChange, View
from weaveipam.routing.prefixes import Stretch, aggregate, flatten, overlay, prefix_of, range_of


class _Unknown(Enum):
    """The placeholder next hop for a member whose address is not known."""

    UNKNOWN = "unknown"


_UNKNOWN: Final = _Unknown.UNKNOWN

_Hop: TypeAlias = Address | Literal[_Unknown.UNKNOWN] | None
"""A next hop: another node's address, `_UNKNOWN`, or None if the addresses are local or have no owner."""


def plan_routes(view: View, before: Collection[NodeRoute] = ()) -> frozenset[NodeRoute]:
    """
    Returns the smallest set of routes that a node needs, with at most one route per prefix.

    The routes cover only pool addresses. An address is normally routed to the node that owns it. If this node
    owns the address, but a pod on another node uses it (see `View.lent`), it is routed to that node. This
    node's remaining addresses, and those without an owner, are unreachable unless a local pod has them.

    Missing information never changes a route. If the daemon does not know the owners, the current routes are
    kept. If a member's address is unknown, its packets go where they went before.

    Args:
        view: The daemon's routing view.
        before: The current routes, at most one per prefix.
    """
    if not view.known:
        return frozenset(before)
    return frozenset(route for family in Family for route in _plan_family(view, before, family))


def _plan_family(view: View, before: Iterable[NodeRoute], family: Family) -> Iterator[NodeRoute]:
    """Yields the routes for one address family."""
    pool_ranges = union(
        range_of(prefix) for pool in view.pools for prefix in pool.prefixes if prefix.version == family
    )
    hops = _member_hops(view)
    stretches: list[Stretch[_Hop]] = [Stretch(span.start, span.stop, None) for span in pool_ranges]
    stretches = overlay(stretches, _stretches(view.owned, hops, family))
    stretches = overlay(stretches, _stretches(view.lent, hops, family))
    unknown = [stretch for stretch in stretches if stretch.hop is _UNKNOWN]
    if unknown:
        stretches = overlay(stretches, _previous_hops(unknown, before, family))
    for start, stop, hop in aggregate(
        stretches, sorted({stretch.hop for stretch in stretches}, key=_hop_sort_key)
    ):
        assert hop is not _UNKNOWN, "unknown hops were replaced by the previous ones"
        yield NodeRoute(prefix_of(family, Range(start, stop)), hop)


def _member_hops(view: View) -> dict[str, _Hop]:
    """Returns the next hop for each member, by name. Members with this node's address count as this node."""
    own = view.nodes.get(view.name)
    hops: dict[str, _Hop] = {}
    for name, node in view.nodes.items():
        if node is None:
            hops[name] = _UNKNOWN
        elif node == own:
            hops[name] = None
        else:
            hops[name] = node
    return {**hops, view.name: None}


def _stretches(
    member_ranges: Iterable[MemberRange], hops: Mapping[str, _Hop], family: Family
) -> list[Stretch[_Hop]]:
    """Converts sorted member ranges to disjoint stretches. Where two ranges overlap, the first one wins."""
    stretches: list[Stretch[_Hop]] = []
    stop = 0
    for member_range in member_ranges:
        if member_range.family is family and stop < member_range.range.stop:
            start, stop = max(stop, member_range.range.start), member_range.range.stop
            stretches.append(Stretch(start, stop, hops.get(member_range.member, _UNKNOWN)))
    return stretches


def _previous_hops(
    unknown: Sequence[Stretch[_Hop]], before: Iterable[NodeRoute], family: Family
) -> list[Stretch[_Hop]]:
    """Returns the `unknown` stretches with the next hops of the current routes, or None without a route."""
    current: list[Stretch[_Hop]] = [
        Stretch(addresses.start, addresses.stop, route.node)
        for route in before
        if route.prefix.version == family
        for addresses in (range_of(route.prefix),)
    ]
    return overlay([stretch._replace(hop=None) for stretch in unknown], flatten(current))


def _hop_sort_key(hop: _Hop) -> tuple[int, int]:
    """Returns a sort key (None first, then by address), so that equal views give equal routes."""
    return (0, 0) if hop is None or hop is _UNKNOWN else (hop.version, int(hop))


def changes(old: Iterable[NodeRoute], new: Iterable[NodeRoute]) -> list[RouteChange]:
    """
    Returns the steps from `old` to `new` routes, ordered so that no address is misrouted in between.

    At every step, each address leads to either its old or its new node: new routes are installed first,
    longest prefix first, and then old routes are deleted, shortest prefix first. Each argument must have at
    most one route per prefix.
    """
    before, after = frozenset(old), frozenset(new)
    new_prefixes = {route.prefix for route in after}
    to_install = sorted(after - before, key=_route_sort_key, reverse=True)
    stale = sorted((route for route in before if route.prefix not in new_prefixes), key=_route_sort_key)
    return [
        *(RouteChange(route, True) for route in to_install),
        *(RouteChange(route, False) for route in stale),
    ]


def _route_sort_key(route: NodeRoute) -> tuple[int, int, int]:
    """Returns a sort key of prefix length, IP version and address, which makes the order deterministic."""
    prefix = route.prefix
    return prefix.prefixlen, prefix.version, int(prefix.network_address)
