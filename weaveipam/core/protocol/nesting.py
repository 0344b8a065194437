"""
Validates nested pools: which kinds of prefixes may contain which, and how to fix a violation.

A *prefix* is a CIDR with a *kind*, which states its purpose. Its parent is the longest other prefix that
covers it. Two CIDRs never overlap partly, so prefixes form a tree. An address is a /32 or /128, which also
has a kind and a parent, but no children.

The rules come from nokia/k8s-ipam ("ipam use cases" in its README, and
pkg/backend/ipam/validator_functions.go). There is one difference: here a prefix with children cannot be
removed, whereas k8s-ipam deletes the children and notifies their owners.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from ring.address import Family, Range, blocks, format_range, subtract
from weaveipam.core.protocol.wording import listed


class PrefixKind(StrEnum):
    """The purpose of a prefix."""

    AGGREGATE = "aggregate"
    """A range to be subdivided. Every hierarchy has an aggregate at its top."""
    NETWORK = "network"
    """A subnet that hosts share, or a host's address in that subnet."""
    POOL = "pool"
    """Addresses without a subnet, for example for NAT or for subscribers."""
    LOOPBACK = "loopback"
    """Host addresses without a subnet."""


PARENTS: Mapping[PrefixKind, tuple[PrefixKind, ...]] = {
    PrefixKind.AGGREGATE: (PrefixKind.AGGREGATE,),
    PrefixKind.NETWORK: (PrefixKind.AGGREGATE,),
    PrefixKind.POOL: (PrefixKind.POOL, PrefixKind.AGGREGATE),
    PrefixKind.LOOPBACK: (PrefixKind.AGGREGATE,),
}
"""For each kind of prefix, the kinds that its parent may have."""

ADDRESS_PARENTS: Mapping[PrefixKind, tuple[PrefixKind, ...]] = {
    PrefixKind.AGGREGATE: (),
    PrefixKind.NETWORK: (PrefixKind.NETWORK,),
    PrefixKind.POOL: (PrefixKind.POOL, PrefixKind.AGGREGATE),
    PrefixKind.LOOPBACK: (PrefixKind.LOOPBACK, PrefixKind.AGGREGATE),
}
"""For each kind of address, the kinds that its parent may have when a request specifies the address."""

ADDRESS_SOURCES: Mapping[PrefixKind, tuple[PrefixKind, ...]] = {
    PrefixKind.AGGREGATE: (),
    PrefixKind.NETWORK: (PrefixKind.NETWORK, PrefixKind.AGGREGATE),
    PrefixKind.POOL: (PrefixKind.POOL,),
    PrefixKind.LOOPBACK: (PrefixKind.LOOPBACK, PrefixKind.AGGREGATE),
}
"""For each kind of address, the kinds of prefixes to choose it from, in order of preference."""

_KIND_PHRASES: Mapping[PrefixKind, str] = {
    PrefixKind.AGGREGATE: "an aggregate",
    PrefixKind.NETWORK: "a network prefix",
    PrefixKind.POOL: "a pool prefix",
    PrefixKind.LOOPBACK: "a loopback prefix",
}

_SEARCHED_PARENTS_MAX = 8
"""How many of the nearest prefixes are searched for free space. This keeps rejections fast with thousands."""


@dataclass(frozen=True, slots=True)
class Prefix:
    """
    A CIDR or a single address in a network, together with its kind.

    Raises:
        ValueError: The range is not a CIDR. The message lists the CIDRs that it consists of.
    """

    name: str
    """The name to show in messages. For an address, this is the name of its user."""
    kind: PrefixKind
    family: Family
    range: Range

    def __post_init__(self) -> None:
        assert self.range.stop <= self.family.size, f"{self.range} is outside the address space"
        parts = list(blocks(self.range))
        if len(parts) > 1:
            texts = listed([format_range(self.family, part) for part in parts])
            raise ValueError(
                f"{format_range(self.family, self.range)} is not a single CIDR; it consists of {texts}"
            )

    def __str__(self) -> str:
        return f"{self.cidr} {self.name!r}"

    @property
    def cidr(self) -> str:
        """The prefix in CIDR notation. A single address is shown without a prefix length."""
        return format_range(self.family, self.range)

    @property
    def is_address(self) -> bool:
        """Whether the prefix is a /32 or a /128."""
        return self.range.size == 1

    def inside(self, other: Prefix) -> bool:
        """Returns whether this prefix lies within `other` and is smaller than it."""
        return self.family is other.family and self.range != other.range and other.range.covers(self.range)


def clashes(prefixes: Collection[Prefix]) -> list[str]:
    """
    Returns a sentence for each violation of the nesting rules among the prefixes of one network.

    The prefixes can be in any order, and must not include addresses.
    """
    problems: list[str] = []
    ancestors: list[Prefix] = []
    ordered = sorted(
        prefixes,
        key=lambda prefix: (prefix.family, prefix.range.start, -prefix.range.size, prefix.name, prefix.kind),
    )
    for prefix in ordered:
        while ancestors and not (
            ancestors[-1].family is prefix.family and ancestors[-1].range.covers(prefix.range)
        ):
            ancestors.pop()
        parent = ancestors[-1] if ancestors else None
        if problem := _placement_problem(prefix, parent):
            problems.append(f"{prefix}: {problem}; {_placement_advice(ordered, prefix)}")
        ancestors.append(prefix)
    return problems


def _placement_problem(prefix: Prefix, parent: Prefix | None) -> str:
    """Returns why `parent` is not a valid parent for `prefix`, or an empty string if it is."""
    rule = f"{_KIND_PHRASES[prefix.kind]} must be directly in {_any_of(PARENTS[prefix.kind])}"
    if parent is None:
        return "" if prefix.kind is PrefixKind.AGGREGATE else f"{rule}, but this one is in no prefix"
    if parent.range == prefix.range:
        return f"{_with_kind(parent)} has the same addresses"
    return "" if parent.kind in PARENTS[prefix.kind] else f"{rule}, but this one is in {_with_kind(parent)}"


def address_problem(prefixes: Collection[Prefix], address: Prefix) -> str:
    """
    Returns why a requested address cannot have its kind and what to do, or an empty string if it can.

    Args:
        prefixes: All prefixes of the network, without addresses.
        address: A single address, with the kind that was requested.
    """
    allowed = ADDRESS_PARENTS[address.kind]
    if not allowed:
        return f"{_KIND_PHRASES[address.kind]} is never an address; request kind network, pool or loopback"
    enclosing = [prefix for prefix in prefixes if address.inside(prefix)]
    parent = min(enclosing, key=lambda prefix: prefix.range.size, default=None)
    if parent is not None and parent.kind in allowed:
        return ""
    candidates_by_distance = _nearest([prefix for prefix in prefixes if prefix.kind in allowed], address)
    location = "no prefix" if parent is None else _with_kind(parent)
    advice = (
        f"use {candidates_by_distance[0]}"
        if candidates_by_distance
        else f"add one for IPv{address.family} first"
    )
    return (
        f"an address of kind {address.kind} must be directly in {_any_of(allowed)}, but {address.cidr} is in"
        f" {location}; {advice}"
    )


def removal_problem(prefixes: Collection[Prefix], removed: Prefix) -> str:
    """Returns a sentence about the children that prevent a prefix's removal, or "" if it has none."""
    outermost: list[Prefix] = []
    for prefix in sorted(prefixes, key=lambda prefix: (prefix.range.start, -prefix.range.size)):
        if prefix.inside(removed) and not (outermost and outermost[-1].range.covers(prefix.range)):
            outermost.append(prefix)
    inside = listed([_with_kind(prefix) for prefix in outermost])
    return f"{removed} contains {inside}; remove these first" if outermost else ""


def _placement_advice(prefixes: Collection[Prefix], new: Prefix) -> str:
    """Returns advice for a misplaced prefix: the nearest valid free CIDR, or which parent to add."""
    parents = [
        prefix
        for prefix in prefixes
        if prefix.kind in PARENTS[new.kind] and prefix.range.size > new.range.size
    ]
    for parent in _nearest(parents, new)[:_SEARCHED_PARENTS_MAX]:
        occupied = [prefix.range for prefix in prefixes if prefix.inside(parent)]
        free = _nearest_free_block(parent.range, occupied, new.range)
        if free is not None:
            return f"{format_range(new.family, free)} in {parent} is free"
    length = new.family.prefix_length(new.range.size)
    return f"add {_any_of(PARENTS[new.kind])} with room for a /{length} first"


def _nearest_free_block(space: Range, occupied: Sequence[Range], requested: Range) -> Range | None:
    """Returns the free aligned block in `space` that is nearest to `requested` and has its size, or None."""
    starts: list[int] = []
    for gap in subtract((space,), occupied):
        # The lowest and the highest aligned start at which a block of that size fits into the gap.
        first, last = (
            -(-gap.start // requested.size) * requested.size,
            (gap.stop // requested.size - 1) * requested.size,
        )
        if first <= last:
            starts.append(min(max(requested.start, first), last))
    start = min(starts, key=lambda start: abs(start - requested.start), default=None)
    return None if start is None else Range(start, start + requested.size)


def _nearest(candidates: Sequence[Prefix], new: Prefix) -> list[Prefix]:
    """Returns the prefixes in the family of `new`, nearest first. Ties go to the smaller prefix."""
    target = new.range
    return sorted(
        (prefix for prefix in candidates if prefix.family is new.family),
        key=lambda prefix: (
            max(0, prefix.range.start - target.stop, target.start - prefix.range.stop),
            prefix.range.size,
            prefix.range,
        ),
    )


def _with_kind(prefix: Prefix) -> str:
    return f"{prefix} ({prefix.kind})"


def _any_of(kinds: Sequence[PrefixKind]) -> str:
    return " or ".join(_KIND_PHRASES[kind] for kind in kinds)
