"""Two controllers, whose daemons do not know each other, never give one address to two claims."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.installation import apply, define
from support.loopback import own_place
from support.machine_claims import Polling
from support.manager import ManagerRun, managing
from support.patience import PATIENCE_S
from weaveipam.controller.machine_claims import controller
from weaveipam.controller.machine_claims.cluster_api import ADDRESSES, CLAIMS, GROUP
from weaveipam.controller.machine_claims.controller import CLUSTERS
from weaveipam.controller.manager import Manager
from weaveipam.core.protocol.effects import Report
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NAMESPACES, Client, ExistsError, Kind, NotFoundError, Object
from weaveipam.kube.objects import condition_of

DEFINITION = Path(__file__).parents[3] / "deploy" / "claims" / "cluster-api.yaml"
POOLS = Kind("inclusterippools", GROUP, "v1alpha2", "InClusterIPPool")
SPACE = "leaders"


class PausedClient(Client):
    """Pauses a controller just before it creates or deletes an address object."""

    def __init__(self, kubeconfig: Path) -> None:
        super().__init__(from_kubeconfig([kubeconfig]))
        self.reached, self.resumed, self.deleted = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def _pause(self, kind: Kind) -> None:
        if kind.plural == ADDRESSES.plural:
            self.reached.set()
            await self.resumed.wait()

    async def create(self, kind: Kind, new: Object, namespace: str | None = None) -> Object:
        """Creates an object, pausing first if it is an address object."""
        await self._pause(kind)
        return await super().create(kind, new, namespace)

    async def delete(
        self, kind: Kind, name: str, namespace: str | None = None, *, seen: Object | None = None
    ) -> None:
        """Deletes an object, pausing first if it is an address object."""
        await self._pause(kind)
        try:
            await super().delete(kind, name, namespace, seen=seen)
        finally:
            if kind.plural == ADDRESSES.plural:
                self.deleted.set()  # or the API server has refused


class Scene:
    """The API server, and the controllers that run."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.leader = ""
        self.replaced = asyncio.Event()
        """Set when a controller learns that it no longer leads."""
        self.reports: list[Report] = []
        self._running = AsyncExitStack()
        self._run: ManagerRun | None = None
        """Of the leader."""

    async def start(self, name: str, client: Client, daemon: Daemon) -> None:
        """Starts a controller, which leads from now on."""

        async def still_leads() -> bool:
            if self.leader != name:
                self.replaced.set()
            return self.leader == name

        def register(manager: Manager) -> None:
            manager.still_leads = still_leads
            controller.register(manager)

        self.leader = name
        self._run = await self._running.enter_async_context(
            managing(client, register, daemon.socket, self.reports)
        )

    async def stop(self) -> None:
        """Stops all controllers."""
        await self._running.aclose()

    async def claim(self, name: str, **more: str) -> None:
        """Creates a claim."""
        spec = {"poolRef": {"apiGroup": GROUP, "kind": POOLS.name, "name": "lan"}, **more}
        item = {"apiVersion": CLAIMS.api_version, "kind": CLAIMS.name, "metadata": {"name": name}}
        await self.client.create(CLAIMS, {**item, "spec": spec}, SPACE)

    async def pause(self, *, is_paused: bool) -> None:
        """Pauses or resumes the claims of a Cluster."""
        await self.client.patch(CLUSTERS, "prod", {"spec": {"paused": is_paused}}, SPACE)

    async def until(self, kind: Kind, name: str, holds: Callable[[Object], Any]) -> Object:
        """Waits for a state of an object, which is empty if the object does not exist."""
        polling = Polling(lambda: self._run)
        while True:
            item: Object = {}
            with suppress(NotFoundError):
                item = await self.client.get(kind, name, SPACE)
            if holds(item):
                return item
            await polling.pause(item, self.reports)

    async def served(self, name: str) -> str:
        """Waits until a claim has an address, and returns it."""
        await self.until(CLAIMS, name, address_of)
        return str((await self.client.get(ADDRESSES, name, SPACE))["spec"]["address"])

    async def delete(self, kind: Kind, name: str) -> None:
        """Deletes an object, and waits until it is gone."""
        await self.client.delete(kind, name, SPACE)
        await self.until(kind, name, lambda item: not item)


def address_of(claim: Object) -> object:
    """Returns the reference through which consumers find the address of a claim."""
    return (claim.get("status") or {}).get("addressRef")


@pytest.fixture
def daemons(tmp_path: Path) -> Iterator[tuple[Daemon, Daemon]]:
    """Two clusters of one daemon each."""
    endpoint = own_place().bind.replace("127.85.", "127.86.")
    places = own_place(), Place(bind=endpoint, advertise=endpoint, namespace=None)
    first, second = (
        Daemon(DaemonPlan(name=f"n{number}", directory=tmp_path / f"n{number}", place=place))
        for number, place in enumerate(places)
    )
    with first, second:
        for daemon in (first, second):
            daemon.start()
        for daemon in (first, second):
            daemon.wait_ready()
        yield first, second


@pytest.mark.slow
async def test_a_paused_leader_does_no_harm(api_server: ApiServer, daemons: tuple[Daemon, Daemon]) -> None:
    """A paused leader does no harm if it creates or deletes an address object long after it was replaced."""
    async with AsyncExitStack() as stack:
        admin = await stack.enter_async_context(Client(from_kubeconfig([api_server.kubeconfig])))
        await apply(admin, DEFINITION)
        await define(admin, *definitions("v1beta2", "v1beta1"))
        with suppress(ExistsError):
            await admin.create(NAMESPACES, {"metadata": {"name": SPACE}})
        scene = Scene(admin)
        stack.push_async_callback(scene.stop)
        spec = {"addresses": ["10.1.0.5-10.1.0.7"], "prefix": 24}
        item = {"apiVersion": POOLS.api_version, "kind": POOLS.name, "metadata": {"name": "lan"}}
        await admin.create(POOLS, {**item, "spec": spec}, SPACE)
        item = {"apiVersion": CLUSTERS.api_version, "kind": CLUSTERS.name, "metadata": {"name": "prod"}}
        await admin.create(CLUSTERS, {**item, "spec": {"paused": False}}, SPACE)

        creating = await stack.enter_async_context(PausedClient(api_server.kubeconfig))
        await late_creation(scene, creating, daemons)
        await scene.stop()
        deleting = await stack.enter_async_context(PausedClient(api_server.kubeconfig))
        await late_deletion(scene, deleting, daemons)
        for name in "ab":
            await scene.delete(CLAIMS, name)
        await scene.delete(POOLS, "lan")
        await scene.delete(CLUSTERS, "prod")


async def late_creation(scene: Scene, client: PausedClient, daemons: tuple[Daemon, Daemon]) -> None:
    """An address object that is created late is ignored if the next leader has reassigned its address."""
    await scene.start("first", client, daemons[0])
    await scene.claim("a", clusterName="prod")
    await client.reached.wait()
    await scene.pause(is_paused=True)  # otherwise the next leader serves it first
    await scene.start("second", scene.client, daemons[1])
    await scene.claim("b")
    assert "10.1.0.5" == await scene.served("b")
    client.resumed.set()
    late = await scene.until(ADDRESSES, "a", bool)
    assert "10.1.0.5" == late["spec"]["address"]

    await asyncio.wait_for(scene.replaced.wait(), PATIENCE_S)
    assert not address_of(await scene.client.get(CLAIMS, "a", SPACE))
    await scene.pause(is_paused=False)
    claim = await scene.until(CLAIMS, "a", lambda item: condition_of(item, "Ready"))
    assert "has 10.1.0.5, but" in condition_of(claim, "Ready")["message"]
    await scene.delete(CLAIMS, "a")
    await scene.claim("a")
    assert "10.1.0.6" == await scene.served("a")


async def late_deletion(scene: Scene, client: PausedClient, daemons: tuple[Daemon, Daemon]) -> None:
    """A late deletion does not remove the new address object of a claim that has been recreated."""
    await scene.start("third", client, daemons[0])
    await asyncio.to_thread(
        daemons[0].wait, lambda: "10.1.0.6" in str(daemons[0].ask("GET", "/v1/allocations")), "restored"
    )
    await scene.client.delete(CLAIMS, "a", SPACE)
    await client.reached.wait()
    await scene.start("fourth", scene.client, daemons[1])
    await scene.until(CLAIMS, "a", lambda item: not item)
    await scene.claim("a")
    assert "10.1.0.6" == await scene.served("a")
    before = await scene.client.get(ADDRESSES, "a", SPACE)
    client.resumed.set()
    await asyncio.wait_for(client.deleted.wait(), PATIENCE_S)
    after = await scene.client.get(ADDRESSES, "a", SPACE)
    assert before["metadata"]["uid"] == after["metadata"]["uid"]
    assert "deletionTimestamp" not in after["metadata"]
