"""
An informer, as in client-go: a local cache of one resource type that a single watch keeps up to date.

Unlike client-go's informer, it can also write objects, and it caches the results of those writes immediately.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple, TypeAlias

from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client, ForbiddenError, Keep, Kind, Object
from weaveipam.kube.objects import difference, patch_unchanged
from weaveipam.kube.watch import Changes, follow

Key: TypeAlias = tuple[str, str]
"""The namespace and name of an object. The namespace is empty for cluster-scoped objects."""


def key_of(item: Object) -> Key:
    """Returns the namespace and name of an object."""
    return item["metadata"].get("namespace", ""), item["metadata"]["name"]


def without_managed_fields(item: Object) -> Object:
    """Returns an object without its `managedFields`, which are often larger than the rest of it."""
    return {**item, "metadata": {**item["metadata"], "managedFields": None}}


class Source(NamedTuple):
    """Specifies which objects an informer caches."""

    kind: Kind
    keep: Keep = without_managed_fields
    """Strips each object to save memory. It must keep the namespace, name and `resourceVersion`."""
    namespace: str | None = None
    """The namespace to watch, or None for all namespaces."""
    labels: str = ""
    fields: str = ""
    may_lag: bool = False
    """
    Whether lists may come from the API server's cache, and so be stale. See `follow`.

    Controllers must not set this, because a new leader has to see everything that the previous leader wrote.
    """


class Informer:
    """
    Caches the objects of a `Source`. The cost of a change does not depend on the number of objects.

    A write through the informer updates the cache immediately, so the writer never sees an older state
    afterwards. However, subscribers are notified of that write only if its watch event arrives before the
    response. Therefore, write through an informer only if no other controller subscribes to it.
    """

    def __init__(
        self, client: Client, source: Source, failed: Callable[[ApiError | ConfigError], None]
    ) -> None:
        """Creates an empty informer. `failed` is called with each error of the watch, which then restarts."""
        self.source = source
        self.objects: dict[Key, Object] = {}
        """The cached objects, as they were last seen or written."""
        self.synced = asyncio.Event()
        """Set once `objects` contains the first complete list."""
        self.answered = asyncio.Event()
        """Set together with `synced`, or earlier if the API server denies permission to list the objects."""
        self._client = client
        self._failed = failed
        self._subscribers: list[tuple[Callable[[Key], None], Callable[[Object], None]]] = []
        self._version = 0
        """The resource version of the latest change that the watch has delivered."""

    @contextmanager
    def subscribed(
        self, changed: Callable[[Key], None], deleted: Callable[[Object], None] = lambda _: None
    ) -> Iterator[None]:
        """
        Subscribes to changes for as long as the context is open.

        Args:
            changed: Called with the key of each cached object, and from then on with the key of each object
                that is created, modified or deleted.
            deleted: Called before `changed` with an object's last state, if the watch saw its deletion.
        """
        self._subscribers.append((changed, deleted))
        try:
            for key in self.objects:
                changed(key)
            yield
        finally:
            self._subscribers.remove((changed, deleted))

    async def run(self) -> None:
        """Keeps the cache up to date until the task is cancelled."""
        kind, keep, namespace, labels, fields, may_lag = self.source
        follow_kind = partial(follow, self._client, kind, namespace, labels=labels, fields=fields)
        async for changes in follow_kind(keep=keep, failed=self._on_error, may_lag=may_lag):
            self.take(changes)

    def _on_error(self, error: ApiError | ConfigError) -> None:
        if isinstance(error, ForbiddenError):
            self.answered.set()
        self._failed(error)

    def take(self, changes: Changes) -> None:
        """Applies changes from the watch and notifies subscribers, skipping changes older than the cache."""
        for item in changes.deleted:
            self._drop(key_of(item), _version(item), item)
        if changes.version:
            # A complete list has arrived, so the cached objects that it lacks have been deleted.
            is_restored = int(changes.version) < self._version  # the API server was restored from a backup
            missing = self.objects.keys() - set(map(key_of, changes.items))
            if is_restored:
                self.objects.clear()
            for key in missing:
                self._drop(key, int(changes.version))
            self._version = int(changes.version)
        changed = []
        for item in changes.items:
            key = key_of(item)
            self._version = max(self._version, _version(item))
            cached = _version(self.objects[key]) if key in self.objects else -1
            # After a restore, a list can be newer than the cached object and yet have an older version of it.
            if cached < _version(item) or _version(item) < cached <= int(changes.version or 0):
                self.objects[key] = item
                changed.append(key)
        for key in changed:
            for notify, _ in self._subscribers:
                notify(key)
        self.synced.set()
        self.answered.set()

    def _drop(self, key: Key, version: int, last: Object | None = None) -> None:
        """Removes an object that did not exist at `version`, unless the cached object is newer."""
        self._version = max(self._version, version)
        if key not in self.objects or _version(self.objects[key]) <= version:
            self.objects.pop(key, None)
            for changed, deleted in self._subscribers:
                if last is not None:
                    deleted(last)
                changed(key)

    async def create(self, new: Object, namespace: str | None = None) -> Object:
        """Creates an object and returns it as stored. Raises `ExistsError` if the name is taken."""
        return self.wrote(await self._client.create(self.source.kind, new, namespace))

    async def patch(self, item: Object, change: Object, part: str = "") -> Object:
        """
        Applies a merge patch to an object, or to the subresource `part`, and returns the updated object.

        Raises:
            ConflictError: the object has been modified since `item` was read.
        """
        return self.wrote(await patch_unchanged(self._client, self.source.kind, item, change, part))

    async def write_status(self, item: Object, status: Mapping[str, Any]) -> Object:
        """Sets an object's status unless it is unchanged. The result and errors are as for `patch`."""
        change = difference(item.get("status") or {}, status)
        return await self.patch(item, {"status": change}, "status") if change else item

    async def write_spec(self, item: Object, spec: Mapping[str, Any]) -> Object:
        """Sets an object's spec unless it is unchanged. The result and errors are as for `patch`."""
        change = difference(item.get("spec") or {}, spec)
        return await self.patch(item, {"spec": change}) if change else item

    async def write_metadata(self, item: Object, metadata: Mapping[str, Any]) -> Object:
        """Sets some metadata fields and keeps the others. The result and errors are as for `patch`."""
        change = difference(item["metadata"], {**item["metadata"], **metadata})
        return await self.patch(item, {"metadata": change}) if change else item

    async def write_finalizer(self, item: Object, name: str, *, present: bool) -> Object:
        """Adds or removes a finalizer if necessary. The result and errors are as for `patch`."""
        current: Sequence[str] = item["metadata"].get("finalizers") or ()
        if (name in current) is present:
            return item
        finalizers = [*current, name] if present else [other for other in current if other != name]
        return await self.patch(item, {"metadata": {"finalizers": finalizers}})

    def wrote(self, item: Object) -> Object:
        """Caches and returns an object from a write's response. A newer cached version is not replaced."""
        cached = self.objects.get(key_of(item))
        # If the object is not cached and is older than the latest change, it has already been deleted.
        if _version(item) > (_version(cached) if cached else self._version):
            self.objects[key_of(item)] = self.source.keep(item)
        return item


def _version(item: Object) -> int:
    """Returns the resource version as an integer. API servers only increase it within a resource type."""
    return int(item["metadata"]["resourceVersion"])
