"""One range of a pool while its table is read, with its link and the addresses that it sets aside."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar

from ring.address import Family, Range, format_range, parse_cidr, parse_range, subtract, union
from weaveipam.core.protocol.values import NO_ATTRIBUTES, Attributes, PoolRange, Written, is_default

# A subnet of this size has no addresses to set aside, because point-to-point links use both (RFC 3021, RFC
# 6164).
_LENGTH_MAX = {Family.V4: 30, Family.V6: 126}


@dataclass(slots=True, eq=False)
class Draft:
    """A range that is being read."""

    family: Family
    range: Range
    length: int
    """Prefix length of its link. Without a configured one, the bits of the family."""
    is_cidr: bool
    """Whether it is written as a CIDR."""
    aside: bool
    """Whether the first and last address of the link are set aside."""
    unusual_aside: bool = False
    """Whether the table sets `set_aside` to something else than the default."""
    gateway: int | None = None
    silent: bool = True
    """Whether neither the range nor its pool mentions a gateway."""
    by_default: bool = False
    """Whether the gateway is the default one, which is reserved instead of excluded."""
    excluded: list[Range] = field(default_factory=list)
    reserved: list[Range] = field(default_factory=list)
    attributes: Attributes = NO_ATTRIBUTES

    def __str__(self) -> str:
        return format_range(self.family, self.range)

    @property
    def link(self) -> Range:
        """The addresses of the link on which the range begins."""
        return link_of(self.family, self.range.start, self.length)

    def finished(self, *, gateway_in_pool: bool = False) -> PoolRange:
        """
        The range with all its settings.

        Args:
            gateway_in_pool: Whether a range of the pool contains its gateway, perhaps another one.
        """
        ends = self._inside(edges(self.family, self.length, self.link))
        gateway = () if self.gateway is None else self._inside([Range(self.gateway, self.gateway + 1)])
        written = Written(
            self.aside if ends or self.unusual_aside else None,
            self._inside(self.excluded),
            self._inside(self.reserved),
            self.by_default and (bool(gateway) or not gateway_in_pool),
        )
        holes, kept = [*written.exclude, *(ends if self.aside else ())], [*written.reserve]
        (kept if self.by_default else holes).extend(gateway)
        excluded = union(holes)
        reserved = subtract(kept, excluded) if kept else ()
        link = (self.length, self.gateway)
        return PoolRange(self.family, self.range, *link, excluded, reserved, self.attributes, written=written)

    def _inside(self, ranges: Sequence[Range]) -> tuple[Range, ...]:
        return union(both for addresses in ranges if (both := self.range.meet(addresses))) if ranges else ()


def written_of(part: PoolRange) -> Written:
    """The settings of a range. If it does not store them, its excluded and reserved addresses show them."""
    if part.written is not None:
        return part.written
    excluded = subtract(part.excluded, part.beyond_limit) if part.beyond_limit else part.excluded
    ends = edges(part.family, part.prefix_length, link_of(part.family, part.range.start, part.prefix_length))
    aside = tuple(both for end in ends if (both := part.range.meet(end)))
    gateway = () if part.gateway is None else (Range(part.gateway, part.gateway + 1),)
    reserved = () if part.reserved == gateway else subtract(part.reserved, gateway)
    if excluded == aside:  # by far the most frequent case, and fast: a pool can have many ranges
        return Written(True if aside else None, (), reserved, is_default(part))
    sets_aside = not subtract(aside, excluded) if aside else None
    others = subtract(excluded, (*(aside if sets_aside else ()), *gateway))
    return Written(sets_aside, others, reserved, is_default(part))


def compact(part: PoolRange) -> PoolRange:
    """The range as it is stored: with its settings only if the other fields do not show them."""
    plain = replace(part, written=None)
    return plain if written_of(plain) == part.written else part


R = TypeVar("R", Draft, PoolRange)


def draft_of(text: str, length: int | None, aside: bool | None) -> Draft:
    """
    Creates a range from its text alone.

    Args:
        text: A CIDR, `FIRST-LAST`, or one address.
        length: Prefix length of its link. None: that of the CIDR, otherwise the bits of the family.
        aside: Whether addresses are set aside. None: only for a CIDR.

    Raises:
        ValueError: this is not a range, has host bits, or covers more than one link. The message has a
            correction.
    """
    if text.startswith("/"):
        raise ValueError(
            f"{text} is only a prefix length. Add the address, or use weaveipam pool create --parent"
        )
    if "/" in text:
        family, addresses, own = parse_cidr(text)
    else:
        family, addresses = parse_range(text)
        own = family.bits
    if length is None:
        length = own
    is_cidr = "/" in text
    draft = Draft(family, addresses, length, is_cidr, is_cidr if aside is None else aside)
    if length > family.bits:
        raise ValueError(f"/{length} is too long for {text}: IPv{int(family)} has {family.bits} bits")
    if length < family.bits and not draft.link.covers(addresses):
        raise ValueError(
            f"{text} is larger than a link of /{length}. Write a range for each link, or omit the length"
        )
    return draft


def overlapping(ranges: Sequence[R], family: Family, addresses: Range) -> Sequence[R]:
    """The ranges of a pool that have some of these addresses. The pool's ranges are sorted and disjoint."""
    low = bisect_right(ranges, (family, addresses.start), key=lambda part: (part.family, part.range.stop))
    high = bisect_left(ranges, (family, addresses.stop), key=lambda part: (part.family, part.range.start))
    return ranges[low:high]


def range_tables(ranges: str | Sequence[str | dict[str, Any]]) -> list[dict[str, Any]]:
    """The `ranges` of a pool's table as one table for each range. A range may be only a string."""
    entries = [ranges] if isinstance(ranges, str) else ranges
    return [{"range": entry} if isinstance(entry, str) else entry for entry in entries]


def link_of(family: Family, address: int, length: int) -> Range:
    """The addresses of the link with this prefix length that has an address."""
    size = 1 << (family.bits - length)
    start = address // size * size
    return Range(start, start + size)


def has_edges(family: Family, length: int) -> bool:
    """Whether a link is large enough to have addresses that no host uses."""
    return length <= _LENGTH_MAX[family]


def edges(family: Family, length: int, link: Range) -> list[Range]:
    """The network and broadcast address of a link (IPv4), or its subnet-router anycast address (IPv6)."""
    if not has_edges(family, length):
        return []
    first, last = Range(link.start, link.start + 1), Range(link.stop - 1, link.stop)
    return [first, last] if family is Family.V4 else [first]


def cidr_length(family: Family, addresses: Range) -> int | None:
    """The prefix length of a range that is a CIDR; None for other ranges and for single addresses."""
    if addresses.size == 1 or addresses.size & (addresses.size - 1) or addresses.start % addresses.size:
        return None
    return family.bits - addresses.size.bit_length() + 1
