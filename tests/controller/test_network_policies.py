"""Warnings about NetworkPolicy objects, on a real API server with the manifests' RBAC permissions."""

from __future__ import annotations

import asyncio
import operator
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.installation import NAMESPACE, apply, install, install_controller
from simulations.testbeds.waiting import async_wait_until
from support.machine_claims import DEPLOY
from support.manager import managing
from support.patience import PATIENCE_S
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.config.cluster_facts import ENFORCE_BINDING, ENFORCED_BY, K3S_ARGUMENTS, KUBE_ROUTER
from weaveipam.controller import network_policies
from weaveipam.controller.shared_kinds import ALL_NODES
from weaveipam.core.protocol.findings import Problem, without_symptoms
from weaveipam.daemon.kubernetes.check.enforcement import policy_findings
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import BINDINGS, DAEMON_SETS, EVENTS, NODES, Client
from weaveipam.kube.policies import DAEMON_SET, POLICIES, enables_k3s_enforcer

NAMES = {"first", "second"}
ENFORCER = DEPLOY / "presets" / "network-policy" / "rbac.yaml"
K3S_SERVER = {
    "name": "k3s",
    "labels": {"node-role.kubernetes.io/control-plane": "true"},
    "annotations": {K3S_ARGUMENTS: '["server"]'},
}
MIGRATING = {
    "containers": [{"name": "routes", "image": "weaveipam", "args": ["--migration-labels=file"]}],
    "initContainers": None,
}
"""A patch of the daemons' pod, which starts a live migration."""


@pytest.mark.slow
async def test_policies_are_reported_until_a_program_enforces_them(
    any_kubeconfig: Path, tmp_path: Path
) -> None:
    """Each unenforced NetworkPolicy gets an event, and `check` counts them, whatever our annotation says."""
    text = any_kubeconfig.read_text().replace(": ca.crt", f": {any_kubeconfig.parent}/ca.crt")  # noqa: ASYNC240 - short
    async with Client(from_kubeconfig([any_kubeconfig])) as admin, asyncio.timeout(PATIENCE_S):
        table = yaml.safe_load(text)
        table["users"][0]["user"] = {"token": await install(admin, {"a": "192.0.2.1"})}
        table["contexts"][0]["context"]["namespace"] = NAMESPACE
        (tmp_path / "node").write_text(yaml.safe_dump(table))
        (tmp_path / "controller").write_text(await install_controller(admin, DEPLOY / "kubernetes", text))

        async def found() -> list[ClusterProblem]:
            async with Client(from_kubeconfig([tmp_path / "node"])) as node:
                return await findings_of(node)

        async def annotate(enforcer: str) -> None:
            change = {"metadata": {"annotations": {ENFORCED_BY: enforcer}}}
            await admin.patch(DAEMON_SETS, DAEMON_SET, change, NAMESPACE)

        await annotate(KUBE_ROUTER)
        assert await found() == []

        async def warned() -> set[str]:
            events = (await admin.listing(EVENTS, "default", fields="reason=NotEnforced,type=Warning")).items
            return {event["involvedObject"]["name"] for event in events}

        async with (
            Client(from_kubeconfig([tmp_path / "controller"])) as client,
            managing(client, network_policies.register) as run,
        ):
            for name in NAMES:
                await admin.create(
                    POLICIES, {"metadata": {"name": name}, "spec": {"podSelector": {}}}, "default"
                )
            await async_wait_until(warned, accept=lambda names: names == NAMES)
            (problem,) = await found()
            assert problem.summary.startswith("2 NetworkPolicy objects have no effect")

            is_warning = partial(network_policies.find_advice, run.manager)
            await annotate("kube-network-policies")
            await async_wait_until(is_warning, accept=operator.not_)
            assert await found() == []
            await annotate(KUBE_ROUTER)
            await async_wait_until(is_warning)

            await apply(admin, ENFORCER)
            await async_wait_until(is_warning, accept=operator.not_)
            assert await found() == []
            await admin.delete(BINDINGS, ENFORCE_BINDING)
            await async_wait_until(is_warning)

        await admin.create(NODES, {"metadata": K3S_SERVER})
        assert enables_k3s_enforcer(ALL_NODES.keep(await admin.get(NODES, "k3s")))
        assert (await found())[0].summary.startswith("Only kube-router enforces")
        disabled = {K3S_ARGUMENTS: '["server", "--disable-network-policy"]'}
        await admin.patch(NODES, "k3s", {"metadata": {"annotations": disabled}})
        assert [problem] == await found()

        await admin.delete(NODES, "k3s")
        await admin.delete(DAEMON_SETS, DAEMON_SET, NAMESPACE)
        for name in NAMES:
            await admin.delete(POLICIES, name, "default")


async def findings_of(node: Client) -> list[ClusterProblem]:
    """The findings about policies that a daemon reports."""
    return await policy_findings(node, await node.get(DAEMON_SETS, DAEMON_SET, NAMESPACE))


async def install_daemons(admin: Client) -> Client:
    """Installs weaveipam, and returns an unopened client with the permissions of its daemons."""
    token = await install(admin, {"a": "192.0.2.1"})
    own = replace(admin.access, certificate=None, key=None, token=token, namespace=NAMESPACE, _tls=None)
    return Client(own)


async def roll_out(admin: Client, *, updated: int = 2, ready: int = 2) -> None:
    """Sets the status of a DaemonSet that has two nodes."""
    generation = (await admin.get(DAEMON_SETS, DAEMON_SET, NAMESPACE))["metadata"]["generation"]
    status = {"desiredNumberScheduled": 2, "updatedNumberScheduled": updated, "numberReady": ready}
    change = {"status": status | {"observedGeneration": generation}}
    await admin.patch(DAEMON_SETS, DAEMON_SET, change, NAMESPACE, part="status")


@pytest.mark.slow
async def test_findings_during_a_migration(any_kubeconfig: Path) -> None:
    """Flannel's dormant policies wait for the end of the migration, but Canal's need the enforcer."""
    async with (
        asyncio.timeout(PATIENCE_S),
        Client(from_kubeconfig([any_kubeconfig])) as admin,
        await install_daemons(admin) as node,
    ):
        await admin.patch(DAEMON_SETS, DAEMON_SET, {"spec": {"template": {"spec": MIGRATING}}}, NAMESPACE)
        await admin.create(POLICIES, {"metadata": {"name": "old"}, "spec": {"podSelector": {}}}, "default")
        flannel = {"flannel.alpha.coreos.com/backend-type": "vxlan"}
        await admin.create(NODES, {"metadata": {"name": "old", "annotations": flannel}})
        assert await findings_of(node) == []
        canal = {"projectcalico.org/IPv4Address": "192.0.2.1/24"}
        await admin.patch(NODES, "old", {"metadata": {"annotations": canal}})
        assert "now if the old pod network enforces policies" in (await findings_of(node))[0].detail
        await apply(admin, ENFORCER)
        assert await findings_of(node) == []

        await admin.delete(BINDINGS, ENFORCE_BINDING)
        await admin.delete(DAEMON_SETS, DAEMON_SET, NAMESPACE)
        await admin.delete(POLICIES, "old", "default")
        await admin.delete(NODES, "old")


@pytest.mark.slow
async def test_the_last_step_is_named_only_when_all_nodes_enforce(any_kubeconfig: Path) -> None:
    """`check` advises to remove kube-router after the rollout, unless a node or a migration needs it."""
    async with (
        asyncio.timeout(PATIENCE_S),
        Client(from_kubeconfig([any_kubeconfig])) as admin,
        await install_daemons(admin) as node,
    ):
        await apply(admin, ENFORCER)
        spec = (await admin.get(DAEMON_SETS, DAEMON_SET, NAMESPACE))["spec"]
        await admin.create(DAEMON_SETS, {"metadata": {"name": KUBE_ROUTER}, "spec": spec}, NAMESPACE)
        for updated, ready in ((1, 2), (2, 1)):
            await roll_out(admin, updated=updated, ready=ready)
            assert await findings_of(node) == []
        await roll_out(admin)
        (finding,) = await findings_of(node)
        assert f"clusterrolebinding {KUBE_ROUTER}`" in finding.detail
        for kind in ("policy-rules-missing", "policies-stale"):
            assert [] == without_symptoms([finding], [Problem(kind, "")])
        await admin.delete(DAEMON_SETS, KUBE_ROUTER, NAMESPACE)
        assert await findings_of(node) == []

        await admin.create(NODES, {"metadata": K3S_SERVER})
        assert "disable-network-policy: true" in (await findings_of(node))[0].detail
        await admin.patch(DAEMON_SETS, DAEMON_SET, {"spec": {"template": {"spec": MIGRATING}}}, NAMESPACE)
        await roll_out(admin)
        assert await findings_of(node) == []

        await admin.delete(BINDINGS, ENFORCE_BINDING)
        await admin.delete(DAEMON_SETS, DAEMON_SET, NAMESPACE)
        await admin.delete(NODES, "k3s")
