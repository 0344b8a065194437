"""A daemon records its Node, against a real API server."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from ring.ring import Peer
from simulations.testbeds.installation import MANIFESTS, NAMESPACE, apply, install, schedule
from support.patience import PATIENCE_S
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.status import FormationStatus
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.kubernetes.check.controller import NAME
from weaveipam.daemon.kubernetes.registration import SMALL_CLUSTER_MAX, Registration
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, LEASES, NODES, Client
from weaveipam.kube.discovery import NODE_BINDINGS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_node_new", "incarnations"), [(True, [1]), (False, [1, 2]), (True, [1, 2]), (False, [1])]
)
async def test_a_new_node_or_identity_is_recorded(
    any_kubeconfig: Path, incarnations: list[int], *, is_node_new: bool
) -> None:
    """
    The manifests' RBAC rules let a daemon record a new Node or identity.

    A plain restart writes nothing.
    """
    name, done = f"n1-{len(incarnations)}-{is_node_new}".lower(), asyncio.Event()
    peers = [Peer(name, incarnation) for incarnation in incarnations]
    expected = str(peers[-1]) if is_node_new or peers[1:] else None

    async def ask(_request: Request) -> Response:
        if peers:
            return FormationStatus(0.0, peers.pop(0), Endpoint("192.0.2.1", 6783), "", 0, ())
        done.set()
        return Refusal(Reason.NOT_READY, "the disk is full")

    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as admin:
        token = await install(admin, {"n1": "192.0.2.1"})
        await apply(admin, MANIFESTS / "controller.yaml")
        await admin.patch(CONFIG_MAPS, NODE_BINDINGS, {"data": {"cluster": "c0ffee"}}, NAMESPACE)
        uid = (await admin.create(NODES, {"metadata": {"name": name}}))["metadata"]["uid"]
        own = replace(access, certificate=None, key=None, token=token, namespace=NAMESPACE, _tls=None)
        async with Client(own) as daemon, asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as group:
            task = group.create_task(Registration(daemon, ask, "deleted" if is_node_new else uid).run())
            await done.wait()
            task.cancel()
        stored = await admin.get(CONFIG_MAPS, NODE_BINDINGS, NAMESPACE)

    assert ("c0ffee", expected) == (stored["data"]["cluster"], stored["data"].get(f"registered.{uid}"))


@pytest.mark.slow
@pytest.mark.parametrize("has_leader", [True, False])
async def test_a_large_cluster_registers_only_without_a_controller(
    any_kubeconfig: Path, *, has_leader: bool
) -> None:
    """Otherwise every node would write the same ConfigMap during an installation."""
    me, done = Peer(f"large-{has_leader}".lower(), 1), asyncio.Event()
    cluster_ids = ["", "", "c0ffee"]

    async def ask(_request: Request) -> Response:
        if not cluster_ids:
            done.set()
            return Refusal(Reason.NOT_READY, "the disk is full")
        return FormationStatus(0.0, me, Endpoint("192.0.2.1", 6783), cluster_ids.pop(0), 0, ())

    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as admin:
        token = await install(admin, {"n1": "192.0.2.1"})
        await schedule(admin, SMALL_CLUSTER_MAX + 1)
        await apply(admin, MANIFESTS / "controller.yaml")
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        lease = {"holderIdentity": "leader" if has_leader else "", "renewTime": now, "acquireTime": now}
        await admin.patch(LEASES, NAME, {"spec": lease}, NAMESPACE)
        uid = (await admin.create(NODES, {"metadata": {"name": me.name}}))["metadata"]["uid"]
        own = replace(access, certificate=None, key=None, token=token, namespace=NAMESPACE, _tls=None)
        async with Client(own) as daemon, asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as group:
            task = group.create_task(Registration(daemon, ask, "", time_scale=0).run())
            await done.wait()
            task.cancel()
        stored = await admin.get(CONFIG_MAPS, NODE_BINDINGS, NAMESPACE)

    assert has_leader == (f"registered.{uid}" not in stored.get("data", {}))
