"""
The mutable form of a pool range that is used during parsing, and helpers for subnet arithmetic.

- A *draft* is a range whose settings are still being collected.
- A range's *link* is the subnet that it lies in. For example, 10.0.0.10-10.0.0.50 with a prefix length of 24
  has the link 10.0.0.0/24.
- A link's *edges* are the addresses that hosts do not use: the network and broadcast addresses in IPv4, and
  the subnet-router anycast address in IPv6. The `set_aside` setting excludes them from allocation.
- A finished `PoolRange` combines all unavailable addresses, whatever their cause. Its `written` field
  preserves the settings as the operator wrote them, so that they can be printed again.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import TypeVar

from ring.address import Family, Range, format_range, parse_cidr, parse_range, subtract, union
from weaveipam.core.protocol.values import NO_ATTRIBUTES, Attributes, PoolRange, RangeSettings, is_default

# The longest prefixes that have edges. Smaller subnets have none, because point-to-point links use both of
# their addresses (RFC 3021, RFC 6164).
_LENGTH_MAX = {Family.V4: 30, Family.V6: 126}


@dataclass(slots=True, eq=False)
class Draft:
    """A pool range that is still being parsed. `to_pool_range` converts it to an immutable `PoolRange`."""

    family: Family
    range: Range
    length: int
    """The prefix length of the link. If none is configured, this is 32 for IPv4 and 128 for IPv6."""
    is_cidr: bool
    """Whether the range was written as a CIDR."""
    set_aside: bool
    """Whether the edges of the link are excluded (`set_aside`)."""
    overrides_set_aside: bool = False
    """Whether the configuration sets `set_aside` to a non-default value."""
    gateway: int | None = None
    omits_gateway: bool = True
    """Whether neither the range nor its pool specifies a gateway."""
    has_default_gateway: bool = False
    """Whether the gateway is the default gateway, which is reserved rather than excluded."""
    excluded: list[Range] = field(default_factory=list)
    reserved: list[Range] = field(default_factory=list)
    attributes: Attributes = NO_ATTRIBUTES

    def __str__(self) -> str:
        return format_range(self.family, self.range)

    @property
    def link(self) -> Range:
        """The addresses of the link that contains the start of the range."""
        return link_of(self.family, self.range.start, self.length)

    def to_pool_range(self, *, gateway_in_pool: bool = False) -> PoolRange:
        """
        Returns the `PoolRange` for this draft, with its excluded and reserved addresses computed.

        Args:
            gateway_in_pool: Whether this range or any other range of the pool contains the gateway.
        """
        own_edges = self._clip(edges(self.family, self.length, self.link))
        gateway = () if self.gateway is None else self._clip([Range(self.gateway, self.gateway + 1)])
        written = RangeSettings(
            self.set_aside if own_edges or self.overrides_set_aside else None,
            self._clip(self.excluded),
            self._clip(self.reserved),
            self.has_default_gateway and (bool(gateway) or not gateway_in_pool),
        )
        unusable, to_reserve = [*written.exclude, *(own_edges if self.set_aside else ())], [*written.reserve]
        if self.has_default_gateway:
            to_reserve.extend(gateway)
        else:
            unusable.extend(gateway)
        excluded = union(unusable)
        reserved = subtract(to_reserve, excluded) if to_reserve else ()
        link = (self.length, self.gateway)
        return PoolRange(self.family, self.range, *link, excluded, reserved, self.attributes, written=written)

    def _clip(self, ranges: Sequence[Range]) -> tuple[Range, ...]:
        """Returns the parts of `ranges` that lie within this range."""
        if not ranges:
            return ()
        return union(overlap for addresses in ranges if (overlap := self.range.meet(addresses)))


def written_of(part: PoolRange) -> RangeSettings:
    """
    Returns a range's settings as the operator wrote them.

    If the range does not store them, they are inferred from its excluded and reserved addresses.
    """
    if part.written is not None:
        return part.written
    excluded = subtract(part.excluded, part.beyond_limit) if part.beyond_limit else part.excluded
    link_edges = edges(
        part.family, part.prefix_length, link_of(part.family, part.range.start, part.prefix_length)
    )
    own_edges = tuple(overlap for edge in link_edges if (overlap := part.range.meet(edge)))
    gateway = () if part.gateway is None else (Range(part.gateway, part.gateway + 1),)
    reserved = () if part.reserved == gateway else subtract(part.reserved, gateway)
    if excluded == own_edges:  # a fast path for the common case, because a pool can have many ranges
        return RangeSettings(True if own_edges else None, (), reserved, is_default(part))
    sets_aside = not subtract(own_edges, excluded) if own_edges else None
    others = subtract(excluded, (*(own_edges if sets_aside else ()), *gateway))
    return RangeSettings(sets_aside, others, reserved, is_default(part))


def compact(part: PoolRange) -> PoolRange:
    """Returns the range in its stored form, which omits `written` if the other fields imply it."""
    plain = replace(part, written=None)
    return plain if written_of(plain) == part.written else part


R = TypeVar("R", Draft, PoolRange)


def parse_draft(text: str, length: int | None, set_aside: bool | None) -> Draft:
    """
    Parses the text of a range into a draft.

    Args:
        text: A CIDR, `FIRST-LAST`, or a single address.
        length: The prefix length of the link. None selects the CIDR's own length, or the full address length
            if the range is not a CIDR.
        set_aside: Whether to exclude the edges of the link. None excludes them only for a CIDR.

    Raises:
        ValueError: the text is not a range, has host bits set, or spans more than one link. The message
            suggests a correction.
    """
    if text.startswith("/"):
        raise ValueError(
            f"{text} is only a prefix length. Add the address, or use weaveipam pool create --parent"
        )
    if "/" in text:
        family, addresses, own_length = parse_cidr(text)
    else:
        family, addresses = parse_range(text)
        own_length = family.bits
    if length is None:
        length = own_length
    is_cidr = "/" in text
    draft = Draft(family, addresses, length, is_cidr, is_cidr if set_aside is None else set_aside)
    if length > family.bits:
        raise ValueError(f"/{length} is too long for {text}: IPv{int(family)} has {family.bits} bits")
    if length < family.bits and not draft.link.covers(addresses):
        raise ValueError(
            f"{text} is larger than a link of /{length}. Write a range for each link, or omit the length"
        )
    return draft


def overlapping(ranges: Sequence[R], family: Family, addresses: Range) -> Sequence[R]:
    """Returns the ranges that overlap `addresses`. `ranges` must be sorted and disjoint, as in a pool."""
    low = bisect_right(ranges, (family, addresses.start), key=lambda part: (part.family, part.range.stop))
    high = bisect_left(ranges, (family, addresses.stop), key=lambda part: (part.family, part.range.start))
    return ranges[low:high]


def link_of(family: Family, address: int, length: int) -> Range:
    """Returns the subnet with this prefix length that contains the address."""
    size = 1 << (family.bits - length)
    start = address // size * size
    return Range(start, start + size)


def has_edges(family: Family, length: int) -> bool:
    """Returns whether a link is large enough to have addresses that hosts do not use."""
    return length <= _LENGTH_MAX[family]


def edges(family: Family, length: int, link: Range) -> list[Range]:
    """Returns a link's network and broadcast addresses (IPv4) or subnet-router anycast address (IPv6)."""
    if not has_edges(family, length):
        return []
    first, last = Range(link.start, link.start + 1), Range(link.stop - 1, link.stop)
    return [first, last] if family is Family.V4 else [first]


def cidr_length(family: Family, addresses: Range) -> int | None:
    """Returns the prefix length of a range that is a CIDR, or None for single addresses and other ranges."""
    # A CIDR has a size that is a power of two, and starts at a multiple of that size.
    if addresses.size == 1 or addresses.size & (addresses.size - 1) or addresses.start % addresses.size:
        return None
    return family.bits - addresses.size.bit_length() + 1
