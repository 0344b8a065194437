"""Plans the routes that a node needs, and the steps from its present routes to them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from typing import Final, Literal, TypeAlias

from ring.address import Family, Range, union
from weaveipam.routing.model import Address, NodeRoute, Piece, RouteChange, View
from weaveipam.routing.prefixes import Stretch, aggregated, flattened, laid_over, prefix_of, range_of


class _Unknown(Enum):
    """Where packets go to a member whose address is not known."""

    UNKNOWN = "unknown"


_UNKNOWN: Final = _Unknown.UNKNOWN

_Hop: TypeAlias = Address | Literal[_Unknown.UNKNOWN] | None


def wanted(view: View, before: Collection[NodeRoute] = ()) -> frozenset[NodeRoute]:
    """
    The routes that a node needs: at most one to each prefix, and as few as possible.

    They only cover addresses of the pools.  Addresses of another node lead to it, and so do those that this
    node has lent to it.  Addresses of this node, and those without an owner, are unreachable unless a pod
    here has them.

    Without evidence nothing changes: if the daemon does not know the owners, the present routes stay. If the
    address of a member is not known, packets go where they went before.

    Args:
        view: The daemon's answer.
        before: The present routes, at most one to each prefix.
    """
    if not view.known:
        return frozenset(before)
    return frozenset(route for family in Family for route in _routes(view, before, family))


def _routes(view: View, before: Iterable[NodeRoute], family: Family) -> Iterator[NodeRoute]:
    """The routes of one family."""
    whole = union(
        range_of(prefix) for pool in view.pools for prefix in pool.prefixes if prefix.version == family
    )
    hops = _hops(view)
    found: list[Stretch[_Hop]] = [Stretch(span.start, span.stop, None) for span in whole]
    found = laid_over(found, _stretches(view.owned, hops, family))
    found = laid_over(found, _stretches(view.lent, hops, family))
    unknown = [stretch for stretch in found if stretch.hop is _UNKNOWN]
    if unknown:
        found = laid_over(found, _as_before(unknown, before, family))
    for start, stop, hop in aggregated(found, sorted({stretch.hop for stretch in found}, key=_rank)):
        assert hop is not _UNKNOWN, "what is not known is as before"
        yield NodeRoute(prefix_of(family, Range(start, stop)), hop)


def _hops(view: View) -> dict[str, _Hop]:
    """Where packets go to each member. Members with this node's own address count as this node."""
    here = view.nodes.get(view.name)
    hops: dict[str, _Hop] = {
        name: _UNKNOWN if node is None else None if node == here else node
        for name, node in view.nodes.items()
    }
    return {**hops, view.name: None}


def _stretches(pieces: Iterable[Piece], hops: Mapping[str, _Hop], family: Family) -> list[Stretch[_Hop]]:
    """Where the addresses of sorted pieces go. If two members have an address, the first piece counts."""
    found: list[Stretch[_Hop]] = []
    stop = 0
    for piece in pieces:
        if piece.family is family and stop < piece.range.stop:
            start, stop = max(stop, piece.range.start), piece.range.stop
            found.append(Stretch(start, stop, hops.get(piece.member, _UNKNOWN)))
    return found


def _as_before(
    unknown: Sequence[Stretch[_Hop]], before: Iterable[NodeRoute], family: Family
) -> list[Stretch[_Hop]]:
    """Where the present routes lead for these addresses; unreachable without a route."""
    there: list[Stretch[_Hop]] = [
        Stretch(addresses.start, addresses.stop, route.node)
        for route in before
        if route.prefix.version == family
        for addresses in (range_of(route.prefix),)
    ]
    return laid_over([stretch._replace(hop=None) for stretch in unknown], flattened(there))


def _rank(hop: _Hop) -> tuple[int, int]:
    """Sorts None first, then by family and address, so that equal answers give equal routes."""
    return (0, 0) if hop is None or hop is _UNKNOWN else (hop.version, int(hop))


def changes(old: Iterable[NodeRoute], new: Iterable[NodeRoute]) -> list[RouteChange]:
    """
    The steps from old routes to new ones, ordered so that every address always leads to its old or new node.

    New routes are set first, longest prefix first. Then old routes are deleted, shortest prefix first. Both
    lists have at most one route to a prefix.
    """
    before, after = frozenset(old), frozenset(new)
    kept = {route.prefix for route in after}
    fresh = sorted(after - before, key=_length, reverse=True)
    stale = sorted((route for route in before if route.prefix not in kept), key=_length)
    return [*(RouteChange(route, True) for route in fresh), *(RouteChange(route, False) for route in stale)]


def _length(route: NodeRoute) -> tuple[int, int, int]:
    """Sorts by prefix length, then by family and address, so that the order is always the same."""
    prefix = route.prefix
    return prefix.prefixlen, prefix.version, int(prefix.network_address)
