"""
A reflector, as in client-go: it copies the objects of one resource type into the caller's own store.

Unlike an `Informer`, it keeps no objects, and lists them in small pages. So the store alone decides how much
memory they need, however many and however large they are.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Iterable
from contextlib import aclosing, suppress
from typing import Protocol

from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, GoneError, Object
from weaveipam.kube.informer import Key, key_of
from weaveipam.kube.watch import INITIAL_BACKOFF_S, MAX_BACKOFF_S, STEADY_S, Watch
from weaveipam.system.clock import Backoff


class Store(Protocol):
    """The target of a reflector."""

    def keys(self) -> Iterable[Key]:
        """Returns the keys of the stored objects, of which a list deletes those that it lacks."""

    def put(self, key: Key, item: Object | None) -> None:
        """Stores an object, or deletes it if `item` is None."""


class Reflector:
    """
    Keeps a store up to date while `run` runs.

    Args:
        watch: Specifies the objects. It must have no label selector.
        store: Receives them.
        changed: Called after the store or an attribute of the reflector has changed.
    """

    def __init__(self, watch: Watch, store: Store, changed: Callable[[], None]) -> None:
        self.watch = watch
        self._store = store
        self._changed = changed
        self._hurried = asyncio.Event()
        self._must_list = True
        self.has_listed = False
        """Whether the store has had all objects at some time."""
        self.stale_since: float | None = time.monotonic()
        """Since when the store may have missed changes, or None while the watch is running."""
        self.failed_at = -math.inf
        self.error: ApiError | ConfigError | None = None
        """The last error, unless the watch has been restarted since."""

    def list_again(self) -> None:
        """Makes a watch that is waiting for its next attempt start immediately, with a new list."""
        self._hurried.set()

    async def run(self) -> None:
        """Lists and watches until cancelled, and retries after errors."""
        backoff, self._must_list = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S), True
        while True:
            began_at = time.monotonic()
            stale_since = self.stale_since = self.stale_since or began_at
            try:
                await self._list_and_watch()
            except GoneError:
                self._must_list = True
            except (ApiError, ConfigError) as error:
                self.error, self.failed_at = error, time.monotonic()
            # A watch that ends immediately, as a denied one does, has not brought the store up to date.
            if self.stale_since is None and time.monotonic() - began_at >= STEADY_S:
                stale_since = time.monotonic()
                backoff.reset()
            self.stale_since = stale_since
            self._changed()
            with suppress(TimeoutError):
                async with asyncio.timeout(backoff.next_s()):
                    await self._hurried.wait()
                    self._must_list = True
            self._hurried.clear()

    async def _list_and_watch(self) -> None:
        if not self._must_list and self.watch.is_interrupted:
            self._must_list = not await self.watch.can_resume() or self._hurried.is_set()
        if self._must_list:
            await self._list()
        self._must_list, self.has_listed, self.stale_since, self.error = False, True, None, None
        self._hurried.clear()
        self._changed()
        async with aclosing(self.watch.events()) as events:
            async for item, is_deleted in events:
                self._store.put(key_of(item), None if is_deleted else item)
                self._changed()

    async def _list(self) -> None:
        watch, missing = self.watch, set(self._store.keys())
        async for page in watch.client.small_pages(watch.kind, watch.namespace, fields=watch.fields):
            for item in page.items:
                missing.discard(key := key_of(item))
                self._store.put(key, item)
            watch.version = page.version
            self._changed()
        for key in missing:
            self._store.put(key, None)
