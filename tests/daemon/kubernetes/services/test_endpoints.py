"""When the daemon watches EndpointSlices, and what it keeps of them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from weaveipam.daemon.kubernetes.services.endpoints import EndpointCache, reduce_slice
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.kube.client import Object
from weaveipam.kube.discovery import SERVICE_NAME
from weaveipam.kube.watch import Changes
from weaveipam.system.tasks import in_background


def checksum(*numbers: int, port: int = 80, is_ready: bool = True) -> int:
    """The checksum of the ready endpoints in a slice whose endpoints are all on one node."""
    metadata = {"name": "a", "namespace": "b", "uid": "c", "resourceVersion": "1"}
    endpoints = [
        {"addresses": [f"10.32.0.{number}"], "nodeName": "n", "conditions": {"ready": is_ready}}
        for number in numbers
    ]
    item = {"metadata": {**metadata, "labels": {SERVICE_NAME: "a"}}, "endpoints": endpoints}
    return int(reduce_slice({**item, "ports": [{"port": port}]})["slice"].ready.checksum)


def test_the_checksum_follows_the_rules_of_kube_proxy() -> None:
    """The checksum depends on the ready addresses and the ports, but not on their order or their slices."""
    assert checksum(1, 2) == checksum(2, 1) == checksum(1) + checksum(2) + checksum(3, is_ready=False)
    assert checksum(1, 2) not in {checksum(1, 3), checksum(1), checksum(1, 2, port=81)}


def slice_of(uid: str, service: str, node: str) -> Object:
    """The reduced slice of a Service in the namespace `a`, with one endpoint."""
    metadata = {"namespace": "a", "uid": uid, "resourceVersion": "1", "labels": {SERVICE_NAME: service}}
    return reduce_slice({"metadata": metadata, "endpoints": [{"addresses": ["10.32.0.1"], "nodeName": node}]})


class Watched:
    """A cache whose watches the test supplies with changes."""

    def __init__(self) -> None:
        self.started: asyncio.Queue[Callable[[Changes], None]] = asyncio.Queue()
        self.ended = asyncio.Event()
        self.changed: list[str] = []
        self.cache = EndpointCache(self._watch, self.changed.extend)

    async def _watch(self, note: Callable[[Changes], None]) -> None:
        self.started.put_nowait(note)
        try:
            await asyncio.Event().wait()
        finally:
            self.ended.set()

    def nodes_of(self, name: str) -> list[str] | None:
        """Returns the nodes with an endpoint of a Service, or None if they are unknown."""
        service = self.cache.attach(AnnouncedService(name, (), is_local=False, endpoints=()))
        return service and [*service.endpoints]


async def test_other_services_cause_no_election() -> None:
    """Their endpoints are known as soon as they are announced, also if a slice has changed its Service."""
    watched = Watched()
    watched.cache.update_wanted(["a/web"], ())
    async with in_background(watched.cache.follow()):
        note = await watched.started.get()
        note(Changes([slice_of("1", "web", "x"), slice_of("2", "other", "y")], version="1"))
        note(Changes([slice_of("3", "other", "z")]))
        assert watched.changed == ["a/web"]

        note(Changes([slice_of("1", "other", "x")], [slice_of("2", "other", "y")]))
        watched.cache.update_wanted(["a/other"], ())
        assert (watched.nodes_of("a/web"), watched.nodes_of("a/other")) == ([], ["x", "z"])
        assert watched.changed == ["a/web"] * 2

        note(Changes([], version="2"))
        assert (watched.nodes_of("a/other"), sorted(watched.changed[2:])) == ([], ["a/other", "a/web"])


async def test_the_watch_runs_only_while_a_service_is_announced() -> None:
    """The endpoints from an earlier watch are never used."""
    watched = Watched()
    async with in_background(watched.cache.follow()):
        await asyncio.sleep(0)
        assert watched.cache.is_complete
        assert watched.started.empty()
        for node in "xy":
            watched.ended.clear()
            watched.cache.update_wanted(["a/web"], ())
            note = await watched.started.get()
            assert watched.nodes_of("a/web") is None
            note(Changes([slice_of("1", "web", node)], version="1"))
            assert watched.nodes_of("a/web") == [node]
            watched.cache.update_wanted((), ["a/web"])
            await watched.ended.wait()
