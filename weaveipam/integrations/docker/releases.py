"""Queues address releases from dockerd, and retries them while the daemon is down."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from dataclasses import dataclass

from weaveipam.client.async_client import AsyncClient
from weaveipam.client.errors import DaemonError, NotFoundError
from weaveipam.client.results import IPAddress
from weaveipam.core.protocol.reports import Report
from weaveipam.integrations.docker.engine import Engine
from weaveipam.integrations.docker.errors import EngineError, NoDaemonError
from weaveipam.integrations.docker.keys import endpoint_of, endpoint_variants
from weaveipam.system.log import PlainLog

PAUSE_S = 0.5
"""Seconds before a failed release is retried."""


@dataclass(slots=True)
class _Release:
    network: str
    address: IPAddress
    key: str | None = None
    """
    The allocation's key, once it has been looked up.

    Retries use this key, because after a lost response the address may already belong to another key.
    """


class Releases:
    """An in-memory queue of releases. If the process exits, `Reconciler` later finds the leaked addresses."""

    def __init__(self, client: AsyncClient, engine: Engine, log: PlainLog) -> None:
        self.lock = asyncio.Lock()
        """A lock that blocks all releases while it is held."""
        self._client = client
        self._engine = engine
        self._log = log
        self._queue: deque[_Release] = deque()
        self._has_work = asyncio.Event()
        self._is_empty = asyncio.Event()
        self._is_empty.set()
        self._last_error = ""

    def add(self, network: str, address: IPAddress) -> None:
        """Queues the release of an address."""
        self._queue.append(_Release(network, address))
        self._is_empty.clear()
        self._has_work.set()

    async def wait(self, timeout_s: float) -> None:
        """Waits until the queue is empty. Raises NoDaemonError if the timeout expires first."""
        try:
            await asyncio.wait_for(self._is_empty.wait(), timeout_s)
        except TimeoutError:
            raise NoDaemonError(
                self._last_error or "the daemon is not responding. Check it: weaveipam status"
            ) from None

    async def run(self) -> None:
        """Processes the queue until cancelled."""
        while await self._has_work.wait():
            try:
                async with self.lock:
                    await self._release(self._queue[0])
            except DaemonError as error:
                self._last_error = error.detail
                self._log.update("release", Report.warning("docker-release-waits", detail=error.detail))
                await asyncio.sleep(PAUSE_S)
                continue
            self._last_error = ""
            self._log.update("release", None)
            self._queue.popleft()
            if not self._queue:
                self._has_work.clear()
                self._is_empty.set()

    async def _release(self, release: _Release) -> None:
        with suppress(NotFoundError):  # the address may be outside all pools, as a gateway can be
            release.key = release.key or await self._key_to_release(release)
            if release.key is not None:
                await self._client.release(release.key, network=release.network)

    async def _key_to_release(self, release: _Release) -> str | None:
        """
        Returns the key that has the address, or None if the address must not be released.

        Only an allocation that the driver created is released, and only if dockerd no longer lists its
        container.
        """
        lookup = await self._client.lookup(release.address, network=release.network, local=True)
        for allocation in lookup.allocations:
            if (endpoint := endpoint_of(allocation)) is not None:
                # dockerd's API does not respond while dockerd starts or shuts down. The container list cannot
                # be checked then, so release the address as requested.
                with suppress(EngineError):
                    networks = await self._engine.networks()
                    if any(endpoint in endpoint_variants(network.endpoints) for network in networks):
                        return None
                return allocation.key
        return None
