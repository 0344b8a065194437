"""
Allocates and releases the addresses of ServiceGroups that are backed by an external IPAM.

The IPAM is NetBox or a gRPC server, and gets one request at a time. Other Services wait in the work queue in
the meantime, so an IPAM that hangs occupies at most one worker. Releases are collected in a backlog and sent
in the background.

NetBox can list the addresses that it has assigned, so a periodic comparison finds any that have leaked. A
gRPC server cannot, so its Services get a finalizer that delays their deletion until the release has
succeeded.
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
from weaveipam.controller.services.external_clients import ExternalIpamClients
from weaveipam.controller.services.service import ALLOCATED_FROM, Service, parse_ips
from weaveipam.controller.services.sources import GrpcPool, NetBoxTenant
from weaveipam.errors import ConfigError
from weaveipam.integrations.address_manager import (
    AddressRequest,
    ExternalIpam,
    FullError,
    ManagerError,
    ManagerUnavailableError,
    Usage,
)
from weaveipam.kube.client import ApiError
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Informer, Key
from weaveipam.kube.workqueue import Result, Topic, WorkQueue

RETRY_S = 2.0
"""Seconds before an IPAM that has failed is tried again."""
RELEASE_PAUSE_S = 0.01
"""Seconds between two releases, which give a waiting Service the chance to send its request."""
CHANGED_S, FAILED_S, COUNT_S = 2.0, 10.0, 60.0
"""Seconds until an IPAM's usage is fetched again: after a change, after a failure, and otherwise."""


class BusyError(Exception):
    """Raised when the IPAM is busy with another request. The arguments are the topics to wait for."""


class ExternalGroup:
    """A ServiceGroup whose addresses come from an external IPAM. `queue` is the work queue of Services."""

    def __init__(
        self,
        controller: Controller,
        name: str,
        settings: NetBoxTenant | GrpcPool,
        clients: ExternalIpamClients,
        services: Informer,
        queue: WorkQueue[Key],
        table: AddressTable,
    ) -> None:
        self.name = name
        self.settings = settings
        self.outage = ""
        """The reason why the IPAM is unavailable, or an empty string."""
        self.failure = ""
        """The error of the last background request, such as an invalid token, or an empty string."""
        self.usage: Usage | None = None
        self.backlog: dict[Key, set[AddressRange]] = {}
        """The Services with pending releases, each with the addresses that are known to need releasing."""
        self.cleared: set[Key] = set()
        """The Services with our finalizer whose pending releases have completed."""
        self._manager, self._clock = controller.manager, controller.manager.clock
        self._clients = clients
        self._services = services
        self._queue = queue
        self._table = table
        self._is_deleted = False
        self._request_lock = asyncio.Lock()
        # These topics are woken when a request ends, and when the IPAM becomes unavailable.
        self._idle_topic, self._failing_topic = Topic("idle", name, in_turn=True), Topic("failing", name)
        self._retry_at = self._resync_at = self._usage_update_at = 0.0
        self._run_tasks_soon = controller.every(CHANGED_S, self._run_tasks, at_start=True)

    @property
    def can_list(self) -> bool:
        """
        Whether the IPAM can list its addresses, so that a missed release is detected later.

        If it cannot, Services need a finalizer.
        """
        return isinstance(self.settings, NetBoxTenant)

    def use(self, settings: NetBoxTenant | GrpcPool | None) -> None:
        """Applies the group's current settings. None means that it was deleted, so only releases are sent."""
        self._is_deleted = settings is None
        if settings and settings != self.settings:
            self.settings, self.usage = settings, None
            self._retry_at = self._resync_at = self._usage_update_at = 0.0
            self._run_tasks_soon()

    def release_later(self, key: Key, ips: Iterable[AddressRange] = ()) -> tuple[Topic, ...]:
        """
        Schedules the release of some addresses of a Service.

        If the Service has no address of this group left, everything that the IPAM holds for it is released.

        Returns:
            The topics that are woken when the release succeeds, and when the IPAM becomes unavailable.
        """
        self.backlog.setdefault(key, set()).update(ips)
        self.cleared.discard(key)
        if not self.failure:
            self._run_tasks_soon()
        return Topic("cleared", key), self._failing_topic

    async def allocate(
        self, key: Key, request: AddressRequest, prepare: Callable[[], Awaitable[object]]
    ) -> list[AddressRange]:
        """
        Requests addresses from the IPAM. The caller must record them in the table before its next `await`.

        Args:
            key: The Service's namespace and name.
            request: The addresses or IP families to request.
            prepare: Called immediately before the request is sent.

        Raises:
            BusyError: another request is in progress.
            WaitError: the IPAM has rejected the request, or is unavailable.
        """
        full_topic = Topic(f"full {self.name}", (*request.addresses, *request.families), in_turn=True)
        if self.outage and (self._request_lock.locked() or self._clock.now() < self._retry_at):
            raise WaitError("ManagerFailed", self.outage, self._idle_topic, self._failing_topic)
        if self._request_lock.locked():
            # Including `full_topic` keeps the Service's position among those waiting for a free address.
            raise BusyError(self._idle_topic, self._failing_topic, full_topic)
        try:
            async with self._exclusive_client() as client:
                await prepare()
                self.cleared.discard(key)
                ips = list(parse_ips(await client.allocate(request)))
        except ManagerUnavailableError as error:
            raise WaitError("ManagerFailed", str(error), self._idle_topic, self._failing_topic) from None
        except ManagerError as error:
            reason = "Exhausted" if isinstance(error, FullError) else "ManagerRefused"
            raise WaitError(reason, str(error), full_topic) from None
        self._schedule_usage_update()
        return ips

    @asynccontextmanager
    async def _exclusive_client(self) -> AsyncIterator[ExternalIpam]:
        """Provides exclusive use of the IPAM's client, and records whether the IPAM was reachable."""
        try:
            async with self._request_lock:
                yield await self._clients.connect(self.settings)
        except ManagerUnavailableError as error:
            if not self.outage:
                self._queue.wake(self._failing_topic)
            self.outage, self._retry_at = str(error), self._clock.now() + RETRY_S
            self._schedule_usage_update(FAILED_S)
            raise
        except ManagerError:
            self.outage = ""
            raise
        else:
            self.outage = ""
        finally:
            self._queue.wake(self._idle_topic)

    def _schedule_usage_update(self, in_s: float = CHANGED_S) -> None:
        self._usage_update_at = min(self._usage_update_at, self._clock.now() + in_s)

    async def _run_tasks(self) -> Result | None:
        """Sends one release from the backlog, then resyncs and fetches the usage if those are due."""
        try:
            if self.backlog:
                await self._release(next(iter(self.backlog)))
            if not self._is_deleted and self.can_list and self._clock.now() >= self._resync_at:
                await self._resync()
            if not self._is_deleted and self._clock.now() >= self._usage_update_at:
                self._usage_update_at = self._clock.now() + COUNT_S
                async with self._exclusive_client() as client:
                    self.usage = await client.usage()
        except (ManagerError, ApiError, ConfigError) as error:
            self._manager.log.external_ipam_failed(self.name, error)
            self.failure = str(error)
            return Result(RETRY_S)
        if self.backlog:
            return Result(RELEASE_PAUSE_S)
        self.failure = ""
        return None

    async def _resync(self) -> None:
        """Schedules the release of addresses that leaked, for example while no controller was running."""
        async with self._exclusive_client() as client:
            for name, texts in (await client.holders()).items():
                # `name` is NAMESPACE/NAME.
                key = name.partition("/")[::2]
                if extra := set(parse_ips(texts)) - set(self._addresses_of(key)):
                    self.release_later(key, extra)
        self._resync_at = self._clock.now() + RESYNC_S

    def _find(self, key: Key) -> Service | None:
        item = self._services.objects.get(key)
        return Service(item) if item else None

    def _addresses_of(self, key: Key) -> Collection[AddressRange]:
        """Returns the addresses that a Service has in its status or as offers."""
        service = self._find(key)
        return (*service.addresses, *self._table.offers(key)) if service else ()

    async def _release(self, key: Key) -> None:
        ips = self.backlog.pop(key)
        try:
            async with self._exclusive_client() as client:
                await self._send_release(client, key, ips)
        except (ManagerError, ApiError, ConfigError):
            self.backlog.setdefault(key, set()).update(ips)  # requeue it last, so that it blocks no others
            raise
        self._schedule_usage_update()
        for topic in self._queue.topics:
            if topic.name == f"full {self.name}":
                self._queue.wake(topic)
        if ips:
            message = f"released {', '.join(sorted(map(str, ips)))} in group {self.name}"
            self._manager.log.event(Event("AddressReleased", message, False), f"Service {'/'.join(key)}")
        if key not in self.backlog and (service := self._find(key)) and service.has_finalizer:
            self.cleared.add(key)
            self._queue.wake(Topic("cleared", key))

    async def _send_release(self, client: ExternalIpam, key: Key, ips: Collection[AddressRange]) -> None:
        """Releases the addresses that the IPAM holds for a Service, but that the Service no longer has."""
        if not await self._manager.still_leads():
            raise ApiError("another controller is the leader")
        name, table, service = "/".join(key), self._table, self._find(key)
        if self.can_list:
            # Release each address individually, because the Service may now have one of them from another
            # group of the same tenant. NetBox does not know which Services have the addresses that PureLB
            # assigned, so the table is checked for those.
            listed = parse_ips((await client.holders()).get(name, ()))
            ips = {*listed, *(ip for ip in ips if not table.users(ip))}
        elif not table.offers(key) and not (service and self.addresses_from_ipam(service)):
            await client.release(name)
            return
        for ip in ips:
            if ip not in self._addresses_of(key):
                await client.release(name, ip.address)

    def addresses_from_ipam(self, service: Service) -> list[AddressRange]:
        """Returns the addresses in a Service's status that came from this IPAM."""
        managed = service.managed
        if not managed and service.annotations.get(ALLOCATED_FROM) == self.name:
            return list(service.addresses)  # PureLB requested them
        return [ip for ip in service.addresses if ip in managed.get(self.name, ())]
