"""Which EndpointSlices the daemon lists, and what it keeps of them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from weaveipam.daemon.kubernetes.services.endpoints import (
    RECENT_MAX,
    EndpointCache,
    reduce_slice,
)
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.kube.client import Object
from weaveipam.kube.discovery import SERVICE_NAME
from weaveipam.kube.objects import VALUES_MAX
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
    return int(sum(reduce_slice({**item, "ports": [{"port": port}]})["ready"].values()))


def test_the_checksum_follows_the_rules_of_kube_proxy() -> None:
    """The checksum depends on the ready addresses and the ports, but not on their order or their slices."""
    assert checksum(1, 2) == checksum(2, 1) == checksum(1) + checksum(2) + checksum(3, is_ready=False)
    assert checksum(1, 2) not in {checksum(1, 3), checksum(1), checksum(1, 2, port=81)}


def slice_of(name: str) -> Object:
    """The reduced slice of a Service whose endpoint is on the node with the same name."""
    metadata = {"name": name, "namespace": "a", "uid": name, "resourceVersion": "1"}
    endpoints = [{"addresses": ["10.32.0.1"], "nodeName": name}]
    return reduce_slice({"metadata": {**metadata, "labels": {SERVICE_NAME: name}}, "endpoints": endpoints})


async def test_a_new_service_lists_few_slices() -> None:
    """Services that arrive one by one cause short lists, keep their endpoints, and are each in one watch."""
    names = [f"web-{number}" for number in range(VALUES_MAX + 3 * RECENT_MAX)]
    sizes, watches, changed = [], [], asyncio.Event()

    async def watch(selector: str, _version: str, note: Callable[[Changes], None]) -> None:
        selected = selector.partition("(")[2].rstrip(")").split(",")
        sizes.append(len(selected))
        watches.append(selected)
        note(Changes([*map(slice_of, selected)], version=str(len(sizes))))
        try:
            await asyncio.Event().wait()
        finally:
            watches.remove(selected)

    cache = EndpointCache(watch, lambda _: changed.set(), pause_s=0)
    async with in_background(cache.follow()):
        for count, name in enumerate(names):
            cache.update_wanted([f"a/{name}"], ())
            while not cache.is_listed(f"a/{name}"):
                changed.clear()
                await changed.wait()
                for older in names[:count][-2 * RECENT_MAX :]:
                    service = cache.attach(AnnouncedService(f"a/{older}", (), is_local=False, endpoints=()))
                    assert [older] == (service and service.endpoints)

        assert sorted(names) == sorted(name for selected in watches for name in selected)
        assert len(watches) == 3
    assert sum(sizes) / len(names) < 1.2 * RECENT_MAX
