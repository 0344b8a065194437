"""Follows the allocations of the daemon, once for all clients that watch them."""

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

BEHIND_MAX = 10_000
"""Events that wait for one watcher. With more, its stream ends."""
POLL_S = 300.0
"""How long one request waits at the daemon while nothing changes."""

Event: TypeAlias = tuple[str, Document | None]
"""The name of a `WatchEvent.Type`, and the allocation."""

_VOLATILE = dict.fromkeys(("expires_in", "expires_at"))
"""A renewal changes these fields, and the daemon does not report it."""


@dataclass(frozen=True, slots=True)
class Selection:
    """The allocations that a client watches. An empty field matches all."""

    pool: str = ""
    network: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)

    def of(self, allocation: Document | None) -> Document | None:
        """The allocation if it matches, otherwise None."""
        if allocation is None or self.network not in {"", allocation["network"]}:
            return None
        if self.pool and all(address["pool"] != self.pool for address in allocation["addresses"]):
            return None
        return allocation if self.labels.items() <= allocation["labels"].items() else None


class _Watcher:
    """The events that wait for one client."""

    def __init__(self, selection: Selection, behind_max: int) -> None:
        self._selection = selection
        self._behind_max = behind_max
        self._waiting: deque[Event] = deque()
        self._arrived = asyncio.Event()
        self._error: Exception | None = None

    def tell(self, old: Document | None, new: Document | None) -> None:
        old, new = self._selection.of(old), self._selection.of(new)
        if old == new or self._error is not None:
            return
        if len(self._waiting) >= self._behind_max:
            self._waiting.clear()
            detail = f"this watch is {self._behind_max} events behind. Watch again, and read faster."
            self.end(RefusedError(Reason.OVERLOADED, detail))
            return
        self._waiting.append(("RELEASED", old) if new is None else ("CHANGED" if old else "ALLOCATED", new))
        self._arrived.set()

    def end(self, error: Exception) -> None:
        self._error = self._error or error
        self._arrived.set()

    async def next(self) -> Event:
        while not self._waiting:
            if self._error is not None:
                raise self._error
            self._arrived.clear()
            await self._arrived.wait()
        return self._waiting.popleft()


class _Mirror:
    """A copy of the daemon's allocations. It follows them until it fails or its task is cancelled."""

    def __init__(self, daemon: InternalClient) -> None:
        self._daemon = daemon
        self._node: Document = {}
        self.allocations: dict[tuple[str, str], Document] = {}
        self.watchers: set[_Watcher] = set()
        self.users = 0
        """The watchers, and the clients that wait for `settled`."""
        self.settled = asyncio.Event()
        """Set when the copy is complete, or has failed."""
        self.error: Exception | None = None
        self.task = asyncio.create_task(self._run())  # noqa: TID251 - the last watcher cancels it

    async def _run(self) -> None:
        try:
            position = await self._copy()
            self.settled.set()
            while True:
                position = await self._follow(position, POLL_S)
        except Exception as error:  # noqa: BLE001 - each watcher raises it
            self.error = error
            self.settled.set()
            for watcher in self.watchers:
                watcher.end(error)

    async def _copy(self) -> str:
        """Lists the allocations, applies what has changed meanwhile, and returns the position after that."""
        position = (await self._daemon.changes())["last"]
        status = await self._daemon.status()
        self._node = {"node": status["name"], "node_incarnation": status["incarnation"]}
        # This route reads page by page, so the daemon answers other clients meanwhile.
        listed = await self._daemon.document(operations.allocations(node=status["name"]).request())
        if listed["unanswered"]:
            raise RefusedError(Reason.NOT_READY, listed["unanswered"][0]["why"])
        for allocation in listed["allocations"]:
            self._apply(allocation["network"], allocation["key"], allocation)
        return await self._follow(position, 0.0)

    async def _follow(self, position: str, wait_s: float) -> str:
        """Applies all changes after a position, and returns the next one."""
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
            new = self.allocations[network, key] = {**allocation, **self._node, **_VOLATILE}
        for watcher in self.watchers:
            watcher.tell(old, new)


class Watchers:
    """All watches of one process. While there is none, it keeps no copy and asks the daemon nothing."""

    def __init__(self, daemon: InternalClient, behind_max: int = BEHIND_MAX) -> None:
        self._daemon = daemon
        self._behind_max = behind_max
        self._mirror: _Mirror | None = None

    async def watch(self, selection: Selection) -> AsyncGenerator[Event, None]:
        """
        Yields the present allocations, `SYNCED`, and then all changes.

        Raises:
            RefusedError: a change cannot be delivered, because the daemon has stopped or the client is slow.
        """
        if self._mirror is None or not self._mirror.users or self._mirror.error is not None:
            self._mirror = _Mirror(self._daemon)
        mirror, watcher = self._mirror, _Watcher(selection, self._behind_max)
        mirror.users += 1
        try:
            await mirror.settled.wait()
            if mirror.error is not None:
                raise mirror.error
            # No await between these two lines, so every change is in exactly one of them.
            present = deque(filter(selection.of, mirror.allocations.values()))
            mirror.watchers.add(watcher)
            while present:
                yield "PRESENT", present.popleft()
            yield "SYNCED", None
            while True:
                yield await watcher.next()
        finally:
            mirror.watchers.discard(watcher)
            mirror.users -= 1
            if not mirror.users:
                mirror.task.cancel()
                mirror.allocations.clear()
