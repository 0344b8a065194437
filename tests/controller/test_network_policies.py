"""Warnings about NetworkPolicy objects, on a real API server with the manifests' RBAC permissions."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.installation import NAMESPACE, apply, install, install_controller
from simulations.testbeds.waiting import async_wait_until
from support.machine_claims import DEPLOY
from support.manager import managing
from support.patience import PATIENCE_S
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.config.cluster_facts import ENFORCED_BY, ENFORCER, K3S_ARGUMENTS
from weaveipam.controller import network_policies
from weaveipam.controller.shared_kinds import ALL_NODES
from weaveipam.daemon.kubernetes.check.enforcement import policy_findings
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import DAEMON_SETS, EVENTS, NODES, Client
from weaveipam.kube.migration import LABEL
from weaveipam.kube.policies import (
    DAEMON_SET,
    POLICIES,
    enables_k3s_enforcer,
    read_enforcement,
)

NAMES = {"first", "second"}


@pytest.mark.slow
async def test_policies_are_reported_until_a_program_enforces_them(
    any_kubeconfig: Path, tmp_path: Path
) -> None:
    """
    Each unenforced NetworkPolicy gets an event, and `check` counts them.

    With our enforcer installed, `check` counts the nodes that lack it.
    """
    text = any_kubeconfig.read_text().replace(": ca.crt", f": {any_kubeconfig.parent}/ca.crt")  # noqa: ASYNC240 - short
    async with Client(from_kubeconfig([any_kubeconfig])) as admin, asyncio.timeout(PATIENCE_S):
        table = yaml.safe_load(text)
        table["users"][0]["user"] = {"token": await install(admin, {"a": "192.0.2.1"})}
        table["contexts"][0]["context"]["namespace"] = NAMESPACE
        (tmp_path / "node").write_text(yaml.safe_dump(table))
        (tmp_path / "controller").write_text(await install_controller(admin, DEPLOY / "kubernetes", text))

        async def found() -> list[ClusterProblem]:
            async with Client(from_kubeconfig([tmp_path / "node"])) as node:
                return await policy_findings(node, await node.get(DAEMON_SETS, DAEMON_SET, NAMESPACE))

        assert await found() == []

        async def warned() -> set[str]:
            events = (await admin.listing(EVENTS, "default", fields="reason=NotEnforced,type=Warning")).items
            return {event["involvedObject"]["name"] for event in events}

        async with (
            Client(from_kubeconfig([tmp_path / "controller"])) as client,
            managing(client, network_policies.register),
        ):
            for name in NAMES:
                await admin.create(
                    POLICIES, {"metadata": {"name": name}, "spec": {"podSelector": {}}}, "default"
                )
            await async_wait_until(warned, accept=lambda names: names == NAMES)
            (problem,) = await found()
            assert problem.summary.startswith("2 NetworkPolicy objects have no effect")

            for value, is_ignored in (("kube-router", False), (None, True)):
                change = {"metadata": {"annotations": {ENFORCED_BY: value}}}
                await admin.patch(DAEMON_SETS, DAEMON_SET, change, NAMESPACE)
                assert (await read_enforcement(client, NAMESPACE)).is_missing is is_ignored
                assert bool(await found()) is is_ignored

            server = {"name": "k3s", "labels": {"node-role.kubernetes.io/control-plane": "true"}}
            await admin.create(NODES, {"metadata": server})
            for arguments, is_ignored in (
                ('["server", "--disable-network-policy"]', True),
                ('["server"]', False),
            ):
                await admin.patch(NODES, "k3s", {"metadata": {"annotations": {K3S_ARGUMENTS: arguments}}})
                assert bool(await found()) is is_ignored
                assert enables_k3s_enforcer(ALL_NODES.keep(await admin.get(NODES, "k3s"))) is not is_ignored
            await admin.delete(NODES, "k3s")

        change = {"metadata": {"annotations": {ENFORCED_BY: ENFORCER}}}
        await admin.patch(DAEMON_SETS, DAEMON_SET, change, NAMESPACE)
        await admin.patch(DAEMON_SETS, DAEMON_SET, {"status": {"numberReady": 2}}, NAMESPACE, part="status")
        assert "not ready on 2 of the nodes" in (await found())[0].summary
        await apply(admin, DEPLOY / "presets" / "network-policy" / "kube-router.yaml")
        await admin.patch(DAEMON_SETS, ENFORCER, {"status": {"numberReady": 1}}, NAMESPACE, part="status")
        assert "not ready on 1 of the nodes" in (await found())[0].summary
        await admin.patch(DAEMON_SETS, ENFORCER, {"status": {"numberReady": 2}}, NAMESPACE, part="status")
        assert await found() == []

        for name in (DAEMON_SET, ENFORCER):
            await admin.delete(DAEMON_SETS, name, NAMESPACE)
        for name in NAMES:
            await admin.delete(POLICIES, name, "default")


@pytest.mark.slow
async def test_findings_during_a_migration(any_kubeconfig: Path) -> None:
    """Flannel's dormant policies wait for the end, and kube-router belongs on switched nodes only."""
    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as admin, asyncio.timeout(PATIENCE_S):
        token = await install(admin, {"a": "192.0.2.1"})
        own = replace(access, certificate=None, key=None, token=token, namespace=NAMESPACE, _tls=None)

        async def found() -> str:
            async with Client(own) as node:
                return " ".join(
                    finding.detail
                    for finding in await policy_findings(
                        node, await node.get(DAEMON_SETS, DAEMON_SET, NAMESPACE)
                    )
                )

        async def patch_pods(name: str, spec: dict[str, object]) -> None:
            await admin.patch(DAEMON_SETS, name, {"spec": {"template": {"spec": spec}}}, NAMESPACE)

        routes = {"name": "routes", "image": "weaveipam", "args": ["--migration-labels=file"]}
        await patch_pods(DAEMON_SET, {"containers": [routes], "initContainers": None})
        await admin.create(POLICIES, {"metadata": {"name": "old"}, "spec": {"podSelector": {}}}, "default")
        flannel = {"flannel.alpha.coreos.com/backend-type": "vxlan"}
        await admin.create(NODES, {"metadata": {"name": "old", "annotations": flannel}})
        assert await found() == ""
        canal = {"projectcalico.org/IPv4Address": "192.0.2.1/24"}
        await admin.patch(NODES, "old", {"metadata": {"annotations": canal}})
        assert "now if the old pod network enforces policies" in await found()

        change = {"metadata": {"annotations": {ENFORCED_BY: ENFORCER}}}
        await admin.patch(DAEMON_SETS, DAEMON_SET, change, NAMESPACE)
        await admin.patch(DAEMON_SETS, DAEMON_SET, {"status": {"numberReady": 5}}, NAMESPACE, part="status")
        await apply(admin, DEPLOY / "presets" / "network-policy" / "kube-router.yaml")
        assert "also runs on unswitched nodes" in await found()
        await patch_pods(ENFORCER, {"nodeSelector": {LABEL: "true"}})
        assert await found() == ""
        status = {"desiredNumberScheduled": 2, "numberReady": 1}
        await admin.patch(DAEMON_SETS, ENFORCER, {"status": status}, NAMESPACE, part="status")
        assert "not ready on 1 of the nodes" in await found()

        for name in (DAEMON_SET, ENFORCER):
            await admin.delete(DAEMON_SETS, name, NAMESPACE)
        await admin.delete(POLICIES, "old", "default")
        await admin.delete(NODES, "old")
