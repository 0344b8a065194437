"""An interval map, which finds the values of all address ranges that overlap with a given range."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import Generic, TypeVar

from simulations.checkers.base import Address
from weaveipam.core.protocol.values import RingId

Value = TypeVar("Value")


class Spans(Generic[Value]):
    """
    A mapping from address ranges to values, in which ranges may overlap and repeat.

    Lookups are fast as long as all ranges have about the same size.
    """

    def __init__(self) -> None:
        self._sorted: dict[RingId, list[tuple[int, int, Value]]] = {}
        """The entries of each ring as (start, stop, value), sorted by start and then by insertion order."""
        self._size_max = 1
        """The size of the largest range ever added, which limits how far back a lookup must search."""

    def put(self, address: Address, value: Value) -> None:
        """Adds a value for a range."""
        ring, span = address
        entries = self._sorted.setdefault(ring, [])
        entries.insert(bisect_left(entries, span.start + 1, key=_start), (span.start, span.stop, value))
        self._size_max = max(self._size_max, span.size)

    def remove(self, address: Address, value: Value) -> None:
        """Removes an entry that `put` added with the same arguments."""
        ring, span = address
        entries = self._sorted[ring]
        first = bisect_left(entries, span.start, key=_start)
        del entries[entries.index((span.start, span.stop, value), first)]

    def overlapping(self, address: Address) -> Iterator[Value]:
        """Yields the values of all ranges that overlap with `address`, ordered by their first address."""
        ring, span = address
        entries = self._sorted.get(ring, [])
        first = bisect_left(entries, span.start - self._size_max + 1, key=_start)
        for _, stop, value in entries[first : bisect_left(entries, span.stop, key=_start)]:
            if span.start < stop:
                yield value


def _start(entry: tuple[int, int, object]) -> int:
    return entry[0]
