"""
Watches the EndpointSlices of the announced Services, selected by the names of those Services.

The API server filters out the endpoint changes of other Services, which are the majority in most clusters.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Collection, Coroutine, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2b
from typing import TypeAlias

from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.rollouts import OVERLAP_S, Rollouts
from weaveipam.kube.client import ANY_VERSION, Client, Object
from weaveipam.kube.discovery import SERVICE_NAME, SLICES, node_of
from weaveipam.kube.objects import VALUES_MAX, only_identity, selector_for, selectors_for
from weaveipam.kube.watch import Changes

RECENT_MAX = 10
"""
The maximum number of names in the watch that new Services join first.

Adding a name to a watch lists all its EndpointSlices again, so the large watches take names only in groups.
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
    slices: dict[str, dict[str, Object]] = field(default_factory=dict)
    """The EndpointSlices by Service and then UID."""
    services: dict[str, str] = field(default_factory=dict)
    """The Service of each EndpointSlice, by UID."""
    version: str = ANY_VERSION
    task: asyncio.Task[None] | None = None


class EndpointCache:
    """
    Keeps the endpoints of some Services up to date while `follow` runs.

    Args:
        watch: Runs one watch of EndpointSlices.
        changed: Called with the Services, as `NAMESPACE/NAME`, for which `attach` may have a new result.
        pause_s: Minimum seconds between two replacements of a watch.
        overlap_s: Seconds for which a terminating pod keeps its BGP route beside a new one.
    """

    def __init__(
        self,
        watch: Watch,
        changed: Callable[[Iterable[str]], None],
        pause_s: float = PAUSE_S,
        overlap_s: float = OVERLAP_S,
    ) -> None:
        self._pause_s = pause_s
        self._watch = watch
        self._changed = changed
        self._wanted: dict[str, set[str]] = {}
        """The Services to watch, by their names without a namespace."""
        self._batches: list[_Batch] = []
        self._recent = _Batch()
        """The batch of the newest Services. It is not in `_batches`."""
        self._listed: dict[str, _Batch] = {}
        """The batch that has most recently listed each name."""
        self._due = asyncio.Event()
        self._initial: Collection[str] | None = None
        """The initial Service names whose endpoints have not been listed yet. None until `follow` has run."""
        self._rollouts = Rollouts(overlap_s)

    @property
    def is_complete(self) -> bool:
        """Whether the endpoints of the initial Services have been listed."""
        return self._initial is not None and not self._initial

    def update_wanted(self, added: Iterable[str], removed: Iterable[str]) -> None:
        """Schedules the watches for new Services, and their end for others. Both are `NAMESPACE/NAME`."""
        for name in added:
            if _short_name(name) not in self._wanted:
                self._due.set()
            self._wanted.setdefault(_short_name(name), set()).add(name)
        for name in removed:
            self._rollouts.forget(name)
            if namesakes := self._wanted.get(_short_name(name)):
                namesakes.discard(name)
                if not namesakes:
                    del self._wanted[_short_name(name)]
                    self._due.set()

    def is_listed(self, service: str) -> bool:
        """Returns whether the endpoints of a Service, `NAMESPACE/NAME`, are known."""
        return _short_name(service) in self._listed

    def attach(self, service: AnnouncedService) -> AnnouncedService | None:
        """Returns a Service with its endpoints, or None until they are listed, so it delays no other."""
        batch = self._listed.get(_short_name(service.name))
        if batch is None:
            return None
        parts, loop = batch.slices.get(service.name, {}).values(), asyncio.get_running_loop()
        ready, serving = _nodes(parts, "ready"), _nodes(parts, "serving")
        service, until = self._rollouts.extend(_with_endpoints(service, parts), ready, serving, loop.time())
        if until < math.inf:
            loop.call_at(until, self._changed, [service.name])
        return service

    async def follow(self) -> None:
        """Keeps the watches up to date until cancelled. Start it after the Services are listed."""
        self._due.set()
        async with asyncio.TaskGroup() as group:
            while await self._due.wait():
                self._due.clear()
                wanted = frozenset(self._wanted)
                if self._initial is None:
                    self._initial = wanted
                self._drop_unused(wanted)
                if missing := wanted.difference(self._listed):
                    await self._add(group, missing, wanted)
                    await asyncio.sleep(self._pause_s)

    def _drop_unused(self, wanted: frozenset[str]) -> None:
        """
        Cancels the watches that cover no wanted Service.

        An unused name in another watch stays in its selector, because removing it would cost a new list.
        """
        for batch in (*self._batches, self._recent):
            if batch.names.isdisjoint(wanted):
                self._close(batch)
        self._batches = [batch for batch in self._batches if batch.names]

    async def _add(self, group: asyncio.TaskGroup, missing: frozenset[str], wanted: frozenset[str]) -> None:
        """Adds the `missing` names to the recent batch or, if it overflows, moves all to the others."""
        recent = missing | (self._recent.names & wanted)
        if len(recent) <= RECENT_MAX:
            await self._replace_watch(group, self._recent, recent)
            return
        rest = sorted(recent - missing) + sorted(missing)
        while rest:
            batch = next((batch for batch in self._batches if len(batch.names & wanted) < VALUES_MAX), None)
            if batch is None:
                self._batches.append(batch := _Batch())
            current_names = batch.names & wanted
            room = VALUES_MAX - len(current_names)
            await self._replace_watch(group, batch, current_names.union(rest[:room]))
            rest = rest[room:]
        self._close(self._recent)

    async def _replace_watch(self, group: asyncio.TaskGroup, batch: _Batch, names: frozenset[str]) -> None:
        """Makes a batch watch `names`, and waits for their list. Until then, the old slices stay in use."""
        for replaced in (batch, self._recent):
            if replaced.task is not None:
                replaced.task.cancel()
        # The list must not be older than anything that is already known about these names.
        version, listed = max(batch.version, self._recent.version, key=int), asyncio.Event()
        note = partial(self._apply_changes, batch, names, listed)
        batch.task = group.create_task(self._watch(selector_for(SERVICE_NAME, names), version, note))
        await listed.wait()

    def _apply_changes(
        self, batch: _Batch, names: frozenset[str], listed: asyncio.Event, changes: Changes
    ) -> None:
        if changes.version:
            self._reset(batch, names)
        for part in (*changes.deleted, *changes.items):
            self._remove_slice(batch, part["metadata"]["uid"])
        for part in changes.items:
            uid, service = part["metadata"]["uid"], part["service"]
            batch.slices.setdefault(service, {})[uid], batch.services[uid] = part, service
            self._changed([service])
        batch.version = (
            changes.version or (changes.items or changes.deleted)[0]["metadata"]["resourceVersion"]
        )
        if self._initial:
            self._initial = set(self._initial) - names
        listed.set()

    def _close(self, batch: _Batch) -> None:
        if batch.task is not None:
            batch.task.cancel()
        self._reset(batch, frozenset())
        batch.version = ANY_VERSION

    def _reset(self, batch: _Batch, names: frozenset[str]) -> None:
        """Empties a batch, and makes it responsible for `names`."""
        dropped = {name for name in batch.names - names if self._listed.get(name) is batch}
        for name in dropped:
            del self._listed[name]
        self._listed.update(dict.fromkeys(names, batch))
        batch.names, batch.slices, batch.services = names, {}, {}
        self._changed(service for name in names | dropped for service in self._wanted.get(name, ()))

    def _remove_slice(self, batch: _Batch, uid: str) -> None:
        service = batch.services.pop(uid, None)
        if service is None:
            return
        del batch.slices[service][uid]
        if not batch.slices[service]:
            del batch.slices[service]
        self._changed([service])


async def list_endpoints(client: Client, services: Sequence[AnnouncedService]) -> list[AnnouncedService]:
    """Returns the Services with their current endpoints, without watching them. Raises ApiError."""
    slices: dict[str, list[Object]] = {}
    for labels in selectors_for(SERVICE_NAME, (_short_name(service.name) for service in services)):
        for part in (await client.listing(SLICES[0], labels=labels, keep=reduce_slice)).items:
            slices.setdefault(part["service"], []).append(part)
    return [_with_endpoints(service, slices.get(service.name, ())) for service in services]


def _with_endpoints(service: AnnouncedService, parts: Collection[Object]) -> AnnouncedService:
    if not parts:
        return service
    # Like kube-proxy, use terminating pods only if there are no others.
    state = "ready" if any(part["ready"] for part in parts) else "serving"
    return service._replace(
        endpoints=sorted(_nodes(parts, state)), backends=sum(sum(part[state].values()) for part in parts)
    )


def _nodes(parts: Iterable[Object], state: str) -> set[str]:
    return {node for part in parts for node in part[state]}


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
