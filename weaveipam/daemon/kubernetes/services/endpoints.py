"""
Watches the EndpointSlices of the announced Services, selected by the names of those Services.

The API server filters out the endpoint changes of other Services, which are the majority in most clusters.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import TypeAlias

from weaveipam.daemon.kubernetes.services.election import AnnouncedService
from weaveipam.kube.client import ANY_VERSION, Object
from weaveipam.kube.discovery import node_of
from weaveipam.kube.objects import only_identity
from weaveipam.kube.watch import Changes

SERVICE_NAME = "kubernetes.io/service-name"
"""The label that links an EndpointSlice to its Service, also for kube-proxy."""
NAMES_MAX = 100
"""
The maximum number of Service names in one watch.

This keeps the URL below 8 kB, and limits how many EndpointSlices are listed again when a Service is added.
"""
PAUSE_S = 1.0
"""Minimum seconds between two replacements of a watch, so that a burst of new Services shares one list."""

Watch: TypeAlias = Callable[[str, str, Callable[[Changes], None]], Coroutine[None, None, None]]
"""
A function that runs a watch of EndpointSlices.

Its arguments are a label selector, the oldest acceptable resource version, and a callback that receives the
changes, with each item reduced by `reduce_slice`.
"""


@dataclass(slots=True)
class _Batch:
    """The Service names that share one watch."""

    names: frozenset[str] = frozenset()
    """The Service names whose EndpointSlices are in `slices`."""
    slices: dict[str, Object] = field(default_factory=dict)
    version: str = ANY_VERSION
    task: asyncio.Task[None] | None = None


class EndpointCache:
    """
    Keeps the endpoints of some Services up to date while `follow` runs.

    Args:
        watch: Runs one watch of EndpointSlices.
        wanted: Returns the Services to watch, as `NAMESPACE/NAME`.
    """

    def __init__(self, watch: Watch, wanted: Callable[[], Iterable[str]]) -> None:
        self._watch = watch
        self._wanted = wanted
        self._batches: list[_Batch] = []
        self._due = asyncio.Event()
        self._initial: Collection[str] | None = None
        """The initial Service names whose endpoints have not been listed yet. None until `follow` has run."""

    def wake(self) -> None:
        """Schedules an update of the watches. Call it when the result of `wanted` may have changed."""
        self._due.set()

    def attach(self, services: Iterable[AnnouncedService]) -> list[AnnouncedService] | None:
        """
        Returns the Services with their endpoints, or None until the initial lists are complete.

        A Service that was added later is omitted until its endpoints are listed, so it delays no other.
        """
        if self._initial is None or self._initial:
            return None
        ready: dict[str, set[str]] = {}
        serving: dict[str, set[str]] = {}
        for batch in self._batches:
            for part in batch.slices.values():
                ready.setdefault(part["service"], set()).update(part["ready"])
                serving.setdefault(part["service"], set()).update(part["serving"])
        listed = self._listed_names()
        # Like kube-proxy, use terminating pods only if there are no others.
        return [
            service._replace(endpoints=sorted(ready[service.name] or serving[service.name]))
            if service.name in ready
            else service
            for service in services
            if _short_name(service.name) in listed
        ]

    async def follow(self) -> None:
        """Keeps the watches in line with `wanted` until cancelled. Start it after the Services are listed."""
        async with asyncio.TaskGroup() as group:
            while await self._due.wait():
                self._due.clear()
                wanted = frozenset(map(_short_name, self._wanted()))
                if self._initial is None:
                    self._initial = wanted
                self._drop_unused(wanted)
                if missing := sorted(wanted - self._listed_names()):
                    await self._add(group, missing, wanted)
                    await asyncio.sleep(PAUSE_S)

    def _listed_names(self) -> set[str]:
        return {name for batch in self._batches for name in batch.names}

    def _drop_unused(self, wanted: frozenset[str]) -> None:
        """
        Cancels the watches that cover no wanted Service.

        An unused name in another watch stays in its selector, because removing it would cost a new list.
        """
        for batch in self._batches:
            if batch.task is not None and not batch.names & wanted:
                batch.task.cancel()
        self._batches = [batch for batch in self._batches if batch.names & wanted]

    async def _add(self, group: asyncio.TaskGroup, missing: list[str], wanted: frozenset[str]) -> None:
        """
        Adds the `missing` names by replacing watches that have room, or by starting new ones.

        The EndpointSlices of a replaced watch stay in use until the new list has arrived.
        """
        while missing:
            batch = next((batch for batch in self._batches if len(batch.names & wanted) < NAMES_MAX), None)
            if batch is None:
                self._batches.append(batch := _Batch())
            current_names = batch.names & wanted
            room = NAMES_MAX - len(current_names)
            names, missing = current_names.union(missing[:room]), missing[room:]
            if batch.task is not None:
                batch.task.cancel()
            selector, listed = f"{SERVICE_NAME} in ({','.join(sorted(names))})", asyncio.Event()
            note = partial(self._apply_changes, batch, names, listed)
            batch.task = group.create_task(self._watch(selector, batch.version, note))
            await listed.wait()

    def _apply_changes(
        self, batch: _Batch, names: frozenset[str], listed: asyncio.Event, changes: Changes
    ) -> None:
        changes.apply_to(batch.slices)
        batch.names = names
        batch.version = (
            changes.version or (changes.items or changes.deleted)[0]["metadata"]["resourceVersion"]
        )
        if self._initial:
            self._initial = set(self._initial) - names
        listed.set()


def reduce_slice(item: Object) -> Object:
    """Reduces an EndpointSlice to its Service and the nodes of its endpoints."""
    metadata = item["metadata"]
    states = [(node_of(entry), entry.get("conditions") or {}) for entry in item.get("endpoints") or ()]
    return {
        **only_identity(item),
        "service": f"{metadata['namespace']}/{metadata['labels'].get(SERVICE_NAME)}",
        "ready": {node for node, conditions in states if conditions.get("ready") is not False},
        "serving": {node for node, conditions in states if conditions.get("serving")},
    }


def _short_name(name: str) -> str:
    return name.partition("/")[2]
