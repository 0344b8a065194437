"""Indexes possibly overlapping address ranges, so that an overlap query need not scan all of them."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable
from typing import Generic, TypeVar

from ring.address import Family, Range
from weaveipam.integrations.migration.entries import Address

_T = TypeVar("_T")


def as_range(address: Address) -> tuple[Family, Range]:
    """Returns the range that contains only the given address."""
    return address[0], Range(address[1], address[1] + 1)


class RangeIndex(Generic[_T]):
    """A collection of ranges, each with a value. Unlike in a `RangeMap`, they may overlap and never merge."""

    def __init__(self) -> None:
        self._values: list[_T] = []
        self._ranges: dict[Family, dict[int, list[tuple[int, int, int]]]] = {family: {} for family in Family}
        """
        Sorted lists of (start, stop, index in `_values`), by family and by the bit length of the size.

        Within each list, the size bounds how far before a queried range an overlapping range can start.
        """

    def add(self, family: Family, addresses: Range, value: _T) -> None:
        group = self._ranges[family].setdefault(addresses.size.bit_length(), [])
        insort(group, (addresses.start, addresses.stop, len(self._values)))
        self._values.append(value)

    def overlapping(self, family: Family, addresses: Range) -> list[_T]:
        """Returns the values of all ranges that overlap `addresses`, in insertion order."""
        found: list[int] = []
        for bits, group in self._ranges[family].items():
            low = bisect_left(group, (addresses.start - (1 << bits),))
            high = bisect_left(group, (addresses.stop,))
            found += [index for _, stop, index in group[low:high] if stop > addresses.start]
        return [self._values[index] for index in sorted(found)]

    def at(self, address: Address) -> list[_T]:
        """Returns the values of all ranges that contain an address, in insertion order."""
        return self.overlapping(address[0], Range(address[1], address[1] + 1))


class Ranges:
    """A searchable collection of IPv4 and IPv6 ranges, which may overlap."""

    def __init__(self, ranges: Iterable[tuple[Family, Range]]) -> None:
        self._index: RangeIndex[Range] = RangeIndex()
        for family, addresses in sorted(ranges):
            self._index.add(family, addresses, addresses)

    def __contains__(self, address: Address) -> bool:
        return bool(self._index.at(address))

    def inside(self, family: Family, whole: Range) -> tuple[Range, ...]:
        """Returns each range's intersection with `whole`, sorted. Adjacent results are not merged."""
        parts = (part.meet(whole) for part in self._index.overlapping(family, whole))
        return tuple(sorted(part for part in parts if part is not None))
