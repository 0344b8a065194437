"""
Allocates this daemon's own addresses to keys, and releases them.

Allocation has two steps. `take` removes addresses from the free space, and `add` records the allocation once
all addresses of the request have been found. If only some are found, `put_back` returns them, so a request
that partly fails allocates nothing.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ring.address import Range
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Durability, Persist, Step
from weaveipam.core.protocol.records import Leased, RecordKey
from weaveipam.core.protocol.requests.allocation import Collect
from weaveipam.core.protocol.requests.history import Ending, labels_after_repeat
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.replicas import as_claimed, is_durable_record, record_place

EXPIRED_MAX = 1024
"""The most allocations that expire in one call, so that clients are served between batches."""


class Taken(NamedTuple):
    """Addresses that were removed from the free space, but are not yet part of an allocation."""

    pool_slice: PoolSlice
    range: Range
    cooling_until: float
    """
    When the cooldown would have ended, on the monotonic clock, or `-math.inf` if the addresses were free.
    """


class AllocationManager:
    """Changes the allocations in a `LocalState`, and returns the writes that persist the changes."""

    def __init__(self, local: LocalState) -> None:
        self._local = local

    def take(
        self,
        pool_slice: PoolSlice,
        size: int,
        within: Sequence[Range],
        *,
        cooling: bool,
        packed: bool = False,
    ) -> Taken | None:
        """
        Removes an aligned block of `size` addresses from the free space, or returns None if there is none.

        If `within` is not empty, the block must lie in those ranges. With `cooling`, a block in cooldown is
        used if no block is free. For `packed`, see `Allocate.packed`.
        """
        pool_space = self._local.pools.spaces[pool_slice]
        addresses, until = pool_space.space.allocate_block(size, within, packed=packed), -math.inf
        if addresses is None and cooling:
            from_cooldown = pool_space.space.allocate_cooling(size, within)
            if from_cooldown is not None:
                until, addresses = from_cooldown
        if addresses is None:
            return None
        pool_space.used += addresses.size
        return Taken(pool_slice, addresses, until)

    def restore_position(self, pool_slice: PoolSlice, within: Sequence[Range], key: str) -> None:
        """
        Makes the next allocation from `within` follow the newest address of the key's CNI network.

        The allocation position is lost on a restart or a pool change. If it were not restored, the pods on
        one bridge could get addresses from two subnets. The keys of a CNI network share a prefix, because
        they differ only in their last two parts, the container and the interface.
        """
        space = self._local.pools.spaces[pool_slice].space
        if space.has_position(within):
            return
        used = [
            (allocation.since, index, address.range.start)
            for allocation in self._local.allocations.starting_with(
                pool_slice.ring.network, f"{key.rsplit('/', 2)[0]}/"
            )
            for address in allocation.client_addresses
            if address.family is pool_slice.ring.family
            for index, addresses in enumerate(within)
            if address.range.start in addresses
        ]
        # If the network has no allocation, point at the last address, so that allocation wraps around to the
        # first.
        # The maximum of `used` is the newest allocation, and its last field is the address.
        space.set_position(within, max(used)[2] if used else within[-1].stop - 1)

    def put_back(self, taken: Taken) -> None:
        """Undoes `take`: the addresses become free again, or resume their cooldown."""
        pool_space = self._local.pools.spaces[taken.pool_slice]
        pool_space.used -= taken.range.size
        if taken.cooling_until == -math.inf:
            pool_space.space.add(taken.range)
        else:
            pool_space.space.resume_cooldown(taken.range, taken.cooling_until)

    def add(self, allocation: Allocation, boot: str = "") -> Persist:
        """
        Records an allocation of addresses that `take` returned.

        `boot` is the host's boot ID if the request is for a pod. The returned write must be committed before
        the client gets its response.
        """
        self._local.allocations.add(allocation, boot)
        return Persist((Leased(allocation, boot),), (), _durability(allocation))

    def move_to_key(
        self, old: Allocation, allocation: Allocation, boot: str = "", ending: Ending = Ending.RELEASED
    ) -> Persist:
        """
        Replaces `old` with `allocation`, which has the same addresses under another key.

        Commit the write before responding.
        """
        allocations = self._local.allocations
        allocations.remove(old, ending)
        allocations.add(allocation, boot)
        return Persist((Leased(allocation, boot),), (Leased(old).record_key,), _durability(old, allocation))

    def remove_name(self, old: Allocation) -> Persist:
        """Removes the sticky name from an allocation, because another daemon now owns the name address."""
        local, boot = self._local, self._local.allocations.boots.get((old.network, old.key), "")
        allocation = old._replace(addresses=old.client_addresses, name="")
        local.foreign.remove(old)
        local.drop_allocation(old)
        local.receive_allocation(allocation, boot)
        return Persist((Leased(allocation, boot),), (), Durability.HOST)

    def renew(
        self,
        old: Allocation,
        now: float,
        *,
        durable: bool,
        ttl_s: int | None,
        boot: str = "",
        labels: tuple[tuple[str, str], ...] = (),
    ) -> tuple[Allocation, Persist | None]:
        """
        Renews an allocation whose key has repeated its request, and restarts its `ttl`.

        Args:
            old: The existing allocation.
            now: Seconds on the monotonic clock.
            durable: Whether to make the allocation durable. A durable allocation stays durable.
            ttl_s: The new lifetime in seconds, or None to keep the current one.
            boot: The host's boot ID if the request is for a pod, and otherwise empty.
            labels: The labels of the repeated request.

        Returns:
            The renewed allocation, and the write to commit before responding, or None if nothing has changed.
        """
        allocations = self._local.allocations
        ttl_s = old.ttl_s if ttl_s is None else ttl_s
        renewed = as_claimed(old)._replace(durable=durable or old.durable, ttl_s=ttl_s)
        renewed = renewed._replace(labels=labels_after_repeat(renewed, labels))
        stored_boot = allocations.boots.get((old.network, old.key), "")
        boot = boot or stored_boot
        if renewed == old and boot == stored_boot:
            allocations.expirations.renew(old, now)
            return old, None
        if old.durable and renewed != as_claimed(old):
            unix_now = int(now + (self._local.clock_offset_s or 0))
            renewed = renewed._replace(changed=max(old.changed + 1, unix_now))
        return renewed, self.update(old, renewed, now, boot)

    def update(self, old: Allocation, new: Allocation, now: float, boot: str = "") -> Persist:
        """Replaces an allocation with a later state of the same key and addresses, and restarts its `ttl`."""
        local, allocations = self._local, self._local.allocations
        receipt = allocations.receipts.of(old)
        allocations.remove(old)
        allocations.add(new, boot)
        allocations.receipts.set(new, receipt and receipt._replace(incarnation=local.me.incarnation))
        allocations.expirations.begin(now)
        if local.foreign.includes(old):
            local.foreign.add(new)
        return Persist((allocations.record_of(new),), (), _durability(new))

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
        allocations, keep = self._local.allocations, frozenset(request.keep)
        earlier, current = [], []
        for pod in allocations.starting_with(request.network, request.prefix):
            key = pod.network, pod.key
            boot = allocations.boots.get(key)
            if pod.durable or pod.is_idle or boot == request.boot or not (boot or pod.labels):
                continue
            if boot and keep.isdisjoint(allocations.containers.get(key) or (pod.key,)):
                earlier.append(pod)
            else:
                allocations.boots[key] = request.boot
                current.append(pod)
        records = tuple(map(allocations.record_of, current))
        return tuple(earlier), [Persist(records, (), _durability(*current))] if records else []

    def take_expired(self, now: float) -> tuple[Allocation, ...]:
        """Returns up to `EXPIRED_MAX` allocations whose `ttl` has expired. The caller must release them."""
        allocations = self._local.allocations
        allocations.expirations.begin(now)
        expired = (
            allocations.get(network, key)
            for network, key in allocations.expirations.take_expired(now, EXPIRED_MAX)
        )
        return tuple(allocation for allocation in expired if allocation is not None)

    def release(
        self,
        allocations: Iterable[Allocation],
        now: float,
        ending: Ending = Ending.RELEASED,
        *,
        keeps_names: bool = True,
    ) -> list[Step]:
        """
        Releases allocations, and starts the cooldown of their addresses.

        The addresses of a sticky name stay reserved for the name instead, unless `keeps_names` is false or
        another daemon now owns some of them.
        """
        local = self._local
        steps: list[Step] = []
        released: list[Allocation] = []
        for allocation in allocations:
            local.changes.freed += allocation.ranges
            is_sticky = allocation.name and not (allocation.is_idle or allocation.cluster_wide)
            if is_sticky and keeps_names and not local.foreign.includes(allocation):
                idle_allocation = local.with_timestamp(allocation.as_released(), now)
                steps.append(self.move_to_key(allocation, idle_allocation, ending=ending))
            else:
                released.append(allocation)
        ended: list[RecordKey] = []
        for allocation in released:
            # A replicated allocation whose addresses have another owner may date from before this daemon took
            # a new identity. In that case the electors' record belongs to the earlier identity.
            if local.foreign.includes(allocation) and local.allocations.receipts.is_confirmed(allocation):
                steps += self._store_tombstone(allocation)
            local.foreign.remove(allocation)
            local.allocations.remove(allocation, ending)
            ended.append(Leased(allocation).record_key)
            for address in allocation.addresses:
                local.release(RingId(allocation.network, address.family), address, now)
            if is_durable_record(allocation) and local.has_received(*record_place(allocation)):
                steps += self._end_record(record_place(allocation), now)
        return [*steps, Persist((), tuple(ended), _durability(*released))] if ended else steps

    def _end_record(self, place: Place, now: float) -> list[Step]:
        """Queues a record's tombstone, and raises the token, so that the next record supersedes both."""
        run = self._local.rings[place[0]].at(place[1].start)
        assert run is not None, "this daemon owns the address"
        self._local.allocations.queue_for_replication(place, run.token)
        return self._local.restate(*place, now)

    def _store_tombstone(self, allocation: Allocation) -> list[Persist]:
        """
        Stores a tombstone for a record that an earlier identity of this daemon sent to the electors.

        That identity no longer exists, so it cannot withdraw the record itself. This daemon sends the
        tombstone to the electors, and also reports it when the members decide to remove the earlier identity.
        """
        ring, address = record_place(allocation)
        run = self._local.rings[ring].at(address.start)
        if run is None or not self._local.is_earlier(run.owner):
            return []
        return self._local.names.add_tombstones([NameRecord(ring, address, run.token)])

    def save_receipts(self) -> list[Persist]:
        """
        Returns the write that saves which allocations are known to be replicated (see `receipts`).

        The write need not survive a power loss. An allocation that has lost its receipt is merely treated as
        if it had not been replicated yet.
        """
        allocations = self._local.allocations
        records = tuple(map(allocations.record_of, allocations.receipts.take_unsaved()))
        return [Persist(records, (), Durability.PROCESS)] if records else []


def _durability(*allocations: Allocation) -> Durability:
    """Returns `HOST` if any of the allocations is durable or has a name, and so must survive a power loss."""
    return (
        Durability.HOST
        if any(allocation.durable or allocation.name for allocation in allocations)
        else Durability.PROCESS
    )
