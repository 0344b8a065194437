"""A map from addresses to values, stored as sorted ranges."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import Generic, TypeVar

from ring.address import Range

_T = TypeVar("_T")


class RangeMap(Generic[_T]):
    """
    Disjoint address ranges, each with a value. Adjacent ranges with equal values are merged.

    Cost: a lookup is logarithmic in the number of ranges. A change also shifts the tails of three lists.
    """

    __slots__ = ("_starts", "_values", "ranges")

    def __init__(self) -> None:
        self.ranges: list[Range] = []
        """The sorted ranges. Callers must not modify this list."""
        self._starts: list[int] = []
        self._values: list[_T] = []

    def at(self, address: int) -> tuple[Range, _T] | None:
        """Returns the range that contains an address, and its value, or None if the address has no value."""
        index = bisect_right(self._starts, address) - 1
        if index < 0 or address >= self.ranges[index].stop:
            return None
        return self.ranges[index], self._values[index]

    def within(self, addresses: Range) -> Iterator[tuple[_T, Range]]:
        """Yields each value within a range, together with the part of the range that has it, in order."""
        for index in range(*self._overlapping(addresses)):
            overlap = self.ranges[index]
            if overlap.start < addresses.start or addresses.stop < overlap.stop:
                overlap = Range(max(overlap.start, addresses.start), min(overlap.stop, addresses.stop))
            yield self._values[index], overlap

    def put(self, addresses: Range, value: _T) -> None:
        """Assigns a value to a range. None of its addresses may have a value yet."""
        ranges, values = self.ranges, self._values
        # The new range replaces `ranges[low:high]`, which grows to include adjacent ranges with the same
        # value.
        low = high = bisect_left(self._starts, addresses.start)
        if low and ranges[low - 1].stop == addresses.start and values[low - 1] == value:
            low -= 1
            addresses = Range(ranges[low].start, addresses.stop)
        if high < len(ranges) and ranges[high].start == addresses.stop and values[high] == value:
            addresses = Range(addresses.start, ranges[high].stop)
            high += 1
        ranges[low:high], values[low:high], self._starts[low:high] = (
            (addresses,),
            (value,),
            (addresses.start,),
        )

    def clear(self, addresses: Range) -> int:
        """Removes the values within a range, and returns how many addresses had one."""
        low, high = self._overlapping(addresses)
        if low == high:
            return 0
        first, last = self.ranges[low], self.ranges[high - 1]
        # The first and the last range keep the parts that extend beyond the cleared range.
        remainders: list[Range] = []
        values: list[_T] = []
        if first.start < addresses.start:
            remainders.append(Range(first.start, addresses.start))
            values.append(self._values[low])
        if addresses.stop < last.stop:
            remainders.append(Range(addresses.stop, last.stop))
            values.append(self._values[high - 1])
        size = sum(part.size for part in self.ranges[low:high]) - sum(part.size for part in remainders)
        self.ranges[low:high], self._values[low:high] = remainders, values
        self._starts[low:high] = [part.start for part in remainders]
        return size

    def _overlapping(self, addresses: Range) -> tuple[int, int]:
        """Returns the slice bounds of the stored ranges that overlap `addresses`."""
        low = bisect_right(self._starts, addresses.start)
        if low and addresses.start < self.ranges[low - 1].stop:
            low -= 1
        return low, bisect_left(self._starts, addresses.stop, low)
