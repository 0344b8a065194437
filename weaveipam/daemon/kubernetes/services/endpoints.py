"""
Keeps the endpoints of all Services, from one watch of EndpointSlices, while any Service is announced.

No selector can match only the slices of LoadBalancer Services, because hand-written slices lack the labels of
their Service. So the watch covers the same slices as kube-proxy's, and a new Service needs no request. Each
slice is reduced to its nodes and a checksum, and a change to another Service's slice causes no election.
"""

from __future__ import annotations

import asyncio
import math
import sys
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from hashlib import blake2b
from typing import NamedTuple, TypeAlias

from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.rollouts import OVERLAP_S, Rollouts
from weaveipam.kube.client import Client, Object
from weaveipam.kube.discovery import SERVICE_NAME, SLICES, node_of
from weaveipam.kube.objects import selectors_for
from weaveipam.kube.watch import Changes

_NOT_HEADLESS = "!service.kubernetes.io/headless"
SELECTOR = f"{SERVICE_NAME},{_NOT_HEADLESS}"
"""
The label selector of the slices that kube-proxy can use.

A LoadBalancer Service is never headless. The daemons' own Service is, and changes whenever one restarts.
"""

Watch: TypeAlias = Callable[[Callable[[Changes], None]], Coroutine[None, None, None]]
"""A function that watches the slices that match `SELECTOR`, and passes them, reduced, to its argument."""


class Endpoints(NamedTuple):
    """The endpoints of one EndpointSlice that have a certain condition."""

    nodes: tuple[str, ...]
    checksum: int
    """A sum, which depends neither on the order of the endpoints, nor on their distribution over slices."""


class Slice(NamedTuple):
    """What the election needs from an EndpointSlice."""

    service: str
    """The Service, as `NAMESPACE/NAME`."""
    ready: Endpoints
    serving: Endpoints


class EndpointCache:
    """
    Keeps the endpoints of the wanted Services up to date while `follow` runs.

    Args:
        watch: Runs the watch of EndpointSlices.
        changed: Called with the Services, as `NAMESPACE/NAME`, for which `attach` may have a new result.
        overlap_s: Seconds for which a terminating pod keeps its BGP route beside a new one.
    """

    def __init__(
        self, watch: Watch, changed: Callable[[Iterable[str]], None], overlap_s: float = OVERLAP_S
    ) -> None:
        self._watch = watch
        self._changed = changed
        self._wanted: set[str] = set()
        self._slices: dict[str, Slice] = {}
        """The EndpointSlices of all Services, by UID."""
        self._uids: dict[str, list[str]] = {}
        """The UIDs of each Service's EndpointSlices."""
        self._due = asyncio.Event()
        self.is_listed = False
        """Whether the endpoints of all Services are known."""
        self.is_complete = False
        """Whether the endpoints of the initial Services, if there were any, have been listed."""
        self._rollouts = Rollouts(overlap_s)

    def update_wanted(self, added: Iterable[str], removed: Iterable[str]) -> None:
        """Notes which Services are announced now, and which no longer are. Both are `NAMESPACE/NAME`."""
        self._wanted.update(added)
        for name in removed:
            self._rollouts.forget(name)
            self._wanted.discard(name)
        self._due.set()

    def attach(self, service: AnnouncedService) -> AnnouncedService | None:
        """Returns a Service with its endpoints, or None until they are listed."""
        if not self.is_listed:
            return None
        parts = [self._slices[uid] for uid in self._uids.get(service.name, ())]
        ready, serving = _nodes(it.ready for it in parts), _nodes(it.serving for it in parts)
        loop = asyncio.get_running_loop()
        service, until = self._rollouts.extend(_with_endpoints(service, parts), ready, serving, loop.time())
        if until < math.inf:
            loop.call_at(until, self._changed, [service.name])
        return service

    async def follow(self) -> None:
        """Runs the watch while a Service is wanted, until cancelled. Start it once Services are listed."""
        async with asyncio.TaskGroup() as group:
            while True:
                self.is_complete = self.is_complete or not self._wanted
                await self._wait_until(lambda: bool(self._wanted))
                watch = group.create_task(self._watch(self._apply_changes))
                await self._wait_until(lambda: not self._wanted)
                watch.cancel()
                self._slices, self._uids, self.is_listed = {}, {}, False

    async def _wait_until(self, holds: Callable[[], bool]) -> None:
        while not holds():
            self._due.clear()
            await self._due.wait()

    def _apply_changes(self, changes: Changes) -> None:
        changed: set[str] = set()
        if changes.version:
            self._slices, self._uids = {}, {}
            self.is_listed = self.is_complete = True
            changed.update(self._wanted)
        for item in (*changes.deleted, *changes.items):
            if old := self._slices.pop(item["metadata"]["uid"], None):
                self._uids[old.service].remove(item["metadata"]["uid"])
                if not self._uids[old.service]:
                    del self._uids[old.service]
                changed.add(old.service)
        for item in changes.items:
            uid, new = item["metadata"]["uid"], item["slice"]
            self._slices[uid] = new
            self._uids.setdefault(new.service, []).append(uid)
            changed.add(new.service)
        if affected := changed & self._wanted:
            self._changed(affected)


async def list_endpoints(client: Client, services: Sequence[AnnouncedService]) -> list[AnnouncedService]:
    """Returns the Services with their current endpoints, without watching them. Raises ApiError."""
    slices: dict[str, list[Slice]] = {}
    for names in selectors_for(SERVICE_NAME, (service.name.partition("/")[2] for service in services)):
        listing = await client.listing(SLICES[0], labels=f"{names},{_NOT_HEADLESS}", keep=reduce_slice)
        for item in listing.items:
            slices.setdefault(item["slice"].service, []).append(item["slice"])
    return [_with_endpoints(service, slices.get(service.name, ())) for service in services]


def _with_endpoints(service: AnnouncedService, parts: Collection[Slice]) -> AnnouncedService:
    if not parts:
        return service
    # Like kube-proxy, use terminating pods only if there are no others.
    usable = [part.ready for part in parts if part.ready.nodes] or [part.serving for part in parts]
    return service._replace(endpoints=sorted(_nodes(usable)), backends=sum(it.checksum for it in usable))


def _nodes(parts: Iterable[Endpoints]) -> set[str]:
    return {node for part in parts for node in part.nodes}


def reduce_slice(item: Object) -> Object:
    """Reduces an EndpointSlice to its UID, its resource version and a `Slice`."""
    metadata = item["metadata"]
    ports = str(sorted(f"{port.get('name')} {port.get('port')}" for port in item.get("ports") or ()))
    ready: dict[str, int] = {}
    serving: dict[str, int] = {}
    for entry in item.get("endpoints") or ():
        checksum = int.from_bytes(
            blake2b(f"{entry.get('addresses')}{ports}".encode(), digest_size=4).digest()
        )
        node, conditions = node_of(entry), entry.get("conditions") or {}
        if conditions.get("ready") is not False:
            ready[node] = ready.get(node, 0) + checksum
        if conditions.get("serving"):
            serving[node] = serving.get(node, 0) + checksum
    # A slice that has lost its labels arrives once more, as a deletion.
    service = f"{metadata['namespace']}/{(metadata.get('labels') or {}).get(SERVICE_NAME)}"
    packed = _pack(ready)
    return {
        "metadata": {"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]},
        "slice": Slice(service, packed, packed if serving == ready else _pack(serving)),
    }


def _pack(checksums: Mapping[str, int]) -> Endpoints:
    """Converts the checksum of each node to a form that needs only a pointer for each node."""
    return Endpoints(tuple(map(sys.intern, checksums)), sum(checksums.values()))
