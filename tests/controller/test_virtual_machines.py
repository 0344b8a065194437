"""A virtual machine's addresses end with it; with a real API server, daemon and the manifests' RBAC."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.installation import define, install_controller
from support.bgp import minimal_crd
from support.lone_daemon import lone_daemon
from support.machine_claims import DEPLOY, Polling
from support.manager import managing
from weaveipam.controller.virtual_machines import KINDS, register
from weaveipam.core.protocol.values import STATEFUL_POD_LABEL
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client

MACHINES, INSTANCES = KINDS


@pytest.mark.slow
async def test_names_end_with_their_machine(any_kubeconfig: Path, tmp_path: Path) -> None:
    """The names of stopped, terminating and explicitly sticky machines stay."""
    text = any_kubeconfig.read_text().replace(": ca.crt", f": {any_kubeconfig.parent}/ca.crt")  # noqa: ASYNC240 - short
    with lone_daemon(tmp_path, "pods=10.32.0.0/24") as daemon:
        for machine in ("bare", "gone", "sticky", "stopped", "terminating"):
            pattern = f"default/virt-launcher-{machine}-*"
            labels = {} if machine == "sticky" else {STATEFUL_POD_LABEL: pattern}
            request = {"key": machine, "name": f"{pattern}/net1", "sticky": True, "labels": labels}
            daemon.ask("POST", "/v1/allocations", request)
            if machine != "terminating":
                daemon.ask("DELETE", f"/v1/allocations/{machine}")

        async def wait_for(*machines: str) -> None:
            polling = Polling(lambda: run)
            while (names := {it["name"].split("-")[2] for it in daemon.ask("GET", "/v1/allocations")}) != {
                *machines
            }:
                await polling.pause(names)

        async with Client(from_kubeconfig([any_kubeconfig])) as admin:
            (tmp_path / "account").write_text(await install_controller(admin, DEPLOY / "kubernetes", text))
            await define(admin, *map(minimal_crd, KINDS))
            for kind, name in ((MACHINES, "stopped"), (INSTANCES, "bare")):
                item = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": {"name": name}}
                await admin.create(kind, item, "default")
            async with (
                Client(from_kubeconfig([tmp_path / "account"])) as client,
                managing(client, register, daemon.socket) as run,
            ):
                await wait_for("bare", "sticky", "stopped", "terminating")
                await admin.delete(MACHINES, "stopped", "default")
                daemon.ask("DELETE", "/v1/allocations/terminating")
                await wait_for("bare", "sticky")
