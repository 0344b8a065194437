"""
Converts address ranges with next hops to a minimal set of prefixes, and back.

Addresses are integers here, and a hop can be any hashable value. Apart from sorting, all functions run in
time linear in the number of ranges and prefixes.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network, IPv6Network
from typing import Generic, NamedTuple, TypeAlias, TypeVar

from ring.address import Family, Range
from weaveipam.routing.model import Prefix

Hop = TypeVar("Hop", bound=Hashable)


class Stretch(NamedTuple, Generic[Hop]):
    """A range `[start, stop)` of addresses in one family, which all have the same next hop."""

    start: int
    stop: int
    hop: Hop


def range_of(prefix: Prefix) -> Range:
    """Returns the address range of a prefix."""
    start = int(prefix.network_address)
    return Range(start, start + (1 << prefix.max_prefixlen - prefix.prefixlen))


def prefix_of(family: Family, block: Range) -> Prefix:
    """Returns the prefix of an aligned block of addresses."""
    # The size is a power of two, so its bit length is one more than the number of host bits.
    length = family.bits - block.size.bit_length() + 1
    network = IPv4Network if family is Family.V4 else IPv6Network
    return network((block.start, length))


def overlay(below: Iterable[Stretch[Hop]], above: Sequence[Stretch[Hop]]) -> list[Stretch[Hop]]:
    """
    Returns `below` with the hops of `above` wherever the two overlap. Both must be sorted and disjoint.

    >>> [tuple(part) for part in overlay([Stretch(0, 9, "a")], [Stretch(2, 4, "b"), Stretch(8, 12, "c")])]
    [(0, 2, 'a'), (2, 4, 'b'), (4, 8, 'a'), (8, 9, 'c')]
    """
    result: list[Stretch[Hop]] = []
    position = 0
    for start, stop, hop in below:
        while position < len(above) and above[position].stop <= start:
            position += 1
        over = position
        while over < len(above) and above[over].start < stop:
            upper = above[over]
            if start < upper.start:
                result.append(Stretch(start, upper.start, hop))
                start = upper.start  # noqa: PLW2901 - continue with the rest of the stretch
            end = min(stop, upper.stop)
            result.append(Stretch(start, end, upper.hop))
            start = end  # noqa: PLW2901 - as above
            over += 1
        if start < stop:
            result.append(Stretch(start, stop, hop))
    return result


def merge_adjacent(stretches: Iterable[Stretch[Hop]]) -> list[Stretch[Hop]]:
    """
    Merges adjacent stretches that have the same hop.

    >>> stretches = [Stretch(0, 2, "a"), Stretch(2, 4, "a"), Stretch(5, 6, "a")]
    >>> [tuple(stretch) for stretch in merge_adjacent(stretches)]
    [(0, 4, 'a'), (5, 6, 'a')]
    """
    result: list[Stretch[Hop]] = []
    for stretch in stretches:
        if result and result[-1].stop == stretch.start and result[-1].hop == stretch.hop:
            result[-1] = Stretch(result[-1].start, stretch.stop, stretch.hop)
        else:
            result.append(stretch)
    return result


def flatten(prefixes: Iterable[Stretch[Hop]]) -> list[Stretch[Hop]]:
    """
    Resolves nested prefixes by longest prefix match, and returns sorted, disjoint stretches.

    >>> [tuple(stretch) for stretch in flatten([Stretch(4, 6, "b"), Stretch(0, 8, "a")])]
    [(0, 4, 'a'), (4, 6, 'b'), (6, 8, 'a')]
    """
    result: list[Stretch[Hop]] = []
    stack: list[Stretch[Hop]] = []
    """The stack of prefixes that contain the current address, widest first."""
    position = 0
    for stretch in sorted(prefixes, key=lambda prefix: (prefix.start, -prefix.stop)):
        while stack and stack[-1].stop <= stretch.start:
            position = _close(stack.pop(), position, result)
        if stack and position < stretch.start:
            result.append(Stretch(position, stretch.start, stack[-1].hop))
        position = stretch.start
        stack.append(stretch)
    while stack:
        position = _close(stack.pop(), position, result)
    return result


def _close(prefix: Stretch[Hop], position: int, result: list[Stretch[Hop]]) -> int:
    """Appends the part of `prefix` from `position` onwards to `result`, and returns the end of the prefix."""
    if position < prefix.stop:
        result.append(Stretch(position, prefix.stop, prefix.hop))
    return prefix.stop


_Node: TypeAlias = tuple[int, int, int, "tuple[_Node, _Node] | None"]
"""
A node of a binary tree over an aligned block of addresses: its start, size, candidate hops and two halves.

The candidates are a bit set. Each of them, if it is used as the route for the whole block, minimizes the
number of additional prefixes that are needed inside the block. A leaf has no halves and exactly one
candidate. Nodes are plain tuples for speed, because each unaligned boundary between two ranges takes about
ten of them.
"""


def aggregate(stretches: Iterable[Stretch[Hop]], order: Sequence[Hop]) -> Iterator[Stretch[Hop]]:
    """
    Yields the fewest prefixes that route exactly these addresses to their hops by longest prefix match.

    This applies ORTC ("Constructing Optimal IP Routing Tables", Draves et al. 1999) to each aligned block
    that the stretches fill completely.

    Args:
        stretches: The address ranges, sorted and disjoint.
        order: All hops, in order of preference for when several give equally few prefixes.

    >>> halves = [Stretch(0, 3, "a"), Stretch(3, 4, "b"), Stretch(4, 8, "a")]
    >>> [tuple(stretch) for stretch in aggregate(halves, "ab")]
    [(0, 8, 'a'), (3, 4, 'b')]
    """
    bits = {hop: 1 << index for index, hop in enumerate(order)}
    todo = [(root, 0) for root in reversed(_trees(merge_adjacent(stretches), bits))]
    while todo:
        (start, size, hops, halves), inherited = todo.pop()
        # A block needs its own prefix only if the hop of the enclosing prefix is not one of its candidates.
        if not hops & inherited:
            # Choose the lowest set bit, which is the most preferred candidate.
            inherited = hops & -hops
            yield Stretch(start, start + size, order[inherited.bit_length() - 1])
        if halves is not None:
            todo.append((halves[1], inherited))
            todo.append((halves[0], inherited))


def _trees(stretches: Iterable[Stretch[Hop]], bits: Mapping[Hop, int]) -> list[_Node]:
    """Returns a tree for each maximal aligned block that the stretches fill. `bits` maps hops to bits."""
    roots: list[_Node] = []
    for first, stop, hop in stretches:
        start, hops = first, bits[hop]
        while start < stop:
            size = 1 << (stop - start).bit_length() - 1  # the largest block that fits and is aligned
            if start & size - 1:
                # The block is not aligned, so shrink it to the lowest set bit of its start.
                size = start & -start
            node: _Node = (start, size, hops, None)
            start += size
            while roots:
                left = roots[-1]
                # Siblings have the same size, are adjacent, and together form an aligned block. Fields 0, 1
                # and 2 of a node are its start, size and candidates.
                if left[1] != node[1] or left[0] & left[1] or left[0] + left[1] != node[0]:
                    break  # the two blocks are not siblings
                # ORTC: the parent's candidates are those that both halves share, or else those of either
                # half.
                candidates = left[2] & node[2] or left[2] | node[2]
                node = (left[0], 2 * left[1], candidates, (roots.pop(), node))
            roots.append(node)
    return roots
