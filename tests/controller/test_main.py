"""All controllers of a leader together, with a real daemon and a real API server."""

from __future__ import annotations

import asyncio
import os
import re
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import NAMESPACE, apply, claims_definition, define, install_controller
from simulations.testbeds.waiting import async_wait_until
from support.manager import ManagerRun, managing
from support.network_plans import instance
from weaveipam.controller import leader
from weaveipam.controller.network_instances.objects import INSTANCES
from weaveipam.controller.nodes import controller as nodes
from weaveipam.controller.pool_cache import LONG_POLL_S
from weaveipam.controller.settings import Settings
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NODES, Client
from weaveipam.kube.objects import condition_of

pytestmark = pytest.mark.slow

DEPLOY = Path(__file__).parents[2] / "deploy"
IDLE_S = 240


@asynccontextmanager
async def recording(daemon: Daemon) -> AsyncIterator[tuple[Path, list[str]]]:
    """A socket that leads to a daemon, and the paths of the requests that have passed it."""
    socket, requests = daemon.socket.with_name("recorded.sock"), list[str]()

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                requests.extend(re.findall(r"^[A-Z]+ (/[^ ?]*)\S* HTTP/1.1", data.decode("latin-1")))
                writer.write(data)

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            answers, asked = await asyncio.open_unix_connection(daemon.socket)
            await asyncio.gather(copy(reader, asked), copy(answers, writer))

    async with await asyncio.start_unix_server(forward, socket):
        yield socket, requests


@pytest.fixture
async def clients(api_server: ApiServer, tmp_path: Path) -> AsyncIterator[tuple[Client, Client]]:
    """Administrator and controller clients, in a cluster with one Node and all optional manifests."""
    async with AsyncExitStack() as stack:
        admin = await stack.enter_async_context(Client(from_kubeconfig([api_server.kubeconfig])))
        own = tmp_path / "kubeconfig"
        own.write_text(
            await install_controller(admin, DEPLOY / "kubernetes", api_server.kubeconfig.read_text())
        )
        await apply(admin, *DEPLOY.glob("claims/*.yaml"), DEPLOY / "nephio" / "network-instances.yaml")
        await apply(
            admin, *(DEPLOY / "services" / f"{name}.yaml" for name in ("definitions", "controller-rights"))
        )
        await define(admin, claims_definition(), *definitions("v1beta2", "v1beta1"))
        await admin.create(NODES, {"metadata": {"name": "n1"}})
        yield admin, await stack.enter_async_context(Client(from_kubeconfig([own])))
        await admin.delete(NODES, "n1")


async def wait(run: ManagerRun, seconds: int) -> None:
    """Lets time pass second by second, so that no periodic work is skipped."""
    for _ in range(seconds):
        run.clock.advance(1)
        await asyncio.sleep(0.005)
        await async_wait_until(run.is_idle)


async def test_an_idle_controller_sends_few_requests(clients: tuple[Client, Client], daemon: Daemon) -> None:
    """An idle controller sends its daemon under 40 requests a minute, even with all CRDs installed."""
    admin, own = clients
    await admin.create(INSTANCES, instance("vpc", "10.0.0.0/8"), "default")

    async def is_served() -> object:
        return condition_of(await admin.get(INSTANCES, "vpc", "default"), "Ready")

    async with recording(daemon) as (socket, requests):
        settings = Settings(access=own.access, socket=str(socket), namespace=NAMESPACE)
        async with managing(own, partial(leader.register, settings=settings), socket) as run:
            await async_wait_until(
                lambda: {"plans", "claims", "machines", "services"} <= run.manager.controllers.keys()
            )
            await run.hasten(is_served)
            await run.settle()
            await wait(run, 30)
            requests.clear()
            await wait(run, IDLE_S)
            waiting = IDLE_S / LONG_POLL_S  # the daemon ends these by its own clock

            assert (len(requests) + waiting) * 60 / IDLE_S < 40, requests


async def test_a_steady_cluster_is_checked_at_once_after_news(
    clients: tuple[Client, Client], daemon: Daemon
) -> None:
    """A terminating elector is replaced within a second, and a leader without a daemon resigns in time."""
    admin, own = clients
    async with recording(daemon) as (socket, requests), managing(own, nodes.register, socket) as run:
        await run.settle()
        await wait(run, 10)
        taint = {"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"}
        await admin.patch(NODES, "n1", {"spec": {"taints": [taint]}})
        await run.advance(nodes.FAST_CHECK_S)
        assert "/v1/electors/replace" in requests

        await admin.patch(NODES, "n1", {"spec": {"taints": None}})
        await run.settle()
        await wait(run, 10)
        with run.clock.stopped():
            daemon.kill()
            await async_wait_until(lambda: run.reports)
            await wait(run, int(nodes.RESIGN_S - nodes.CHECK_S) - 2)
            assert not run.task.done()
            await wait(run, 3 * int(nodes.CHECK_S))
            await async_wait_until(run.task.done)


async def test_a_leader_resigns_when_its_daemon_hangs(clients: tuple[Client, Client], daemon: Daemon) -> None:
    """A leader resigns when a request to its daemon hangs, without needing another request to fail."""
    assert daemon.pid is not None
    os.kill(daemon.pid, signal.SIGSTOP)
    async with recording(daemon) as (socket, requests), managing(clients[1], nodes.register, socket) as run:
        await async_wait_until(lambda: "/v1/changes/pools" in requests)
        with run.clock.stopped():
            run.clock.advance(nodes.RESIGN_S)
            daemon.kill()

            await async_wait_until(run.task.done)
