"""
Talks to the address managers of NetBox groups and external groups.

Each manager gets one request at a time. A Service never waits for its turn in a handler, so a manager that
hangs occupies one handler at most.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.log import Log
from weaveipam.controller.reconciler import Key
from weaveipam.controller.services.address_table import AddressTable
from weaveipam.controller.services.catalog import WaitError
from weaveipam.controller.services.service import ALLOCATED_FROM, Service, parse_ips
from weaveipam.controller.services.sources import GrpcSettings, NetBoxSettings
from weaveipam.controller.services.waiting_list import Waiting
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

RETRY_S = 2.0
"""Seconds until a manager that has failed is asked again."""
CHANGED_S, FAILED_S, COUNT_S = 2.0, 10.0, 60.0
"""Seconds until its addresses are counted again: after a change, after a failure, and otherwise."""
COMPARE_S = 300.0
"""Seconds between two comparisons of its list with the Services."""


class BusyError(Exception):
    """The manager is answering another request."""


class Context(NamedTuple):
    """What all links use."""

    table: AddressTable
    waiting: Waiting
    log: Log
    connect: Callable[[NetBoxSettings | GrpcSettings], Awaitable[Manager]]
    """Is called before each request, and returns the same manager for the same settings."""
    still_leads: Callable[[], Awaitable[bool]]
    find: Callable[[Key], Service | None]
    again: Callable[[Key], None]


class ExternalGroup:
    """The manager of one group."""

    def __init__(self, name: str, settings: NetBoxSettings | GrpcSettings, around: Context) -> None:
        self.name = name
        self.settings = settings
        self.is_retired = False
        """Whether the group is gone. Then only releases are sent."""
        self.trouble = ""
        """Why the manager cannot be used."""
        self.complaint = ""
        """Why the last release or comparison has failed, for example because of a wrong token."""
        self.usage: Usage | None = None
        self.backlog: dict[Key, set[AddressRange]] = {}
        """Services that may have too many addresses at the manager, each with those that are known."""
        self.cleared: set[Key] = set()
        """Services that wait for their part of the backlog, if it is done."""
        self.topics = (("manager", name), ("trouble", name))
        self._around = around
        self._turn = asyncio.Lock()
        self._work = asyncio.Event()
        self._retry_at = self._compare_at = self._count_at = 0.0

    @property
    def can_list(self) -> bool:
        """Whether a release that was missed can be made up for. Otherwise Services need a finalizer."""
        return isinstance(self.settings, NetBoxSettings)

    def use(self, settings: NetBoxSettings | GrpcSettings) -> None:
        """Notes the present settings of the group."""
        self.is_retired = False
        if settings != self.settings:
            self.settings, self.usage = settings, None
            self._retry_at = self._compare_at = self._count_at = 0.0
            self._work.set()

    def release_later(self, key: Key, ips: Iterable[AddressRange] = ()) -> None:
        """Releases these addresses of a Service soon. If it has none of this group left, releases all."""
        self.backlog.setdefault(key, set()).update(ips)
        self.cleared.discard(key)
        self._work.set()

    async def allocate(
        self, key: Key, wanted: Wanted, prepare: Callable[[], Awaitable[object]]
    ) -> list[AddressRange]:
        """
        Asks for addresses. The caller must note them in the ledger before it waits for anything.

        Args:
            key: Of the Service.
            wanted: The request.
            prepare: Is called just before the manager is asked.

        Raises:
            BusyError: try again when there is news for `topics`.
            WaitError: the manager has refused, or does not work.
        """
        if self.trouble and (self._turn.locked() or time.monotonic() < self._retry_at):
            raise WaitError("ManagerFailed", self.trouble, *self.topics)
        if self._turn.locked():
            raise BusyError
        try:
            async with self._asking() as manager:
                await prepare()
                self.cleared.discard(key)
                ips = list(parse_ips(await manager.allocate(wanted)))
        except AbsentError as error:
            raise WaitError("ManagerFailed", str(error), *self.topics) from None
        except ManagerError as error:
            reason = "Exhausted" if isinstance(error, FullError) else "ManagerRefused"
            raise WaitError(
                reason, str(error), ("full", self.name, *wanted.addresses, *wanted.families)
            ) from None
        self._count_soon()
        return ips

    @asynccontextmanager
    async def _asking(self) -> AsyncIterator[Manager]:
        """One turn at the manager."""
        try:
            async with self._turn:
                yield await self._around.connect(self.settings)
        except AbsentError as error:
            self._note_trouble(str(error))
            raise
        except ManagerError:
            self._note_trouble("")
            raise
        else:
            self._note_trouble("")
        finally:
            self._around.waiting.wake(("manager", self.name))

    def _note_trouble(self, trouble: str) -> None:
        self._retry_at = time.monotonic() + RETRY_S
        if trouble and not self.trouble:
            self._around.waiting.wake(("trouble", self.name))
        if trouble:
            self._count_soon(FAILED_S)
        self.trouble = trouble

    def _count_soon(self, in_s: float = CHANGED_S) -> None:
        self._count_at = min(self._count_at, time.monotonic() + in_s)

    async def run(self) -> None:
        """Sends the backlog, and counts the addresses, until cancelled."""
        while True:
            self._work.clear()
            try:
                await self._catch_up()
            except (ManagerError, ApiError, ConfigError) as error:
                self._around.log.manager_failed(self.name, error)
                self.complaint = str(error)
                await asyncio.sleep(RETRY_S)
            else:
                self.complaint = ""
                with suppress(TimeoutError):
                    async with asyncio.timeout(CHANGED_S):
                        await self._work.wait()

    async def _catch_up(self) -> None:
        for key in list(self.backlog):
            await self._release(key)
            await asyncio.sleep(0)  # a Service that waits can have the next turn
        if self.is_retired:
            return
        if self.can_list and time.monotonic() >= self._compare_at:
            await self._compare()
        if time.monotonic() >= self._count_at:
            self._count_at = time.monotonic() + COUNT_S
            async with self._asking() as manager:
                self.usage = await manager.usage()

    async def _compare(self) -> None:
        """Finds the addresses of Services that were deleted while no controller ran."""
        async with self._asking() as manager:
            for name, texts in (await manager.holders()).items():
                namespace, _, service = name.partition("/")
                if extra := set(parse_ips(texts)) - set(self._has((namespace, service))):
                    self.release_later((namespace, service), extra)
        self._compare_at = time.monotonic() + COMPARE_S

    def _has(self, key: Key) -> Collection[AddressRange]:
        service = self._around.find(key)
        return (*service.addresses, *self._around.table.offers(key)) if service else ()

    async def _release(self, key: Key) -> None:
        ips = self.backlog.pop(key)
        try:
            async with self._asking() as manager:
                await self._send(manager, key, ips)
        except (ManagerError, ApiError, ConfigError):
            self.backlog.setdefault(key, set()).update(ips)  # at the end, so that it stops no others
            raise
        self._count_soon()
        self._around.waiting.retry(("full", self.name))
        if ips:
            message = f"released {', '.join(sorted(map(str, ips)))} in group {self.name}"
            self._around.log.found(Event("AddressReleased", message, False), f"Service {'/'.join(key)}")
        if key not in self.backlog and (service := self._around.find(key)) and service.has_finalizer:
            self.cleared.add(key)
            self._around.again(key)

    async def _send(self, manager: Manager, key: Key, ips: Collection[AddressRange]) -> None:
        if not await self._around.still_leads():
            raise ApiError("another controller leads")
        name, table, service = "/".join(key), self._around.table, self._around.find(key)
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
