"""
Talks to the address managers of NetBox groups and external groups.

Each manager gets one request at a time. A Service waits for its turn in the work queue, so a manager that
hangs occupies one worker at most.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from contextlib import asynccontextmanager

from weaveipam.controller.allocations import RESYNC_S
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.manager import Controller
from weaveipam.controller.services.address_table import AddressTable
from weaveipam.controller.services.catalog import WaitError
from weaveipam.controller.services.external_clients import ManagerClients
from weaveipam.controller.services.service import ALLOCATED_FROM, Service, parse_ips
from weaveipam.controller.services.sources import GrpcPool, NetBoxTenant
from weaveipam.errors import ConfigError
from weaveipam.integrations.address_manager import (
    AbsentError,
    FullError,
    Manager,
    ManagerError,
    Usage,
    Wanted,
)
from weaveipam.kube.client import ApiError
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Informer, Key
from weaveipam.kube.workqueue import Result, Topic, WorkQueue

RETRY_S = 2.0
"""Seconds until a manager that has failed is asked again."""
TURN_S = 0.01
"""Seconds between two releases. A Service that waits can ask the manager meanwhile."""
CHANGED_S, FAILED_S, COUNT_S = 2.0, 10.0, 60.0
"""Seconds until its addresses are counted again: after a change, after a failure, and otherwise."""


class BusyError(Exception):
    """The manager is answering another request. The arguments are the topics to wait for."""


class ExternalGroup:
    """A group whose addresses come from another address manager. `queue` is that of the Services."""

    def __init__(
        self,
        controller: Controller,
        name: str,
        settings: NetBoxTenant | GrpcPool,
        clients: ManagerClients,
        services: Informer,
        queue: WorkQueue[Key],
        table: AddressTable,
    ) -> None:
        self.name = name
        self.settings = settings
        self.outage = ""
        """Why the manager cannot be used."""
        self.failure = ""
        """Why the last release or comparison has failed, for example because of a wrong token."""
        self.usage: Usage | None = None
        self.backlog: dict[Key, set[AddressRange]] = {}
        """Services that may have too many addresses at the manager, each with those that are known."""
        self.cleared: set[Key] = set()
        """Services with a finalizer whose part of the backlog is done."""
        self._manager, self._clock = controller.manager, controller.manager.clock
        self._clients = clients
        self._services = services
        self._queue = queue
        self._table = table
        self._is_deleted = False
        self._turn = asyncio.Lock()
        self._idle, self._failing = Topic("idle", name, in_turn=True), Topic("failing", name)
        self._retry_at = self._resync_at = self._count_at = 0.0
        self._work_now = controller.every(CHANGED_S, self._work, at_start=True)

    @property
    def can_list(self) -> bool:
        """Whether a release that was missed can be made up for. Otherwise Services need a finalizer."""
        return isinstance(self.settings, NetBoxTenant)

    def use(self, settings: NetBoxTenant | GrpcPool | None) -> None:
        """Takes the present settings of the group. None: it is gone, and only releases are sent."""
        self._is_deleted = settings is None
        if settings and settings != self.settings:
            self.settings, self.usage = settings, None
            self._retry_at = self._resync_at = self._count_at = 0.0
            self._work_now()

    def release_later(self, key: Key, ips: Iterable[AddressRange] = ()) -> tuple[Topic, ...]:
        """
        Releases these addresses of a Service soon. If it has none of this group left, releases all.

        Returns the topics for the success and for an outage.
        """
        self.backlog.setdefault(key, set()).update(ips)
        self.cleared.discard(key)
        if not self.failure:
            self._work_now()
        return Topic("cleared", key), self._failing

    async def allocate(
        self, key: Key, wanted: Wanted, prepare: Callable[[], Awaitable[object]]
    ) -> list[AddressRange]:
        """
        Asks for addresses. The caller must note them in the table before it waits for anything.

        Args:
            key: Of the Service.
            wanted: The request.
            prepare: Is called just before the manager is asked.

        Raises:
            BusyError: another request has the turn.
            WaitError: the manager has refused, or does not work.
        """
        full = Topic(f"full {self.name}", (*wanted.addresses, *wanted.families), in_turn=True)
        if self.outage and (self._turn.locked() or self._clock.now() < self._retry_at):
            raise WaitError("ManagerFailed", self.outage, self._idle, self._failing)
        if self._turn.locked():
            raise BusyError(self._idle, self._failing, full)  # it keeps its position among those that wait
        try:
            async with self._asking() as manager:
                await prepare()
                self.cleared.discard(key)
                ips = list(parse_ips(await manager.allocate(wanted)))
        except AbsentError as error:
            raise WaitError("ManagerFailed", str(error), self._idle, self._failing) from None
        except ManagerError as error:
            reason = "Exhausted" if isinstance(error, FullError) else "ManagerRefused"
            raise WaitError(reason, str(error), full) from None
        self._count_soon()
        return ips

    @asynccontextmanager
    async def _asking(self) -> AsyncIterator[Manager]:
        """One turn at the manager."""
        try:
            async with self._turn:
                yield await self._clients.connect(self.settings)
        except AbsentError as error:
            if not self.outage:
                self._queue.wake(self._failing)
            self.outage, self._retry_at = str(error), self._clock.now() + RETRY_S
            self._count_soon(FAILED_S)
            raise
        except ManagerError:
            self.outage = ""
            raise
        else:
            self.outage = ""
        finally:
            self._queue.wake(self._idle)

    def _count_soon(self, in_s: float = CHANGED_S) -> None:
        self._count_at = min(self._count_at, self._clock.now() + in_s)

    async def _work(self) -> Result | None:
        """Sends one release of the backlog. Compares and counts the addresses if this is due."""
        try:
            if self.backlog:
                await self._release(next(iter(self.backlog)))
            if not self._is_deleted and self.can_list and self._clock.now() >= self._resync_at:
                await self._resync()
            if not self._is_deleted and self._clock.now() >= self._count_at:
                self._count_at = self._clock.now() + COUNT_S
                async with self._asking() as manager:
                    self.usage = await manager.usage()
        except (ManagerError, ApiError, ConfigError) as error:
            self._manager.log.manager_failed(self.name, error)
            self.failure = str(error)
            return Result(RETRY_S)
        if self.backlog:
            return Result(TURN_S)
        self.failure = ""
        return None

    async def _resync(self) -> None:
        """Finds the addresses of Services that were deleted while no controller ran."""
        async with self._asking() as manager:
            for name, texts in (await manager.holders()).items():
                key = name.partition("/")[::2]
                if extra := set(parse_ips(texts)) - set(self._has(key)):
                    self.release_later(key, extra)
        self._resync_at = self._clock.now() + RESYNC_S

    def _find(self, key: Key) -> Service | None:
        item = self._services.objects.get(key)
        return Service(item) if item else None

    def _has(self, key: Key) -> Collection[AddressRange]:
        service = self._find(key)
        return (*service.addresses, *self._table.offers(key)) if service else ()

    async def _release(self, key: Key) -> None:
        ips = self.backlog.pop(key)
        try:
            async with self._asking() as manager:
                await self._send(manager, key, ips)
        except (ManagerError, ApiError, ConfigError):
            self.backlog.setdefault(key, set()).update(ips)  # at the end, so that it stops no others
            raise
        self._count_soon()
        for topic in self._queue.topics:
            if topic.name == f"full {self.name}":
                self._queue.wake(topic)
        if ips:
            message = f"released {', '.join(sorted(map(str, ips)))} in group {self.name}"
            self._manager.log.found(Event("AddressReleased", message, False), f"Service {'/'.join(key)}")
        if key not in self.backlog and (service := self._find(key)) and service.has_finalizer:
            self.cleared.add(key)
            self._queue.wake(Topic("cleared", key))

    async def _send(self, manager: Manager, key: Key, ips: Collection[AddressRange]) -> None:
        if not await self._manager.still_leads():
            raise ApiError("another controller leads")
        name, table, service = "/".join(key), self._table, self._find(key)
        if self.can_list:
            # Never all at once: the Service may now have the address from another group of the same tenant.
            # NetBox does not know which Services have an address that PureLB gave.
            listed = parse_ips((await manager.holders()).get(name, ()))
            ips = {*listed, *(ip for ip in ips if not table.users(ip))}
        elif not table.offers(key) and not (service and self.given(service)):
            await manager.release(name)
            return
        for ip in ips:
            if ip not in self._has(key):
                await manager.release(name, ip.address)

    def given(self, service: Service) -> list[AddressRange]:
        """The addresses in the status of a Service that come from this manager."""
        managed = service.managed
        if not managed and service.annotations.get(ALLOCATED_FROM) == self.name:
            return list(service.addresses)  # PureLB has asked for them
        return [ip for ip in service.addresses if ip in managed.get(self.name, ())]
