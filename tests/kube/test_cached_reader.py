"""Periodic reads through a cache, with a real API server and its RBAC."""

from __future__ import annotations

from contextlib import aclosing
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.installation import install_controller
from simulations.testbeds.waiting import async_wait_until
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.cached_reader import CachedReader
from weaveipam.kube.client import CONFIG_MAPS, Client, ForbiddenError, NotFoundError
from weaveipam.system.clock import Clock

pytestmark = pytest.mark.slow
MANIFESTS = Path(__file__).parents[2] / "deploy" / "kubernetes"
NAMESPACE = "kube-system"


class CountingClient(Client):
    """A client that counts its requests."""

    request_count = 0

    async def request(self, *arguments: Any, **more: Any) -> aiohttp.ClientResponse:
        self.request_count += 1
        return await super().request(*arguments, **more)


async def test_reads_cost_requests_only_after_changes(api_server: ApiServer, tmp_path: Path) -> None:
    """A read is free while a watch shows no change. It never bypasses RBAC, and works without the watch."""

    async def read(name: str) -> object:
        try:
            return (await reader.get(CONFIG_MAPS, name, NAMESPACE)).get("data")
        except (ForbiddenError, NotFoundError) as error:
            return type(error)

    async def settles_at(name: str, result: object, request_count: int) -> None:
        async def read_and_count() -> tuple[object, int]:
            before = own.request_count
            return await read(name), own.request_count - before

        await async_wait_until(read_and_count, accept=lambda found: found == (result, request_count))

    async with Client(from_kubeconfig([api_server.kubeconfig])) as admin:
        kubeconfig = tmp_path / "kubeconfig"
        kubeconfig.write_text(await install_controller(admin, MANIFESTS, api_server.kubeconfig.read_text()))
        async with (
            CountingClient(from_kubeconfig([kubeconfig])) as own,
            aclosing(CachedReader(own, Clock())) as reader,
        ):
            # The controller may watch only the first of these.
            for name, request_count in (("weaveipam-nodes", 0), ("weaveipam-pools", 1)):
                await admin.ensure(CONFIG_MAPS, name, NAMESPACE, {})
                for value in "ab":
                    await admin.patch(CONFIG_MAPS, name, {"data": {"key": value}}, NAMESPACE)
                    await settles_at(name, {"key": value}, request_count)
                await admin.delete(CONFIG_MAPS, name, NAMESPACE)
                await settles_at(name, NotFoundError, request_count)
            assert 1 == own.denied_count

            await settles_at("weaveipam-services", NotFoundError, 0)
            await admin.ensure(CONFIG_MAPS, "weaveipam-services", NAMESPACE, {})
            await settles_at("weaveipam-services", ForbiddenError, 1)
