"""`kubectl weaveipam take-over` succeeds only if a real node announces the addresses."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from support.balancing import ServiceCluster, addresses_of, serving_services, v4
from support.kubernetes_page import Kubectl
from support.machine_claims import DEPLOY
from support.plugin_user import plugin_user
from weaveipam.controller.services.settings import GROUPS
from weaveipam.kube.client import Object
from weaveipam.kube.service_status import ASSIGNED, FOREIGN_STATUS, SERVICES

pytestmark = [pytest.mark.slow, pytest.mark.rotates, pytest.mark.root]

NODE, OLD, CLIENT = "node-1", "172.30.0.1", "172.30.0.100"
COMMAND = "kubectl weaveipam take-over --renumber"


@pytest.fixture(scope="module")
def nodes(any_kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnnouncingCluster]:
    """One running node."""
    if why := why_unavailable():
        pytest.skip(why)
    with AnnouncingCluster(tmp_path_factory.mktemp("nodes"), any_kubeconfig, 1, "test") as made:
        made.allow(DEPLOY / "services" / "node-rights.yaml")
        made.start(NODE)
        made.wait_for_profiles()
        yield made


@pytest.fixture(scope="module")
def user(any_kubeconfig: Path, nodes: AnnouncingCluster, tmp_path_factory: pytest.TempPathFactory) -> Kubectl:
    """A user whose plugin reaches the node's daemon."""
    return plugin_user(any_kubeconfig, tmp_path_factory.mktemp("user"), nodes.daemons)


@pytest.fixture
async def cluster(any_kubeconfig: Path, nodes: AnnouncingCluster) -> AsyncIterator[ServiceCluster]:
    """A controller without Services."""
    async with serving_services(any_kubeconfig, nodes.daemons[NODE], "old") as made:
        yield made


def add_pool(cluster: ServiceCluster, name: str, *ranges: str, **settings: object) -> None:
    """Creates a pool that selects the Service of the same name."""
    pool = {"name": name, "ranges": ranges, "services": "layer2", "service_selector": f"app={name}"}
    cluster.daemon.ask("POST", "/v1/pools", pool | settings)


async def add_foreign(cluster: ServiceCluster, name: str, **spec: Any) -> Object:
    """Creates a Service at the node's IP. Unless it has a selector, it counts as having a ready endpoint."""
    await cluster.service(name, {"example.com/team": "shop"}, **spec)
    await cluster.waits(name, "NoPool")
    await cluster.give(name, OLD)
    await cluster.waits(name, FOREIGN_STATUS)
    return await cluster.change(SERVICES, name, metadata={"labels": {"app": name}})


async def assert_undone(cluster: ServiceCluster, before: Object) -> None:
    """Checks that the controller has released the new address, and leaves the Service as it was."""
    await cluster.eventually(lambda: not cluster.keys())
    await cluster.settle()
    after = await cluster.waits(before["metadata"]["name"], FOREIGN_STATUS)
    assert after["status"]["loadBalancer"] == before["status"]["loadBalancer"]
    assert [condition["type"] for condition in after["status"]["conditions"]] == [ASSIGNED]
    for field in ("labels", "annotations", "finalizers"):
        assert after["metadata"].get(field) == before["metadata"].get(field)


async def test_a_foreseeable_outage_is_refused(cluster: ServiceCluster, user: Kubectl) -> None:
    """A missing pool, and a new or kept address without an announcer, are found before any change."""
    add_pool(cluster, "half", "172.30.0.200")
    add_pool(cluster, "edge", "fd30::200-fd30::201", announcer_selector="edge", service_selector="app=half")
    add_pool(cluster, "spare", "172.30.0.201")
    await add_foreign(cluster, "half", ipFamilyPolicy="RequireDualStack")
    await add_foreign(cluster, "unselected")
    await cluster.service("kept", {"weaveipam.io/addresses": "fd30::200"}, ipFamilies=["IPv6"])
    await cluster.served("kept", "fd30::200")

    refusal = await asyncio.to_thread(user.run, f"{COMMAND} --dry-run", fails=True)

    assert "announce fd30::201 for old/half: no node has the labels edge" in refusal
    assert "announce fd30::200 for old/kept" in refusal
    assert "old/unselected would get no address: no pool serves" in refusal
    assert "172.30.0.200" not in refusal


async def test_success_means_announced(
    cluster: ServiceCluster, user: Kubectl, nodes: AnnouncingCluster
) -> None:
    """The node has both addresses at the end, and Services with nothing to announce get warnings."""
    add_pool(cluster, "idle", "172.30.0.210")
    add_pool(cluster, "routed", "172.30.0.211", services="none")
    add_pool(cluster, "web", "172.30.0.212", "fd30::212")
    await add_foreign(cluster, "idle", selector={"app": "idle"})
    await add_foreign(cluster, "routed")
    await add_foreign(cluster, "web", ipFamilyPolicy="RequireDualStack")

    output = await asyncio.to_thread(user.run, f"{COMMAND} 2>&1")

    assert nodes.holders("172.30.0.212") == nodes.holders("fd30::212") == [NODE]
    assert "reach old/idle, because no endpoint is ready" in output
    assert "reach old/routed, because weaveipam does not announce" in output
    assert output.endswith("old/web now has 172.30.0.212, fd30::212\n")
    assert (await asyncio.to_thread(user.run, COMMAND)).count(" keeps ") == 3


async def test_an_unforeseen_outage_is_undone(cluster: ServiceCluster, user: Kubectl) -> None:
    """If another host has the new address, the Service is restored, and the next one is not touched."""
    add_pool(cluster, "taken", CLIENT)
    add_pool(cluster, "untouched", "172.30.0.220")
    taken, untouched = await add_foreign(cluster, "taken"), await add_foreign(cluster, "untouched")

    error = await asyncio.to_thread(user.run, COMMAND, fails=True)

    assert f"old status is restored: no node announces {CLIENT}: the host" in error
    await assert_undone(cluster, taken)
    assert untouched == await cluster.item(SERVICES, "untouched")


async def test_an_interrupted_wait_is_undone(
    cluster: ServiceCluster, user: Kubectl, nodes: AnnouncingCluster
) -> None:
    """Ctrl-C restores the Service, and a second run succeeds, even with a group that cannot be predicted."""
    before = await add_foreign(cluster, "grouped")
    await cluster.make(GROUPS, "default", {"local": v4("192.0.2.8/32")})
    await cluster.eventually(lambda: "192.0.2.8" in str(cluster.daemon.ask("GET", "/v1/pools")))
    nodes.ip("client", "address", "add", "192.0.2.8/32", "dev", "eth0")
    process = await asyncio.create_subprocess_exec(
        *("env", "--default-signal=INT", *COMMAND.split()),
        env=user.environ,
        stderr=asyncio.subprocess.PIPE,
        start_new_session=True,
    )
    await cluster.served("grouped", "192.0.2.8")

    os.killpg(process.pid, signal.SIGINT)

    _, errors = await process.communicate()
    assert process.returncode == 130
    assert b"the cluster has ServiceGroups" in errors
    await assert_undone(cluster, before)
    nodes.ip("client", "address", "del", "192.0.2.8/32", "dev", "eth0")
    await asyncio.to_thread(user.run, COMMAND)
    assert addresses_of(await cluster.item(SERVICES, "grouped")) == ["192.0.2.8"]
    assert nodes.holders("192.0.2.8") == [NODE]
