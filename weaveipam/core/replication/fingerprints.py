"""An index of the records that this daemon's disk calls for, from which `Reconciliation` computes digests."""

from __future__ import annotations

from bisect import bisect_left

from ring.address import Range
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.name_store import Place, fingerprint
from weaveipam.core.state.replicas import is_name_place


class Fingerprints:
    """The `fingerprint` of each record by place. An entry is current unless its place is queued."""

    def __init__(self) -> None:
        self._by_ring: dict[RingId, dict[int, int | NameRecord]] = {}
        """Holds a record until its fingerprint is first needed, so that no client waits for the hash."""
        self._sorted: dict[RingId, list[int]] = {}
        """A cache of the sorted keys of `_by_ring`. Adding or removing a place deletes its ring's entry."""
        self.nameless_count = 0
        """The number of records of allocations without a name."""

    def __contains__(self, place: Place) -> bool:
        return place[1].start in self._by_ring.get(place[0], ())

    def update(self, place: Place, record: NameRecord | None) -> None:
        """Sets the record of a place, or removes it if `record` is None."""
        ring, address = place[0], place[1].start
        if (record is not None) != (place in self):
            self._sorted.pop(ring, None)
            if not is_name_place(place):
                self.nameless_count += -1 if record is None else 1
        if record is None:
            self._by_ring.get(ring, {}).pop(address, None)
        else:
            self._by_ring.setdefault(ring, {})[address] = record

    def within(self, ring: RingId, addresses: Range, count_max: int | None = None) -> dict[int, int]:
        """Returns the fingerprints in a range by address, in ascending order, and at most `count_max`."""
        if not (by_address := self._by_ring.get(ring)):
            return {}
        if addresses.size == 1:  # each transfer of a name asks this, and must not sort all records
            return _fingerprints_at(by_address, [addresses.start] if addresses.start in by_address else [])
        if ring not in self._sorted:
            self._sorted[ring] = sorted(by_address)
        starts = self._sorted[ring]
        first, stop = bisect_left(starts, addresses.start), bisect_left(starts, addresses.stop)
        stop = stop if count_max is None else min(stop, first + count_max)
        return _fingerprints_at(by_address, starts[first:stop])


def _fingerprints_at(by_address: dict[int, int | NameRecord], starts: list[int]) -> dict[int, int]:
    """Returns the fingerprints at some addresses, and stores the new ones in place of their records."""
    fingerprints = {}
    for start in starts:
        value = by_address[start]
        fingerprints[start] = by_address[start] = value if isinstance(value, int) else fingerprint(value)
    return fingerprints
