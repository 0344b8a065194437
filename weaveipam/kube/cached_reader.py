"""
Repeats a read from the API server only after a watch has shown that its result may have changed.

Unlike with an informer, an existing object always comes from a real `get`, so RBAC decides as it does without
the cache. The watch is optional: while it is forbidden or has failed, every read goes to the API server.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar, cast

from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client, ForbiddenError, Kind, Listing, NotFoundError, Object
from weaveipam.kube.objects import only_identity
from weaveipam.kube.watch import follow
from weaveipam.system.clock import Clock
from weaveipam.system.tasks import start_job

FORBIDDEN_S = 600.0
"""Seconds after which a forbidden watch is tried again."""

T = TypeVar("T")


class CachedReader:
    """
    A `Reader` for polling a fixed set of objects. Each distinct read keeps a watch open until `aclose`.

    Results can be as stale as those of an informer, and callers must not modify them.
    """

    def __init__(self, client: Client, clock: Clock) -> None:
        self._client = client
        self._clock = clock
        self._entries: dict[tuple[Kind, str | None, str], _Entry] = {}

    async def get(self, kind: Kind, name: str, namespace: str | None = None) -> Object:
        """Returns one object. Raises `NotFoundError` if it does not exist."""
        entry = self._watch(kind, namespace, f"metadata.name={name}")
        if entry.objects == {}:
            raise NotFoundError(f"{kind.path(namespace, name)} does not exist")
        return await entry.read(partial(self._client.get, kind, name, namespace))

    async def listing(self, kind: Kind) -> Listing:
        """Lists the objects in all namespaces."""
        return await self._watch(kind, None, "").read(partial(self._client.listing, kind))

    async def aclose(self) -> None:
        """Ends all watches."""
        tasks = [entry.task for entry in self._entries.values()]
        self._entries.clear()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _watch(self, kind: Kind, namespace: str | None, fields: str) -> _Entry:
        key = kind, namespace, fields
        if key not in self._entries or self._entries[key].expires_at <= self._clock.now():
            self._entries[key] = _Entry(self._client, self._clock, *key)
        return self._entries[key]


class _Entry:
    """The result of one read, and the watch that invalidates it."""

    def __init__(self, client: Client, clock: Clock, kind: Kind, namespace: str | None, fields: str) -> None:
        self.objects: dict[str, Object] | None = None
        """The identities of the existing objects, or None while the watch is not running."""
        self.expires_at = math.inf
        """When to replace this entry, because its watch has failed."""
        self._client = client
        self._clock = clock
        self._change_count = 0
        self._cached: tuple[object, object] = None, None
        self.task = start_job("cached read", self._follow(kind, namespace, fields))

    async def read(self, request: Callable[[], Awaitable[T]]) -> T:
        # A watch outlives its permission, so any denied request is taken as a sign that RBAC has changed.
        state = self._change_count, self._client.denied_count
        if self.objects is None or self._cached[0] != state:
            self._cached = state, await request()
        return cast("T", self._cached[1])

    async def _follow(self, kind: Kind, namespace: str | None, fields: str) -> None:
        objects: dict[str, Object] = {}
        watch = follow(self._client, kind, namespace, fields=fields, keep=only_identity, failed=_raise)
        pause_s = 0.0
        try:
            async for changes in watch:
                changes.apply_to(objects)
                self.objects = objects
                self._change_count += 1
        except ForbiddenError:
            pause_s = FORBIDDEN_S
        except (ApiError, ConfigError):
            pass  # the next read reports a lasting failure
        finally:
            self.objects, self.expires_at = None, self._clock.now() + pause_s


def _raise(error: Exception) -> None:
    raise error
