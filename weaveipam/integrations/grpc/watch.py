"""
Streams allocation changes to the clients of the `Watch` method.

All watchers share one in-memory copy of the local daemon's allocations, which is kept up to date by
long-polling the daemon's change feed. A watch ends with an error rather than miss a change.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

from weaveipam.client import operations
from weaveipam.client.documents import Document
from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.refusals import Reason
from weaveipam.system.tasks import start_job

QUEUED_EVENTS_MAX = 10_000
"""The most events that can be queued for one watcher. A watcher that falls further behind is dropped."""
POLL_S = 300.0
"""Seconds that one long poll waits at the daemon if nothing changes."""

Event: TypeAlias = tuple[str, Document | None]
"""The name of a `WatchEvent.Type`, and the allocation that it concerns (None for `SYNCED`)."""

_NO_EXPIRY = dict.fromkeys(("expires_in", "expires_at"))
"""Null values for the expiry fields, which a renewal changes without appearing in the change feed."""


@dataclass(frozen=True, slots=True)
class Selection:
    """A client's filter for the allocations that it watches. An empty field matches everything."""

    pool: str = ""
    network: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)

    def of(self, allocation: Document | None) -> Document | None:
        """Returns the allocation if it matches the filter, and otherwise None."""
        if allocation is None or self.network not in {"", allocation["network"]}:
            return None
        if self.pool and all(address["pool"] != self.pool for address in allocation["addresses"]):
            return None
        return allocation if self.labels.items() <= allocation["labels"].items() else None


class _Watcher:
    """The event queue of one client."""

    def __init__(self, selection: Selection, behind_max: int) -> None:
        self._selection = selection
        self._behind_max = behind_max
        self._queue: deque[Event] = deque()
        self._arrived = asyncio.Event()
        self._error: Exception | None = None

    def notify(self, old: Document | None, new: Document | None) -> None:
        """Queues an event if an allocation's change is visible through the client's filter."""
        old, new = self._selection.of(old), self._selection.of(new)
        if old == new or self._error is not None:
            return
        if len(self._queue) >= self._behind_max:
            self._queue.clear()
            detail = f"this watch is {self._behind_max} events behind. Watch again, and read faster."
            self.end(RefusedError(Reason.OVERLOADED, detail))
            return
        if new is None:
            self._queue.append(("RELEASED", old))
        else:
            self._queue.append(("CHANGED" if old else "ALLOCATED", new))
        self._arrived.set()

    def end(self, error: Exception) -> None:
        self._error = self._error or error
        self._arrived.set()

    async def next(self) -> Event:
        while not self._queue:
            if self._error is not None:
                raise self._error
            self._arrived.clear()
            await self._arrived.wait()
        return self._queue.popleft()


class _Mirror:
    """A copy of the daemon's allocations, which is updated until an error occurs or `task` is cancelled."""

    def __init__(self, daemon: InternalClient) -> None:
        self._daemon = daemon
        self._node: Document = {}
        self.allocations: dict[tuple[str, str], Document] = {}
        self.watchers: set[_Watcher] = set()
        self.users = 0
        """The number of watchers, including clients that are still waiting for `settled`."""
        self.settled = asyncio.Event()
        """Set when the initial copy is complete, or has failed."""
        self.error: Exception | None = None
        self.task = start_job("watch", self._run())

    async def _run(self) -> None:
        try:
            position = await self._load()
            self.settled.set()
            while True:
                position = await self._apply_changes(position, POLL_S)
        except Exception as error:  # noqa: BLE001 - re-raised in every watcher
            self.error = error
            self.settled.set()
            for watcher in self.watchers:
                watcher.end(error)

    async def _load(self) -> str:
        """Lists all allocations, applies the changes made meanwhile, and returns the new feed position."""
        position = (await self._daemon.changes())["last"]
        status = await self._daemon.status()
        self._node = {"node": status["name"], "node_incarnation": status["incarnation"]}
        # This endpoint reads one page at a time, so the daemon can serve other clients in between.
        listing = await self._daemon.document(operations.allocations(node=status["name"]).request())
        if listing["unanswered"]:
            raise RefusedError(Reason.NOT_READY, listing["unanswered"][0]["why"])
        for allocation in listing["allocations"]:
            self._apply(allocation["network"], allocation["key"], allocation)
        return await self._apply_changes(position, 0.0)

    async def _apply_changes(self, position: str, wait_s: float) -> str:
        """Applies all changes after a position in the change feed, and returns the new position."""
        while True:
            try:
                response = await self._daemon.changes(position, wait_s)
            except DaemonError as error:
                raise RefusedError(
                    Reason.NOT_READY, f"the watch has ended. Watch again: {error.detail}"
                ) from None
            for change in response["changes"]:
                self._apply(change["network"], change["key"], change["allocation"])
            position = response["last"]
            if not response["more"]:
                return position

    def _apply(self, network: str, key: str, allocation: Document | None) -> None:
        old, new = self.allocations.pop((network, key), None), None
        if allocation is not None:
            new = self.allocations[network, key] = {**allocation, **self._node, **_NO_EXPIRY}
        for watcher in self.watchers:
            watcher.notify(old, new)


class Watchers:
    """All watches of this process. While there are none, it keeps no copy and does not poll the daemon."""

    def __init__(self, daemon: InternalClient, behind_max: int = QUEUED_EVENTS_MAX) -> None:
        self._daemon = daemon
        self._behind_max = behind_max
        self._mirror: _Mirror | None = None

    async def watch(self, selection: Selection) -> AsyncGenerator[Event, None]:
        """
        Yields a `PRESENT` event for each existing allocation, then `SYNCED`, and then every change.

        Raises:
            RefusedError: a change cannot be delivered, because the daemon stopped or the client is too slow.
        """
        if self._mirror is None or not self._mirror.users or self._mirror.error is not None:
            self._mirror = _Mirror(self._daemon)
        mirror, watcher = self._mirror, _Watcher(selection, self._behind_max)
        mirror.users += 1
        try:
            await mirror.settled.wait()
            if mirror.error is not None:
                raise mirror.error
            # There is no await between these two lines, so each change is either in the snapshot or queued
            # for the watcher, but never both.
            snapshot = deque(filter(selection.of, mirror.allocations.values()))
            mirror.watchers.add(watcher)
            while snapshot:
                yield "PRESENT", snapshot.popleft()
            yield "SYNCED", None
            while True:
                yield await watcher.next()
        finally:
            mirror.watchers.discard(watcher)
            mirror.users -= 1
            if not mirror.users:
                mirror.task.cancel()
                mirror.allocations.clear()
