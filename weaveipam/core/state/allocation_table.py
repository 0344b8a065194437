"""
This daemon's allocations, indexed by key and by address, and through `key_index` by label and pool.

The table knows nothing about ownership or free addresses. `LocalState` keeps it consistent with the free
space.

A *shared* allocation is used by several containers, each under its own key, such as the pods of a virtual
machine. The table also queues the places whose records have changed, for `replication.replicator`.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from operator import attrgetter
from typing import TypeAlias

from ring.address import Range, meeting, union
from ring.ring import Token
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.keys import GATEWAY
from weaveipam.core.protocol.messages.voting import AddressUse
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.requests.allocation import Collect
from weaveipam.core.protocol.requests.history import Ending, Transition
from weaveipam.core.protocol.values import (
    MANAGED_BY_SERVICES,
    Allocation,
    Loan,
    RingId,
    by_ring,
    shared_ring_id,
)
from weaveipam.core.state.expiry import Expirations
from weaveipam.core.state.key_index import USER_LABELS, KeyIndex
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.receipts import Receipts
from weaveipam.core.state.replicas import is_name_place, is_replicated, record_place

PlaceQueue: TypeAlias = dict[Place, Token | None]
"""Places whose records must be updated, oldest first, each with the token of a record that has ended."""

EXPIRED_MAX = 1024
"""The most allocations that expire in one call, so that clients are served between batches."""

SORTED_MAX = 2000
"""The most matches that are sorted for each page of a listing. With more, a scan of all keys is quicker."""


class AllocationTable:
    """The current allocations. A lookup takes constant time by key, and logarithmic time by address."""

    def __init__(self) -> None:
        self._by_key: dict[str, dict[str, Allocation]] = {}
        """The allocations by network, then by key."""
        self._indexes: dict[str, KeyIndex] = {}
        """The secondary indexes, for each network in `_by_key`."""
        self._by_start: dict[RingId, dict[int, Allocation]] = {}
        """The allocations by ring, then by the first address of each of their ranges."""
        self._block_starts: dict[RingId, list[int]] = {}
        """The sorted first addresses of the allocated ranges that have more than one address, by ring."""
        self._sorted: dict[RingId, list[int]] = {}
        """The sorted keys of `_by_start`. A ring's entry is built on first use, and then kept current."""
        self.expirations = Expirations()
        """The expiry timers of allocations with a `ttl`."""
        self.boots: dict[tuple[str, str], str] = {}
        """Maps a pod's network and key to the ID of the host boot in which the pod was last attached."""
        self.containers: dict[tuple[str, str], tuple[str, ...]] = {}
        """Maps the network and key of a shared allocation to the keys of the containers that share it."""
        self._shared: dict[tuple[str, str], str] = {}
        """
        The inverse of `containers`: maps a network and container key to the key of the shared allocation.
        """
        self.without_client: Counter[str] = Counter()
        """
        The number of allocated addresses per pool that no client uses: those of idle names, and gateways.
        """
        self.non_service: dict[str, int] = {}
        """The number of allocated ranges that belong to no Service, for each pool that has any."""
        self.non_durable_count = 0
        """The number of allocations that are not durable."""
        self.multi_address_count = 0
        """The number of allocations that have several addresses."""
        self.changed_names: PlaceQueue = {}
        """The queue of name addresses whose allocation was added or removed. `Replicator` drains it."""
        self.changed_durable: PlaceQueue = {}
        """The queue of places whose durable allocation without a name was added or removed."""
        self.receipts = Receipts()
        """Which durable allocations are known to be replicated."""
        self.transitions: list[Transition] | None = None
        """
        The allocations that have begun or ended, for the allocation history. Idle names are omitted.

        Nothing is recorded until the consumer sets this to a list. The consumer also deletes the entries.
        """

    def __len__(self) -> int:
        return sum(map(len, self._by_key.values()))

    def __iter__(self) -> Iterator[Allocation]:
        """Iterates over the allocations, sorted by network and key."""
        return iter(by_key[key] for _, by_key in sorted(self._by_key.items()) for key in sorted(by_key))

    def get(self, network: str, key: str) -> Allocation | None:
        """Returns the allocation of a key, or the shared allocation if the key is that of a container."""
        by_key = self._by_key.get(network, {})
        return by_key.get(key) or by_key.get(self._shared.get((network, key), ""))

    def record_of(self, allocation: Allocation) -> Leased:
        """Returns the on-disk record of an allocation, with its boot ID, containers and receipt."""
        key = allocation.network, allocation.key
        boot, containers = self.boots.get(key, ""), self.containers.get(key, ())
        return Leased(allocation, boot, containers, self.receipts.of(allocation))

    def has_any(self, ring: RingId) -> bool:
        """Returns whether any address of a ring is allocated on this daemon."""
        return bool(self._by_start.get(ring))

    def rings(self) -> list[RingId]:
        """Returns the rings in which this daemon has allocated addresses."""
        return [ring for ring, by_start in self._by_start.items() if by_start]

    def networks(self) -> list[str]:
        """Returns the sorted names of the networks that have allocations."""
        return sorted(self._by_key)

    def with_labels(self, labels: Iterable[tuple[str, str]], network: str | None) -> list[Allocation]:
        """
        Returns the allocations that have all the given labels, in no particular order.

        If `network` is None, all networks are searched. Takes O(n) time unless a label is indexed.
        """
        labels = tuple(labels)
        networks = self._indexes.keys() if network is None else self._indexes.keys() & {network}
        matches = [
            self._by_key[name][key] for name in networks for key in self._indexes[name].candidates(labels)
        ]
        for label in labels:
            matches = [allocation for allocation in matches if label in allocation.labels]
        return matches

    def of_user(self, name: str) -> Iterator[Allocation]:
        """Yields the allocations whose labels or claim may name a user, possibly with duplicates."""
        values = dict.fromkeys((name, name.partition("/")[2]))
        for network, index in self._indexes.items():
            groups = [index.by_label[label, value] for label in USER_LABELS for value in values]
            yield from (
                self._by_key[network][key] for keys in (*groups, index.by_claim[name]) for key in keys
            )

    def ascending(
        self, network: str, first: str, labels: Iterable[tuple[str, str]] = (), pool: str | None = None
    ) -> Iterator[Allocation]:
        """
        Iterates over a network's allocations in key order, from the key `first` on.

        Allocations that lack one of the labels, or an address of the pool, may or may not be included. The
        table must not change during the iteration.
        """
        if network not in self._indexes:
            return iter(())
        index, by_key = self._indexes[network], self._by_key[network]
        group = index.candidates(labels, pool)
        if len(group) == len(by_key):
            return map(by_key.__getitem__, index.ascending(first))
        if len(group) > SORTED_MAX:
            return (by_key[key] for key in index.ascending(first) if key in group)
        return (by_key[key] for key in sorted(group) if key >= first)

    def count_starting_in(self, ring: RingId, addresses: Range) -> int:
        """Returns how many allocated ranges start in a range."""
        starts = self._starts(ring)
        return bisect_left(starts, addresses.stop) - bisect_left(starts, addresses.start)

    def head(self, ring: RingId, addresses: Range, count: int) -> Range:
        """Returns the longest beginning of a range in which at most `count` (> 0) allocated ranges start."""
        starts = self._starts(ring)
        index = bisect_left(starts, addresses.start) + count
        return Range(addresses.start, min([addresses.stop, *starts[index : index + 1]]))

    def has_block_in(self, ring: RingId, addresses: Range) -> bool:
        """Returns whether an allocated range of several addresses starts in a range."""
        starts = self._block_starts.get(ring, [])
        return bisect_left(starts, addresses.start) < bisect_left(starts, addresses.stop)

    def allocated_ranges(self) -> dict[RingId, tuple[Range, ...]]:
        """Returns all allocated addresses by ring, as sorted, disjoint ranges with adjacent ones merged."""
        return {
            ring: union(
                address.range
                for allocation in by_start.values()
                for address in allocation.addresses
                if address.family is ring.family
            )
            for ring, by_start in self._by_start.items()
        }

    def allocated_ranges_in(self, ring: RingId, addresses: Range) -> list[Range]:
        """
        Returns the allocated addresses within a range, with adjacent ranges merged.

        The cost grows with the number of merged ranges, and not with the number of allocations.
        """
        by_start, starts = self._by_start.get(ring, {}), self._starts(ring)
        low, high = bisect_left(starts, addresses.start), bisect_left(starts, addresses.stop)
        # First treat every allocation as a single address.
        stretches, blocks = [*_consecutive(starts, low, high)], self._block_starts.get(ring, [])
        if not blocks:
            return stretches
        # Then add the blocks at their full size, including the last one that starts before the range, because
        # it may reach into the range.
        nearby_blocks = blocks[
            max(0, bisect_left(blocks, addresses.start) - 1) : bisect_left(blocks, addresses.stop)
        ]
        block_ranges = ranges_in_ring(ring, (by_start[start] for start in nearby_blocks))
        return [*meeting(union((*stretches, *block_ranges)), addresses)] if block_ranges else stretches

    def _starts(self, ring: RingId) -> list[int]:
        """Returns the sorted first addresses of all allocated ranges in a ring."""
        if ring not in self._sorted:
            self._sorted[ring] = sorted(self._by_start.get(ring, ()))
        return self._sorted[ring]

    def at(self, ring: RingId, address: int) -> Allocation | None:
        """Returns the allocation that contains an address, or None."""
        by_start = self._by_start.get(ring, {})
        single = by_start.get(address)
        if single is not None:
            return single
        # Otherwise only the nearest block that starts before the address can contain it.
        starts = self._block_starts.get(ring, [])
        index = bisect_right(starts, address) - 1
        if index < 0:
            return None
        block = by_start[starts[index]]
        contains_address = any(
            assigned.family is ring.family and address in assigned.range for assigned in block.addresses
        )
        return block if contains_address else None

    def within(self, ring: RingId, addresses: Range) -> list[Allocation]:
        """
        Returns the allocations that overlap a range, ordered by address.

        Cost: logarithmic, except that the first call for a ring sorts its allocated addresses.
        """
        first = self.at(ring, addresses.start)
        if addresses.size == 1:
            return [] if first is None else [first]
        by_start = self._by_start.get(ring, {})
        starts = self._starts(ring)
        others = starts[bisect_right(starts, addresses.start) : bisect_left(starts, addresses.stop)]
        # Deduplicate by key, because an allocation can have several addresses in the range.
        by_key = {by_start[start].key: by_start[start] for start in others}
        return [*by_key.values()] if first is None else [*({first.key: first} | by_key).values()]

    def iter_starting_in(self, ring: RingId, addresses: Range) -> Iterator[Allocation]:
        """
        Yields the allocations that start in a range, in no particular order.

        Each allocation is looked up just before it is yielded, so the table may change during the iteration.
        """
        by_start = self._by_start.get(ring, {})
        # Skip the scan if the range lies outside the address family, as name addresses do in IPv4.
        if addresses.start < ring.family.size:
            for start in list(by_start):
                if start in addresses and (allocation := by_start.get(start)) is not None:
                    yield allocation

    def allocated_parts(self, ring: RingId, addresses: Range) -> list[Loan]:
        """
        Returns the allocated parts of a range, each with its key, regardless of who owns them.

        `Loan` merely serves as the container here. The addresses need not be lent.
        """
        return [
            Loan(ring, overlap, allocation.key)
            for allocation in self.within(ring, addresses)
            for assigned in allocation.addresses
            if assigned.family is ring.family and (overlap := assigned.range.meet(addresses))
        ]

    def uses(
        self, spans: Iterable[RingRanges], in_transit: Sequence[Allocation] = ()
    ) -> Iterator[AddressUse]:
        """
        Yields the allocated ranges that overlap `spans`, with their keys.

        `in_transit` adds allocations that have left the table, but whose transfer is not acknowledged yet.
        """
        for span in spans:
            for addresses in span.ranges:
                for allocation in (*self.within(span.ring, addresses), *in_transit):
                    for ring, allocated in allocation.ranges:
                        if ring == span.ring and allocated.meet(addresses):
                            yield AddressUse(allocation.key, ring, allocated)

    def starting_with(self, network: str | None, prefix: str) -> list[Allocation]:
        """
        Returns the allocations whose key, or one of whose container keys, starts with `prefix`.

        The result is sorted by network and key. If `network` is None, all networks are searched.
        """
        if network is None:
            return [allocation for name in self.networks() for allocation in self.starting_with(name, prefix)]
        if network not in self._indexes:
            return []
        shared_keys = {
            key
            for (container_network, container), key in self._shared.items()
            if container_network == network and container.startswith(prefix)
        }
        keys = takewhile(lambda key: key.startswith(prefix), self._indexes[network].ascending(prefix))
        return [self._by_key[network][key] for key in sorted(shared_keys.union(keys))]

    def durable(self) -> list[Allocation]:
        """Returns the durable allocations in no particular order. Takes O(n) time."""
        allocations = (allocation for by_key in self._by_key.values() for allocation in by_key.values())
        return [allocation for allocation in allocations if allocation.durable]

    def queue_for_replication(self, place: Place, ended: Token | None = None) -> None:
        """Queues a place, so that its record is updated. `ended` is the token of a record to delete."""
        queue = self._queue_of(place)
        queue[place] = ended or queue.get(place)

    def is_queued(self, place: Place) -> bool:
        """Returns whether a place is queued for replication."""
        return place in self._queue_of(place)

    @property
    def has_changes(self) -> bool:
        """Whether any place is queued for replication."""
        return bool(self.changed_names or self.changed_durable)

    def _queue_of(self, place: Place) -> PlaceQueue:
        return self.changed_names if is_name_place(place) else self.changed_durable

    def _queue_if_replicated(self, allocation: Allocation) -> None:
        if is_replicated(allocation):
            self.queue_for_replication(record_place(allocation))

    def share(self, allocation: Allocation, containers: tuple[str, ...]) -> None:
        """Replaces the keys of the containers that share an allocation."""
        network, key = allocation.network, allocation.key
        for container in self.containers.pop((network, key), ()):
            del self._shared[network, container]
        if containers:
            self.containers[network, key] = containers
            self._shared |= {(network, container): key for container in containers}

    def add(self, allocation: Allocation, boot: str = "", containers: tuple[str, ...] = ()) -> None:
        """
        Adds an allocation. Its key and its addresses must not be in the table yet.

        Args:
            allocation: The allocation to add.
            boot: The ID of the host boot in which a pod requested the allocation, if any.
            containers: The keys of the containers that share the allocation.
        """
        if boot:
            self.boots[allocation.network, allocation.key] = boot
        if containers:
            self.share(allocation, containers)
        by_key = self._by_key.setdefault(allocation.network, {})
        if allocation.network not in self._indexes:
            self._indexes[allocation.network] = KeyIndex(by_key)
        by_key[allocation.key] = allocation
        self._indexes[allocation.network].add(allocation)
        self.non_durable_count += not allocation.durable
        self.multi_address_count += len(allocation.addresses) > 1
        self.expirations.add(allocation)
        self._record_transition(allocation, None)
        self._queue_if_replicated(allocation)
        if _has_no_client(allocation):
            for assigned in allocation.client_addresses:
                self.without_client[assigned.pool] += assigned.range.size
        for address in allocation.addresses:
            ring = shared_ring_id(allocation.network, address.family)
            by_start = self._by_start.setdefault(ring, {})
            assert address.range.start not in by_start, "an address is allocated twice"
            by_start[address.range.start] = allocation
            if MANAGED_BY_SERVICES not in allocation.labels:
                self.non_service[address.pool] = self.non_service.get(address.pool, 0) + 1
            if ring in self._sorted:
                insort(self._sorted[ring], address.range.start)
            if address.range.size > 1:
                insort(self._block_starts.setdefault(ring, []), address.range.start)

    def remove(self, allocation: Allocation, ending: Ending = Ending.RELEASED) -> None:
        """
        Removes an allocation that is in the table.

        If the same allocation is added again immediately, the history records neither the removal nor the
        addition.
        """
        self._record_transition(allocation, ending)
        stored = self._by_key[allocation.network].pop(allocation.key)
        self._indexes[allocation.network].remove(stored)
        self.non_durable_count -= not stored.durable
        self.multi_address_count -= len(stored.addresses) > 1
        self.boots.pop((allocation.network, allocation.key), None)
        self.receipts.forget(allocation)
        self.share(allocation, ())
        self.expirations.remove(allocation)
        self._queue_if_replicated(allocation)
        if _has_no_client(allocation):
            for assigned in allocation.client_addresses:
                self.without_client[assigned.pool] -= assigned.range.size
        if MANAGED_BY_SERVICES not in stored.labels:
            for assigned in stored.addresses:
                if count := self.non_service.pop(assigned.pool) - 1:
                    self.non_service[assigned.pool] = count
        for ring, addresses in allocation.ranges:
            del self._by_start[ring][addresses.start]
            if ring in self._sorted:
                del self._sorted[ring][bisect_left(self._sorted[ring], addresses.start)]
            if addresses.size > 1:
                self._block_starts[ring].remove(addresses.start)

    def move_to_key(
        self, old: Allocation, allocation: Allocation, boot: str = "", ending: Ending = Ending.RELEASED
    ) -> Persist:
        """
        Replaces `old` with `allocation`, which has the same addresses under another key.

        Commit the write before responding.
        """
        self.remove(old, ending)
        self.add(allocation, boot)
        return Persist((Leased(allocation, boot),), (Leased(old).record_key,), durability_of(old, allocation))

    def find_from_earlier_boots(self, request: Collect) -> tuple[tuple[Allocation, ...], list[Persist]]:
        """
        Finds the allocations of pods from earlier boots of the host, which the caller should release.

        Durable allocations, idle sticky names, and imported allocations (which have no labels) do not belong
        to pods, and are never returned. Those that the request keeps are assigned to the current boot.

        COMPAT(0.1.0, stored): an allocation without a boot ID is assigned to the current boot, and stored
        again.

        Returns:
            The allocations from earlier boots, and the write that stores any newly assigned boot IDs.
        """
        keep = frozenset(request.keep)
        earlier, current = [], []
        for pod in self.starting_with(request.network, request.prefix):
            key = pod.network, pod.key
            boot = self.boots.get(key)
            if pod.durable or pod.is_idle or boot == request.boot or not (boot or pod.labels):
                continue
            if boot and keep.isdisjoint(self.containers.get(key) or (pod.key,)):
                earlier.append(pod)
            else:
                self.boots[key] = request.boot
                current.append(pod)
        records = tuple(map(self.record_of, current))
        return tuple(earlier), [Persist(records, (), durability_of(*current))] if records else []

    def take_expired(self, now: float) -> tuple[Allocation, ...]:
        """Returns up to `EXPIRED_MAX` allocations whose `ttl` has expired. The caller must release them."""
        self.expirations.begin(now)
        expired = (self.get(network, key) for network, key in self.expirations.take_expired(now, EXPIRED_MAX))
        return tuple(allocation for allocation in expired if allocation is not None)

    def save_receipts(self) -> list[Persist]:
        """
        Returns the write that saves which allocations are known to be replicated (see `receipts`).

        The write need not survive a power loss. An allocation that has lost its receipt is merely treated as
        if it had not been replicated yet.
        """
        records = tuple(map(self.record_of, self.receipts.take_unsaved()))
        return [Persist(records, (), Durability.PROCESS)] if records else []

    def _record_transition(self, allocation: Allocation, ending: Ending | None) -> None:
        """Records for the history that an allocation has ended, or has begun if `ending` is None."""
        transitions = self.transitions
        if transitions is None or allocation.is_idle:
            return
        # An allocation that is updated is removed and added again, and those two entries cancel out.
        last = transitions[-1].allocation if transitions and ending is None else None
        if (
            last is not None
            and last.key == allocation.key
            and _history_identity(last) == _history_identity(allocation)
        ):
            transitions.pop()
        else:
            transitions.append(Transition(allocation, ending))


def durability_of(*allocations: Allocation) -> Durability:
    """Returns `HOST` if any of the allocations is durable or has a name, and so must survive a power loss."""
    return (
        Durability.HOST
        if any(allocation.durable or allocation.name for allocation in allocations)
        else Durability.PROCESS
    )


def _consecutive(starts: Sequence[int], low: int, high: int) -> Iterator[Range]:
    """Yields the stretches of consecutive numbers in `starts[low:high]`, which are sorted and distinct."""
    while low < high:
        # Within a stretch, a number minus its index is constant, so its end is found in doubling steps.
        offset, last, step = starts[low] - low, low, 1
        while step:
            if last + step < high and starts[last + step] == offset + last + step:
                last, step = last + step, 2 * step
            else:
                step //= 2
        yield Range(starts[low], starts[last] + 1)
        low = last + 1


def _history_identity(allocation: Allocation) -> object:
    """Returns the fields that must be equal for the history to treat two allocations as one."""
    return allocation.network, allocation.key, allocation.client_addresses, allocation.since


def _has_no_client(allocation: Allocation) -> bool:
    """Returns whether no client uses an allocation, because it is an idle name or a gateway."""
    return allocation.is_idle or allocation.key.startswith(GATEWAY)


def ranges_by_ring(allocations: Iterable[Allocation]) -> dict[RingId, list[Range]]:
    """Groups the address ranges of allocations by ring, preserving their order."""
    return by_ring(
        (shared_ring_id(allocation.network, address.family), address.range)
        for allocation in allocations
        for address in allocation.addresses
    )


def ranges_in_ring(ring: RingId, allocations: Iterable[Allocation]) -> list[Range]:
    """Returns the sorted address ranges that the allocations have in one ring."""
    ranges = [
        address.range
        for allocation in allocations
        if allocation.network == ring.network
        for address in allocation.addresses
        if address.family is ring.family
    ]
    return sorted(ranges, key=attrgetter("start", "stop"))
