"""
Keeps the daemons' allocations in sync with the addresses of Services.

The reconciler calls `ServiceAllocator.allocate` before it writes a new address to a status. Background tasks
release the addresses that no Service uses, periodically reload all allocations (a *resync*), and add the
ranges of ServiceGroups to the cluster's pools.

An address cannot be allocated while the daemon that owns it is down. The allocator then records it in a
ConfigMap, the *ledger*, instead (see `ledger`). No daemon rejects a duplicate in that case, so the allocator
first closes the *fence*, which makes any pending write of an earlier leader fail (see `fencing`).

An address is *blocked* if the daemons report that another client has it. Services skip blocked addresses
until the next retry.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable
from contextlib import suppress
from weakref import WeakValueDictionary

from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.responses import Member
from weaveipam.controller.address_set import AddressSet
from weaveipam.controller.allocations import RESYNC_S, DaemonAllocations, TakenError, UnavailableAddresses
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.manager import Controller
from weaveipam.controller.pools.reserved_addresses import ReservedAddresses
from weaveipam.controller.services import shared_addresses, topics
from weaveipam.controller.services.address_table import AddressTable, key_for, labels_for
from weaveipam.controller.services.fencing import Fence, LeaderCheck
from weaveipam.controller.services.ledger import ServiceLedger
from weaveipam.controller.services.service import Service
from weaveipam.controller.services.sources import AddressSource
from weaveipam.core.protocol.refusals import Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.errors import WeaveipamError
from weaveipam.kube.informer import Key
from weaveipam.kube.workqueue import DONE, Result, RetryError, WorkQueue

WORKERS = 4
"""The number of addresses that are released concurrently."""
RETRY_S = 2.0
"""Seconds before a failed operation is retried."""
OUTAGE_RESYNC_S = 10.0
"""Seconds before a resync, after an operation had to bypass an unreachable daemon."""
POOL_SYNC_DELAY_S = 0.5
"""Seconds between a pool change and the reload of all pools, so that one reload covers many changes."""
DELAY_PER_BLOCKED_S = 0.05
"""Seconds that each blocked address adds to the delay before all blocked addresses are tried again."""


class ServiceAllocator:
    """
    Allocates and releases Service addresses in the daemons, one operation at a time per address.

    `services` is the work queue of Services, which are requeued when a change here affects them.
    """

    def __init__(self, controller: Controller, services: WorkQueue[Key]) -> None:
        self._manager = manager = controller.manager
        self._services = services
        self._releases = controller.queue(self._release_unused, workers=WORKERS)
        self.table = AddressTable(services.wake, self._releases.add)
        self._ranges = AddressSet()
        self._allocations = DaemonAllocations(
            manager,
            "services",
            lambda: {DEFAULT_NETWORK: self._ranges},
            reserved=ReservedAddresses(controller),
            one_address_per_key=True,
        )
        self._locks: WeakValueDictionary[AddressRange, asyncio.Lock] = WeakValueDictionary()
        self._unreachable_nodes: set[str] = set()
        """The daemons on which a release has failed. They are sent no more releases until the next retry."""
        self._unpooled = UnavailableAddresses(AddressSet())
        """The group addresses that are not in any pool yet."""
        self._blocked_at = 0.0
        self._members: set[object] = set()
        """The members' identities and states at the last call of `note_members`."""
        self._ledger = ServiceLedger(controller)
        self._leader = LeaderCheck(manager)
        self._fence: Fence | None = None
        self._resyncs = controller.queue(self._resync, longest_retry_s=OUTAGE_RESYNC_S)
        self._resyncs.add_after(None, RESYNC_S)
        self._pool_syncs = controller.queue(self._sync_pools)
        self._pool_syncs.add(None)
        controller.every(RETRY_S, self._retry)
        controller.watch_pools(self._pools_changed)

    @property
    def unavailable(self) -> UnavailableAddresses:
        """
        The addresses that cannot be assigned now, because their owner is unreachable or no pool has them.

        An unreachable owner is no obstacle for addresses that can be entered into the ledger.
        """
        unavailable = self._allocations.unavailable()
        if unavailable.ranges and (not_exclusive := unavailable.ranges - self._ledger.exclusive()):
            return unavailable._replace(ranges=not_exclusive | self._unpooled.ranges)
        return self._unpooled

    async def begin(self, fence: Fence) -> None:
        """Prepares for the first allocation, and must be called before it. Raises as `Fence.close` does."""
        self._fence = fence
        # No daemon has allocated the addresses in the ledger, so none would have stopped an earlier leader
        # from assigning one of them again.
        if self._ledger.unrecorded:
            await fence.close()

    def is_allocated(self, ip: AddressRange) -> bool:
        """Returns whether a daemon has allocated an address for one of the Services that use it."""
        key = self.table.allocated.get(ip)
        return any(key == key_for(user, ip) for user in self.table.users(ip).values())

    async def allocate(self, service: Service, ip: AddressRange, source: AddressSource | None) -> None:
        """
        Allocates a Service's address in the daemons, or enters it into the ledger if its owner is down.

        The table must already list the Service as a user of the address.

        Raises:
            TakenError, RefusedError: see `DaemonAllocations.allocate`.
            RetryError: another leader has interfered, so the Service must be planned again.
        """
        async with self._locks.setdefault(ip, asyncio.Lock()):
            try:
                await self._allocate_in_daemon(service, ip, source)
            except RefusedError as error:
                if error.reason not in {Reason.NOT_OWNER, Reason.NOT_READY} or not await self._use_ledger(ip):
                    raise
        if ip in service.addresses:
            return
        if not await self._leader.still_leads() or shared_addresses.blockers(service, ip, self.table):
            raise RetryError

    async def _allocate_in_daemon(
        self, service: Service, ip: AddressRange, source: AddressSource | None
    ) -> None:
        """Allocates an address in the daemons. If a new address turns out to be taken, it is blocked."""
        if self.is_allocated(ip):
            return
        await self._release(ip)  # an earlier Service had it, or the sharing key has changed
        key = key_for(service, ip)
        name = source.preallocated.get(ip) if source else None
        try:
            await self._allocations.allocate(key, ip, labels_for(service), name=name)
        except TakenError as error:
            if ip not in service.addresses:
                self._blocked_at = self._manager.clock.now()
                self.table.block(ip, str(error))
                raise
            with suppress(RefusedError):  # another leader may have allocated it through its own daemon
                await self._allocations.find(key)
            if not self._allocations.has_only(key, ip):
                raise
        self.table.note_allocation(ip, key)

    async def _use_ledger(self, ip: AddressRange) -> bool:
        """Records an address in the ledger while its owner is down. Returns False if that is not possible."""
        assert self._fence is not None, "`begin` comes first"
        if not self._ledger.lists(ip) and not await self._ledger.is_exclusive(ip):
            return False
        await self._fence.close()
        if not await self._ledger.add(ip):
            return False
        self._resyncs.add_after(None, OUTAGE_RESYNC_S)  # a short outage does not change the member list
        return True

    async def _release(self, ip: AddressRange) -> None:
        if key := self.table.allocated.get(ip):
            await self._allocations.release(key)
            self.table.note_allocation(ip, None)

    async def _release_unused(self, ip: AddressRange) -> Result:
        """Releases an address unless a Service uses it again. A failed release is retried later."""
        if self.table.users(ip) or ip not in self.table.allocated:
            return DONE
        key = self.table.allocated[ip]
        allocation = self._allocations.first(key)
        node = allocation.node if allocation else ""
        try:
            if node not in self._unreachable_nodes and await self._leader.still_leads():
                async with self._locks.setdefault(ip, asyncio.Lock()):
                    if not self.table.users(ip):
                        await self._release(ip)
                return DONE
        except WeaveipamError as error:
            self._manager.log.failed("services", error)
        self._unreachable_nodes.add(node)
        if await self._ledger.is_exclusive(ip) and self.table.allocated.get(ip) == key:
            # Another Service can get the address now, and the resync after the daemon's return releases it.
            self._allocations.forget(key)
            self.table.note_allocation(ip, None)
            self._resyncs.add_after(None, OUTAGE_RESYNC_S)
            self._enqueue_unallocated()
            return DONE
        return Result(wait_for=[topics.RETRY])

    async def _retry(self) -> None:
        """
        Retries failed releases, and the requests that the daemons or external IPAMs have rejected.

        Also removes the ledger entries that are no longer needed.
        """
        blocked, awaited = self.table.blocked, self._services.topics
        is_needed = any(topic.name == "free" for topic in awaited)
        # Every blocked address costs a request when it is tried again. So retry them soon only if a Service
        # is waiting for an address, and wait longer if there are many.
        is_needed = is_needed or any(topics.address(ip) in awaited for ip in blocked)
        pause_s = max(RETRY_S, DELAY_PER_BLOCKED_S * len(blocked)) if is_needed else RESYNC_S
        if self._manager.clock.now() >= self._blocked_at + pause_s:
            self.table.unblock()
        for topic in awaited:
            if topic.in_turn or topic == topics.RETRY:
                self._services.wake(topic)
        self._unreachable_nodes.clear()
        self._releases.wake(topics.RETRY)
        await self._ledger.prune(
            lambda ip: self.is_allocated(ip) or not self.table.users(ip), self._leader.still_leads
        )

    async def refresh(self) -> None:
        """Loads all allocations into the table, which queues those that no Service uses for release."""
        await self._allocations.refresh_pools()
        await self._allocations.refresh()
        keys_by_address = {allocations[0].ip: key for key, allocations in self._allocations.by_key.items()}
        for ip in self.table.allocated | keys_by_address:
            if self.table.allocated.get(ip) != keys_by_address.get(ip):
                self.table.note_allocation(ip, keys_by_address.get(ip))

    async def _resync(self, _key: None) -> Result:
        await self.refresh()
        self._pool_syncs.add(None)  # addresses that were in use before can now leave the pool
        self._enqueue_unallocated()
        return Result(RESYNC_S)

    def note_members(self, members: Iterable[Member]) -> None:
        """Schedules a resync if a member has joined, failed, returned or been removed."""
        before = self._members
        self._members = {
            (member["name"], member["incarnation"], member["state"], member["removed"]) for member in members
        }
        if before and before != self._members:
            self._resyncs.add_after(None, self._manager.pools.stretched(RETRY_S))  # it queries every member
            self._ledger.update_pledges_soon()

    def _enqueue_unallocated(self) -> None:
        """Requeues the Services that have an address which no daemon has allocated."""
        services = self.table.services.values()
        self._services.add_all(
            service.key for service in services if not all(map(self.is_allocated, service.addresses))
        )

    def groups_changed(self, ranges: AddressSet) -> None:
        """Records the ranges of all groups, and schedules their addition to the cluster's pools."""
        self._ranges = ranges
        self._update_unpooled("")
        self._pool_syncs.add(None)

    def _pools_changed(self, names: Collection[str]) -> None:
        if any(map(self._allocations.depends_on, names)):
            self._pool_syncs.add_after(None, POOL_SYNC_DELAY_S)

    async def _sync_pools(self, _key: None) -> Result:
        try:
            await self._allocations.sync_pools()
        except DaemonError as error:
            self._manager.log.daemon_failed(error)
            self._update_unpooled(f"the daemons cannot add the addresses of the group yet: {error}")
            return Result(RETRY_S)
        self._update_unpooled("")
        return DONE

    def _update_unpooled(self, reason: str) -> None:
        """Records which group addresses are in no pool yet and why, and requeues Services if that changed."""
        before, self._unpooled = self._unpooled, UnavailableAddresses(self._allocations.unpooled(), reason)
        if before != self._unpooled:
            self._services.wake(topics.CATALOG)
            self._enqueue_unallocated()
