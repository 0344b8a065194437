"""The controller with real daemons, a real API server, and only its manifest's RBAC permissions."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import pytest_asyncio

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.installation import install_controller, schedule
from simulations.testbeds.waiting import async_wait_until
from support.clock import AdvancingClock
from support.loopback import own_place
from support.manager import managing
from support.patience import PATIENCE_S
from weaveipam.controller import main
from weaveipam.controller.leader_election import LEASE_S, RETRY_S
from weaveipam.controller.nodes.controller import CHECK_S, register
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.settings import Settings
from weaveipam.core.protocol.effects import Report
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import (
    CONFIG_MAPS,
    DAEMON_SETS,
    EVENTS,
    LEASES,
    NODES,
    PODS,
    Client,
    ExistsError,
    ForbiddenError,
    Kind,
    NotFoundError,
    Object,
)
from weaveipam.kube.discovery import LEASE, REGISTERED
from weaveipam.system.tasks import in_background

MANIFESTS = Path(__file__).parents[2] / "deploy" / "kubernetes"

pytestmark = pytest.mark.slow

HOSTS = ("n1", "n2", "n3", "n4")
SEEDS = ("n1", "n2", "n3")
SPACE = "kube-system"


@pytest_asyncio.fixture
async def client(api_server: ApiServer) -> AsyncIterator[Client]:
    """An administrator's client of the API server. This test's events and pools do not reach other tests."""
    async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
        yield client
        for kind, namespace in ((EVENTS, SPACE), (POOLS, None)):
            for item in (await client.listing(kind, namespace)).items:
                await client.delete(kind, item["metadata"]["name"], namespace)


@pytest.fixture
def daemons(tmp_path: Path) -> Iterator[dict[str, Daemon]]:
    """Four daemons that do not run yet."""
    host = own_place().bind.rpartition(":")[0]  # the tests of this module may run side by side
    endpoints = {name: f"{host}:{port}" for port, name in enumerate(HOSTS, 6783)}
    made = {
        name: Daemon(
            DaemonPlan(
                name=name,
                directory=tmp_path / name,
                place=Place(bind=endpoint, advertise=endpoint, namespace=None),
                join=tuple(endpoints[seed] for seed in SEEDS if seed != name),
                seeds=SEEDS if name in SEEDS else (),
                pools=("pods=10.32.0.0/24",) if name in SEEDS else (),
            )
        )
        for name, endpoint in endpoints.items()
    }
    yield made
    for daemon in made.values():
        daemon.close()


async def install(client: Client, api_server: ApiServer) -> Path:
    """Applies the manifest, and returns a kubeconfig for the controller's account."""
    labels = {"app": "weaveipam"}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "weaveipam", "image": "none"}]}}
    spec = {"selector": {"matchLabels": labels}, "template": pod}
    with contextlib.suppress(ExistsError):  # another test of this server may have left one
        await client.create(DAEMON_SETS, {"metadata": {"name": "weaveipam"}, "spec": spec}, SPACE)
    own = api_server.kubeconfig.with_name("controller.kubeconfig")
    own.write_text(await install_controller(client, MANIFESTS, api_server.kubeconfig.read_text()))
    return own


class Candidate:
    """The whole controller on the host of a daemon, in this process."""

    def __init__(self, admin: Client, kubeconfig: Path, daemon: Daemon) -> None:
        self.clock = AdvancingClock()
        self.reports: list[Report] = []
        self._admin = admin
        access = from_kubeconfig([kubeconfig])
        settings = Settings(access=access, socket=str(daemon.socket), namespace=SPACE, grace_s=2)
        self.running = in_background(main.run(settings, self.reports.append, self.clock))

    async def hasten(self, holds: Callable[[], Awaitable[bool]]) -> None:
        """Waits for a condition. Time passes as quickly as the controller renews its Lease."""

        async def is_renewed(before: Object) -> bool:
            return before != await lease(self._admin)

        async with asyncio.timeout(PATIENCE_S):
            while not await holds():
                before = await lease(self._admin)
                self.clock.advance(RETRY_S)
                await async_wait_until(partial(is_renewed, before))
                await asyncio.sleep(0.05)  # it gets the answer, and begins its next wait


async def lease(client: Client) -> Object:
    """The `spec` of the controllers' Lease."""
    return (await client.get(LEASES, LEASE, SPACE)).get("spec") or {}


async def start_nodes(client: Client, daemons: dict[str, Daemon]) -> None:
    """Starts all daemons, each with a Node."""
    for name in HOSTS:
        with contextlib.suppress(ExistsError):  # as above
            await client.create(NODES, {"metadata": {"name": name}})
    for daemon in daemons.values():
        daemon.start()
    for daemon in daemons.values():
        await asyncio.to_thread(daemon.wait_ready)


async def are_bound(client: Client) -> bool:
    """Whether a controller has stored the Nodes of all daemons."""
    data = (await client.get(CONFIG_MAPS, "weaveipam-nodes", SPACE)).get("data") or {}
    return len(data.get("bindings", "").splitlines()) == len(HOSTS)


@pytest.mark.essential("controller")
async def test_the_daemon_of_a_deleted_node_is_removed(
    client: Client, api_server: ApiServer, daemons: dict[str, Daemon]
) -> None:
    """The daemon of a deleted Node is removed without any command, even across a controller restart."""
    kubeconfig = await install(client, api_server)
    await start_nodes(client, daemons)

    async def removed() -> bool:
        members = await asyncio.to_thread(daemons["n1"].ask, "GET", "/v1/members")
        return [row["name"] for row in members if row["removed"]] == ["n4"]

    async def told() -> bool:
        events = (await client.listing(EVENTS, SPACE)).items
        return "NodeRemoved" in {event["reason"] for event in events}

    first, second = (Candidate(client, kubeconfig, daemons[name]) for name in ("n1", "n2"))
    async with first.running:
        await first.hasten(partial(are_bound, client))
    killed = {"holderIdentity": "killed", "leaseDurationSeconds": LEASE_S}  # it has not released the Lease
    await client.patch(LEASES, LEASE, {"spec": killed}, SPACE)
    daemons["n4"].kill()
    await client.delete(NODES, "n4")
    async with second.running:
        await async_wait_until(lambda: second.reports)
        second.clock.advance(LEASE_S)
        await second.hasten(removed)
        await second.hasten(told)

    events = [report.event for report in second.reports]
    assert "" == (await lease(client)).get("holderIdentity", "")
    assert ["not-leading", "leading", "nodes"] == list(dict.fromkeys(events)), second.reports
    assert 0 == max(pool["unreachable"] for pool in daemons["n1"].ask("GET", "/v1/pools"))


async def test_survivors_go_on_once_each_node_answers(
    client: Client, api_server: ApiServer, daemons: dict[str, Daemon]
) -> None:
    """
    After most electors are deleted, the survivors continue once each node has responded.

    The cluster also has a daemon that waits for admission, and a Node without a daemon.
    """
    kubeconfig = await install(client, api_server)
    await start_nodes(client, daemons)
    first, new = daemons["n1"], daemons["n4"]

    async def told() -> bool:
        events = (await client.listing(EVENTS, SPACE)).items
        return any("is waiting for n4, windows." in event["message"] for event in events)

    async def is_ready() -> bool:
        return bool((await asyncio.to_thread(new.ask, "GET", "/v1/status"))["ready"])

    async def runs() -> bool:
        members = await asyncio.to_thread(first.ask, "GET", "/v1/members")
        return any((row["name"], row["state"]) == ("n4", "alive") for row in members)

    async with (
        Client(from_kubeconfig([kubeconfig])) as own,
        managing(own, partial(register, grace_s=2), first.socket) as run,
        contextlib.AsyncExitStack() as cleanup,
    ):
        await run.hasten(partial(are_bound, client))
        for name in HOSTS[1:]:
            daemons[name].kill()
            await client.delete(NODES, name)
        for name in ("n4", "windows"):
            await client.create(NODES, {"metadata": {"name": name}})
            cleanup.push_async_callback(client.delete, NODES, name)
        await run.hasten(told, most_s=1000)
        shutil.rmtree(new.plan.directory / "data")
        new.start()
        await run.hasten(runs)
        await run.advance(CHECK_S)
        assert not await is_ready()
        assert not first.ask("GET", "/v1/decisions")["agreed"]

        for name in ("n1", "n4"):
            about = {"name": name, "labels": {"app.kubernetes.io/name": "weaveipam"}}
            spec = {"nodeName": name, "terminationGracePeriodSeconds": 0}
            spec |= {"containers": [{"name": "a", "image": "a"}]}
            await client.create(PODS, {"metadata": about, "spec": spec}, SPACE)
            cleanup.push_async_callback(client.delete, PODS, name, SPACE)
        await schedule(client, 2)
        await run.hasten(is_ready, most_s=1000)

    assert 0 == max(pool["unreachable"] for pool in first.ask("GET", "/v1/pools"))


async def test_a_replacement_that_vanishes_needs_no_operator(
    client: Client, api_server: ApiServer, daemons: dict[str, Daemon]
) -> None:
    """
    No operator is needed if a replacement node vanishes before it is admitted.

    Before that, most electors have vanished together with the controller.
    """
    kubeconfig = await install(client, api_server)
    await start_nodes(client, daemons)
    first, new = daemons["n1"], daemons["n4"]

    async def is_seen() -> bool:
        members = await asyncio.to_thread(first.ask, "GET", "/v1/members")
        return any((row["name"], row["state"]) == ("n5", "alive") for row in members)

    async def has_all_addresses() -> bool:
        runs = await asyncio.to_thread(first.ask, "GET", "/v1/ring")
        return {run["owner"] for run in runs} == {"n1"}

    async with Client(from_kubeconfig([kubeconfig])) as own:
        async with managing(own, partial(register, grace_s=2), first.socket) as run:
            await run.hasten(partial(are_bound, client))
        for name in HOSTS[1:]:
            daemons[name].kill()
            await client.delete(NODES, name)
        uid = (await client.create(NODES, {"metadata": {"name": "n5"}}))["metadata"]["uid"]
        new = Daemon(replace(new.plan, name="n5", directory=new.plan.directory.with_name("n5")))
        new.start()
        try:
            await async_wait_until(is_seen)
            incarnation = (await asyncio.to_thread(new.ask, "GET", "/v1/status"))["incarnation"]
            record = {"data": {REGISTERED + uid: f"n5#{incarnation}"}}
            await client.patch(CONFIG_MAPS, "weaveipam-nodes", record, SPACE)
        finally:
            new.kill()
            await client.delete(NODES, "n5")
        async with managing(own, partial(register, grace_s=2), first.socket) as run:
            await run.hasten(has_all_addresses, most_s=1000)

    assert REGISTERED + uid not in (await client.get(CONFIG_MAPS, "weaveipam-nodes", SPACE))["data"]


async def test_the_controller_creates_the_objects_that_are_missing(
    client: Client, api_server: ApiServer, daemons: dict[str, Daemon]
) -> None:
    """
    The controller creates its missing objects, because Argo CD applies no Lease and pruning deletes objects.

    Its RBAC permissions allow no other names.
    """
    kubeconfig = await install(client, api_server)
    await client.delete(LEASES, LEASE, SPACE)
    await start_nodes(client, daemons)

    async def are_bound_again() -> bool:
        with contextlib.suppress(NotFoundError):
            return await are_bound(client)
        return False

    candidate = Candidate(client, kubeconfig, daemons["n1"])
    async with candidate.running:
        await async_wait_until(lambda: candidate.reports)
        candidate.clock.advance(LEASE_S)
        await candidate.hasten(partial(are_bound, client))
        await client.delete(CONFIG_MAPS, "weaveipam-nodes", SPACE)
        await candidate.hasten(are_bound_again)

    async with Client(from_kubeconfig([kubeconfig])) as own:
        for kind in (LEASES, CONFIG_MAPS):
            with pytest.raises(ForbiddenError):
                await own.create(kind, {"metadata": {"name": "another"}}, SPACE)


async def test_a_daemon_that_lost_its_disk_is_removed_after_its_pods(
    client: Client, api_server: ApiServer, daemons: dict[str, Daemon]
) -> None:
    """A daemon that lost its disk is removed after its pods are gone. Until then, a Node event lists them."""
    kubeconfig = await install(client, api_server)
    await start_nodes(client, daemons)
    old = daemons["n4"].ask("GET", "/v1/status")["incarnation"]
    address = daemons["n4"].ask("POST", "/v1/allocations", {"key": "pod"})["addresses"][0]["range"]
    with contextlib.suppress(ExistsError):  # this server has no controller that creates it
        await client.create(Kind("serviceaccounts"), {"metadata": {"name": "default"}}, "default")
    spec = {"nodeName": "n4", "terminationGracePeriodSeconds": 0, "containers": [{"name": "a", "image": "a"}]}
    await client.create(PODS, {"metadata": {"name": "web"}, "spec": spec}, "default")
    await client.patch(PODS, "web/status", {"status": {"podIPs": [{"ip": address}]}}, "default")

    async def owns() -> bool:
        runs = await asyncio.to_thread(daemons["n1"].ask, "GET", "/v1/ring")
        return old in {run["owner_incarnation"] for run in runs if run["owner"] == "n4"}

    async def told() -> bool:
        events = (await client.listing(EVENTS, "default", fields="involvedObject.name=n4")).items
        return any("`kubectl -n default delete pod web`" in event["message"] for event in events)

    async def removed() -> bool:
        return not await owns()

    async with (
        Client(from_kubeconfig([kubeconfig])) as own,
        managing(own, partial(register, grace_s=2), daemons["n1"].socket) as run,
    ):
        await run.hasten(partial(are_bound, client))
        daemons["n4"].kill()
        shutil.rmtree(daemons["n4"].plan.directory / "data")
        daemons["n4"].start()
        await run.hasten(told, most_s=1000)
        await run.advance(CHECK_S)
        assert await owns()
        await client.delete(PODS, "web", "default")
        await run.hasten(removed, most_s=1000)


async def test_the_command_releases_its_lease_at_a_signal(
    client: Client, api_server: ApiServer, tmp_path: Path
) -> None:
    """On a signal, the controller releases its Lease and exits with status 0. Its log is JSON."""
    environ = {name: value for name, value in os.environ.items() if not name.startswith("WEAVEIPAM_")}
    environ["KUBECONFIG"] = str(await install(client, api_server))
    command = [sys.executable, "-m", "weaveipam", "controller", "--socket", str(tmp_path / "api.sock")]
    command += ["--namespace", SPACE, "--grace", "2s", "--log-format", "json"]
    controller = await asyncio.create_subprocess_exec(*command, env=environ, stderr=subprocess.PIPE)
    try:
        async with asyncio.timeout(PATIENCE_S):
            assert controller.stderr is not None
            assert "leading" == json.loads(await controller.stderr.readline())["event"]
            assert (await lease(client))["holderIdentity"]
            controller.terminate()
            await controller.communicate()
    finally:
        if controller.returncode is None:
            controller.kill()
            await controller.wait()

    assert 0 == controller.returncode
    assert "" == (await lease(client)).get("holderIdentity", "")
