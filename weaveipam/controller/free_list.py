"""
Tracks the free addresses of a pool or range, and chooses the next address to assign.

The controllers for Services and machine claims choose addresses here, and then allocate them from the
daemons. The free list stores ranges instead of single addresses, so the cost of an allocation depends neither
on the size of the pool nor on the number of addresses in use.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from ring.address import (
    Family,
    Range,
    format_address,
    format_range,
    meeting,
    parse_address,
    parse_cidr,
    subtract,
    union,
)
from ring.space import Space


class AddressRange(NamedTuple):
    """A single address, or a block of addresses."""

    family: Family
    addresses: Range

    @classmethod
    def of(cls, text: str, prefix_length: int | None = None) -> AddressRange:
        """
        Parses an address.

        Args:
            text: A single IP address.
            prefix_length: The prefix length of the block that starts at this address. None means just the
                address.

        Raises:
            ValueError: the text is not an address, or no block of this length starts at it.
        """
        if prefix_length is not None:
            return cls(*parse_cidr(f"{text}/{prefix_length}")[:2])
        family, start = parse_address(text)
        return cls(family, Range(start, start + 1))

    @property
    def address(self) -> str:
        """The first address, as text."""
        return format_address(self.family, self.addresses.start)

    def __str__(self) -> str:
        return format_range(self.family, self.addresses)


class Span(NamedTuple):
    """A part of a pool whose addresses share the same network settings."""

    family: Family
    ranges: tuple[Range, ...]
    """The addresses, as sorted and disjoint ranges."""
    prefix_length: int
    """The prefix length of the subnet, or of each block if the pool assigns blocks."""
    gateway: str = ""
    dns: tuple[str, ...] = ()
    """The addresses of the DNS servers."""


class FreeList:
    """
    The free addresses of one pool.

    Addresses are reference-counted, because several holders can have the same one, for example if a user has
    created two objects with it. An address becomes free when its last holder releases it.

    >>> free_list = FreeList([Span(Family.V4, (Range(5, 8),), 24)])
    >>> first = free_list.next()
    >>> free_list.hold(first)
    >>> first.address, free_list.next().address, free_list.free
    ('0.0.0.5', '0.0.0.6', 2)
    """

    def __init__(
        self,
        spans: Iterable[Span] = (),
        *,
        block: int = 1,
        reserved: Iterable[AddressRange] = (),
        rng: random.Random | None = None,
    ) -> None:
        """
        Creates a list in which no address is held.

        Args:
            spans: The pool's addresses, in the order in which they are used. An address that is in several
                spans belongs to the first.
            block: The number of addresses that each holder gets, a power of two.
            reserved: Reserved addresses. `next` never returns them, but they can be held.
            rng: If given, `next` picks a random address from the first span that has a free one. Otherwise it
                picks the lowest.
        """
        self._block = block
        self._rng = rng
        self._reserved = {family: union(self._blocks_of(family, reserved)) for family in Family}
        self._holders: Counter[AddressRange] = Counter()
        self._unaligned_count = 0
        """The number of held ranges that are not exactly one aligned block."""
        self._spans: list[tuple[Span, Space]] = []
        """Each span, with the allocator that tracks its free addresses."""
        self.total = 0
        """The pool's capacity in blocks, including the reserved addresses."""
        covered: dict[Family, tuple[Range, ...]] = {}
        for span in spans:
            ranges = tuple(self._round_inwards(subtract(span.ranges, covered.get(span.family, ()))))
            covered[span.family] = union((*covered.get(span.family, ()), *ranges))
            space = Space(cooldown_s=0)
            for addresses in subtract(ranges, self._reserved[span.family]):
                space.add(addresses)
            self._spans.append((span._replace(ranges=ranges), space))
            self.total += sum(addresses.size for addresses in ranges) // block

    @property
    def free(self) -> int:
        """The number of free blocks that `next` can return."""
        return sum(space.free_count for _, space in self._spans) // self._block

    def next(self, avoid: Mapping[Family, Sequence[Range]] | None = None) -> AddressRange | None:
        """
        Returns the next free address without holding it, or None if there is no free address.

        Args:
            avoid: Sorted ranges to skip, by address family.
        """
        for span, space in self._spans:
            avoided = avoid.get(span.family) if avoid else None
            ranges = subtract(span.ranges, avoided) if avoided else span.ranges
            if space.free_count and ranges:
                block = self._pick_random(ranges, space) if self._rng else None
                block = block or space.lowest(self._block, ranges if avoided else ())
                if block:
                    return AddressRange(span.family, block)
        return None

    def span_of(self, ip: AddressRange) -> Span | None:
        """Returns the span that contains an address, or None if there is none or the block size differs."""
        for span, _ in self._spans:
            if span.family is ip.family and ip.addresses.size == self._block:
                overlap = meeting(span.ranges, ip.addresses)
                if overlap == (ip.addresses,):
                    return span
        return None

    def meets(self, family: Family, addresses: Range) -> bool:
        """Returns whether the pool overlaps the given range."""
        return any(span.family is family and meeting(span.ranges, addresses) for span, _ in self._spans)

    def is_held(self, ip: AddressRange) -> bool:
        """Returns whether exactly this address or block is held."""
        return self._holders[ip] > 0

    def count_holders(self, ip: AddressRange) -> int:
        """Returns how many holders exactly this address or block has."""
        return self._holders[ip]

    def is_reserved(self, ip: AddressRange) -> bool:
        """Returns whether an address is reserved, so that `next` never returns it."""
        return bool(meeting(self._reserved[ip.family], ip.addresses))

    def hold(self, ip: AddressRange) -> None:
        """Adds a holder for an address, which may be outside the pool."""
        self._holders[ip] += 1
        if self._holders[ip] == 1:
            self._unaligned_count += not self._is_block(ip)
            for span, space in self._spans:
                if span.family is ip.family:
                    space.remove(self._round_outwards(ip.addresses))

    def release(self, ip: AddressRange) -> None:
        """Removes one holder of an address, and frees the address if it was the last."""
        self._holders[ip] -= 1
        if self._holders[ip] > 0:
            return
        del self._holders[ip]
        self._unaligned_count -= not self._is_block(ip)
        outer = self._round_outwards(ip.addresses)
        # If all held ranges are aligned blocks, no other holder can overlap this block.
        others = self._holders if self._unaligned_count else ()
        held_blocks = [self._round_outwards(other.addresses) for other in others if other.family is ip.family]
        not_free = (*meeting(self._reserved[ip.family], outer), *held_blocks)
        for span, space in self._spans:
            if span.family is ip.family:
                for addresses in subtract(meeting(span.ranges, outer), not_free):
                    space.remove(addresses)
                    space.add(addresses)

    def _pick_random(self, ranges: Sequence[Range], space: Space) -> Range | None:
        """Returns the first free block after a random position in the ranges, or None if there is none."""
        assert self._rng is not None, "the caller has checked it"
        number = self._rng.randrange(sum(addresses.size for addresses in ranges))
        for index, addresses in enumerate(ranges):
            if number < addresses.size:
                rest = (Range(addresses.start + number, addresses.stop), *ranges[index + 1 :])
                return space.lowest(self._block, rest)
            number -= addresses.size
        return None

    def _is_block(self, ip: AddressRange) -> bool:
        return ip.addresses.size == self._block and ip.addresses.start % self._block == 0

    def _round_outwards(self, addresses: Range) -> Range:
        """Returns a range rounded outwards to block boundaries."""
        # `-(-a // b)` divides and rounds up.
        return Range(
            addresses.start - addresses.start % self._block, -(-addresses.stop // self._block) * self._block
        )

    def _round_inwards(self, ranges: Sequence[Range]) -> Iterator[Range]:
        """Yields each range rounded inwards to block boundaries, unless it contains no whole block."""
        for addresses in ranges:
            start = -(-addresses.start // self._block) * self._block
            stop = addresses.stop - addresses.stop % self._block
            if start < stop:
                yield Range(start, stop)

    def _blocks_of(self, family: Family, ips: Iterable[AddressRange]) -> list[Range]:
        return [self._round_outwards(ip.addresses) for ip in ips if ip.family is family]
