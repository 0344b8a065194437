"""The pools, and how many addresses of each this daemon owns, uses, and has free or cooling."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import Any, NamedTuple, TypeVar

from ring.address import Family, Range, meeting, spliced, subtract, union
from ring.ring import Run
from ring.space import Space
from weaveipam.core.protocol.decisions import PoolDifference, RingRanges, differences
from weaveipam.core.protocol.messages.membership import FreeHint
from weaveipam.core.protocol.name_pools import is_automatic, is_for_names
from weaveipam.core.protocol.values import NAMES, Assigned, Order, Pool, PoolRange, RingId
from weaveipam.core.state.extent import allocates_alike, changed_ranges
from weaveipam.core.state.families import serving_all
from weaveipam.core.state.nesting import Nest, nest
from weaveipam.core.state.range_map import RangeMap

HINTS_BYTES = 512
"""The size limit of all hints together. With more, a ping with long names would not fit into a datagram."""
HINT_BYTES = 8
"""The largest size of one hint without its pool's name."""

_T = TypeVar("_T")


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
        on_free: Callable[[], object] | None = None,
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
        self.space = Space(cooldown_s, on_cooling, on_free, lowest_first=sequential, packed=block > 0)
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

    def replace(self, region: Sequence[Range], assignable: Sequence[Range]) -> None:
        """Set the assignable addresses within a region, of which nothing is free, owned or used here."""
        self.assignable, removed = spliced(self.assignable, region, assignable)
        self.size += sum(addresses.size for addresses in assignable) - removed
        self.in_surplus, self.collecting = False, None


class _Layout:
    """The pools of one ring, by address."""

    def __init__(self) -> None:
        self.ranges = RangeMap[tuple[str, PoolRange]]()
        """A pool's own addresses, without those of pools inside it, with its name and its range."""
        self.areas = RangeMap[PoolSlice]()
        """The assignable addresses."""
        self.whole = RangeMap[None]()


_NO_LAYOUT = _Layout()


class Pools:
    """
    All pools of the cluster, and what this daemon has of them.

    A change costs as much as the ranges that it changes and the pools that overlap these.
    """

    def __init__(self, pools: Iterable[Pool], cooldown_s: float, initial: Collection[Pool] = ()) -> None:
        self.initial = initial
        """The pools that the cluster was formed with."""
        self._cooldown_s = cooldown_s
        self.listed: tuple[Pool, ...] = ()
        """All pools, as they were given."""
        self.revision = object()
        """Another object after each `change`."""
        self._pools: dict[str, Pool] = {}
        self._names: dict[str, list[str]] = {}
        self._parents: dict[str, str] = {}
        self._kinds: Counter[str] = Counter()
        """By network: the number of pools of a kind."""
        self._layouts: dict[RingId, _Layout] = {}
        self._name_space: dict[RingId, RingRanges] = {}
        self._preallocated: dict[tuple[RingId, int], str] = {}
        """The names that addresses are pre-allocated to."""
        self.spaces: dict[PoolSlice, PoolSpace] = {}
        self.size = 0
        """The number of addresses in all rings."""
        self.counts = (0, 0)
        """The number of pools and of their ranges, without automatic pools."""
        self.bounded: set[str] = set()
        """Pools that may refuse an allocation although they have free addresses."""
        self.divided: set[str] = set()
        """Pools with `per_node`."""
        self.selective: set[str] = set()
        """Pools that look at who asks: those with pre-allocations, or selectors for pods or namespaces."""
        self.for_services: set[str] = set()
        """Pools that hold the addresses of Services."""
        self.cooling: dict[PoolSlice, None] = {}
        """The slices that have cooling addresses, or had some at the last `CooldownRecords.note`."""
        self.to_review: dict[PoolSlice, None] = {}
        """The slices whose free addresses have changed, so they may need a refill. The reader clears it."""
        self._stocked: OrderedDict[PoolSlice, None] = OrderedDict()
        """The slices that may have free addresses. If there is no room for all hints, the first ones go."""
        self.cache: dict[Hashable, Any] = {}
        """Results that follow from these pools alone; see `requests/query_cache.py`."""
        self._derived: dict[Hashable, Any] = {}
        listed = tuple(pools)
        changes = differences((), listed)
        self.change(listed, changes, changed_ranges(changes))

    def __iter__(self) -> Iterator[Pool]:
        return iter(self._pools[name] for name in sorted(self._pools))

    def __contains__(self, name: str) -> bool:
        return name in self._pools

    def __getitem__(self, name: str) -> Pool:
        return self._pools[name]

    def _derive(self, key: Hashable, compute: Callable[[], _T]) -> _T:
        """A result that is calculated when it is first needed after a change."""
        if key not in self._derived:
            self._derived[key] = compute()
        result: _T = self._derived[key]
        return result

    @property
    def serving_all(self) -> frozenset[str]:
        """The pools whose families a client gets if it names none, besides those of pools with IPv4."""
        return self._derive("serving all", lambda: serving_all(self.listed, self.initial))

    def names(self, network: str) -> tuple[str, ...]:
        """The pools of a network that serve requests, sorted. The pool of sticky names is not among them."""
        if network not in self._names:
            return ()
        return self._derive(("names", network), lambda: tuple(self._names[network]))

    def serves(self, network: str, name: str) -> bool:
        """Whether a pool is among the `names` of a network."""
        names = self._names.get(network, ())
        index = bisect_left(names, name)
        return index < len(names) and names[index] == name

    def parent(self, name: str) -> str:
        """The name of the pool that contains a pool; empty if there is none."""
        return self._parents.get(name, "")

    def has_kinds(self, network: str) -> bool:
        """Whether a network has pools of a kind."""
        return self._kinds[network] > 0

    def page(self, after: str, limit: int) -> tuple[Sequence[str], Sequence[RingId]]:
        """The names of the next pools, sorted, and some rings. All pages together have each ring once."""
        names, rings = self._derive("sorted", lambda: sorted(self._pools)), self.rings()
        start = bisect_right(names, after)
        first, last = (index * len(rings) // max(1, len(names)) for index in (start, start + limit))
        return names[start : start + limit], rings[first:last]

    def rings(self) -> tuple[RingId, ...]:
        """The rings of all pools, sorted."""
        return self._derive("rings", lambda: tuple(sorted(self._layouts)))

    def name_space(self) -> tuple[RingRanges, ...]:
        """The addresses that stand for names; by ring, in any order."""
        return tuple(self._name_space.values())

    def domain(self, ring: RingId) -> tuple[Range, ...]:
        """The addresses that a ring must cover; sorted, disjoint."""
        return tuple(self._layouts.get(ring, _NO_LAYOUT).ranges.ranges)

    def whole(self, ring: RingId) -> tuple[Range, ...]:
        """As `domain`, touching ranges joined."""
        if ring not in self._layouts:
            return ()
        return self._derive(ring, lambda: tuple(self._layouts[ring].whole.ranges))

    def outside(self, span: RingRanges) -> tuple[Range, ...]:
        """The addresses of some ranges that are in no pool."""
        whole = self._layouts.get(span.ring, _NO_LAYOUT).whole
        return subtract(span.ranges, (both for part in span.ranges for _, both in whole.within(part)))

    def covers(self, ring: RingId, start: int, stop: int) -> bool:
        """
        Whether `[start, stop)` is within one range of `whole`.

        Fast, as it is called for each run of each peer.
        """
        found = self._layouts.get(ring, _NO_LAYOUT).whole.at(start)
        return found is not None and stop <= found[0].stop

    def clip(self, ring: RingId, run: Run) -> Iterator[Run]:
        """The parts of a run that are within a ring's pools, in order."""
        if self.covers(ring, run.start, run.stop):
            yield run
            return
        for addresses in meeting(self.whole(ring), run.range):
            yield run.clipped(addresses.start, addresses.stop)

    def overlapping(self, spans: Iterable[RingRanges], names: Iterable[str] = ()) -> tuple[Pool, ...]:
        """The pools that overlap some addresses or have some names, and those around them; sorted by name."""
        inner = {name for name in names if name in self._pools}
        for span in spans:
            ranges = self._layouts.get(span.ring, _NO_LAYOUT).ranges
            inner.update(name for part in span.ranges for (name, _), _ in ranges.within(part))
        found: set[str] = set()
        for innermost in inner:
            name = innermost
            while name and name not in found:
                found.add(name)
                name = self.parent(name)
        return tuple(self._pools[name] for name in sorted(found))

    def concerned(self, put: Iterable[Pool], drop: Iterable[str]) -> tuple[Pool, ...]:
        """
        The pools that matter for a change as in `Command`; sorted by name.

        With only these, the change has the same problems, and adds and removes the same addresses.
        """
        changes = [PoolDifference(pool.name, self._pools.get(pool.name), pool) for pool in put]
        changes += [PoolDifference(name, self._pools.get(name), None) for name in drop]
        return self.overlapping(changed_ranges(changes), (change.name for change in changes))

    def slice_for(self, pool: str, ring: RingId, within: Sequence[Range]) -> PoolSlice:
        """The slice of a pool that serves a request for any address, or for those `within`."""
        kept = PoolSlice(pool, ring, reserved=True)
        is_kept = within and kept in self.spaces and all(map(self.spaces[kept].covers, within))
        return kept if is_kept else PoolSlice(pool, ring)

    def has_family(self, pool: str, family: Family) -> bool:
        """Whether a pool has ranges of a family."""
        found = self._pools.get(pool)
        return found is not None and PoolSlice(pool, RingId(found.network, family)) in self.spaces

    def is_all_reserved(self, pool: str, family: Family) -> bool:
        """Whether a pool has addresses of a family, and gives all of them only on request."""
        ring = RingId(self._pools[pool].network, family)
        has_reserved = PoolSlice(pool, ring, reserved=True) in self.spaces
        return has_reserved and not self.spaces[PoolSlice(pool, ring)].size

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
        found = self._layouts.get(ring, _NO_LAYOUT).ranges.at(address)
        return None if found is None else found[1]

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
        return self._layouts.get(ring, _NO_LAYOUT).areas.within(addresses)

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
        left = HINTS_BYTES
        chosen: list[FreeHint] = []
        empty: list[PoolSlice] = []
        for pool_slice in self._stocked:
            free = self.spaces[pool_slice].space.free_count
            if not free or pool_slice.reserved or not self.enabled(pool_slice):
                empty.append(pool_slice)
                continue
            left -= HINT_BYTES + len(pool_slice.pool.encode())
            if left < 0:
                break
            chosen.append(FreeHint(pool_slice.pool, pool_slice.ring.family, free.bit_length()))
        for pool_slice in empty:
            del self._stocked[pool_slice]
        if left < 0:
            self._stocked.move_to_end(next(iter(self._stocked)))
        return tuple(sorted(chosen, key=attrgetter("pool", "family")))

    def review_all(self) -> None:
        """Add all slices to `to_review`. Call it if the need for refills may have changed for any of them."""
        self.to_review.update(dict.fromkeys(self.spaces))

    def _note_free(self, pool_slice: PoolSlice) -> None:
        self.to_review[pool_slice] = self._stocked[pool_slice] = None

    # Changes

    def change(
        self, pools: tuple[Pool, ...], changes: Sequence[PoolDifference], region: Sequence[RingRanges]
    ) -> None:
        """
        Switch to other pools. Outside of the region, all addresses stay as they are.

        Args:
            pools: All pools from now on.
            changes: Their `differences` from `listed`.
            region: At least the `changed_ranges`. Pools that stay must count nothing in it as theirs here.
        """
        names = {pool.name for pool in self.overlapping(region)}.union(change.name for change in changes)
        within = {span.ring: span.ranges for span in region}
        for name in filter(self._pools.__contains__, names):
            for place in _preallocations(self._pools[name], within):
                self._preallocated.pop(place, None)
        for span in region:
            layout = self._layouts.setdefault(span.ring, _Layout())
            to_clear = span.ranges if layout.whole.ranges else ()
            for addresses in reversed(to_clear):
                self.size -= layout.whole.clear(addresses)
                layout.ranges.clear(addresses)
                layout.areas.clear(addresses)
        for _, before, after in changes:
            if before is not None:
                self._unlist(before, after)
            if after is not None:
                self._list(after)
        near = [self._pools[name] for name in sorted(names) if name in self._pools]
        nesting = nest(near)
        for pool in near:
            self._add_pool(pool, nesting, within)
        for ring in within:
            self._sum_up(ring)
        self.listed, self.revision = pools, object()
        self.cache.clear()
        self._derived.clear()

    def _list(self, pool: Pool) -> None:
        """Enter a pool into the tables that do not depend on addresses."""
        self._pools[pool.name] = pool
        self._count(pool, 1)
        if not is_for_names(pool):
            insort(self._names.setdefault(pool.network, []), pool.name)
        if pool.disabled or pool.node_limit is not None:
            self.bounded.add(pool.name)
        if pool.per_node:
            self.divided.add(pool.name)
        if pool.preallocations or pool.namespace_selector or pool.pod_selector:
            self.selective.add(pool.name)
        if pool.holds_services:
            self.for_services.add(pool.name)

    def _unlist(self, pool: Pool, after: Pool | None) -> None:
        """The reverse of `_list`. The pool also loses the spaces that its next state cannot use."""
        is_alike = after is not None and allocates_alike(pool, after)
        families = {part.family for part in after.ranges} if after is not None and is_alike else ()
        for pool_slice in self.slices_of(pool.name):
            if pool_slice.ring.family not in families:
                self._drop_space(pool_slice)
        if not is_for_names(pool):
            names = self._names[pool.network]
            del names[bisect_left(names, pool.name)]
            if not names:
                del self._names[pool.network]
        for names_with_trait in (self.bounded, self.divided, self.selective, self.for_services):
            names_with_trait.discard(pool.name)
        if not is_alike:
            self._parents.pop(pool.name, None)
        self._count(pool, -1)
        del self._pools[pool.name]

    def _count(self, pool: Pool, sign: int) -> None:
        if not is_automatic(pool):
            self.counts = self.counts[0] + sign, self.counts[1] + sign * len(pool.ranges)
        if pool.kind:
            self._kinds[pool.network] += sign
            if not self._kinds[pool.network]:
                del self._kinds[pool.network]

    def _sum_up(self, ring: RingId) -> None:
        """Update what follows from the whole layout of a ring."""
        whole = self._layouts[ring].whole
        if names := tuple(both for _, both in whole.within(NAMES)):
            self._name_space[ring] = RingRanges(ring, names)
        else:
            self._name_space.pop(ring, None)
        if not whole.ranges:
            del self._layouts[ring]

    def _add_pool(self, pool: Pool, nesting: Nest, within: Mapping[RingId, Sequence[Range]]) -> None:
        """Lay out the addresses of a pool within a region. `nesting` has all pools that overlap that."""
        for family, parts in groupby(pool.ranges, key=attrgetter("family")):
            ring = RingId(pool.network, family)
            region = within.get(ring, ())
            met = [
                (part, pieces)
                for part in (parts if region else ())
                if (pieces := meeting(region, part.range))
            ]
            ranges = [part for part, _ in met]
            if pool.kind and met:
                self._parents[pool.name] = nesting.parents.get(pool.name, "")
            own = self._add_ranges(pool, ring, met, nesting.children.get(pool.name, ()))
            assignable = subtract(own, (hole for addresses in ranges for hole in addresses.excluded))
            places = _preallocations(pool, {ring: own})
            self._preallocated.update(places)
            reserved = [Range(address, address + 1) for _, address in places]
            reserved += [kept_range for addresses in ranges for kept_range in addresses.reserved]
            reserved += meeting(own, NAMES)
            others = subtract(assignable, reserved) if reserved else assignable
            self._set_space(PoolSlice(pool.name, ring), region, others)
            kept = subtract(assignable, others) if reserved else ()
            self._set_space(PoolSlice(pool.name, ring, reserved=True), region, kept)

    def _add_ranges(
        self,
        pool: Pool,
        ring: RingId,
        met: Iterable[tuple[PoolRange, Sequence[Range]]],
        children: Sequence[Range],
    ) -> tuple[Range, ...]:
        """Enter some parts of a pool's ranges, without the pools inside it, and return these addresses."""
        own: list[Range] = []
        for part, pieces in met:
            for addresses in subtract(pieces, children) if children else pieces:
                self._layouts[ring].ranges.put(addresses, (pool.name, part))
                own.append(addresses)
        joined = union(own)
        for addresses in joined:
            self._layouts[ring].whole.put(addresses, None)
            self.size += addresses.size
        return joined

    def _set_space(self, pool_slice: PoolSlice, region: Sequence[Range], assignable: Sequence[Range]) -> None:
        """Set the addresses of a slice within a region. A reserved slice without any does not exist."""
        pool_space = self.spaces.get(pool_slice)
        if pool_space is None:
            if pool_slice.reserved and not assignable:
                return
            pool_space = self.spaces[pool_slice] = self._new_space(pool_slice)
        pool_space.replace(region, assignable)
        for addresses in assignable:
            self._layouts[pool_slice.ring].areas.put(addresses, pool_slice)
        self._note_free(pool_slice)
        if pool_slice.reserved and not pool_space.size:
            self._drop_space(pool_slice)

    def _new_space(self, pool_slice: PoolSlice) -> PoolSpace:
        pool, family = self._pools[pool_slice.pool], pool_slice.ring.family
        lengths = [size.prefix_length for size in pool.block_size if size.family is family]
        return PoolSpace(
            (),
            self._cooldown_s if pool.cooldown_s is None else float(pool.cooldown_s),
            partial(self.cooling.setdefault, pool_slice),
            partial(self._note_free, pool_slice),
            sequential=pool.order is Order.SEQUENTIAL and not pool_slice.reserved,
            block=1 << (family.bits - lengths[0]) if lengths and not pool_slice.reserved else 0,
        )

    def _drop_space(self, pool_slice: PoolSlice) -> None:
        self.spaces.pop(pool_slice).space.detach()
        self.cooling.pop(pool_slice, None)
        self._stocked.pop(pool_slice, None)
        self.to_review[pool_slice] = None  # so that its refills end


def _preallocations(pool: Pool, within: Mapping[RingId, Sequence[Range]]) -> dict[tuple[RingId, int], str]:
    """The names of a pool's pre-allocations within some ranges, by address."""
    places = (
        ((RingId(pool.network, family), address), name) for name, family, address in pool.preallocations
    )
    return {
        (ring, address): name
        for (ring, address), name in places
        if meeting(within.get(ring, ()), Range(address, address + 1))
    }
