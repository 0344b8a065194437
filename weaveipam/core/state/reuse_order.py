"""
Persists the order in which released addresses are reused, so that it survives a restart.

The records are written only when a cooldown ends, because no client waits for that write. A record can
therefore be out of date, and it counts only if its address is still free.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from operator import attrgetter

from ring.address import Range
from ring.space import RECENT_MAX
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Cooled, RecordKey
from weaveipam.core.state.pools import Pools, PoolSlice


class ReuseOrder:
    """Remembers, for each pool slice, the last `RECENT_MAX` addresses whose cooldown has ended."""

    def __init__(self) -> None:
        self._stored: dict[PoolSlice, dict[int, Cooled]] = {}
        """The records of each slice by address, oldest first."""
        self._unwritten: dict[RecordKey, Cooled | None] = {}
        """Changes for the next write: a record to store, or None to delete the record with that key."""
        self._number = 0
        """The sequence number of the latest record."""

    def restore(self, pools: Pools, records: Iterable[Cooled]) -> None:
        """Restores the reuse order from records. Call it after the pools' free space has been filled."""
        areas = [
            (next(pools.areas_in(record.ring, record.range), None), record)
            for record in sorted(records, key=attrgetter("number"))
        ]
        # Allocations are not counted on disk, so assume one for each later release in the same slice.
        later = Counter(area[0] for area, _ in areas if area is not None)
        for area, record in areas:
            self._number = max(self._number, record.number)
            if area is not None:
                later[area[0]] -= 1
            if area is None or not self._put_last(pools, area[0], record, age=later[area[0]]):
                self._unwritten[record.record_key] = None

    def withdraw(self, slices: Iterable[PoolSlice]) -> list[Cooled]:
        """Removes and returns the records of slices that are about to change, for a later `restore`."""
        return [record for pool_slice in slices for record in self._stored.pop(pool_slice, {}).values()]

    def note(self, pools: Pools, ended: Iterable[tuple[PoolSlice, Range]]) -> Persist:
        """
        Moves single addresses whose cooldown has just ended to the back of the reuse order.

        Returns the write, which may be empty.
        """
        for pool_slice, addresses in ended:
            self._number += 1
            record = Cooled(pool_slice.ring, addresses, self._number)
            if addresses.size == 1 and self._put_last(pools, pool_slice, record):
                self._unwritten[record.record_key] = record
        changes, self._unwritten = self._unwritten, {}
        deleted = tuple(key for key, record in changes.items() if record is None)
        return Persist(tuple(filter(None, changes.values())), deleted, Durability.PROCESS)

    def _put_last(self, pools: Pools, pool_slice: PoolSlice, record: Cooled, age: int = 0) -> bool:
        """Moves an address to the back of the reuse order. Returns False if it is reserved or not free."""
        address = record.range.start
        if pool_slice.reserved or not pools.spaces[pool_slice].space.put_last(address, age):
            return False
        stored = self._stored.setdefault(pool_slice, {})
        stored.pop(address, None)
        stored[address] = record
        if len(stored) > RECENT_MAX:
            self._unwritten[stored.pop(next(iter(stored))).record_key] = None
        return True
