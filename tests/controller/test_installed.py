"""Parts of the controller that run while their kinds are installed, on a real API server."""

from __future__ import annotations

import asyncio

import pytest

from simulations.testbeds.apiserver import ApiServer
from support.patience import PATIENCE_S
from weaveipam.controller.installed import Found, Installed
from weaveipam.controller.log import Log
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, Kind, Object
from weaveipam.kube.objects import DEFINITIONS

APPLES, PEARS = Kind("apples", "installed.test", name="Apple"), Kind("pears", "installed.test", name="Pear")


def definition(kind: Kind, **served: bool) -> Object:
    """A CustomResourceDefinition with some versions."""
    schema = {"openAPIV3Schema": {"type": "object"}}
    versions = [
        {"name": name, "served": is_served, "storage": name == "v1", "schema": schema}
        for name, is_served in served.items()
    ]
    names = {"plural": kind.plural, "kind": kind.name}
    spec = {"group": kind.group, "scope": "Cluster", "names": names, "versions": versions}
    return {"metadata": {"name": f"{kind.plural}.{kind.group}"}, "spec": spec}


@pytest.mark.slow
async def test_a_part_follows_the_installed_versions(api_server: ApiServer) -> None:
    """It starts with the first kind that it needs, restarts with another version, and stops without it."""
    events: asyncio.Queue[dict[str, str] | None] = asyncio.Queue()

    async def part(found: Found) -> None:
        events.put_nowait({kind.plural: kind.version for kind in found.values()})
        try:
            await asyncio.Event().wait()
        finally:
            events.put_nowait(None)

    async with Client(from_kubeconfig([api_server.kubeconfig])) as client, asyncio.timeout(PATIENCE_S):
        installed = Installed(client, Log(lambda _: None), {APPLES: ("v2", "v1")}, {PEARS: ("v1",)})
        running = asyncio.ensure_future(installed.run(part, look_s=0.1))
        await client.create(DEFINITIONS, definition(PEARS, v1=True))
        assert await installed.find() == {}

        await client.create(DEFINITIONS, definition(APPLES, v1=True, v2=False))
        assert await events.get() == {"apples": "v1", "pears": "v1"}

        await client.patch(DEFINITIONS, "apples.installed.test", definition(APPLES, v1=True, v2=True))
        assert [await events.get(), await events.get()] == [None, {"apples": "v2", "pears": "v1"}]

        await client.delete(DEFINITIONS, "apples.installed.test")
        assert await events.get() is None

        async def failing(_: Found) -> None:
            raise KeyError("a mistake")

        with pytest.raises(KeyError):
            await Installed(client, Log(lambda _: None), {PEARS: ("v1",)}).run(failing)
        assert events.empty()
        running.cancel()
        await asyncio.wait([running])
        await client.delete(DEFINITIONS, "pears.installed.test")
