"""
Allocates this daemon's own addresses to keys, and releases them.

Addresses are taken first, and allocated once all of a request has been found. So a request that fails in part
allocates nothing.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ring.address import Range
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Durability, Persist, Step
from weaveipam.core.protocol.records import Leased, RecordKey
from weaveipam.core.protocol.requests.history import Ending, labels_after_repeat
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.replicas import as_claimed, is_durable_record, record_place

EXPIRED_MAX = 1024
"""The most allocations that end in one call. Others are served in between."""


class Taken(NamedTuple):
    """Addresses that are about to be allocated."""

    pool_slice: PoolSlice
    range: Range
    cooling_until: float
    """
    Seconds on the monotonic clock: when their cooldown would have ended; minus infinity if they were free.
    """


class AllocationManager:
    """Changes the allocations in a `LocalState`, and returns the writes that store them."""

    def __init__(self, local: LocalState) -> None:
        self._local = local

    def take(
        self, pool_slice: PoolSlice, size: int, within: Sequence[Range], *, cooling: bool
    ) -> Taken | None:
        """
        Take a block of free addresses; with `cooling`, a cooling one if none is free.

        None if there is no block.
        """
        pool_space = self._local.pools.spaces[pool_slice]
        addresses, until = pool_space.space.allocate_block(size, within), -math.inf
        early = pool_space.space.allocate_cooling(size, within) if addresses is None and cooling else None
        if early is not None:
            until, addresses = early
        if addresses is None:
            return None
        pool_space.used += addresses.size
        return Taken(pool_slice, addresses, until)

    def restore_position(self, pool_slice: PoolSlice, within: Sequence[Range], key: str) -> None:
        """
        Let the next allocation in some ranges follow the newest address of the key's CNI network there.

        A restart and a change of pools lose the position. Without it, a bridge could get pods of two subnets.
        Keys of one network differ only in their last two parts: container and interface.
        """
        space = self._local.pools.spaces[pool_slice].space
        if space.has_position(within):
            return
        used = [
            (allocation.since, index, address.range.start)
            for allocation in self._local.allocations.starting_with(
                pool_slice.ring.network, f"{key.rsplit('/', 2)[0]}/"
            )
            for address in allocation.given
            if address.family is pool_slice.ring.family
            for index, addresses in enumerate(within)
            if address.range.start in addresses
        ]
        # After the last address comes the first one.
        space.set_position(within, max(used)[2] if used else within[-1].stop - 1)

    def put_back(self, taken: Taken) -> None:
        """Undo `take`. The addresses are free again, or go on cooling."""
        pool_space = self._local.pools.spaces[taken.pool_slice]
        pool_space.used -= taken.range.size
        if taken.cooling_until == -math.inf:
            pool_space.space.add(taken.range)
        else:
            pool_space.space.resume_cooldown(taken.range, taken.cooling_until)

    def add(self, allocation: Allocation, boot: str = "") -> Persist:
        """
        Add an allocation of addresses that `take` returned.

        `boot` is the host's boot in which a pod asks. Write the result before you answer.
        """
        self._local.allocations.add(allocation, boot)
        return Persist((Leased(allocation, boot),), (), _durability(allocation))

    def move_to_key(
        self, old: Allocation, allocation: Allocation, boot: str = "", ending: Ending = Ending.RELEASED
    ) -> Persist:
        """Give all addresses of one allocation to another key. Write the result before you answer."""
        allocations = self._local.allocations
        allocations.remove(old, ending)
        allocations.add(allocation, boot)
        return Persist((Leased(allocation, boot),), (Leased(old).record_key,), _durability(old, allocation))

    def remove_name(self, old: Allocation) -> Persist:
        """Let a key go on without its sticky name, whose address another daemon owns."""
        local, boot = self._local, self._local.allocations.boots.get((old.network, old.key), "")
        allocation = old._replace(addresses=old.given, name="")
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
        Renew an allocation whose key has asked again: its `ttl` begins anew.

        Args:
            old: The allocation.
            now: Seconds on the monotonic clock.
            durable: Whether it must survive a power loss from now on.
            ttl_s: Its lifetime from now on; None: as before.
            boot: The host's boot in which a pod asks; empty if no pod does.
            labels: Those of the repeated request.

        Returns:
            The allocation, and the write that must come before the answer if anything has changed.
        """
        allocations = self._local.allocations
        ttl_s = old.ttl_s if ttl_s is None else ttl_s
        renewed = as_claimed(old)._replace(durable=durable or old.durable, ttl_s=ttl_s)
        renewed = renewed._replace(labels=labels_after_repeat(renewed, labels))
        noted = allocations.boots.get((old.network, old.key), "")
        boot = boot or noted
        if renewed == old and boot == noted:
            allocations.expirations.renew(old, now)
            return old, None
        mark = allocations.marks.of(old)
        allocations.remove(old)
        allocations.add(renewed, boot)
        allocations.marks.set(renewed, mark)
        allocations.expirations.begin(now)
        return renewed, Persist((Leased(renewed, boot),), (), _durability(renewed))

    def of_earlier_boots(
        self, network: str | None, prefix: str, boot: str
    ) -> tuple[tuple[Allocation, ...], list[Persist]]:
        """
        The allocations of pods of earlier boots of the host. These pods are gone, so release them.

        Durable allocations, those that wait for a sticky name, and imported ones (which have no labels) are
        not of pods. COMPAT(0.1.0, stored): an allocation without a boot ID is assigned to the present boot,
        and stored again.

        Returns:
            These allocations, and the write for others whose boot is stored now.
        """
        allocations = self._local.allocations
        pods = [
            allocation
            for allocation in allocations.starting_with(network, prefix)
            if not (allocation.durable or allocation.waits)
        ]
        unnoted = [pod for pod in pods if pod.labels and (pod.network, pod.key) not in allocations.boots]
        allocations.boots |= {(pod.network, pod.key): boot for pod in unnoted}
        earlier = tuple(pod for pod in pods if allocations.boots.get((pod.network, pod.key), boot) != boot)
        noted = tuple(Leased(allocation, boot) for allocation in unnoted)
        return earlier, [Persist(noted, (), _durability(*unnoted))] if noted else []

    def take_expired(self, now: float) -> tuple[Allocation, ...]:
        """At most `EXPIRED_MAX` allocations whose `ttl` has passed. Release them."""
        allocations = self._local.allocations
        allocations.expirations.begin(now)
        expired = (
            allocations.get(network, key)
            for network, key in allocations.expirations.take_expired(now, EXPIRED_MAX)
        )
        return tuple(allocation for allocation in expired if allocation is not None)

    def release(
        self, allocations: Iterable[Allocation], now: float, ending: Ending = Ending.RELEASED
    ) -> list[Step]:
        """
        Release allocations. Their addresses start a cooldown.

        Those of a sticky name stay reserved for it, unless another daemon owns some of them by now.
        """
        local = self._local
        steps: list[Step] = []
        over: list[Allocation] = []
        for allocation in allocations:
            local.changes.freed = True
            keeps = allocation.name and not (allocation.waits or allocation.cluster_wide)
            if keeps and not local.foreign.includes(allocation):
                kept = local.dated(allocation.as_kept(), now)
                steps.append(self.move_to_key(allocation, kept, ending=ending))
            else:
                over.append(allocation)
        ended: list[RecordKey] = []
        for allocation in over:
            if local.foreign.includes(allocation) and local.allocations.marks.is_confirmed(allocation):
                steps += self._end_earlier_record(allocation)
            local.foreign.remove(allocation)
            local.allocations.remove(allocation, ending)
            ended.append(Leased(allocation).record_key)
            for address in allocation.addresses:
                local.release(RingId(allocation.network, address.family), address, now)
            if is_durable_record(allocation) and local.has_received(*record_place(allocation)):
                steps += local.restate(*record_place(allocation), now)  # the record of the next use must win
        return [*steps, Persist((), tuple(ended), _durability(*over))] if ended else steps

    def _end_earlier_record(self, allocation: Allocation) -> list[Persist]:
        """
        Store the end of a record that an earlier identity of this daemon has made, and can no longer end.

        It is sent to the electors, and listed in this daemon's promise for the removal of that identity.
        """
        ring, address = record_place(allocation)
        run = self._local.rings[ring].at(address.start)
        if run is None or not self._local.is_earlier(run.owner):
            return []
        return self._local.names.end([NameRecord(ring, address, run.token)])

    def save_marks(self) -> list[Persist]:
        """The write for the marks that have changed. A lost mark only makes an old disk look newer."""
        allocations = self._local.allocations
        marked = tuple(map(allocations.record_of, allocations.marks.take_unsaved()))
        return [Persist(marked, (), Durability.PROCESS)] if marked else []


def _durability(*allocations: Allocation) -> Durability:
    """Durable allocations and those of sticky names survive a power loss."""
    return (
        Durability.HOST
        if any(allocation.durable or allocation.name for allocation in allocations)
        else Durability.PROCESS
    )
