"""
Persists the addresses that are in cooldown, so that a restart does not free them early.

A released address is *cooling* for a while before it is reused. Each pool slice tracks its cooling ranges in
a `Space`, which reports the ranges that have changed. This module turns those changes into writes, so that
each record on disk corresponds to exactly one cooling range in memory, even after ranges were split.

This module also tracks *withheld* addresses, which must not be allocated because a pending decision may
remove them from their pool. If a withheld range is cooling, its cooldown is *suspended*: the range is removed
from its `Space`, but its record stays on disk.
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
    """Keeps the `Cooling` records on disk in sync with the cooling ranges in memory."""

    def __init__(self) -> None:
        self._stored: dict[tuple[RingId, int], Range] = {}
        """The ranges on disk, including uncommitted writes, by ring and first address."""
        self._suspended: dict[tuple[RingId, int], Range] = {}
        """
        The ranges whose cooldown is suspended, by ring and first address.

        If the decision does not remove them from their pool, their cooldown restarts.
        """
        self._withheld: dict[RingId, tuple[Range, ...]] = {}
        """The addresses of each ring that must not be allocated, because a decision may remove them."""
        self._changed: dict[tuple[RingId, int], Range | None] = {}
        """
        The ring and first address of each record that may be out of date.

        The value is the range that was cooling there at the last `_collect`, or None if there was none.
        """

    def restore(self, records: Iterable[Cooling]) -> None:
        """Loads the stored ranges. Call it before restarting their cooldowns in `Pools`."""
        self._stored = {(record.ring, record.range.start): record.range for record in records}
        self._changed = dict.fromkeys(self._stored)

    def keys(self) -> tuple[RecordKey, ...]:
        """Returns the sorted keys of the records on disk."""
        return tuple(
            sorted(Cooling(ring, addresses).record_key for (ring, _), addresses in self._stored.items())
        )

    def begin_pool_change(self, pools: Pools, region: Iterable[RingRanges]) -> list[Cooling]:
        """
        Prepares for a pool change: stops withholding addresses, and returns the cooling ranges in `region`.

        The region must include all withheld addresses. The caller removes the returned ranges from the pools,
        changes the pools, and then restarts the cooldown of those ranges.
        """
        self._collect(pools)  # the pool change may replace the slices that report these changes
        cooling = [
            Cooling(span.ring, cooling)
            for span in (region if pools.cooling else ())
            for addresses in span.ranges
            for pool_space, piece in pools.spaces_in(span.ring, addresses)
            for cooling in pool_space.space.cooling_within(piece)
        ]
        cooling += [Cooling(ring, addresses) for (ring, _), addresses in self._suspended.items()]
        self._suspended.clear()
        self._withheld.clear()
        self._changed.update(((record.ring, record.range.start), None) for record in cooling)
        return cooling

    def all_withheld(self) -> tuple[RingRanges, ...]:
        """Returns the withheld addresses of all rings."""
        return tuple(RingRanges(ring, ranges) for ring, ranges in self._withheld.items())

    def withhold(self, pools: Pools, spans: Iterable[RingRanges]) -> None:
        """Replaces the set of withheld addresses, and removes them from the free space."""
        self._withheld = {span.ring: span.ranges for span in spans}
        for ring, ranges in self._withheld.items():
            for addresses in ranges:
                self.remove_withheld(pools, ring, addresses)

    def withheld(self, ring: RingId) -> tuple[Range, ...]:
        """Returns the withheld addresses of a ring, as sorted, disjoint ranges."""
        return self._withheld.get(ring, ())

    def remove_withheld(self, pools: Pools, ring: RingId, addresses: Range) -> None:
        """
        Removes the withheld addresses within a range from the free and cooling addresses.

        Call it whenever addresses become free or start a cooldown.
        """
        for overlap in meeting(self.withheld(ring), addresses):
            for pool_space, piece in pools.spaces_in(ring, overlap):
                for cooling in pool_space.space.cooling_within(piece):
                    self._suspended[ring, cooling.start] = cooling
                    self._changed[ring, cooling.start] = None
            pools.remove_free(ring, overlap)

    def _collect(self, pools: Pools) -> None:
        """Moves the changes that the spaces have recorded into `_changed`."""
        changed: dict[tuple[RingId, int], Range | None] = {}
        for pool_slice in list(pools.cooling):
            space = pools.spaces[pool_slice].space
            for start, addresses in space.take_cooling_changes():
                # After a pool change, the range may have left this slice and be cooling in another one.
                changed[pool_slice.ring, start] = addresses or changed.get((pool_slice.ring, start))
            if not space.cooling_count:
                del pools.cooling[pool_slice]
        self._changed.update(changed)

    def take_write(self, pools: Pools) -> Persist | None:
        """Returns the write that brings the records on disk up to date, or None if they already are."""
        if pools.cooling:
            self._collect(pools)
        if not self._changed:
            return None
        changed, self._changed = self._changed, {}
        put: list[Record] = []
        delete: list[RecordKey] = []
        for key, cooling in changed.items():
            addresses = cooling or self._suspended.get(key)
            stored = self._stored.get(key)
            if addresses is not None and addresses != stored:
                self._stored[key] = addresses
                put.append(Cooling(key[0], addresses))
            elif addresses is None and stored is not None:
                del self._stored[key]
                delete.append(Cooling(key[0], stored).record_key)
        return Persist(tuple(put), tuple(delete), Durability.PROCESS) if put or delete else None
