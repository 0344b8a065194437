"""
The allocations of this daemon, by key and by address.

`LocalState` keeps them in step with the free space.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache

from ring.address import Range, meeting, union
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.keys import GATEWAY
from weaveipam.core.protocol.messages.voting import AddressUse
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.requests.history import Ending, Transition
from weaveipam.core.protocol.values import Allocation, Loan, RingId, by_ring
from weaveipam.core.state.expiry import Expirations
from weaveipam.core.state.replica_marks import ReplicaMarks
from weaveipam.core.state.replicas import is_durable_record, is_name_place, record_place

_ring = lru_cache(RingId)
"""Cached, as a start calls it for each address of a million allocations."""


class AllocationTable:
    """The current allocations. Finding one by key takes constant time, and by address logarithmic time."""

    def __init__(self) -> None:
        self._by_key: dict[str, dict[str, Allocation]] = {}
        """By network, then by key."""
        self._by_start: dict[RingId, dict[int, Allocation]] = {}
        self._block_starts: dict[RingId, list[int]] = {}
        self._sorted: dict[RingId, list[int]] = {}
        """The first addresses of all allocations. A change removes the entry of its ring."""
        self.expirations = Expirations()
        """When allocations with a `ttl` end."""
        self.boots: dict[tuple[str, str], str] = {}
        """By network and key of a pod: the host's boot in which it was last attached."""
        self.containers: dict[tuple[str, str], tuple[str, ...]] = {}
        """By network and key of a shared allocation: the keys of its containers."""
        self._shared: dict[tuple[str, str], str] = {}
        """By network and key of such a container: the key of the allocation."""
        self.waiting: Counter[str] = Counter()
        """By pool: addresses that no client uses, as they wait for a sticky name or are gateways."""
        self.changed_names: dict[tuple[RingId, Range], None] = {}
        """The addresses of names whose allocation was added or removed. The reader deletes them."""
        self.changed_durable: dict[tuple[RingId, Range], None] = {}
        """The same for durable allocations without a name, by their `record_place`."""
        self.marks = ReplicaMarks()
        self.transitions: list[Transition] | None = None
        """For the history, without idle names. The reader sets it, and deletes the entries."""

    def __len__(self) -> int:
        return sum(map(len, self._by_key.values()))

    def __iter__(self) -> Iterator[Allocation]:
        """Sorted by network and key."""
        return iter(by_key[key] for _, by_key in sorted(self._by_key.items()) for key in sorted(by_key))

    def get(self, network: str, key: str) -> Allocation | None:
        """The allocation of a key, or the shared one of a container's key."""
        by_key = self._by_key.get(network, {})
        return by_key.get(key) or by_key.get(self._shared.get((network, key), ""))

    def record_of(self, allocation: Allocation) -> Leased:
        """The record that stores an allocation that is here, with its boot, containers and replica mark."""
        key = allocation.network, allocation.key
        boot, containers = self.boots.get(key, ""), self.containers.get(key, ())
        return Leased(allocation, boot, containers, self.marks.of(allocation))

    def has_any(self, ring: RingId) -> bool:
        """Whether an address of a ring is allocated here."""
        return bool(self._by_start.get(ring))

    def networks(self) -> list[str]:
        """The networks with allocations, sorted."""
        return sorted(self._by_key)

    def keys(self) -> dict[str, list[str]]:
        """All keys, sorted, for each network in its order. Takes n log n steps."""
        return {network: sorted(held) for network, held in sorted(self._by_key.items())}

    def with_labels(self, labels: Iterable[tuple[str, str]], network: str | None) -> list[Allocation]:
        """The allocations with all of these labels, in one network or in all, in any order. Takes n steps."""
        held = self._by_key.values() if network is None else (self._by_key.get(network, {}),)
        found = [allocation for by_key in held for allocation in by_key.values()]
        for label in labels:
            found = [allocation for allocation in found if label in allocation.labels]
        return found

    def taken(self) -> dict[RingId, tuple[Range, ...]]:
        """All allocated addresses: sorted, disjoint, touching ranges joined."""
        return {
            ring: union(
                address.range
                for allocation in by_start.values()
                for address in allocation.addresses
                if address.family is ring.family
            )
            for ring, by_start in self._by_start.items()
        }

    def taken_in(self, ring: RingId, addresses: Range) -> list[Range]:
        """As `taken`, within a range. Cost: as `within`."""
        by_start, starts = self._by_start.get(ring, {}), self._starts(ring)
        inside = starts[bisect_left(starts, addresses.start) : bisect_left(starts, addresses.stop)]
        if not inside and not self._block_starts.get(ring):
            return []
        firsts = [start for start in inside if start - 1 not in by_start or start == addresses.start]
        stops = [start + 1 for start in inside if start + 1 not in by_start or start + 1 == addresses.stop]
        found, blocks = [*map(Range, firsts, stops)], self._block_starts.get(ring, [])
        near = blocks[max(0, bisect_left(blocks, addresses.start) - 1) : bisect_left(blocks, addresses.stop)]
        wide = ranges_held(ring, (by_start[start] for start in near))
        return [*meeting(union((*found, *wide)), addresses)] if wide else found

    def _starts(self, ring: RingId) -> list[int]:
        if ring not in self._sorted:
            self._sorted[ring] = sorted(self._by_start.get(ring, ()))
        return self._sorted[ring]

    def at(self, ring: RingId, address: int) -> Allocation | None:
        """The allocation that contains an address."""
        by_start = self._by_start.get(ring, {})
        single = by_start.get(address)
        if single is not None:
            return single
        starts = self._block_starts.get(ring, [])
        index = bisect_right(starts, address) - 1
        if index < 0:
            return None
        block = by_start[starts[index]]
        within = any(
            assigned.family is ring.family and address in assigned.range for assigned in block.addresses
        )
        return block if within else None

    def within(self, ring: RingId, addresses: Range) -> list[Allocation]:
        """
        The allocations that overlap a range, by address.

        Cost: logarithmic. The first call after a change sorts the addresses of the ring.
        """
        first = self.at(ring, addresses.start)
        if addresses.size == 1:
            return [] if first is None else [first]
        by_start = self._by_start.get(ring, {})
        starts = self._starts(ring)
        others = starts[bisect_right(starts, addresses.start) : bisect_left(starts, addresses.stop)]
        found = {by_start[start].key: by_start[start] for start in others}
        return [*found.values()] if first is None else [*({first.key: first} | found).values()]

    def each_in(self, ring: RingId, addresses: Range) -> Iterator[Allocation]:
        """The allocations that begin in a range, in any order. Each is read when it is its turn."""
        by_start = self._by_start.get(ring, {})
        if addresses.start < ring.family.size:
            for start in list(by_start):
                if start in addresses and (allocation := by_start.get(start)) is not None:
                    yield allocation

    def held_within(self, ring: RingId, addresses: Range) -> list[Loan]:
        """The allocated parts of a range with their keys, also of addresses that others own."""
        return [
            Loan(ring, both, allocation.key)
            for allocation in self.within(ring, addresses)
            for assigned in allocation.addresses
            if assigned.family is ring.family and (both := assigned.range.meet(addresses))
        ]

    def uses(self, spans: Iterable[RingRanges], away: Sequence[Allocation] = ()) -> Iterator[AddressUse]:
        """The allocations within some ranges: those here, and those in `away`, which are being sent."""
        for span in spans:
            for addresses in span.ranges:
                for allocation in (*self.within(span.ring, addresses), *away):
                    for ring, allocated in allocation.ranges:
                        if ring == span.ring and allocated.meet(addresses):
                            yield AddressUse(allocation.key, ring, allocated)

    def starting_with(self, network: str | None, prefix: str) -> list[Allocation]:
        """The allocations of a network (None: all) whose key, or a container's key, has a prefix; sorted."""
        if network is None:
            return [found for name in self.networks() for found in self.starting_with(name, prefix)]
        by_key = self._by_key.get(network, {})
        shared = {
            key
            for (at, container), key in self._shared.items()
            if at == network and container.startswith(prefix)
        }
        return [by_key[key] for key in sorted(by_key) if key.startswith(prefix) or key in shared]

    def mark_names(self) -> None:
        """Add all names to `changed_names`. Takes n steps."""
        held = (allocation for by_key in self._by_key.values() for allocation in by_key.values())
        self.changed_names.update((allocation.name_place, None) for allocation in held if allocation.name)

    def mark_durable(self) -> None:
        """Add all durable allocations without a name to `changed_durable`. Takes n steps."""
        for by_key in self._by_key.values():
            for allocation in by_key.values():
                if allocation.durable and not allocation.name:
                    self._mark(allocation)

    def mark_changed(self, place: tuple[RingId, Range]) -> None:
        """Add a `record_place` to `changed_names` or `changed_durable`, so that its record is updated."""
        (self.changed_names if is_name_place(place) else self.changed_durable)[place] = None

    def _mark(self, allocation: Allocation) -> None:
        if allocation.name or is_durable_record(allocation):
            self.mark_changed(record_place(allocation))

    def share(self, allocation: Allocation, containers: tuple[str, ...]) -> None:
        """Set the containers that share an allocation, by their keys."""
        network, key = allocation.network, allocation.key
        for container in self.containers.pop((network, key), ()):
            del self._shared[network, container]
        if containers:
            self.containers[network, key] = containers
            self._shared |= {(network, container): key for container in containers}

    def add(self, allocation: Allocation, boot: str = "", containers: tuple[str, ...] = ()) -> None:
        """
        Add an allocation. Neither its key nor its addresses may be in use here.

        Args:
            allocation: The allocation.
            boot: The host's boot in which a pod asked for it.
            containers: As in `share`.
        """
        if boot:
            self.boots[allocation.network, allocation.key] = boot
        if containers:
            self.share(allocation, containers)
        self._by_key.setdefault(allocation.network, {})[allocation.key] = allocation
        self.expirations.add(allocation)
        self._note(allocation, None)
        self._mark(allocation)
        if _is_idle(allocation):
            for assigned in allocation.given:
                self.waiting[assigned.pool] += assigned.range.size
        for address in allocation.addresses:
            ring = _ring(allocation.network, address.family)
            by_start = self._by_start.setdefault(ring, {})
            assert address.range.start not in by_start, "an address is allocated twice"
            by_start[address.range.start] = allocation
            self._sorted.pop(ring, None)
            if address.range.size > 1:
                insort(self._block_starts.setdefault(ring, []), address.range.start)

    def remove(self, allocation: Allocation, ending: Ending = Ending.RELEASED) -> None:
        """Remove an allocation that is here. If it is added again at once, it has only changed."""
        self._note(allocation, ending)
        del self._by_key[allocation.network][allocation.key]
        self.boots.pop((allocation.network, allocation.key), None)
        self.marks.forget(allocation)
        self.share(allocation, ())
        self.expirations.remove(allocation)
        self._mark(allocation)
        if _is_idle(allocation):
            for assigned in allocation.given:
                self.waiting[assigned.pool] -= assigned.range.size
        for ring, addresses in allocation.ranges:
            del self._by_start[ring][addresses.start]
            self._sorted.pop(ring, None)
            if addresses.size > 1:
                self._block_starts[ring].remove(addresses.start)

    def _note(self, allocation: Allocation, ending: Ending | None) -> None:
        noted = self.transitions
        if noted is None or allocation.waits:
            return
        last = noted[-1].allocation if noted and ending is None else None
        if last is not None and last.key == allocation.key and _use(last) == _use(allocation):
            noted.pop()
        else:
            noted.append(Transition(allocation, ending))


def _use(allocation: Allocation) -> object:
    return allocation.network, allocation.key, allocation.given, allocation.since


def _is_idle(allocation: Allocation) -> bool:
    return allocation.waits or allocation.key.startswith(GATEWAY)


def ranges_by_ring(allocations: Iterable[Allocation]) -> dict[RingId, list[Range]]:
    """The addresses of some allocations, in their order."""
    return by_ring(
        (_ring(allocation.network, address.family), address.range)
        for allocation in allocations
        for address in allocation.addresses
    )


def ranges_held(ring: RingId, allocations: Iterable[Allocation]) -> list[Range]:
    """The addresses of a ring in some allocations, sorted."""
    ranges = (each for allocation in allocations for each in allocation.ranges)
    return sorted(addresses for of_ring, addresses in ranges if of_ring == ring)
