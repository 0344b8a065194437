"""
Tracks the addresses that an outdated disk may allocate, and that other clients therefore get last.

A host that boots without reaching a peer cannot know whether its disk is a snapshot, or whether it was
removed while it was down. It must still start containers, so two kinds of addresses are set aside:

- A daemon's *boot reserve* has the addresses that its containers have used, and in a large pod pool some
  more. In normal operation, it gives them only to *host-bound* clients, which cannot outlive the host's boot.
  So after a boot, an address of the reserve that the disk lists as unused is unused, however old the disk is.
- Addresses are in *quarantine* if they may be in the boot reserve of another disk. That applies to the
  addresses of a removed member, and to a boot reserve that a leaving or cordoned member has handed over.

Both are *last-resort* addresses. They count as free, but other clients and members get them only if they
request exactly those addresses, or if no reachable member has any others. `docs/design/safety.md` has the
argument, `requests/supply.py` adds each container's address, and `transfer/boot_reserve.py` adds the rest.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from ring.address import Range, union
from ring.space import largest_block
from weaveipam.core.protocol.durable_default import is_durable_by_default
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.keys import NODE
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.records import LastResortRange, RecordKey
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.pools import Pools, PoolSlice
from weaveipam.core.state.range_map import RangeMap

RESERVE_MAX = 128
"""The size of a prefilled boot reserve, which suffices for the kubelet's default limit of 110 pods."""
RESERVE_STEP = 8
"""The first part of a reserve that is given up. The parts then double, so the first two leave 112."""


def is_host_bound(request: Allocate) -> bool:
    """Returns whether a request's client, and its claim to the addresses, end with the host's boot."""
    if not request.boot and is_durable_by_default(request.key, None):
        return False  # neither a container nor the node itself
    return request.key.startswith(NODE) or not (request.durable or request.sticky or request.cluster_wide)


def may_have_reserve(pools: Pools, pool_slice: PoolSlice) -> bool:
    """Returns whether a daemon can have a boot reserve in a slice, because the pool is for containers."""
    pool = pools[pool_slice.pool]
    return not (pool.holds_services or pool.holds_machines or is_name_pool(pool))


def needs_quarantine(pools: Pools, pool_slice: PoolSlice) -> bool:
    """Returns whether inherited addresses are quarantined. That cannot protect those requested exactly."""
    is_requested_exactly = pool_slice.reserved or pools[pool_slice.pool].per_node
    return may_have_reserve(pools, pool_slice) and not is_requested_exactly


class LastResortRanges(NamedTuple):
    """The last-resort addresses of one pool slice, as sorted, disjoint ranges. Some may be allocated."""

    reserve: tuple[Range, ...] = ()
    quarantined: tuple[Range, ...] = ()
    both: tuple[Range, ...] = ()
    static: tuple[Range, ...] = ()
    """The part of `reserve` that containers have requested exactly."""


class LastResort:
    """This daemon's boot reserves and quarantined addresses, and the records that persist them."""

    def __init__(self) -> None:
        self.is_growing = False
        """Whether the addresses of containers enter the reserve. `BootReserve` decides that."""
        self._rings: dict[RingId, RangeMap[tuple[int | None, bool]]] = {}
        """Maps each last-resort address to the `quarantined_at` and `is_static` of its record."""
        self._unwritten: dict[RecordKey, LastResortRange | None] = {}
        """Changes for the next write: a record to store, or None to delete the record with that key."""
        self._durability = Durability.PROCESS
        """What the next write needs."""
        self._cache: dict[PoolSlice, LastResortRanges] = {}
        self._cached_revision: object = None
        """The revision of the pools for which `_cache` was computed."""

    def restore(self, records: Iterable[LastResortRange]) -> None:
        """Loads the stored ranges."""
        for record in records:
            ranges = self._rings.setdefault(record.ring, RangeMap())
            ranges.put(record.range, (record.quarantined_at, record.is_static))

    def __iter__(self) -> Iterator[LastResortRange]:
        return iter([record for ring in sorted(self._rings) for record in self._within(ring, _all(ring))])

    def keys(self) -> tuple[RecordKey, ...]:
        """Returns the keys of all records that may be on disk."""
        return tuple(sorted({*self._unwritten, *(record.record_key for record in self)}))

    def of(self, pools: Pools, pool_slice: PoolSlice) -> LastResortRanges:
        """Returns the last-resort addresses of a pool slice. The result is cached."""
        if self._cached_revision is not pools.revision:
            self._cached_revision, self._cache = pools.revision, {}
        if pool_slice not in self._cache:
            records = self._in_slice(pools, pool_slice)
            self._cache[pool_slice] = LastResortRanges(
                union(record.range for record in records if record.quarantined_at is None),
                union(record.range for record in records if record.quarantined_at is not None),
                union(record.range for record in records),
                union(record.range for record in records if record.is_static),
            )
        return self._cache[pool_slice]

    def without_oldest(self, pools: Pools, pool_slice: PoolSlice) -> Iterator[list[Range]]:
        """Yields a slice's last-resort ranges without the oldest quarantine, then the next, and so on."""
        records = self._in_slice(pools, pool_slice)
        for last in sorted({it.quarantined_at for it in records if it.quarantined_at is not None}):
            yield [it.range for it in records if it.quarantined_at is None or it.quarantined_at > last]

    def add(self, record: LastResortRange) -> None:
        """Adds a range to the boot reserve or the quarantine, and takes it out of the other."""
        self._change(record.ring, record.range, record)
        self._durability = Durability.HOST

    def keep(self, ring: RingId, addresses: Range, *, is_static: bool) -> None:
        """
        Adds a container's addresses to the boot reserve.

        The client does not wait for stable storage, because a disk that has lost this write is only short of
        one address.
        """
        record = LastResortRange(ring, addresses, None, is_static)
        if self._within(ring, addresses) != [record]:
            self._change(ring, addresses, record)

    def remove(self, ring: RingId, addresses: Range) -> list[LastResortRange]:
        """Makes the last-resort addresses within a range ordinary, and returns what they were."""
        removed = self._within(ring, addresses)
        if removed:
            self._change(ring, addresses, None)
            self._durability = Durability.HOST
        return removed

    def give_up(self, pools: Pools, pool_slice: PoolSlice, size: int, within: Sequence[Range]) -> bool:
        """
        Makes a free block of at least `size` addresses ordinary, because the pool has no other.

        Single addresses come from the oldest quarantine, or else from the boot reserve, whose static ones are
        last. Several are given up at once, so that the next clients need no search. Returns False if there is
        no such block.
        """
        pool_space = pools.spaces[pool_slice]
        if not self.of(pools, pool_slice).both:
            return False
        if size == 1:
            block = self._choose_block(pools, pool_slice, within)
        else:
            block = pool_space.space.lowest(size, within)
        removed = [] if block is None else self.remove(pool_slice.ring, block)
        pool_space.reserve_given_up += sum(it.range.size for it in removed if it.quarantined_at is None)
        return bool(removed)

    def take_write(self) -> Persist | None:
        """Returns the write that brings the records on disk up to date, or None if they already are."""
        if not self._unwritten:
            return None
        changes, self._unwritten = self._unwritten, {}
        durability, self._durability = self._durability, Durability.PROCESS
        deleted = tuple(key for key, record in changes.items() if record is None)
        return Persist(tuple(filter(None, changes.values())), deleted, durability)

    def _choose_block(self, pools: Pools, pool_slice: PoolSlice, within: Sequence[Range]) -> Range | None:
        """Returns the free last-resort addresses to give up next, or None if none of them is `within`."""
        pool_space = pools.spaces[pool_slice]
        free = [
            (record, largest_block(piece))
            for record in self._in_slice(pools, pool_slice)
            for allowed in filter(None, map(record.range.meet, within or (record.range,)))
            for piece in pool_space.space.free_in(allowed)
        ]
        if not free:
            return None
        record, block = min(free, key=lambda it: (_rank(it[0]), -it[1].size))
        most = (
            max(RESERVE_STEP, pool_space.reserve_given_up) if record.quarantined_at is None else RESERVE_MAX
        )
        return Range(block.stop - (1 if record.is_static else min(block.size, most)), block.stop)

    def _in_slice(self, pools: Pools, pool_slice: PoolSlice) -> list[LastResortRange]:
        if pool_slice.ring not in self._rings or not may_have_reserve(pools, pool_slice):
            return []
        assignable = pools.spaces[pool_slice].assignable
        return [record for addresses in assignable for record in self._within(pool_slice.ring, addresses)]

    def _within(self, ring: RingId, addresses: Range) -> list[LastResortRange]:
        entries = self._rings[ring].within(addresses) if ring in self._rings else ()
        return [LastResortRange(ring, part, *value) for value, part in entries]

    def _change(self, ring: RingId, addresses: Range, record: LastResortRange | None) -> None:
        """Replaces what a range is, and rewrites the records that this splits or merges."""
        ranges = self._rings.setdefault(ring, RangeMap())
        before, after = ranges.at(addresses.start - 1), ranges.at(addresses.stop)
        affected = Range(
            addresses.start if before is None else before[0].start,
            addresses.stop if after is None else after[0].stop,
        )
        self._unwritten.update((old.record_key, None) for old in self._within(ring, affected))
        ranges.clear(addresses)
        if record is not None:
            ranges.put(addresses, (record.quarantined_at, record.is_static))
        self._unwritten.update((new.record_key, new) for new in self._within(ring, affected))
        self._cache.clear()


def _rank(record: LastResortRange) -> tuple[bool, bool, int]:
    """Returns a sort key for the order in which addresses are given up."""
    return record.is_static, record.quarantined_at is None, record.quarantined_at or 0


def _all(ring: RingId) -> Range:
    return Range(0, ring.family.size)
