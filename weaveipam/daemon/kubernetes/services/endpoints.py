"""
Watches the EndpointSlices of the announced Services, selected by the names of those Services.

The API server filters out the endpoint changes of other Services, which are the majority in most clusters.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Coroutine, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2b
from typing import TypeAlias

from weaveipam.daemon.kubernetes.services.election import AnnouncedService
from weaveipam.kube.client import ANY_VERSION, Client, Object
from weaveipam.kube.discovery import SLICES, node_of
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
        changed: Called with the Services, as `NAMESPACE/NAME`, for which `attach` may have a new result.
    """

    def __init__(self, watch: Watch, changed: Callable[[Iterable[str]], None]) -> None:
        self._watch = watch
        self._changed = changed
        self._wanted: dict[str, set[str]] = {}
        """The Services to watch, by their names without a namespace."""
        self._batches: list[_Batch] = []
        self._listed: set[str] = set()
        """The `names` of all batches."""
        self._slices: dict[str, dict[str, Object]] = {}
        """The EndpointSlices of all batches, by Service and then UID."""
        self._due = asyncio.Event()
        self._initial: Collection[str] | None = None
        """The initial Service names whose endpoints have not been listed yet. None until `follow` has run."""

    @property
    def is_complete(self) -> bool:
        """Whether the endpoints of the initial Services have been listed."""
        return self._initial is not None and not self._initial

    def update_wanted(self, added: Iterable[str], removed: Iterable[str]) -> None:
        """Schedules the watches for new Services, and their end for others. Both are `NAMESPACE/NAME`."""
        for name in added:
            self._wanted.setdefault(_short_name(name), set()).add(name)
        for name in removed:
            namesakes = self._wanted.get(_short_name(name), set())
            namesakes.discard(name)
            if not namesakes:
                self._wanted.pop(_short_name(name), None)
        self._due.set()

    def attach(self, service: AnnouncedService) -> AnnouncedService | None:
        """Returns a Service with its endpoints, or None until they are listed, so it delays no other."""
        if _short_name(service.name) not in self._listed:
            return None
        return _with_endpoints(service, self._slices.get(service.name, {}).values())

    async def follow(self) -> None:
        """Keeps the watches up to date until cancelled. Start it after the Services are listed."""
        async with asyncio.TaskGroup() as group:
            while await self._due.wait():
                self._due.clear()
                wanted = frozenset(self._wanted)
                if self._initial is None:
                    self._initial = wanted
                self._drop_unused(wanted)
                if missing := sorted(wanted - self._listed):
                    await self._add(group, missing, wanted)
                    await asyncio.sleep(PAUSE_S)

    def _drop_unused(self, wanted: frozenset[str]) -> None:
        """
        Cancels the watches that cover no wanted Service.

        An unused name in another watch stays in its selector, because removing it would cost a new list.
        """
        for batch in self._batches:
            if batch.task is not None and batch.names.isdisjoint(wanted):
                batch.task.cancel()
                self._clear(batch)
        self._batches = [batch for batch in self._batches if batch.names]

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
            selector, listed = _selector(names), asyncio.Event()
            note = partial(self._apply_changes, batch, names, listed)
            batch.task = group.create_task(self._watch(selector, batch.version, note))
            await listed.wait()

    def _apply_changes(
        self, batch: _Batch, names: frozenset[str], listed: asyncio.Event, changes: Changes
    ) -> None:
        if changes.version:
            self._clear(batch)
            self._set_names(batch, names)
        for part in (*changes.deleted, *changes.items):
            self._remove_slice(batch, part["metadata"]["uid"])
        for part in changes.items:
            uid = part["metadata"]["uid"]
            batch.slices[uid] = self._slices.setdefault(part["service"], {})[uid] = part
            self._changed([part["service"]])
        batch.version = (
            changes.version or (changes.items or changes.deleted)[0]["metadata"]["resourceVersion"]
        )
        if self._initial:
            self._initial = set(self._initial) - names
        listed.set()

    def _clear(self, batch: _Batch) -> None:
        for uid in [*batch.slices]:
            self._remove_slice(batch, uid)
        self._set_names(batch, frozenset())

    def _set_names(self, batch: _Batch, names: frozenset[str]) -> None:
        self._listed -= batch.names
        self._listed |= names
        self._changed(service for name in batch.names ^ names for service in self._wanted.get(name, ()))
        batch.names = names

    def _remove_slice(self, batch: _Batch, uid: str) -> None:
        if uid not in batch.slices:
            return
        service = batch.slices.pop(uid)["service"]
        del self._slices[service][uid]
        if not self._slices[service]:
            del self._slices[service]
        self._changed([service])


async def list_endpoints(client: Client, services: Sequence[AnnouncedService]) -> list[AnnouncedService]:
    """Returns the Services with their current endpoints, without watching them. Raises ApiError."""
    names = sorted({_short_name(service.name) for service in services})
    slices: dict[str, list[Object]] = {}
    for start in range(0, len(names), NAMES_MAX):
        labels = _selector(names[start : start + NAMES_MAX])
        for part in (await client.listing(SLICES[0], labels=labels, keep=reduce_slice)).items:
            slices.setdefault(part["service"], []).append(part)
    return [_with_endpoints(service, slices.get(service.name, ())) for service in services]


def _selector(names: Iterable[str]) -> str:
    return f"{SERVICE_NAME} in ({','.join(sorted(names))})"


def _with_endpoints(service: AnnouncedService, parts: Collection[Object]) -> AnnouncedService:
    if not parts:
        return service
    # Like kube-proxy, use terminating pods only if there are no others.
    state = "ready" if any(part["ready"] for part in parts) else "serving"
    return service._replace(
        endpoints=sorted({node for part in parts for node in part[state]}),
        backends=sum(sum(part[state].values()) for part in parts),
    )


def reduce_slice(item: Object) -> Object:
    """Reduces an EndpointSlice to its Service, and a checksum of the endpoints on each node."""
    metadata = item["metadata"]
    ports = sorted(f"{port.get('name')} {port.get('port')}" for port in item.get("ports") or ())
    ready: Counter[str] = Counter()
    serving: Counter[str] = Counter()
    for entry in item.get("endpoints") or ():
        # A sum depends neither on the order of the endpoints, nor on their distribution over slices.
        checksum = int.from_bytes(
            blake2b(f"{entry.get('addresses')}{ports}".encode(), digest_size=4).digest()
        )
        conditions = entry.get("conditions") or {}
        if conditions.get("ready") is not False:
            ready[node_of(entry)] += checksum
        if conditions.get("serving"):
            serving[node_of(entry)] += checksum
    return {
        **only_identity(item),
        "service": f"{metadata['namespace']}/{metadata['labels'].get(SERVICE_NAME)}",
        "ready": ready,
        "serving": serving,
    }


def _short_name(name: str) -> str:
    return name.partition("/")[2]
