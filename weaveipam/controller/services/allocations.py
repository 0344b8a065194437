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
from weaveipam.controller.services.address_table import Ledger, key_for, labels_for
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
        ledger: Gets the results.
        log: Gets failures.
        still_leads: Asks whether no other controller has led since this one began.
    """

    def __init__(
        self,
        allocations: Allocations,
        ledger: Ledger,
        log: Log,
        still_leads: Callable[[], Awaitable[bool]],
    ) -> None:
        self._allocations = allocations
        self._ledger = ledger
        self._log = log
        self._still_leads = still_leads
        self._locks: WeakValueDictionary[AddressRange, asyncio.Lock] = WeakValueDictionary()
        self._unused: asyncio.Queue[AddressRange] = asyncio.Queue()
        self._failed: dict[str, list[AddressRange]] = {}
        """Addresses that could not be released, by their daemon."""
        ledger.unused = self._unused.put_nowait

    async def run(self) -> None:
        """Releases addresses that no Service has, until cancelled."""
        await asyncio.gather(*(self._release_all() for _ in range(AT_ONCE)))

    def retry(self) -> None:
        """Tries the releases again that have failed."""
        failed, self._failed = self._failed, {}
        for places in failed.values():
            for place in places:
                self._unused.put_nowait(place)

    async def look(self) -> None:
        """Reads all allocations into the ledger. Raises as `Allocations`."""
        await self._allocations.look()
        found = {held.place: key for key, held in self._allocations.held.items()}
        for place in [place for place in self._ledger.allocated if place not in found]:
            self._ledger.note_allocation(place, None)
        for place, key in found.items():
            if self._ledger.allocated.get(place) != key:
                self._ledger.note_allocation(place, key)

    def is_secure(self, place: AddressRange) -> bool:
        """Whether a daemon has allocated an address for one of its Services."""
        key = self._ledger.allocated.get(place)
        return any(key == key_for(user, place) for user in self._ledger.users(place).values())

    async def secure(self, service: Service, place: AddressRange) -> None:
        """Allocates an address that the ledger has for a Service. Raises as `Allocations.allocate`."""
        async with self._locks.setdefault(place, asyncio.Lock()):
            if self.is_secure(place):
                return
            await self._release(place)  # an earlier Service had it, or the sharing key has changed
            key = key_for(service, place)
            try:
                await self._allocations.allocate(key, place, labels_for(service))
            except TakenError:
                if place not in service.addresses or not await self._is_allocated(key, place):
                    raise
            self._ledger.note_allocation(place, key)

    async def _is_allocated(self, key: str, place: AddressRange) -> bool:
        """Whether another leader has allocated an address, at its own daemon."""
        with suppress(RefusedError):
            await self._allocations.find(key)
        return self._allocations.has_only(key, place)

    async def _release(self, place: AddressRange) -> None:
        if key := self._ledger.allocated.get(place):
            await self._allocations.release(key)
            self._ledger.note_allocation(place, None)

    async def _release_all(self) -> None:
        while True:
            place = await self._unused.get()
            held = self._allocations.held.get(self._ledger.allocated.get(place, ""))
            node = held.node if held else ""
            if node in self._failed or not await self._release_unused(place):
                self._failed.setdefault(node, []).append(place)

    async def _release_unused(self, place: AddressRange) -> bool:
        """Releases an address unless it has a Service again. Returns False if this must be repeated."""
        try:
            if self._ledger.users(place) or place not in self._ledger.allocated:
                return True
            if not await self._still_leads():
                return False
            async with self._locks.setdefault(place, asyncio.Lock()):
                if not self._ledger.users(place):
                    await self._release(place)
        except DaemonError as error:
            self._log.daemon_failed(error)
            return False
        except (ApiError, ConfigError) as error:
            self._log.api_failed(error)
            return False
        return True
