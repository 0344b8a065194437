"""
Addresses as integers, ranges of them, and address families.

Only this module parses and prints addresses, and imports netaddr.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from operator import attrgetter

import netaddr

from ring.limits import Address


class Family(IntEnum):
    """An address family. Its value is the IP version."""

    V4 = 4
    V6 = 6

    bits: int
    """The number of bits of an address: 32 or 128."""
    size: int
    """The number of addresses, 2^32 or 2^128."""

    def __init__(self, version: int) -> None:
        self.bits = {4: 32, 6: 128}[version]
        self.size = 1 << self.bits

    def prefix_length(self, size: int) -> int:
        """The prefix length of a block of `size` addresses, a power of two."""
        return self.bits - size.bit_length() + 1


@dataclass(frozen=True, slots=True, order=True, init=False)
class Range:
    """
    The addresses `[start, stop)` of one family; never empty.

    Addresses are plain integers. The context tells the family: a ring, or the range of a pool.
    """

    start: Address
    stop: Address

    def __init__(self, start: int, stop: int) -> None:
        # Twice as fast as the generated method, and large decisions create ranges by the 100,000.
        assert 0 <= start < stop, f"empty or reversed range [{start}, {stop})"
        _set_start(self, start)
        _set_stop(self, stop)

    def __contains__(self, address: int) -> bool:
        return self.start <= address < self.stop

    @property
    def size(self) -> int:
        """The number of addresses; at least 1."""
        return self.stop - self.start

    def meet(self, other: Range) -> Range | None:
        """The addresses in both ranges, or None."""
        start, stop = max(self.start, other.start), min(self.stop, other.stop)
        return Range(start, stop) if start < stop else None

    def covers(self, other: Range) -> bool:
        """Whether every address of `other` is in this range."""
        return self.start <= other.start and other.stop <= self.stop

    def is_consistent(self) -> bool:
        """Whether it is not empty."""
        return self.start < self.stop


_set_start, _set_stop = vars(Range)["start"].__set__, vars(Range)["stop"].__set__
_START, _STOP = attrgetter("start"), attrgetter("stop")
"""As keys many times as fast as functions of our own."""


def subtract(ranges: Iterable[Range], holes: Iterable[Range]) -> tuple[Range, ...]:
    """
    The addresses of `ranges` that are in none of `holes`; sorted, disjoint, touching ranges joined.

    >>> subtract([Range(0, 10)], [Range(3, 5), Range(9, 20)])
    (Range(start=0, stop=3), Range(start=5, stop=9))
    """
    left: list[Range] = []
    cuts, at = union(holes), 0
    for whole in union(ranges):
        start = whole.start
        while at < len(cuts) and cuts[at].start < whole.stop:
            cut = cuts[at]
            if start < cut.start:
                left.append(Range(start, cut.start))
            start = max(start, cut.stop)
            if cut.stop > whole.stop:
                break  # it may reach into the next range, too
            at += 1
        if start < whole.stop:
            left.append(whole if start == whole.start else Range(start, whole.stop))
    return tuple(left)


def union(ranges: Iterable[Range]) -> tuple[Range, ...]:
    """
    The addresses of any of `ranges`; sorted, disjoint, touching ranges joined.

    >>> union([Range(5, 7), Range(0, 3), Range(3, 5)])
    (Range(start=0, stop=7),)
    """
    joined: list[Range] = []
    stop = -1
    for addresses in sorted(ranges, key=_START):
        if addresses.start > stop:
            joined.append(addresses)
            stop = addresses.stop
        elif addresses.stop > stop:
            stop = addresses.stop
            joined[-1] = Range(joined[-1].start, stop)
    return tuple(joined)


def meeting(ranges: Sequence[Range], other: Range) -> tuple[Range, ...]:
    """
    The parts of sorted, disjoint ranges that are in `other`; logarithmic in the other ranges.

    >>> meeting((Range(0, 4), Range(6, 8), Range(10, 12)), Range(3, 7))
    (Range(start=3, stop=4), Range(start=6, stop=7))
    """
    if not ranges:
        return ()
    low = bisect_right(ranges, other.start, key=_STOP)
    high = bisect_left(ranges, other.stop, key=_START)
    if low >= high:
        return ()
    parts = [*ranges[low:high]]
    for end in {0, high - low - 1}:  # only these can reach beyond `other`
        parts[end] = Range(max(parts[end].start, other.start), min(parts[end].stop, other.stop))
    return tuple(parts)


def spliced(
    ranges: tuple[Range, ...], region: Sequence[Range], new: Sequence[Range]
) -> tuple[tuple[Range, ...], int]:
    """
    Replace what some ranges have within a region. Also returns the number of addresses that were there.

    All arguments are as from `union`, and `new` is within `region`. Ranges beyond its ends are only copied.

    >>> spliced((Range(0, 4), Range(8, 9)), [Range(2, 6)], [Range(2, 3)])
    ((Range(start=0, stop=3), Range(start=8, stop=9)), 2)
    """
    if not ranges or not region:
        return ranges or tuple(new), 0
    low = bisect_left(ranges, region[0].start, key=_STOP)
    high = bisect_right(ranges, region[-1].stop, key=_START)
    near = ranges[low:high]
    old = [both for addresses in near for both in meeting(region, addresses)]
    middle = union((*subtract(near, old), *new))
    return ranges[:low] + middle + ranges[high:], sum(addresses.size for addresses in old)


def parse_address(text: str) -> tuple[Family, int]:
    """
    The family and value of one address as text.

    Raises:
        ValueError: the text is not an address; says what was expected.
    """
    try:
        address = netaddr.IPAddress(text.strip(), flags=netaddr.INET_PTON)
    except (netaddr.AddrFormatError, ValueError, TypeError):
        raise ValueError(f"{text!r} is not an IPv4 or IPv6 address") from None
    return Family(address.version), int(address)


def parse_cidr(text: str) -> tuple[Family, Range, int]:
    """
    The family, range and prefix length of `ADDRESS/LENGTH`, whose host bits must be zero.

    Raises:
        ValueError: not a CIDR, or host bits are set; names the CIDR that was probably meant.
    """
    head, slash, length = text.strip().partition("/")
    family, start = parse_address(head)
    if not slash or not length.isascii() or not length.isdigit() or int(length) > family.bits:
        raise ValueError(f"{text!r} is not a CIDR: expected ADDRESS/LENGTH, length 0 to {family.bits}")
    size = 1 << (family.bits - int(length))
    if start % size:
        meant = format_address(family, start - start % size)
        raise ValueError(f"{text!r} has host bits set; did you mean {meant}/{length}?")
    return family, Range(start, start + size), int(length)


def parse_range(text: str) -> tuple[Family, Range]:
    """
    The family and addresses of a CIDR, of `FIRST-LAST` (both included), or of one address.

    Raises:
        ValueError: none of the three, two families in one range, or last before first.
    """
    if "/" in text:
        family, cidr, _ = parse_cidr(text)
        return family, cidr
    first, dash, last = text.partition("-")
    family, start = parse_address(first)
    family_last, end = parse_address(last) if dash else (family, start)
    if family_last is not family:
        raise ValueError(f"{text!r} starts in IPv{family} and ends in IPv{family_last}")
    if end < start:
        raise ValueError(f"{text!r} ends before it starts")
    return family, Range(start, end + 1)


def format_address(family: Family, address: int) -> str:
    """The address as text, IPv6 in its shortest lower-case form (RFC 5952)."""
    if family is Family.V4:  # by far the most, and ten times as fast
        return ".".join(map(str, address.to_bytes(4, "big")))
    return str(netaddr.IPAddress(address, 6))


def format_range(family: Family, addresses: Range) -> str:
    """The range as one address, a CIDR if it is aligned, or `FIRST-LAST`; `parse_range` reads all of them."""
    first = format_address(family, addresses.start)
    if addresses.size == 1:
        return first
    if addresses.size & (addresses.size - 1) == 0 and addresses.start % addresses.size == 0:
        return f"{first}/{family.prefix_length(addresses.size)}"
    return f"{first}-{format_address(family, addresses.stop - 1)}"


def format_ranges(family: Family, ranges: Iterable[Range]) -> list[str]:
    """Each range as `format_range` writes it."""
    return [format_range(family, addresses) for addresses in ranges]


def blocks(addresses: Range) -> Iterator[Range]:
    """
    The fewest aligned power-of-two blocks that make up a range, in address order.

    >>> [(b.start, b.size) for b in blocks(Range(3, 10))]
    [(3, 1), (4, 4), (8, 2)]
    """
    start = addresses.start
    while start < addresses.stop:
        fits = 1 << (addresses.stop - start).bit_length() - 1
        size = min(start & -start, fits) if start else fits
        yield Range(start, start + size)
        start += size
