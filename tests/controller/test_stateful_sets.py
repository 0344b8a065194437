"""Sticky addresses end with their StatefulSet; with a real API server, daemon and the manifests' RBAC."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.installation import install_controller
from support.lone_daemon import lone_daemon
from support.machine_claims import DEPLOY
from support.manager import managing
from weaveipam.controller.stateful_sets import PAUSE_S, RESYNC_S, STATEFUL_SETS, register
from weaveipam.core.protocol.values import STATEFUL_POD_LABEL
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client

TEMPLATE = {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "db", "image": "db"}]}}
SPEC = {"replicas": 3, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "template": TEMPLATE}


@pytest.mark.slow
async def test_tied_names_end_with_their_stateful_set(any_kubeconfig: Path, tmp_path: Path) -> None:
    """
    Names that are tied to a StatefulSet are released with it.

    Other names stay, and so do those of pods that are still running or will be recreated.
    """
    text = any_kubeconfig.read_text().replace(": ca.crt", f": {any_kubeconfig.parent}/ca.crt")  # noqa: ASYNC240 - short
    with lone_daemon(tmp_path, "pods=10.32.0.0/24") as daemon:
        daemon.ask("POST", "/v1/networks", {"name": "red"})
        daemon.ask("POST", "/v1/pools", {"name": "red", "network": "red", "ranges": ["10.32.0.0/24"]})
        daemon.ask("POST", "/v1/networks", {"name": "unnamed"})
        daemon.ask("POST", "/v1/pools", {"name": "other", "network": "unnamed", "ranges": ["10.32.0.0/24"]})
        for pod in ("db-0", "db-1", "db-2", "gone-0", "plain-0"):
            name = f"default/{pod}"
            labels = {} if pod == "plain-0" else {STATEFUL_POD_LABEL: name}
            network = "red" if pod == "db-2" else "default"
            sticky = {"key": pod, "name": name, "sticky": True, "labels": labels, "network": network}
            daemon.ask("POST", "/v1/allocations", sticky)
            if pod != "db-1":
                daemon.ask("DELETE", f"/v1/allocations/{pod}?network={network}")

        def names() -> list[str]:
            return sorted(it["name"].removeprefix("default/") for it in daemon.ask("GET", "/v1/allocations"))

        async with Client(from_kubeconfig([any_kubeconfig])) as admin:
            (tmp_path / "account").write_text(await install_controller(admin, DEPLOY / "kubernetes", text))
            await admin.create(STATEFUL_SETS, {"metadata": {"name": "db"}, "spec": SPEC}, "default")
            async with (
                Client(from_kubeconfig([tmp_path / "account"])) as client,
                managing(client, register, daemon.socket) as run,
            ):
                await run.settle()
                assert ["db-0", "db-1", "db-2", "plain-0"] == names()

                await admin.patch(STATEFUL_SETS, "db", {"spec": {"replicas": 1}}, "default")
                await run.advance(PAUSE_S)
                assert ["db-0", "db-1", "plain-0"] == names()

                daemon.ask("DELETE", "/v1/allocations/db-1")
                await run.advance(RESYNC_S / 2)
                assert ["db-0", "plain-0"] == names()

                await admin.delete(STATEFUL_SETS, "db", "default")
                await run.advance(PAUSE_S)
                assert ["plain-0"] == names()
