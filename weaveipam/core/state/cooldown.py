"""
The records of cooling addresses.

Each record is exactly one cooling range in memory, however ranges were split. `Space` reports what has
changed. Addresses that a decision may remove are set aside: they cool in no `Space`.
"""

from __future__ import annotations

from collections.abc import Iterable

from ring.address import Range, meeting
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Cooling, Record, RecordKey
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.pools import Pools


class CooldownRecords:
    """The cooling addresses of a daemon on disk."""

    def __init__(self) -> None:
        self._stored: dict[tuple[RingId, int], Range] = {}
        """The ranges on disk by their first address, including writes under way."""
        self._aside: dict[tuple[RingId, int], Range] = {}
        """
        Cooling ranges that are set aside.

        If the decision does not remove them, their cooldown begins anew.
        """
        self._withheld: dict[RingId, tuple[Range, ...]] = {}
        """Addresses that must not be allocated, as a decision may remove them."""
        self._changed: dict[tuple[RingId, int], Range | None] = {}
        """Where the disk may be out of date, and the range that cooled there at the last `_collect`."""

    def restore(self, records: Iterable[Cooling]) -> None:
        """Load the stored ranges. Call it before the same ranges start a cooldown in `Pools`."""
        self._stored = {(record.ring, record.range.start): record.range for record in records}
        self._changed = dict.fromkeys(self._stored)

    def keys(self) -> tuple[RecordKey, ...]:
        """The keys of the records on disk, sorted."""
        return tuple(
            sorted(Cooling(ring, addresses).record_key for (ring, _), addresses in self._stored.items())
        )

    def end(self, pools: Pools, region: Iterable[RingRanges]) -> list[Cooling]:
        """
        End withholding, and return the cooling ranges within a region, which has all withheld addresses.

        The caller removes them from the pools, and starts their cooldown again after it has changed these.
        """
        self._collect(pools)  # their slices may be replaced
        cooling = [
            Cooling(span.ring, cooling)
            for span in (region if pools.cooling else ())
            for addresses in span.ranges
            for pool_space, piece in pools.spaces_in(span.ring, addresses)
            for cooling in pool_space.space.cooling_within(piece)
        ]
        cooling += [Cooling(ring, addresses) for (ring, _), addresses in self._aside.items()]
        self._aside.clear()
        self._withheld.clear()
        self._changed.update(((record.ring, record.range.start), None) for record in cooling)
        return cooling

    def all_withheld(self) -> tuple[RingRanges, ...]:
        """The addresses of all rings that a decision may remove."""
        return tuple(RingRanges(ring, ranges) for ring, ranges in self._withheld.items())

    def withhold(self, pools: Pools, spans: Iterable[RingRanges]) -> None:
        """Replace the addresses that must not be allocated, because a decision may remove them."""
        self._withheld = {span.ring: span.ranges for span in spans}
        for ring, ranges in self._withheld.items():
            for addresses in ranges:
                self.set_aside(pools, ring, addresses)

    def withheld(self, ring: RingId) -> tuple[Range, ...]:
        """The addresses of a ring that a decision may remove; sorted, disjoint."""
        return self._withheld.get(ring, ())

    def set_aside(self, pools: Pools, ring: RingId, addresses: Range) -> None:
        """
        Take the withheld addresses of a range out of the free and cooling ones.

        Call it when addresses become free or start a cooldown.
        """
        for both in meeting(self.withheld(ring), addresses):
            for pool_space, piece in pools.spaces_in(ring, both):
                for cooling in pool_space.space.cooling_within(piece):
                    self._aside[ring, cooling.start] = cooling
                    self._changed[ring, cooling.start] = None
            pools.remove_free(ring, both)

    def _collect(self, pools: Pools) -> None:
        """Take over the changes that the spaces have noted."""
        changed: dict[tuple[RingId, int], Range | None] = {}
        for pool_slice in list(pools.cooling):
            space = pools.spaces[pool_slice].space
            for at, addresses in space.take_cooling_changes():
                # After a change of pools, the range may have left this slice and cool in another one.
                changed[pool_slice.ring, at] = addresses or changed.get((pool_slice.ring, at))
            if not space.cooling_count:
                del pools.cooling[pool_slice]
        self._changed.update(changed)

    def note(self, pools: Pools) -> Persist | None:
        """The write that makes the disk agree with the cooling ranges in memory; None if it does."""
        if pools.cooling:
            self._collect(pools)
        if not self._changed:
            return None
        changed, self._changed = self._changed, {}
        put: list[Record] = []
        delete: list[RecordKey] = []
        for place, cooling in changed.items():
            addresses = cooling or self._aside.get(place)
            stored = self._stored.get(place)
            if addresses is not None and addresses != stored:
                self._stored[place] = addresses
                put.append(Cooling(place[0], addresses))
            elif addresses is None and stored is not None:
                del self._stored[place]
                delete.append(Cooling(place[0], stored).record_key)
        return Persist(tuple(put), tuple(delete), Durability.PROCESS) if put or delete else None
