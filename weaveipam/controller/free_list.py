"""
The free addresses of a pool or range, and the choice of the next one.

Free ranges are stored, not single addresses. So the cost of an allocation depends neither on the size of the
pool nor on how many addresses are held.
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
    """One address, or one block of addresses."""

    family: Family
    addresses: Range

    @classmethod
    def of(cls, text: str, prefix_length: int | None = None) -> AddressRange:
        """
        Reads an address.

        Args:
            text: One address.
            prefix_length: Of the block that begins there; None: only this address.

        Raises:
            ValueError: the text is no address, or no block of this length begins there.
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
    """Addresses of a pool that come with the same settings."""

    family: Family
    ranges: tuple[Range, ...]
    """Sorted and disjoint."""
    prefix_length: int
    """Of the network; with blocks, of each block."""
    gateway: str = ""
    dns: tuple[str, ...] = ()
    """Addresses of name servers."""


class FreeList:
    """
    The free addresses of one pool.

    Several holders can hold the same address, for example if somebody has created two objects with it.  It is
    free when all of them have released it.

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
        kept: Iterable[AddressRange] = (),
        chance: random.Random | None = None,
    ) -> None:
        """
        All addresses are free.

        Args:
            spans: In the order in which they are used up. An address in several spans belongs to the first.
            block: How many addresses each holder gets, a power of two.
            kept: Addresses that `next` never returns. They can be held.
            chance: Chooses a random address of the first span that has one. None: the lowest.
        """
        self._block = block
        self._chance = chance
        self._kept = {family: union(self._blocks_of(family, kept)) for family in Family}
        self._holders: Counter[AddressRange] = Counter()
        self._odd = 0
        """How many held addresses are not exactly one block."""
        self._spans: list[tuple[Span, Space]] = []
        self.total = 0
        """How many holders the pool has room for, including kept addresses."""
        used: dict[Family, tuple[Range, ...]] = {}
        for span in spans:
            ranges = tuple(self._inner(subtract(span.ranges, used.get(span.family, ()))))
            used[span.family] = union((*used.get(span.family, ()), *ranges))
            space = Space(cooldown_s=0)
            for addresses in subtract(ranges, self._kept[span.family]):
                space.add(addresses)
            self._spans.append((span._replace(ranges=ranges), space))
            self.total += sum(addresses.size for addresses in ranges) // block

    @property
    def free(self) -> int:
        """How many holders can get an address from `next`."""
        return sum(space.free_count for _, space in self._spans) // self._block

    def next(self, avoid: Mapping[Family, Sequence[Range]] | None = None) -> AddressRange | None:
        """
        The next free address in the order of the pool; None if there is none. It stays free.

        Args:
            avoid: Sorted ranges whose addresses are not returned.
        """
        for span, space in self._spans:
            avoided = avoid.get(span.family) if avoid else None
            ranges = subtract(span.ranges, avoided) if avoided else span.ranges
            if space.free_count and ranges:
                found = self._any(ranges, space) if self._chance else None
                found = found or space.lowest(self._block, ranges if avoided else ())
                if found:
                    return AddressRange(span.family, found)
        return None

    def span_of(self, ip: AddressRange) -> Span | None:
        """The span that an address belongs to. None: `next` would never return it, even if all were free."""
        for span, _ in self._spans:
            if span.family is ip.family and ip.addresses.size == self._block:
                found = meeting(span.ranges, ip.addresses)
                if found == (ip.addresses,):
                    return span
        return None

    def meets(self, family: Family, addresses: Range) -> bool:
        """Whether the pool has any of some addresses."""
        return any(span.family is family and meeting(span.ranges, addresses) for span, _ in self._spans)

    def is_held(self, ip: AddressRange) -> bool:
        """Whether somebody holds exactly this address."""
        return self._holders[ip] > 0

    def is_kept(self, ip: AddressRange) -> bool:
        """Whether `next` never returns this address."""
        return bool(meeting(self._kept[ip.family], ip.addresses))

    def hold(self, ip: AddressRange) -> None:
        """Adds a holder. The address can be outside of the pool."""
        self._holders[ip] += 1
        if self._holders[ip] == 1:
            self._odd += not self._is_block(ip)
            for span, space in self._spans:
                if span.family is ip.family:
                    space.remove(self._outer(ip.addresses))

    def release(self, ip: AddressRange) -> None:
        """Removes a holder."""
        self._holders[ip] -= 1
        if self._holders[ip] > 0:
            return
        del self._holders[ip]
        self._odd -= not self._is_block(ip)
        outer = self._outer(ip.addresses)
        others = self._holders if self._odd else ()  # otherwise no holder has a part of this block
        held = [self._outer(other.addresses) for other in others if other.family is ip.family]
        taken = (*meeting(self._kept[ip.family], outer), *held)
        for span, space in self._spans:
            if span.family is ip.family:
                for addresses in subtract(meeting(span.ranges, outer), taken):
                    space.remove(addresses)
                    space.add(addresses)

    def _any(self, ranges: Sequence[Range], space: Space) -> Range | None:
        """The first free block after a random position in some ranges."""
        assert self._chance is not None, "the caller has checked it"
        number = self._chance.randrange(sum(addresses.size for addresses in ranges))
        for index, addresses in enumerate(ranges):
            if number < addresses.size:
                rest = (Range(addresses.start + number, addresses.stop), *ranges[index + 1 :])
                return space.lowest(self._block, rest)
            number -= addresses.size
        return None

    def _is_block(self, ip: AddressRange) -> bool:
        return ip.addresses.size == self._block and ip.addresses.start % self._block == 0

    def _outer(self, addresses: Range) -> Range:
        """The whole blocks that contain a range."""
        return Range(
            addresses.start - addresses.start % self._block, -(-addresses.stop // self._block) * self._block
        )

    def _inner(self, ranges: Sequence[Range]) -> Iterator[Range]:
        """The whole blocks in some ranges."""
        for addresses in ranges:
            start = -(-addresses.start // self._block) * self._block
            stop = addresses.stop - addresses.stop % self._block
            if start < stop:
                yield Range(start, stop)

    def _blocks_of(self, family: Family, ips: Iterable[AddressRange]) -> list[Range]:
        return [self._outer(ip.addresses) for ip in ips if ip.family is family]
