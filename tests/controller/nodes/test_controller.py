"""The node controller: how it reads Nodes, and what it does when a cluster of daemons is replaced."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.installation import MANIFESTS, NAMESPACE, install, install_controller
from simulations.testbeds.waiting import async_wait_until
from support.loopback import own_place
from support.manager import managing
from weaveipam.controller.nodes import bindings
from weaveipam.controller.nodes.bindings import NodesConfigMap
from weaveipam.controller.nodes.controller import CHECK_S, node_of, register
from weaveipam.controller.nodes.removal import GRACE_S
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, NODES, Client
from weaveipam.kube.discovery import OBJECT

OLD_CLUSTER = "0123456789abcdef"
OLD_MEMBER = f"old#{1:016x}"


@pytest.mark.parametrize(
    ("spec", "is_leaving", "is_out_of_service"),
    [
        ({}, False, False),
        ({"unschedulable": True}, False, False),
        ({"taints": [{"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"}]}, True, False),
        ({"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}, False, True),
        ({"taints": [{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}]}, False, False),
    ],
)
def test_a_node_is_read(spec: dict[str, Any], is_leaving: bool, is_out_of_service: bool) -> None:
    """A host counts as powered off only if an operator has confirmed it, not because it is unreachable."""
    about = {"name": "n1", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"}
    node = node_of({"metadata": about, "spec": spec})

    assert ("n1", "u", 1767225600.0, is_leaving, is_out_of_service, True, False) == node


@pytest.mark.parametrize(("ready", "is_reporting"), [("True", True), ("False", True), ("Unknown", False)])
def test_a_silent_kubelet_is_noticed(ready: str, is_reporting: bool) -> None:
    """An unresponsive kubelet is distinguished from a node that is only waiting for its network."""
    about = {"name": "n1", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"}
    status = {"conditions": [{"type": "Ready", "status": ready}]}

    assert is_reporting == node_of({"metadata": about, "status": status}).is_reporting


@pytest.fixture
async def admin(any_kubeconfig: Path) -> AsyncIterator[Client]:
    """An administrator's client of an API server on which weaveipam is installed."""
    async with Client(from_kubeconfig([any_kubeconfig])) as client:
        await install(client, {})
        yield client


async def describe_old_cluster(admin: Client, node_uid: str) -> None:
    """Makes both ConfigMaps describe `OLD_CLUSTER`, whose only member ran on the Node with this UID."""
    await write_cluster_id(admin, OLD_CLUSTER)
    stored = await bindings.read(admin, NAMESPACE)
    await bindings.write(admin, stored, NodesConfigMap(OLD_CLUSTER, {OLD_MEMBER: node_uid}))


async def write_cluster_id(admin: Client, cluster: str) -> None:
    """Records a cluster ID in `weaveipam-cluster`, as the founder of that cluster does."""
    await admin.patch(CONFIG_MAPS, OBJECT, {"data": {"cluster": cluster, "ended": None}}, NAMESPACE)


@pytest.fixture
async def client(admin: Client, any_kubeconfig: Path, tmp_path: Path) -> AsyncIterator[Client]:
    """The controller's client, with the RBAC permissions of the manifest."""
    text = await install_controller(admin, MANIFESTS, any_kubeconfig.read_text())  # noqa: ASYNC240 - short
    (tmp_path / "kubeconfig").write_text(text)
    async with Client(from_kubeconfig([tmp_path / "kubeconfig"])) as own:
        yield own


@pytest.mark.slow
async def test_a_cluster_ends_when_all_its_nodes_stay_deleted(
    admin: Client, client: Client, tmp_path: Path
) -> None:
    """
    A new cluster may form only after every Node of the old one has been gone for the grace period.

    While such a Node exists, a leader whose daemon is not a member resigns instead.
    """

    async def entry() -> dict[str, str]:
        return dict((await admin.get(CONFIG_MAPS, OBJECT, NAMESPACE))["data"])

    node = await admin.create(NODES, {"metadata": {"name": "old"}})
    await describe_old_cluster(admin, node["metadata"]["uid"])
    plan = DaemonPlan(name="new", directory=tmp_path, place=own_place(), join=("127.0.0.1:1",))
    with Daemon(plan) as waiting:
        waiting.start()
        await asyncio.to_thread(waiting.wait, lambda: bool(waiting.ask("GET", "/v1/status")), "responding")
        async with managing(client, register, waiting.socket) as run:
            await run.settle()
            run.clock.advance(GRACE_S + CHECK_S)
            await async_wait_until(run.task.done)
            assert await entry() == {"cluster": OLD_CLUSTER}

        async with managing(client, register, waiting.socket) as run:
            await admin.delete(NODES, "old")
            await run.advance(CHECK_S)
            await run.advance(GRACE_S / 2)
            assert await entry() == {"cluster": OLD_CLUSTER}

            await run.advance(GRACE_S / 2 + CHECK_S)
            assert await entry() == {"ended": OLD_CLUSTER}, run.reports
            assert "ClusterOver" in str(run.reports)


@pytest.mark.slow
async def test_bindings_of_another_cluster_are_kept_until_that_cluster_is_replaced(
    admin: Client, client: Client, daemon: Daemon
) -> None:
    """The controller only warns about another cluster's bindings, until its own cluster is recorded."""
    await describe_old_cluster(admin, "uid-of-a-deleted-node")
    async with managing(client, register, daemon.socket) as run:
        await run.advance(CHECK_S)
        stored = await bindings.read(admin, NAMESPACE)
        assert (stored.cluster, [*stored.bindings]) == (OLD_CLUSTER, [OLD_MEMBER])
        assert "AnotherCluster" in str(run.reports)

        cluster = daemon.ask("GET", "/v1/status")["cluster_id"]
        await write_cluster_id(admin, cluster)
        await run.advance(CHECK_S)
        stored = await bindings.read(admin, NAMESPACE)
        assert (stored.cluster, stored.bindings) == (cluster, {})
