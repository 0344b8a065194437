"""
Plans the routes that a node needs, and the order in which to change them. This module performs no I/O.

The pools are halved into *cells*, which are prefixes that contain only a few of the members' ranges. Each
cell is planned independently, so a change replans only the cells that it touches, and the result is the same
as that of a new plan. A cell consists of *stretches*, which are address ranges with a single next hop. The
module `prefixes` converts them to as few routes as possible.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import Enum
from functools import cached_property
from itertools import chain
from operator import attrgetter
from typing import Final, Literal, TypeAlias, TypeVar

from ring.address import Family, Range, blocks, union
from weaveipam.routing.model import Address, MemberRange, NodeRoute, RouteChange, View
from weaveipam.routing.pods.prefixes import Stretch, aggregate, flatten, overlay, prefix_of, range_of

CELL_RANGES_MAX = 32
"""The most owned ranges that begin in a cell. Smaller cells are replanned faster, but need more routes."""

_START, _STOP = attrgetter("start"), attrgetter("stop")
_POSITION = attrgetter("family", "range.start")


class _Unknown(Enum):
    """The placeholder next hop for a member whose address is not known."""

    UNKNOWN = "unknown"


_UNKNOWN: Final = _Unknown.UNKNOWN

_Hop: TypeAlias = Address | Literal[_Unknown.UNKNOWN] | None
"""A next hop: another node's address, `_UNKNOWN`, or None if the addresses are local or have no owner."""
_Span = TypeVar("_Span", Range, Stretch[_Hop])


class Plan:
    """
    The routes that a node needs, with at most one route per prefix.

    The routes cover only pool addresses. An address is normally routed to the node that owns it. If this node
    owns the address, but a pod on another node uses it (see `View.lent`), it is routed to that node. This
    node's remaining addresses, and those without an owner, are unreachable unless a local pod has them.

    Missing information never changes a route: if a member's address is unknown, its packets go where they
    went before.

    Args:
        view: The daemon's routing view, in which the address owners must be known.
        before: The current routes, at most one per prefix.
    """

    def __init__(self, view: View, before: Collection[NodeRoute] = ()) -> None:
        assert view.known, "a view without owners must not change any route"
        self.view = view
        """The view that the routes are for."""
        self._roots = {family: _pool_blocks(view, family) for family in Family}
        self._cells: dict[tuple[Family, Range], tuple[NodeRoute, ...]] = {}
        for family, roots in self._roots.items():
            planner = _Planner(view, family, before)
            for root in roots:
                self._cells.update(planner.plan(root))
        self._count = sum(map(len, self._cells.values()))

    def __iter__(self) -> Iterator[NodeRoute]:
        return chain.from_iterable(self._cells.values())

    def __len__(self) -> int:
        return self._count

    def update(self, view: View, changed: Iterable[MemberRange]) -> tuple[set[NodeRoute], set[NodeRoute]]:
        """
        Adapts the plan to a newer view, and returns the routes that it has lost and those that it has gained.

        Args:
            view: The newer view. Its pools and this node's address must not have changed.
            changed: The ranges that only one of the two views has, and those whose member has a new address.
        """
        self.view = view
        outdated = {
            (piece.family, block)
            for piece in changed
            for root in overlapping(self._roots[piece.family], piece.range)
            for block in self._outdated_blocks(root, piece)
        }
        old: set[NodeRoute] = set()
        new: set[NodeRoute] = set()
        for family, block in outdated:
            before = [*self._pop_routes(family, block)]
            cells = dict(_Planner(view, family, before).plan(block))
            self._cells.update(cells)
            old.update(before)
            new.update(*cells.values())
        self._count += len(new) - len(old)
        return old - new, new - old

    def _outdated_blocks(self, block: Range, piece: MemberRange) -> Iterator[Range]:
        """Yields the largest parts of `block` that overlap `piece`, and that were a cell or are one now."""
        if (piece.family, block) in self._cells or _is_cell(self.view, piece.family, block):
            yield block
            return
        for half in overlapping(_halves(block), piece.range):
            yield from self._outdated_blocks(half, piece)

    def _pop_routes(self, family: Family, block: Range) -> Iterator[NodeRoute]:
        """Removes the cells that make up `block`, and yields their routes."""
        if (family, block) in self._cells:
            yield from self._cells.pop((family, block))
            return
        for half in _halves(block):
            yield from self._pop_routes(family, half)


class _Planner:
    """Plans the cells of one address family. `before` must include the current routes to those cells."""

    def __init__(self, view: View, family: Family, before: Iterable[NodeRoute]) -> None:
        self._view = view
        self._family = family
        self._before = before
        self._own = view.nodes.get(view.name)
        self._lent = self._stretches(view.lent)

    def plan(self, block: Range) -> Iterator[tuple[tuple[Family, Range], tuple[NodeRoute, ...]]]:
        """Yields each cell of an aligned block with its routes."""
        if _is_cell(self._view, self._family, block):
            yield (self._family, block), tuple(self._routes(block))
            return
        for half in _halves(block):
            yield from self.plan(half)

    def _routes(self, cell: Range) -> Iterator[NodeRoute]:
        low, high = _owned_inside(self._view, self._family, cell)
        stretches: list[Stretch[_Hop]] = [Stretch(cell.start, cell.stop, None)]
        # The range before `low` can extend into the cell.
        stretches = overlay(stretches, self._stretches(self._view.owned[max(low - 1, 0) : high]))
        stretches = overlay(stretches, overlapping(self._lent, cell))
        if unknown := [stretch._replace(hop=None) for stretch in stretches if stretch.hop is _UNKNOWN]:
            stretches = overlay(stretches, overlay(unknown, overlapping(self._previous, cell)))
        order = sorted({stretch.hop for stretch in stretches}, key=_hop_sort_key)
        for start, stop, hop in aggregate(stretches, order):
            assert hop is not _UNKNOWN, "unknown hops were replaced by the previous ones"
            yield NodeRoute(prefix_of(self._family, Range(start, stop)), hop)

    def _stretches(self, member_ranges: Iterable[MemberRange]) -> list[Stretch[_Hop]]:
        """Converts sorted member ranges to disjoint stretches. Where two overlap, the first one wins."""
        stretches: list[Stretch[_Hop]] = []
        stop = 0
        for family, addresses, member in member_ranges:
            if family is self._family and stop < addresses.stop:
                start, stop = max(stop, addresses.start), addresses.stop
                stretches.append(Stretch(start, stop, self._hop(member)))
        return stretches

    def _hop(self, member: str) -> _Hop:
        """Returns the next hop for a member. Members with this node's address count as this node."""
        if member == self._view.name:
            return None
        node = self._view.nodes.get(member)
        if node is None:
            return _UNKNOWN
        return None if node == self._own else node

    @cached_property
    def _previous(self) -> list[Stretch[_Hop]]:
        """The next hops of the current routes, as sorted, disjoint stretches."""
        return flatten(
            Stretch(addresses.start, addresses.stop, route.node)
            for route in self._before
            if route.prefix.version == self._family
            for addresses in (range_of(route.prefix),)
        )


def _pool_blocks(view: View, family: Family) -> list[Range]:
    """Returns the largest aligned blocks that the pools fill, sorted."""
    ranges = (range_of(prefix) for pool in view.pools for prefix in pool.prefixes if prefix.version == family)
    return [block for addresses in union(ranges) for block in blocks(addresses)]


def _is_cell(view: View, family: Family, block: Range) -> bool:
    low, high = _owned_inside(view, family, block)
    return high - low <= CELL_RANGES_MAX


def _owned_inside(view: View, family: Family, block: Range) -> tuple[int, int]:
    """Returns the bounds of the slice of `view.owned` that begins in `block`, after its first address."""
    low = bisect_right(view.owned, (family, block.start), key=_POSITION)
    return low, bisect_left(view.owned, (family, block.stop), low, key=_POSITION)


def _halves(block: Range) -> tuple[Range, Range]:
    middle = (block.start + block.stop) // 2
    return Range(block.start, middle), Range(middle, block.stop)


def overlapping(spans: Sequence[_Span], addresses: Range) -> Sequence[_Span]:
    """Returns those of the sorted, disjoint `spans` that overlap `addresses`."""
    low = bisect_right(spans, addresses.start, key=_STOP)
    return spans[low : bisect_left(spans, addresses.stop, low, key=_START)]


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
