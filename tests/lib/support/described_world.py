"""Three real nodes with all kinds of client, for the tests of `describe`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.installation import NAMESPACE
from simulations.testbeds.waiting import async_wait_until
from support.client_kinds import (
    CLIENTS,
    TENANT,
    ClientKind,
    Rig,
    running_clients,
)
from support.machine_claims import DEPLOY
from weaveipam.controller import unserved
from weaveipam.controller.leader_election import LeaderElection
from weaveipam.controller.log import Log
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.kube.client import NODES as NODE_KIND
from weaveipam.kube.client import Object
from weaveipam.kube.discovery import LEASE, SLICES
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_status import SERVICES
from weaveipam.system.clock import Clock
from weaveipam.system.tasks import in_background

NODES = ("node-1", "node-2", "node-3")
LAN = {"ranges": ["172.30.0.200-172.30.0.219"], "services": "layer2", "exclude": ["172.30.0.205"]}
WAIT_S = 90.0
METRICS_URL = "http://daemon/metrics"


@dataclass
class World:
    """Three nodes with all kinds of client. Commands go to node-2, and the clients use node-1."""

    cluster: AnnouncingCluster
    clients: dict[str, ClientKind]

    @property
    def rig(self) -> Rig:
        """The controller and the administrator."""
        return self.clients["HTTP"].rig

    async def run(self, *words: str) -> str:
        """Returns all output of a command, with single spaces between the words of a line."""
        ran = await asyncio.to_thread(forks.run, "--socket", self.cluster.daemons["node-2"].socket, *words)
        return "\n".join(" ".join(line.split()) for line in (ran.stdout + ran.stderr).splitlines())

    async def ask(self, target: str) -> Any:
        """Returns the response to a GET request."""
        return await asyncio.to_thread(self.cluster.daemons["node-2"].ask, "GET", target)

    async def metrics(self, node: str) -> str:
        """Returns the metrics of a daemon."""
        connector = aiohttp.UnixConnector(str(self.cluster.daemons[node].socket))
        async with (
            aiohttp.ClientSession(connector=connector) as session,
            session.get(METRICS_URL) as response,
        ):
            return await response.text()

    async def describe(self, *words: str, shows: str = "") -> str:
        """Returns the output of `describe`, once it contains a text."""
        run = partial(self.run, "describe", *words)
        return str(await async_wait_until(run, accept=lambda it: shows in it, pause_s=0.2, timeout_s=WAIT_S))

    async def until(self, read: Callable[[], Any]) -> Any:
        """Lets the controller work until an async function returns something, and returns that."""
        await self.rig.controller.hasten(read, pause_s=0.1, timeout_s=WAIT_S)
        return await read()

    async def add_pool(self, name: str, spec: Object) -> None:
        """Creates a WeavePool, and waits until it is ready."""

        async def is_ready() -> bool:
            return condition_of((await self.rig.objects(POOLS, None))[name], "Ready").get("status") == "True"

        await self.rig.apply(POOLS, name, spec, None)
        await self.until(is_ready)

    async def add_service(self, name: str, port: int = 80, policy: str = "Cluster", **notes: str) -> None:
        """Creates a Service without endpoints. `notes` are our annotations."""
        spec = {"type": "LoadBalancer", "ports": [{"port": port}], "selector": {"app": name}}
        annotations = {f"weaveipam.io/{key.replace('_', '-')}": text for key, text in notes.items()}
        await self.rig.apply(
            SERVICES, name, {**spec, "externalTrafficPolicy": policy}, annotations=annotations
        )

    async def address_of(self, service: str) -> str:
        """Waits for the address of a Service."""

        async def read() -> str:
            status = (await self.rig.objects(SERVICES))[service]["status"]
            return next((it["ip"] for it in status["loadBalancer"].get("ingress", ())), "")

        return str(await self.until(read))

    async def start_endpoint(self, service: str, node: str) -> None:
        """Gives a Service a ready endpoint on a node."""
        metadata = {"name": service, "labels": {"kubernetes.io/service-name": service}}
        endpoints = [{"addresses": ["10.32.0.9"], "nodeName": node}]
        new = {"metadata": metadata, "addressType": "IPv4", "endpoints": endpoints}
        await self.rig.admin.create(SLICES[0], new, TENANT)

    async def announce_elsewhere(self, address: str, *services: str) -> str:
        """Makes a node announce an address that neither owns it nor has its allocation, and returns it."""
        lookup = await self.ask(f"/v1/cluster/lookup/{address}")
        node = min(set(NODES) - {lookup["owner"], lookup["found"][0]["node"]})
        await self._cordon(set(NODES) - {node}, is_cordoned=True)
        for service in services:
            # The affinity keeps the address from moving to its home later.
            await self.rig.admin.patch(SERVICES, service, {"spec": {"sessionAffinity": "ClientIP"}}, TENANT)
            await self.start_endpoint(service, node)
        await self.describe(address, shows=f"Announced by: {node}")
        holders = partial(self.cluster.holders, address)
        await asyncio.to_thread(self.cluster.wait, lambda: holders() == [node], f"{node} holds {address}")
        await self._cordon(set(NODES) - {node}, is_cordoned=False)
        return node

    async def _cordon(self, names: Iterable[str], *, is_cordoned: bool) -> None:
        for name in names:
            await self.rig.admin.patch(NODE_KIND, name, {"spec": {"unschedulable": is_cordoned}})


@contextmanager
def three_nodes(api_server: ApiServer, directory: Path) -> Iterator[AnnouncingCluster]:
    """Three running nodes, with production timings so that CPU load makes none of them seem dead."""
    if why := why_unavailable():
        pytest.skip(why)
    with AnnouncingCluster(directory, api_server.kubeconfig, 3, "lan") as started:
        started.allow(DEPLOY / "services" / "node-rights.yaml")
        started.install_controller()
        started.start(*NODES)
        started.wait_for_profiles()
        yield started


@asynccontextmanager
async def running_world(cluster: AnnouncingCluster) -> AsyncIterator[World]:
    """The cluster with its controller and the Service pool `lan`."""
    async with running_clients(cluster, [*CLIENTS.values()], unserved.register) as clients:
        world = World(cluster, dict(zip(CLIENTS, clients, strict=True)))
        clock, log = Clock(), world.rig.controller.reports.append
        election = LeaderElection(world.rig.admin, NAMESPACE, LEASE, "test", Log(log, clock.now), clock)
        async with in_background(election.run(partial(asyncio.sleep, 3600))):  # so that a controller leads
            await world.add_pool("lan", LAN)
            yield world
