"""
Calls a function for each object of one kind that has changed, until the function succeeds.

A controller of such objects is a module with this function: it compares one object with what it describes,
makes both equal, and writes the result into the status of the object. `weaveipam.kube.objects` has what
these functions share.

The cost of one change does not depend on the number of objects.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeAlias

from weaveipam.client.errors import DaemonError
from weaveipam.controller.log import Log
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client, ConflictError, Keep, Kind, Object
from weaveipam.kube.watch import Changes, follow
from weaveipam.system.clock import Backoff

FIRST_S = 0.5
LONGEST_S = 120.0
"""Seconds until a failed call is repeated: the first time, and at most."""

Key: TypeAlias = tuple[str, str]
"""Namespace and name of an object. Objects of the whole cluster have an empty namespace."""

Work: TypeAlias = Callable[[Key], Awaitable[float | None]]
"""
Handles one object, which is in `Reconciler.objects` unless it is gone.

Returns after how many seconds it wants to be called again; None: after the next change.  If it raises an
exception, it is called again after a growing wait.
"""


class RepeatError(Exception):
    """A function raises it to be called again after a growing wait. The object already shows the reason."""


def without_managers(item: Object) -> Object:
    """An object without the list of programs that changed its fields, which is often larger than the rest."""
    return {**item, "metadata": {**item["metadata"], "managedFields": None}}


class Reconciler:
    """
    Follows all objects of one kind.

    Args:
        client: Connected to the API server.
        kind: Of the objects.
        work: Is called for each object at the start, and after each change; never twice at the same time
            for the same object.
        log: Gets failures.
        at_once: How many objects are handled at the same time.
        keep: Removes parts of objects to save memory.
        deleted: Gets the last state of an object when its deletion is seen, before `work` is called. It
            is not called for objects that vanished while nobody was watching.
    """

    def __init__(
        self,
        client: Client,
        kind: Kind,
        work: Work,
        log: Log,
        *,
        at_once: int = 1,
        keep: Keep = without_managers,
        deleted: Callable[[Object], None] = lambda _: None,
    ) -> None:
        self.objects: dict[Key, Object] = {}
        """All objects, as they were last seen or written."""
        self.listed = asyncio.Event()
        """Set when `objects` is complete for the first time."""
        self.seen: Callable[[Key], None] = lambda _: None
        """Is called at once for each new or changed object, while `work` may have to wait for its turn."""
        self._client = client
        self._kind = kind
        self._call = work
        self._log = log
        self._at_once = at_once
        self._keep = keep
        self._deleted = deleted
        self._version = 0
        """Of the last change that was seen."""
        self._queue: asyncio.Queue[Key] = asyncio.Queue()
        self._due: set[Key] = set()
        """Objects whose turn must still begin."""
        self._busy: set[Key] = set()
        self._timers: dict[Key, asyncio.TimerHandle] = {}
        self._waits: dict[Key, Backoff] = {}
        """For objects whose last call failed."""

    async def run(self) -> None:
        """Works until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow())
                for _ in range(self._at_once):
                    group.create_task(self._work())
        finally:
            for timer in self._timers.values():
                timer.cancel()

    def again(self, key: Key, in_s: float = 0.0) -> None:
        """Calls the function for an object, which need not exist. Replaces the time of an earlier call."""
        if timer := self._timers.pop(key, None):
            timer.cancel()
        if in_s > 0:
            self._timers[key] = asyncio.get_running_loop().call_later(in_s, self.again, key)
        elif key not in self._due:
            self._due.add(key)
            if key not in self._busy:
                self._queue.put_nowait(key)

    def wrote(self, item: Object) -> Object:
        """
        Notes an object that this controller has just written, and returns it.

        So the function does not see an older state again, and is not called because of this change.
        """
        key = key_of(item)
        known = self.objects.get(key)
        # An object that is unknown and older than the last change is deleted already.
        if _is_newer(item, known["metadata"]["resourceVersion"] if known else str(self._version)):
            self.objects[key] = self._keep(item)
        return item

    async def _follow(self) -> None:
        async for changes in follow(self._client, self._kind, keep=self._keep, failed=self._log.api_failed):
            self._take(changes)

    def _take(self, changes: Changes) -> None:
        for item in changes.deleted:
            if self._drop(key_of(item), item["metadata"]["resourceVersion"]):
                self._deleted(item)
        if changes.version:
            self._forget_others(changes)
        for item in changes.items:
            key, version = key_of(item), item["metadata"]["resourceVersion"]
            self._version = max(self._version, int(version))
            if key not in self.objects or _is_newer(item, self.objects[key]["metadata"]["resourceVersion"]):
                self.objects[key] = item
                self.seen(key)
                self.again(key)

    def _forget_others(self, changes: Changes) -> None:
        """Drops the objects that are not in a list of all."""
        if int(changes.version) < self._version:  # the API server was restored from a backup
            for key in self.objects:
                self.again(key)  # it may be missing in the backup
            self.objects.clear()
            self._version = 0
        for key in self.objects.keys() - set(map(key_of, changes.items)):
            self._drop(key, changes.version)
        self._version = int(changes.version)
        self.listed.set()

    def _drop(self, key: Key, version: str) -> bool:
        """Drops an object that did not exist at this version, unless it was created since."""
        self._version = max(self._version, int(version))
        if key in self.objects and _is_newer(self.objects[key], version):
            return False
        self.objects.pop(key, None)
        self.again(key)
        return True

    async def _work(self) -> None:
        while True:
            key = await self._queue.get()
            self._due.discard(key)
            self._busy.add(key)
            try:
                again_s = await self._try(key)
            finally:
                self._busy.discard(key)
            if key in self._due:
                self._queue.put_nowait(key)
            elif again_s is not None and key not in self._timers:
                self.again(key, again_s)

    async def _try(self, key: Key) -> float | None:
        """Calls the function, and returns after how many seconds it must be called again, if at all."""
        try:
            again_s = await self._call(key)
        except (ConflictError, RepeatError):
            pass  # in the first case, another program has changed the object
        except (ApiError, ConfigError) as error:
            self._log.api_failed(error)
        except DaemonError as error:
            self._log.daemon_failed(error)
        except Exception as error:  # noqa: BLE001 - a mistake in the handling of one object must not stop the others
            self._log.failed(f"{self._kind.plural} {'/'.join(filter(None, key))}", error)
        else:
            self._waits.pop(key, None)
            return again_s
        return self._waits.setdefault(key, Backoff(FIRST_S, LONGEST_S)).next_s()


def key_of(item: Object) -> Key:
    """Namespace and name of an object."""
    return item["metadata"].get("namespace", ""), item["metadata"]["name"]


def _is_newer(item: Object, version: str) -> bool:
    """
    Whether an object is newer than a version of another one of the same kind.

    API servers count versions up.
    """
    return int(item["metadata"]["resourceVersion"]) > int(version)
