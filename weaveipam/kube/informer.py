"""A cache of the objects of one kind, kept current by one watch, and the way to change them."""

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
"""Namespace and name of an object. Objects of the whole cluster have an empty namespace."""


def key_of(item: Object) -> Key:
    """Namespace and name of an object."""
    return item["metadata"].get("namespace", ""), item["metadata"]["name"]


def without_managers(item: Object) -> Object:
    """An object without the list of programs that changed its fields, which is often larger than the rest."""
    return {**item, "metadata": {**item["metadata"], "managedFields": None}}


class Source(NamedTuple):
    """The objects that an informer has."""

    kind: Kind
    keep: Keep = without_managers
    """Removes parts of each object to save memory. It must keep namespace, name and `resourceVersion`."""
    namespace: str | None = None
    """None: all namespaces."""
    labels: str = ""
    fields: str = ""
    may_lag: bool = False
    """As for `follow`. Not for controllers: a new leader must see all that the last one has written."""


class Informer:
    """
    Follows the objects of a source. The cost of one change does not depend on their number.

    A change that is written through the informer is in the cache at once, so the writer never sees an older
    state again. Subscribers hear of it only if the watch is quicker than the answer. So write through an
    informer only if no other controller subscribes to it.
    """

    def __init__(
        self, client: Client, source: Source, failed: Callable[[ApiError | ConfigError], None]
    ) -> None:
        """`failed` gets each failure of the watch, which then starts again."""
        self.source = source
        self.objects: dict[Key, Object] = {}
        """All objects, as they were last seen or written."""
        self.synced = asyncio.Event()
        """Set when `objects` is complete for the first time."""
        self.answered = asyncio.Event()
        """Set with `synced`, or when the API server says that the right to list the objects is missing."""
        self._client = client
        self._failed = failed
        self._subscribers: list[tuple[Callable[[Key], None], Callable[[Object], None]]] = []
        self._version = 0
        """Of the last change that was seen."""

    @contextmanager
    def subscribed(
        self, changed: Callable[[Key], None], deleted: Callable[[Object], None] = lambda _: None
    ) -> Iterator[None]:
        """
        Calls functions while the context is open.

        Args:
            changed: Gets the key of each present object, and then of each new, changed or deleted one.
            deleted: Gets the last state of an object before `changed`, if the watch has seen its deletion.
        """
        self._subscribers.append((changed, deleted))
        try:
            for key in self.objects:
                changed(key)
            yield
        finally:
            self._subscribers.remove((changed, deleted))

    async def run(self) -> None:
        """Works until cancelled."""
        kind, keep, namespace, labels, fields, may_lag = self.source
        follow_kind = partial(follow, self._client, kind, namespace, labels=labels, fields=fields)
        async for changes in follow_kind(keep=keep, failed=self._fail, may_lag=may_lag):
            self.take(changes)

    def _fail(self, error: ApiError | ConfigError) -> None:
        if isinstance(error, ForbiddenError):
            self.answered.set()
        self._failed(error)

    def take(self, changes: Changes) -> None:
        """Applies changes of the watch, except those that are older than what was written."""
        for item in changes.deleted:
            self._drop(key_of(item), _version(item), item)
        if changes.version:
            is_restored = int(changes.version) < self._version  # the API server got an older backup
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
            if key not in self.objects or _version(item) > _version(self.objects[key]):
                self.objects[key] = item
                changed.append(key)
        for key in changed:
            for notify, _ in self._subscribers:
                notify(key)
        self.synced.set()
        self.answered.set()

    def _drop(self, key: Key, version: int, last: Object | None = None) -> None:
        """Drops an object that did not exist at this version, unless it was created since."""
        self._version = max(self._version, version)
        if key not in self.objects or _version(self.objects[key]) <= version:
            self.objects.pop(key, None)
            for changed, deleted in self._subscribers:
                if last is not None:
                    deleted(last)
                changed(key)

    async def create(self, new: Object, namespace: str | None = None) -> Object:
        """Creates an object, and returns it as stored. Raises `ExistsError` if the name exists."""
        return self.wrote(await self._client.create(self.source.kind, new, namespace))

    async def patch(self, item: Object, change: Object, part: str = "") -> Object:
        """
        Applies a merge patch to an object, or to its part `status`, and returns the object.

        Raises:
            ConflictError: the object was changed meanwhile.
        """
        return self.wrote(await patch_unchanged(self._client, self.source.kind, item, change, part))

    async def write_status(self, item: Object, status: Mapping[str, Any]) -> Object:
        """Makes this the status of an object, if it is different. Returns and raises as `patch`."""
        change = difference(item.get("status") or {}, status)
        return await self.patch(item, {"status": change}, "status") if change else item

    async def write_spec(self, item: Object, spec: Mapping[str, Any]) -> Object:
        """As `write_status`, for the spec."""
        change = difference(item.get("spec") or {}, spec)
        return await self.patch(item, {"spec": change}) if change else item

    async def write_metadata(self, item: Object, metadata: Mapping[str, Any]) -> Object:
        """As `write_status`, for some fields of the metadata. The others stay."""
        change = difference(item["metadata"], {**item["metadata"], **metadata})
        return await self.patch(item, {"metadata": change}) if change else item

    async def write_finalizer(self, item: Object, name: str, *, is_there: bool) -> Object:
        """As `write_status`, for a finalizer, which delays the deletion of the object."""
        present: Sequence[str] = item["metadata"].get("finalizers") or ()
        if (name in present) is is_there:
            return item
        wanted = [*present, name] if is_there else [other for other in present if other != name]
        return await self.patch(item, {"metadata": {"finalizers": wanted}})

    def wrote(self, item: Object) -> Object:
        """Stores an object that the API server has just returned, unless a later state is known."""
        known = self.objects.get(key_of(item))
        # An object that is unknown and older than the last change is deleted already.
        if _version(item) > (_version(known) if known else self._version):
            self.objects[key_of(item)] = self.source.keep(item)
        return item


def _version(item: Object) -> int:
    """API servers count the versions of one kind up."""
    return int(item["metadata"]["resourceVersion"])
