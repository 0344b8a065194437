"""The reflector with a real API server."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from simulations.testbeds.waiting import async_wait_until
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, SMALL_PAGE_BYTES, Client, Object
from weaveipam.kube.informer import Key
from weaveipam.kube.reflector import Reflector
from weaveipam.kube.watch import Watch
from weaveipam.system.tasks import in_background

pytestmark = pytest.mark.slow


class Names:
    """A store that has only the names of its objects."""

    def __init__(self, *keys: Key) -> None:
        self.present = set(keys)

    def keys(self) -> set[Key]:
        return self.present

    def put(self, key: Key, item: Object | None) -> None:
        self.present = self.present | {key} if item else self.present - {key}


async def test_large_objects_come_in_small_pages(any_kubeconfig: Path) -> None:
    """The pages have all objects once, and none exceeds the limit."""
    names = [f"map-{number:02}" for number in range(10)]
    async with Client(from_kubeconfig([any_kubeconfig])) as client:
        for name in names:
            await client.create(
                CONFIG_MAPS, {"metadata": {"name": name}, "data": {"a": "x" * 300_000}}, "default"
            )
        pages = [page.items async for page in client.small_pages(CONFIG_MAPS, "default")]
    assert names == [item["metadata"]["name"] for page in pages for item in page]
    assert max(len(json.dumps(page)) for page in pages) < SMALL_PAGE_BYTES


async def test_the_store_follows_the_server(any_kubeconfig: Path) -> None:
    """The first list deletes what the server lacks, and the watch delivers later changes."""
    namespace = "kube-node-lease"
    store = Names((namespace, "stale"))
    async with Client(from_kubeconfig([any_kubeconfig])) as client:
        await client.create(CONFIG_MAPS, {"metadata": {"name": "old"}}, namespace)
        reflector = Reflector(Watch(client, CONFIG_MAPS, namespace), store, lambda: None)
        async with in_background(reflector.run()):
            await async_wait_until(lambda: reflector.has_listed)
            assert ({(namespace, "old")}, None) == (store.present, reflector.stale_since)
            await client.create(CONFIG_MAPS, {"metadata": {"name": "new"}}, namespace)
            await client.delete(CONFIG_MAPS, "old", namespace)
            await async_wait_until(lambda: store.present == {(namespace, "new")})
