"""Keeps the allocations at the daemons equal to the addresses of Services."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable
from contextlib import suppress
from weakref import WeakValueDictionary

from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.responses import Member
from weaveipam.controller.allocations import RESYNC_S, DaemonAllocations, TakenError, UnavailableAddresses
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.manager import Controller
from weaveipam.controller.pools.spec import AddressSet, joined, without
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
"""How many addresses are released at the same time."""
RETRY_S = 2.0
"""Seconds until something that has failed is tried again."""
MEMBERS_S = 10.0
"""Seconds from a sign that the allocations of a member have appeared, moved or vanished, until a resync."""
POOLS_S = 0.5
"""Seconds from a change of a pool until all pools are read again. So many changes need few readings."""
BLOCKED_S = 0.05
"""Seconds for each blocked address, until Services try all of them again."""


class ServiceAllocator:
    """Allocates and releases, one step at a time for each address. `services` is the queue of Services."""

    def __init__(self, controller: Controller, services: WorkQueue[Key]) -> None:
        self._manager = manager = controller.manager
        self._services = services
        self._releases = controller.queue(self._release_unused, workers=WORKERS)
        self.table = AddressTable(services.wake, self._releases.add)
        self._ranges: AddressSet = {}
        self._allocations = DaemonAllocations(
            manager, "services", lambda: {DEFAULT_NETWORK: self._ranges}, keys_name_addresses=True
        )
        self._locks: WeakValueDictionary[AddressRange, asyncio.Lock] = WeakValueDictionary()
        self._silent: set[str] = set()
        """Daemons at which a release has failed. They get no other one until the next retry."""
        self._unpooled = UnavailableAddresses({})
        self._blocked_at = 0.0
        self._members: set[object] = set()
        """The identities and their states, at the last `note_members`."""
        self._ledger = ServiceLedger(controller)
        self._leader = LeaderCheck(manager)
        self._fence: Fence | None = None
        self._resyncs = controller.queue(self._resync, longest_retry_s=MEMBERS_S)
        self._resyncs.add_after(None, RESYNC_S)
        self._pool_syncs = controller.queue(self._sync_pools)
        self._pool_syncs.add(None)
        controller.every(RETRY_S, self._retry)
        controller.every(RESYNC_S, self._ledger.forget_members)
        self._narrow_pledges_soon = controller.every(RESYNC_S, self._ledger.narrow_pledges, at_start=True)
        controller.watch_pools(self._pools_changed)

    @property
    def away(self) -> UnavailableAddresses:
        """The addresses that wait for an unreachable owner, and those that are in no pool yet."""
        away = self._allocations.away()
        if away.ranges and (waiting := without(away.ranges, self._ledger.exclusive())):
            return away._replace(ranges=joined(waiting, self._unpooled.ranges))
        return self._unpooled

    async def begin(self, fence: Fence) -> None:
        """Call this before the first allocation. Raises as `Fence.close`."""
        self._fence = fence
        if self._ledger.unrecorded:  # no daemon would reject the address that an earlier leader has chosen
            await fence.close()

    def is_allocated(self, ip: AddressRange) -> bool:
        """Whether a daemon has allocated an address for one of its Services."""
        key = self.table.allocated.get(ip)
        return any(key == key_for(user, ip) for user in self.table.users(ip).values())

    async def allocate(self, service: Service, ip: AddressRange, source: AddressSource | None) -> None:
        """
        Secures an address that the table has for a Service: at the daemons, or else in the ledger.

        Raises:
            TakenError, RefusedError: as `DaemonAllocations.allocate`.
            RetryError: another leader has interfered, so the Service must be planned again.
        """
        async with self._locks.setdefault(ip, asyncio.Lock()):
            try:
                await self._record(service, ip, source)
            except RefusedError as error:
                if error.reason not in {Reason.NOT_OWNER, Reason.NOT_READY} or not await self._defer(ip):
                    raise
        if ip in service.addresses:
            return
        if not await self._leader.still_leads() or shared_addresses.blockers(service, ip, self.table):
            raise RetryError

    async def _record(self, service: Service, ip: AddressRange, source: AddressSource | None) -> None:
        """Allocates an address at the daemons."""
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
            with suppress(RefusedError):  # another leader may have allocated it, at its own daemon
                await self._allocations.find(key)
            if not self._allocations.has_only(key, ip):
                raise
        self.table.note_allocation(ip, key)

    async def _defer(self, ip: AddressRange) -> bool:
        """Enters an address into the ledger until its owner returns. Returns whether that is safe."""
        assert self._fence is not None, "`begin` comes first"
        if ip not in self._ledger.unrecorded and not await self._ledger.is_exclusive(ip):
            return False
        await self._fence.close()
        if not await self._ledger.add(ip):
            return False
        self._resyncs.add_after(None, MEMBERS_S)  # a short outage causes no change of the members
        return True

    async def _release(self, ip: AddressRange) -> None:
        if key := self.table.allocated.get(ip):
            await self._allocations.release(key)
            self.table.note_allocation(ip, None)

    async def _release_unused(self, ip: AddressRange) -> Result:
        if self.table.users(ip) or ip not in self.table.allocated:
            return DONE
        key = self.table.allocated[ip]
        held = self._allocations.first(key)
        node = held.node if held else ""
        try:
            if node not in self._silent and await self._leader.still_leads():
                async with self._locks.setdefault(ip, asyncio.Lock()):
                    if not self.table.users(ip):
                        await self._release(ip)
                return DONE
        except WeaveipamError as error:
            self._manager.log.failed("services", error)
        self._silent.add(node)
        if await self._ledger.is_exclusive(ip) and self.table.allocated.get(ip) == key:
            # Another Service can get the address now, and the resync after the daemon's return releases it.
            self._allocations.forget(key)
            self.table.note_allocation(ip, None)
            self._resyncs.add_after(None, MEMBERS_S)
            self._enqueue_unallocated()
            return DONE
        return Result(wait_for=[topics.RETRY])

    async def _retry(self) -> None:
        """Repeats failed releases, and lets Services try again what the daemons or managers have refused."""
        blocked, awaited = self.table.blocked, self._services.topics
        is_needed = any(topic.name == "free" for topic in awaited)
        is_needed = is_needed or any(topics.address(ip) in awaited for ip in blocked)
        pause_s = max(RETRY_S, BLOCKED_S * len(blocked)) if is_needed else RESYNC_S
        if self._manager.clock.now() >= self._blocked_at + pause_s:
            self.table.unblock()
        for topic in awaited:
            if topic.in_turn or topic == topics.RETRY:
                self._services.wake(topic)
        self._silent.clear()
        self._releases.wake(topics.RETRY)
        await self._ledger.prune(
            lambda ip: self.is_allocated(ip) or not self.table.users(ip), self._leader.still_leads
        )

    async def refresh(self) -> None:
        """Reads all allocations into the table. Those that no Service has are then released."""
        await self._allocations.refresh_pools()
        await self._allocations.refresh()
        found = {held[0].ip: key for key, held in self._allocations.by_key.items()}
        for ip in self.table.allocated | found:
            if self.table.allocated.get(ip) != found.get(ip):
                self.table.note_allocation(ip, found.get(ip))

    async def _resync(self, _key: None) -> Result:
        await self.refresh()
        self._pool_syncs.add(None)  # the pool can lose addresses that were in use before
        self._enqueue_unallocated()
        return Result(RESYNC_S)

    def note_members(self, members: Iterable[Member]) -> None:
        """Has the allocations read again if an identity has joined, failed, returned or been removed."""
        before = self._members
        self._members = {(it["name"], it["incarnation"], it["state"], it["removed"]) for it in members}
        if before and before != self._members:
            self._resyncs.add_after(None, RETRY_S)

    def _enqueue_unallocated(self) -> None:
        services = self.table.services.values()
        self._services.add_all(it.key for it in services if not all(map(self.is_allocated, it.addresses)))

    def groups_changed(self, ranges: AddressSet) -> None:
        """Has the addresses of all groups added to the pools of the cluster."""
        self._ranges = ranges
        self._note_unpooled("")
        self._pool_syncs.add(None)

    def _pools_changed(self, names: Collection[str]) -> None:
        if names:
            self._narrow_pledges_soon()
        if any(map(self._allocations.depends_on, names)):
            self._pool_syncs.add_after(None, POOLS_S)

    async def _sync_pools(self, _key: None) -> Result:
        try:
            await self._allocations.sync_pools()
        except DaemonError as error:
            self._manager.log.daemon_failed(error)
            self._note_unpooled(f"the daemons cannot add the addresses of the group yet: {error}")
            return Result(RETRY_S)
        self._note_unpooled("")
        return DONE

    def _note_unpooled(self, why: str) -> None:
        before, self._unpooled = self._unpooled, UnavailableAddresses(self._allocations.unpooled(), why)
        if before != self._unpooled:
            self._services.wake(topics.CATALOG)
            self._enqueue_unallocated()
