"""The mode `layer2` through changes, upgrades and rollbacks, with real daemons and controllers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import aclosing
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import apply
from simulations.testbeds.waiting import async_wait_until
from support.balancing import ServiceCluster, addresses_of, serving_services
from support.patience import PATIENCE_S
from support.pledging import ADDRESSES, POOL, RANGE, Lan, pledging, restart_with
from support.releases import PREVIOUS, check_out, controller_of
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.services.service import POOL_TYPE
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.service_status import SERVICES, announced_by
from weaveipam.kube.watch import follow

CURRENT = Path(__file__).parents[3]


def modes_of(item: Object) -> list[str]:
    """The mode of each address of a Service."""
    return [entry.mode for entry in announced_by(item)]


@pytest.mark.slow
async def test_a_change_of_mode_is_one_status_write(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A Service goes directly from one mode to the other, and keeps its address."""
    async with serving_services(any_kubeconfig, daemon, "modes") as cluster, asyncio.TaskGroup() as group:
        daemon.ask("POST", "/v1/pools", {"name": POOL, "ranges": RANGE, "services": "local"})
        await cluster.service("web")
        statuses = [(await cluster.served("web", ADDRESSES[0]))["status"]]

        async def record() -> None:
            async with aclosing(follow(cluster.client, SERVICES, "modes")) as stream:
                async for changes in stream:
                    statuses.extend(it["status"] for it in changes.items if it["status"] != statuses[-1])

        recording = group.create_task(record())
        for mode in ("layer2", "local"):
            daemon.ask("PATCH", f"/v1/pools/{POOL}", {"services": mode})
            polling = cluster.polling()
            while modes_of({"status": statuses[-1]}) != [mode]:
                await polling.pause(statuses)
            await cluster.settle()
            assert (await cluster.item(SERVICES, "web"))["metadata"]["annotations"][POOL_TYPE] == "local"
        recording.cancel()

        assert [modes_of({"status": status}) for status in statuses] == [["local"], ["layer2"], ["local"]]
        assert all(addresses_of({"status": status}) == ADDRESSES[:1] for status in statuses)


async def until(cluster: ServiceCluster, kind: Kind, name: str, holds: Callable[[Object], object]) -> None:
    """Waits in real time for a state of the object with this name, in any namespace."""
    await async_wait_until(
        lambda: cluster.client.listing(kind),
        accept=lambda found: any(item["metadata"]["name"] == name and holds(item) for item in found.items),
        timeout_s=2 * PATIENCE_S,
        pause_s=0.2,
    )


async def until_mode(cluster: ServiceCluster, mode: str) -> None:
    """Waits until the WeavePool and the Service have a mode, and checks the Service's address."""
    await until(cluster, POOLS, POOL, lambda item: item["spec"]["services"] == mode)
    await until(cluster, SERVICES, "web", lambda item: modes_of(item) == [mode])
    assert addresses_of(await cluster.item(SERVICES, "web")) == ADDRESSES[:1]


def install(lan: Lan, names: str, sources: Path | None) -> None:
    """Restarts daemons with a release, one after the other."""
    for daemon in lan.daemons:
        if daemon.name in names:
            restart_with(daemon, sources)


@pytest.mark.root
@pytest.mark.nightly
async def test_an_upgrade_and_a_rollback(own_api_server: ApiServer, tmp_path: Path) -> None:
    """Either release's controller reads the mode from the other release's daemon."""
    previous, kubeconfig = check_out(PREVIOUS, tmp_path / "previous"), own_api_server.kubeconfig
    async with pledging(kubeconfig, "ab", tmp_path, "rollback", previous) as lan:
        cluster, first = lan.cluster, lan.daemons[0]
        await apply(cluster.client, CURRENT / "deploy" / "services" / "node-rights.yaml")
        first.ask("PATCH", f"/v1/pools/{POOL}", {"services": "layer2"})
        await cluster.service("web")
        for name, controller, daemons in (("up", CURRENT, previous), ("down", previous, None)):
            install(lan, "ab", daemons)
            with controller_of(controller, first, kubeconfig):
                await until_mode(cluster, "layer2")
                await cluster.service(name)
                await until(cluster, SERVICES, name, lambda item: modes_of(item) == ["layer2"])
