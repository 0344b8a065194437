"""Keeps the allocations at the daemons equal to the addresses of Services."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from weakref import WeakValueDictionary

from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.controller.allocations import Allocations, TakenError
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.log import Log
from weaveipam.controller.services.address_table import AddressTable, key_for, labels_for
from weaveipam.controller.services.service import Service
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError

AT_ONCE = 4
"""How many addresses are released at the same time."""


class Holdings:
    """
    Allocates and releases, one step at a time for each address.

    Args:
        allocations: Those of Services.
        table: Gets the results.
        log: Gets failures.
        still_leads: Asks whether no other controller has led since this one began.
    """

    def __init__(
        self,
        allocations: Allocations,
        table: AddressTable,
        log: Log,
        still_leads: Callable[[], Awaitable[bool]],
    ) -> None:
        self._allocations = allocations
        self._table = table
        self._log = log
        self._still_leads = still_leads
        self._locks: WeakValueDictionary[AddressRange, asyncio.Lock] = WeakValueDictionary()
        self._unused: asyncio.Queue[AddressRange] = asyncio.Queue()
        self._failed: dict[str, list[AddressRange]] = {}
        """Addresses that could not be released, by their daemon."""
        table.unused = self._unused.put_nowait

    async def run(self) -> None:
        """Releases addresses that no Service has, until cancelled."""
        await asyncio.gather(*(self._release_all() for _ in range(AT_ONCE)))

    def retry(self) -> None:
        """Tries the releases again that have failed."""
        failed, self._failed = self._failed, {}
        for ips in failed.values():
            for ip in ips:
                self._unused.put_nowait(ip)

    async def look(self) -> None:
        """Reads all allocations into the ledger. Raises as `Allocations`."""
        await self._allocations.look()
        found = {held.ip: key for key, held in self._allocations.held.items()}
        for ip in [ip for ip in self._table.allocated if ip not in found]:
            self._table.note_allocation(ip, None)
        for ip, key in found.items():
            if self._table.allocated.get(ip) != key:
                self._table.note_allocation(ip, key)

    def is_secure(self, ip: AddressRange) -> bool:
        """Whether a daemon has allocated an address for one of its Services."""
        key = self._table.allocated.get(ip)
        return any(key == key_for(user, ip) for user in self._table.users(ip).values())

    async def secure(self, service: Service, ip: AddressRange) -> None:
        """Allocates an address that the ledger has for a Service. Raises as `Allocations.allocate`."""
        async with self._locks.setdefault(ip, asyncio.Lock()):
            if self.is_secure(ip):
                return
            await self._release(ip)  # an earlier Service had it, or the sharing key has changed
            key = key_for(service, ip)
            try:
                await self._allocations.allocate(key, ip, labels_for(service))
            except TakenError:
                if ip not in service.addresses or not await self._is_allocated(key, ip):
                    raise
            self._table.note_allocation(ip, key)

    async def _is_allocated(self, key: str, ip: AddressRange) -> bool:
        """Whether another leader has allocated an address, at its own daemon."""
        with suppress(RefusedError):
            await self._allocations.find(key)
        return self._allocations.has_only(key, ip)

    async def _release(self, ip: AddressRange) -> None:
        if key := self._table.allocated.get(ip):
            await self._allocations.release(key)
            self._table.note_allocation(ip, None)

    async def _release_all(self) -> None:
        while True:
            ip = await self._unused.get()
            held = self._allocations.held.get(self._table.allocated.get(ip, ""))
            node = held.node if held else ""
            if node in self._failed or not await self._release_unused(ip):
                self._failed.setdefault(node, []).append(ip)

    async def _release_unused(self, ip: AddressRange) -> bool:
        """Releases an address unless it has a Service again. Returns False if this must be repeated."""
        try:
            if self._table.users(ip) or ip not in self._table.allocated:
                return True
            if not await self._still_leads():
                return False
            async with self._locks.setdefault(ip, asyncio.Lock()):
                if not self._table.users(ip):
                    await self._release(ip)
        except DaemonError as error:
            self._log.daemon_failed(error)
            return False
        except (ApiError, ConfigError) as error:
            self._log.api_failed(error)
            return False
        return True
