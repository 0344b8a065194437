"""The `NetworkUnavailable` condition, on a real API server with the manifests' RBAC permissions."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path

import pytest

from simulations.testbeds.installation import NAMESPACE, install, install_controller
from simulations.testbeds.waiting import async_wait_until
from support.machine_claims import DEPLOY
from support.manager import managing
from support.patience import PATIENCE_S
from weaveipam.controller.nodes.network_condition import CONDITION, REASON, register
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NODES, PODS, Client, StrategicPatch
from weaveipam.kube.migration import LABEL
from weaveipam.kube.objects import condition_of

CALICO = {"type": CONDITION, "status": "True", "reason": "CalicoIsDown"}
READY = {"type": "Ready", "status": "True", "reason": "KubeletReady"}


async def add_node(
    admin: Client, name: str, container: str, *conditions: dict[str, str], args: Sequence[str] = ()
) -> None:
    """Creates a Node, and a pod of the DaemonSet with one container."""
    await admin.create(NODES, {"metadata": {"name": name}, "status": {"conditions": conditions}})
    about = {"name": name, "labels": {"app.kubernetes.io/name": "weaveipam"}}
    containers = [{"name": container, "image": "weaveipam", "args": args}]
    spec = {"nodeName": name, "serviceAccountName": "weaveipam", "containers": containers}
    await admin.create(PODS, {"metadata": about, "spec": spec}, NAMESPACE)


async def report(admin: Client, name: str, container: str, *, is_ready: bool) -> None:
    """Writes the status of a pod, as its kubelet does."""
    status = {
        "conditions": [{"type": "Ready", "status": str(is_ready)}],
        "containerStatuses": [{"name": container, "ready": is_ready}],
    }
    await admin.patch(PODS, name, {"status": status}, NAMESPACE, part="status")


@pytest.mark.slow
async def test_it_is_cleared_while_routes_are_ready(any_kubeconfig: Path, tmp_path: Path) -> None:
    """
    The condition is cleared while the routes process is ready, even if Calico sets it later.

    Other conditions, and nodes without the routes process, are left alone.
    """
    text = any_kubeconfig.read_text().replace(": ca.crt", f": {any_kubeconfig.parent}/ca.crt")  # noqa: ASYNC240 - short
    async with Client(from_kubeconfig([any_kubeconfig])) as admin, asyncio.timeout(PATIENCE_S):
        await install(admin, {"a": "192.0.2.1"})
        (tmp_path / "controller").write_text(await install_controller(admin, DEPLOY / "kubernetes", text))
        containers = {"addresses-only": "weaveipam", "late": "routes", "switched": "routes"}
        for name, container in containers.items():
            await add_node(admin, name, container, READY, CALICO)
            await report(admin, name, container, is_ready=name != "late")

        await add_node(admin, "migrating", "routes", READY, CALICO, args=["--migration-labels=file"])
        await report(admin, "migrating", "routes", is_ready=True)

        async def reason(name: str, kind: str = CONDITION) -> str | None:
            return condition_of(await admin.get(NODES, name), kind).get("reason")

        async def until_cleared(name: str) -> None:
            await async_wait_until(lambda: reason(name), accept=lambda found: found == REASON)
            assert condition_of(await admin.get(NODES, name), CONDITION)["status"] == "False"

        async with (
            Client(from_kubeconfig([tmp_path / "controller"])) as client,
            managing(client, register) as run,
        ):
            await until_cleared("switched")
            again = StrategicPatch(status={"conditions": [CALICO]})
            await admin.patch(NODES, "switched", again, part="status")
            await until_cleared("switched")
            await run.settle()
            assert await reason("switched", "Ready") == "KubeletReady"
            assert [await reason("late"), await reason("addresses-only")] == ["CalicoIsDown"] * 2

            assert await reason("migrating") == "CalicoIsDown"  # the old network still owns the condition
            await admin.patch(NODES, "migrating", {"metadata": {"labels": {LABEL: "true"}}})
            await until_cleared("migrating")

            await report(admin, "late", "routes", is_ready=True)
            await until_cleared("late")
            await add_node(admin, "new", "routes", READY)
            await report(admin, "new", "routes", is_ready=True)
            await until_cleared("new")
