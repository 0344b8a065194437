"""The pools, and how many addresses of each this daemon owns, uses, and has free or cooling."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from ring.address import Family, Range, meeting, subtract, union
from ring.ring import Run
from ring.space import Space
from weaveipam.core.protocol.messages.membership import FreeHint
from weaveipam.core.protocol.name_pools import is_for_names
from weaveipam.core.protocol.values import NAMES, Assigned, Order, Pool, PoolRange, RingId
from weaveipam.core.state.families import serving_all
from weaveipam.core.state.nesting import nest

HINTS_BYTES = 512
"""The size limit of all hints together. With more, a ping with long names would not fit into a datagram."""
HINT_BYTES = 8
"""The largest size of one hint without its pool's name."""


class PoolSlice(NamedTuple):
    """The addresses of one pool in one ring that are allocated by the same rules."""

    pool: str
    ring: RingId
    reserved: bool = False
    """Whether they are only for requests that name the address: reserved or pre-allocated ones."""


class PoolSpace:
    """The addresses of one pool slice at this daemon: owned, free, cooling and used."""

    def __init__(
        self,
        assignable: tuple[Range, ...],
        cooldown_s: float,
        on_cooling: Callable[[], object] | None = None,
        *,
        sequential: bool = False,
        block: int = 0,
    ) -> None:
        self.assignable = assignable
        """The addresses of the slice without excluded ones; sorted, disjoint."""
        self.size = sum(addresses.size for addresses in assignable)
        """The number of assignable addresses in the whole cluster."""
        self.block = block
        """The addresses of a block of `block_size`, in which members exchange them. 0: any number."""
        self.space = Space(cooldown_s, on_cooling, lowest_first=sequential, packed=block > 0)
        self.sequential = sequential
        """Whether the lowest free address of the cluster is allocated first."""
        self.owned = 0
        """The number of assignable addresses that this daemon owns."""
        self.used = 0
        """The number of addresses allocated here, also if another daemon owns them now."""
        self.in_surplus = False
        """
        Whether addresses were transferred to others, and none was allocated since.

        Then no more are requested.
        """
        self.collecting: Range | None = None
        """
        A block whose parts this daemon collects.

        It gives none of them to a daemon whose name sorts later.
        """

    def assignable_within(self, addresses: Range) -> tuple[Range, ...]:
        """The assignable addresses of a range."""
        return meeting(self.assignable, addresses)

    def covers(self, addresses: Range) -> bool:
        """Whether all of a range is assignable."""
        return sum(piece.size for piece in self.assignable_within(addresses)) == addresses.size


class Pools:
    """All pools of the cluster, and what this daemon has of them."""

    def __init__(self, pools: Iterable[Pool], cooldown_s: float, initial: Collection[Pool] = ()) -> None:
        self.initial = initial
        """The pools that the cluster was formed with."""
        self._pools = {pool.name: pool for pool in pools}
        self.serving_all = serving_all(self._pools.values(), initial)
        """The pools whose families a client gets if it names none, besides those of pools with IPv4."""
        self._names: dict[str, tuple[str, ...]] = {}
        self._nest = nest(self._pools.values())
        self._kinds = {pool.network for pool in self if pool.kind}
        """The networks that have pools of a kind."""
        self._ranges: dict[RingId, list[tuple[Range, PoolRange, PoolSlice]]] = {}
        """By ring: a pool's own addresses, without those of pools inside it; its range; and its slice."""
        self._areas: dict[RingId, list[tuple[Range, PoolSlice]]] = {}
        """By ring: the assignable addresses and their slices, by address."""
        self.spaces: dict[PoolSlice, PoolSpace] = {}
        """In order of pool names and families."""
        self.cooling: dict[PoolSlice, None] = {}
        """The slices that have cooling addresses, or had some at the last `CooldownRecords.note`."""
        self._families: set[tuple[str, Family]] = set()
        """The pools, each with the families that it has ranges of."""
        self._preallocated: dict[tuple[RingId, int], str] = {}
        """The names that addresses are pre-allocated to."""
        for name in sorted(self._pools):
            self._add_pool(self._pools[name], cooldown_s)
        for ranges in self._ranges.values():
            ranges.sort(key=lambda entry: entry[0].start)
        for areas in self._areas.values():
            areas.sort()
        self._starts = {ring: [area.start for area, _ in areas] for ring, areas in self._areas.items()}
        """The first addresses of `_areas`, for searching."""
        self._whole = {ring: union(self.domain(ring)) for ring in self._ranges}
        """The addresses of each ring, touching ranges joined."""
        self.bounded = frozenset(pool.name for pool in self if pool.disabled or pool.node_limit is not None)
        """Pools that may refuse an allocation although they have free addresses."""
        self.cache: dict[Hashable, Any] = {}
        """Results that follow from these pools alone; see `requests/query_cache.py`."""
        self._turn = 0
        """The index of the first hint to send, if there is no room for all."""

    def __iter__(self) -> Iterator[Pool]:
        return iter(self._pools[name] for name in sorted(self._pools))

    def __contains__(self, name: str) -> bool:
        return name in self._pools

    def __getitem__(self, name: str) -> Pool:
        return self._pools[name]

    def names(self, network: str) -> tuple[str, ...]:
        """The pools of a network that serve requests, sorted. The pool of sticky names is not among them."""
        return self._names.get(network, ())

    def parent(self, name: str) -> str:
        """The name of the pool that contains a pool; empty if there is none."""
        return self._nest.parents.get(name, "")

    def has_kinds(self, network: str) -> bool:
        """Whether a network has pools of a kind."""
        return network in self._kinds

    def rings(self) -> tuple[RingId, ...]:
        """The rings of all pools, sorted."""
        return tuple(sorted(self._ranges))

    def domain(self, ring: RingId) -> tuple[Range, ...]:
        """The addresses that a ring must cover; sorted, disjoint."""
        return tuple(addresses for addresses, _, _ in self._ranges.get(ring, []))

    def whole(self, ring: RingId) -> tuple[Range, ...]:
        """As `domain`, touching ranges joined."""
        return self._whole.get(ring, ())

    def covers(self, ring: RingId, start: int, stop: int) -> bool:
        """
        Whether `[start, stop)` is within one range of `whole`.

        Fast, as it is called for each run of each peer.
        """
        whole = self._whole.get(ring, ())
        index = bisect_right(whole, start, key=lambda addresses: addresses.start) - 1
        return index >= 0 and stop <= whole[index].stop

    def clip(self, ring: RingId, run: Run) -> Iterator[Run]:
        """The parts of a run that are within a ring's pools, in order."""
        if self.covers(ring, run.start, run.stop):
            yield run
            return
        for addresses in self.whole(ring):
            if addresses.start < run.stop and run.start < addresses.stop:
                yield run.clipped(addresses.start, addresses.stop)

    def slice_for(self, pool: str, ring: RingId, within: Sequence[Range]) -> PoolSlice:
        """The slice of a pool that serves a request for any address, or for those `within`."""
        kept = PoolSlice(pool, ring, reserved=True)
        is_kept = within and kept in self.spaces and all(map(self.spaces[kept].covers, within))
        return kept if is_kept else PoolSlice(pool, ring)

    def has_family(self, pool: str, family: Family) -> bool:
        """Whether a pool has ranges of a family."""
        return (pool, family) in self._families

    def preallocated_to(self, ring: RingId, addresses: Range) -> str | None:
        """The name that the first address of a range is pre-allocated to; None if there is none."""
        return self._preallocated.get((ring, addresses.start))

    def enabled(self, pool_slice: PoolSlice) -> bool:
        """Whether the pool of a slice allows new allocations."""
        return not self._pools[pool_slice.pool].disabled

    def slices_of(self, pool: str) -> list[PoolSlice]:
        """All slices of one pool, also those of reserved addresses."""
        network = self._pools[pool].network
        parts = (
            PoolSlice(pool, RingId(network, family), kept) for family in Family for kept in (False, True)
        )
        return [pool_slice for pool_slice in parts if pool_slice in self.spaces]

    def range_at(self, ring: RingId, address: int) -> tuple[str, PoolRange] | None:
        """The pool of an address, and the range that contains it; None if there is no such pool."""
        ranges = self._ranges.get(ring, [])
        index = bisect_right(ranges, address, key=lambda entry: entry[0].start) - 1
        if index < 0 or address not in ranges[index][0]:
            return None
        return ranges[index][2].pool, ranges[index][1]

    def assigned(self, ring: RingId, addresses: Range) -> Assigned:
        """
        Addresses with their pool, prefix length, gateway and attributes.

        They must be in one range of a pool.
        """
        found = self.range_at(ring, addresses.start)
        assert found is not None, "no pool has these addresses"
        pool, pool_range = found
        link = (pool_range.prefix_length, pool_range.gateway, pool_range.attributes)
        return Assigned(pool, ring.family, addresses, *link)

    def spaces_in(self, ring: RingId, addresses: Range) -> Iterator[tuple[PoolSpace, Range]]:
        """The assignable parts of a range, each with its space."""
        return ((self.spaces[pool_slice], both) for pool_slice, both in self.areas_in(ring, addresses))

    def areas_in(self, ring: RingId, addresses: Range) -> Iterator[tuple[PoolSlice, Range]]:
        """As `spaces_in`, with the slices instead of their spaces."""
        areas = self._areas.get(ring, [])
        index = max(0, bisect_right(self._starts.get(ring, ()), addresses.start) - 1)
        while index < len(areas) and areas[index][0].start < addresses.stop:
            area, pool_slice = areas[index]
            both = area.meet(addresses)
            if both is not None:
                yield pool_slice, both
            index += 1

    def is_unused(self, ring: RingId, addresses: Range) -> bool:
        """Whether all of a range is free or cooling here."""
        found = self.spaces_in(ring, addresses)
        return addresses.size == sum(
            pool_space.space.free_within(addresses)
            + sum(cooling.size for cooling in pool_space.space.cooling_within(addresses))
            for pool_space, addresses in found
        )

    def gain(self, ring: RingId, addresses: Range) -> None:
        """Own these addresses from now on. They are free."""
        for pool_space, piece in self.spaces_in(ring, addresses):
            pool_space.space.add(piece)
            pool_space.owned += piece.size

    def lose(self, ring: RingId, addresses: Range) -> None:
        """Own these addresses no longer. Allocated ones stay with their users."""
        for pool_space, piece in self.spaces_in(ring, addresses):
            pool_space.space.remove(piece)
            pool_space.owned -= piece.size
            pool_space.in_surplus = True

    def remove_free(self, ring: RingId, addresses: Range) -> None:
        """Remove the free and cooling addresses of a range. They are neither allocated nor transferred."""
        for pool_space, piece in self.spaces_in(ring, addresses):
            pool_space.space.remove(piece)

    def mark_used(self, ring: RingId, addresses: Range) -> None:
        """Count addresses as allocated here, and remove them from the free ones."""
        for pool_space, piece in self.spaces_in(ring, addresses):
            pool_space.space.remove(piece)
            pool_space.used += piece.size

    def unmark_used(self, ring: RingId, addresses: Range) -> None:
        """Count addresses as no longer allocated here. They do not become free by this."""
        for pool_space, piece in self.spaces_in(ring, addresses):
            pool_space.used -= piece.size

    def hints(self) -> tuple[FreeHint, ...]:
        """
        How many free addresses this daemon has of each pool, roughly; pools with none are left out.

        If they need more than `HINTS_BYTES`, calls return them in turns.
        """
        hints = [
            FreeHint(pool_slice.pool, pool_slice.ring.family, pool_space.space.free_count.bit_length())
            for pool_slice, pool_space in self.spaces.items()
            if pool_space.space.free_count and not pool_slice.reserved and self.enabled(pool_slice)
        ]
        left = HINTS_BYTES
        chosen: list[FreeHint] = []
        for index in range(len(hints)):
            hint = hints[(self._turn + index) % len(hints)]
            left -= HINT_BYTES + len(hint.pool.encode())
            if left < 0:
                self._turn += 1
                break
            chosen.append(hint)
        return tuple(chosen)

    def _add_pool(self, pool: Pool, cooldown_s: float) -> None:
        if not is_for_names(pool):
            self._names[pool.network] = (*self._names.get(pool.network, ()), pool.name)
        cooling_s = cooldown_s if pool.cooldown_s is None else float(pool.cooldown_s)
        for family in Family:
            ranges = [addresses for addresses in pool.ranges if addresses.family is family]
            if not ranges:
                continue
            self._families.add((pool.name, family))
            pool_slice = PoolSlice(pool.name, RingId(pool.network, family))
            entries = self._ranges.setdefault(pool_slice.ring, [])
            own = [
                (addresses, pool_range)
                for pool_range in ranges
                for addresses in self._nest.own_ranges(pool, pool_range)
            ]
            entries += [(addresses, pool_range, pool_slice) for addresses, pool_range in own]
            holes = [hole for addresses in ranges for hole in addresses.excluded]
            assignable = subtract((addresses for addresses, _ in own), holes)
            named = {
                preallocation.address: preallocation.name
                for preallocation in pool.preallocations
                if preallocation.family is family
                and any(preallocation.address in addresses for addresses, _ in own)
            }
            self._preallocated.update(((pool_slice.ring, address), name) for address, name in named.items())
            reserved = [Range(address, address + 1) for address in named]
            reserved += [kept_range for addresses in ranges for kept_range in addresses.reserved]
            reserved += [both for addresses in ranges if (both := addresses.range.meet(NAMES))]
            self._add_space(pool_slice, subtract(assignable, reserved), cooling_s)
            kept = union(both for addresses in reserved for both in meeting(assignable, addresses))
            if kept:
                self._add_space(pool_slice._replace(reserved=True), kept, cooling_s)

    def _add_space(self, pool_slice: PoolSlice, assignable: tuple[Range, ...], cooldown_s: float) -> None:
        pool, family = self._pools[pool_slice.pool], pool_slice.ring.family
        lengths = [size.prefix_length for size in pool.block_size if size.family is family]
        self.spaces[pool_slice] = PoolSpace(
            assignable,
            cooldown_s,
            lambda: self.cooling.setdefault(pool_slice),
            sequential=pool.order is Order.SEQUENTIAL and not pool_slice.reserved,
            block=1 << (family.bits - lengths[0]) if lengths and not pool_slice.reserved else 0,
        )
        self._areas.setdefault(pool_slice.ring, []).extend(
            (addresses, pool_slice) for addresses in assignable
        )
