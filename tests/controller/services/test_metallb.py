"""The switch from MetalLB, with its objects and Services on a real API server."""

from __future__ import annotations

import asyncio
import json
import sys
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import wait_served
from support.balancing import ServiceCluster, addresses_of, serving_services
from support.chart import needs_helm
from support.kubernetes_page import ROOT, Kubectl, sections
from weaveipam.kube import service_status
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import (
    CONFIG_MAPS,
    DAEMON_SETS,
    DEPLOYMENTS,
    EVENTS,
    NAMESPACES,
    Client,
    Kind,
    Object,
)
from weaveipam.kube.objects import DEFINITIONS

pytestmark = pytest.mark.slow

POOLS = Kind("ipaddresspools", "metallb.io", "v1beta1", "IPAddressPool")
LAYER_2 = Kind("l2advertisements", "metallb.io", "v1beta1", "L2Advertisement")
COMMUNITIES = Kind("communities", "metallb.io", "v1beta1", "Community")
BGP = Kind("bgpadvertisements", "metallb.io", "v1beta1", "BGPAdvertisement")
PEERS = Kind("bgppeers", "metallb.io", "v1beta2", "BGPPeer")
OBJECTS: list[tuple[Kind, str, Object]] = [
    (POOLS, "default", {"addresses": ["192.0.2.254 - 192.0.3.9", "2001:db8::/120"], "avoidBuggyIPs": True}),
    (POOLS, "costly", {"addresses": ["198.51.100.0/30"], "autoAssign": False}),
    (POOLS, "other", {"addresses": ["10.9.0.0/30"], "serviceAllocation": {"namespaces": ["other"]}}),
    (LAYER_2, "all", {}),
    (COMMUNITIES, "names", {}),
]
SERVICES: dict[str, tuple[dict[str, str], list[str]]] = {
    "plain": ({"metallb.io/ip-allocated-from-pool": "default"}, ["192.0.2.254"]),
    "dual": ({"metallb.io/loadBalancerIPs": "192.0.3.7, 2001:db8::7"}, ["192.0.3.7", "2001:db8::7"]),
    "named": ({"metallb.universe.tf/address-pool": "costly"}, ["198.51.100.2"]),
    "tcp": ({"metallb.io/allow-shared-ip": "dns"}, ["192.0.3.5"]),
    "udp": ({"metallb.universe.tf/allow-shared-ip": "dns"}, ["192.0.3.5"]),
}
"""Their annotations, and the addresses that MetalLB has given them."""


async def install_metallb(cluster: ServiceCluster) -> None:
    """Creates what a cluster with MetalLB has."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in (POOLS, LAYER_2, COMMUNITIES, BGP, PEERS):
        spec = {
            "group": kind.group,
            "scope": "Namespaced",
            "names": {"plural": kind.plural, "kind": kind.name},
            "versions": [{"name": kind.version, "served": True, "storage": True, "schema": schema}],
        }
        await cluster.client.create(
            DEFINITIONS, {"metadata": {"name": f"{kind.plural}.{kind.group}"}, "spec": spec}
        )
        await wait_served(cluster.client, kind)
    for kind, name, settings in OBJECTS:
        await cluster.make(kind, name, settings)
    for port, (name, (notes, addresses)) in enumerate(SERVICES.items(), 1):
        policy = "RequireDualStack" if addresses[1:] else "SingleStack"
        await cluster.service(name, notes, port=port, ipFamilyPolicy=policy)
        await cluster.give(name, *addresses)


async def test_services_keep_their_addresses(any_kubeconfig: Path, daemon: Daemon) -> None:
    """After the import from the cluster, old Services stay as they are, and new ones get what they did."""
    async with serving_services(any_kubeconfig, daemon, "metallb") as cluster:
        await cluster.stop()
        await install_metallb(cluster)
        await cluster.service("classed", loadBalancerClass="metallb")
        arguments = ("--socket", str(daemon.socket), "-o", "json", "import", "metallb")
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "weaveipam", *arguments),
            env={"KUBECONFIG": str(any_kubeconfig)},
            stdout=asyncio.subprocess.PIPE,
        )
        answer = json.loads((await process.communicate())[0])
        assert [pool["outcome"] for pool in answer["pools"]] == ["created"] * 3
        assert [gap["object"] for gap in answer["no_equivalent"]] == [
            "Community names",
            "Service metallb/classed",
        ]

        cluster.start()
        await cluster.service("new")
        await cluster.served("new", "192.0.3.1")
        await cluster.service("asks", {"metallb.io/address-pool": "costly"})
        await cluster.served("asks", "198.51.100.0")
        for name, (_, addresses) in SERVICES.items():
            await cluster.served(name, *addresses)
        await cluster.eventually(lambda: len(cluster.keys()) == 7)


async def test_the_status_outranks_stale_records(any_kubeconfig: Path, daemon: Daemon) -> None:
    """After a rollback, Services keep what MetalLB gave them, unless another Service has that address too."""
    async with serving_services(any_kubeconfig, daemon, "again") as cluster:
        daemon.ask("POST", "/v1/pools", {"name": "lan", "ranges": ["192.0.2.0/28"], "services": "local"})
        for number, name in enumerate(("a", "b", "c", "evicted", "cleared", "duplicate", "same")):
            await cluster.service(name)
            await cluster.served(name, f"192.0.2.{number}")
        await cluster.stop()
        await cluster.service("new")
        given = {"a": 1, "b": 2, "c": 0, "new": 3, "duplicate": 6, "same": 6}
        for name, number in given.items():
            await cluster.give(name, f"192.0.2.{number}")
        for name in ("evicted", "cleared"):
            await cluster.give(name)

        cluster.start()

        expected = given | {"cleared": 4, "duplicate": 5, "evicted": 7}
        keys = {f"service/again/{name}/192.0.2.{number}" for name, number in expected.items()}
        await cluster.eventually(lambda: cluster.keys().keys() == keys)
        for name, number in expected.items():
            await cluster.served(name, f"192.0.2.{number}")


async def test_a_class_is_adopted(any_kubeconfig: Path, daemon: Daemon) -> None:
    """
    Services of another class get an event that names the setting that adopts the class.

    Once adopted, they keep their addresses, and are announced for as long as the setting lists the class.
    """
    async with serving_services(any_kubeconfig, daemon, "adopted") as cluster:

        async def adopt(classes: str) -> None:
            change = {"data": {"other-classes": classes}}
            await cluster.client.patch(CONFIG_MAPS, service_status.SETTINGS, change, "kube-system")

        await cluster.service("cloud", loadBalancerClass="example.org/cloud")
        cloud = await cluster.give("cloud", "203.0.113.1")
        await cluster.service("old", loadBalancerClass="metallb")
        await cluster.give("old", "192.0.2.5")
        await cluster.service("new", {"metallb.io/address-pool": "lan"}, loadBalancerClass="metallb")
        daemon.ask(
            "POST", "/v1/pools", {"name": "lan", "ranges": ["192.0.2.1-192.0.2.9"], "services": "local"}
        )
        for name in ("old", "new"):
            assert "add metallb to other-classes" in await cluster.event(name, "ClassNotServed")

        await adopt("metallb")
        await cluster.served("old", "192.0.2.5")
        await cluster.served("new", "192.0.2.1")

        await adopt("")
        item = await cluster.until(
            service_status.SERVICES, "old", lambda item: not item["metadata"].get("labels")
        )
        assert addresses_of(item) == ["192.0.2.5"]
        await adopt("metallb")
        await cluster.served("old", "192.0.2.5")
        assert cloud == await cluster.item(service_status.SERVICES, "cloud")
        assert "cloud" not in {event["involvedObject"]["name"] for event in await cluster.items(EVENTS)}


@needs_helm
async def test_the_steps_of_the_guide(own_api_server: ApiServer, daemon: Daemon, tmp_path: Path) -> None:
    """The guide's steps work in order in an add-on install with the chart's RBAC, and change no address."""
    user = Kubectl(own_api_server.kubeconfig, tmp_path, "helm")
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    # The server has no kubelets, so the test's daemon takes the place of the daemon pod.
    plugin = tmp_path / "kubectl-weaveipam"
    plugin.write_text(f'#!/bin/sh\nexec {sys.executable} -m weaveipam --socket {daemon.socket} "$@"\n')
    plugin.chmod(0o755)
    guide = sections(ROOT / "docs" / "services" / "migration.md")
    _, preview, take_over, stop_speakers = guide["Migrate from MetalLB"]
    helm = "helm upgrade --install weaveipam deploy/helm/weaveipam -n kube-system"
    helm += " --set podNetwork.enabled=false,services.enabled=true"
    workloads = "kubectl -n metallb-system get deploy,ds,l2advertisements -o jsonpath={.items[*].spec}"

    async def follow(commands: str) -> str:
        lines = [line for line in commands.splitlines() if " rollout " not in line]
        return await asyncio.to_thread(user.run, "\n".join(lines))

    async with Client(from_kubeconfig([own_api_server.kubeconfig])) as admin:
        await admin.create(NAMESPACES, {"metadata": {"name": "metallb-system"}})
        before = ServiceCluster(admin, admin, daemon, "metallb-system")
        await install_metallb(before)
        await before.service("classed", loadBalancerClass="metallb")
        await before.give("classed", "192.0.3.9")
        pod = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "c"}]}}
        for kind, name in ((DEPLOYMENTS, "controller"), (DAEMON_SETS, "speaker")):
            spec = {"selector": {"matchLabels": {"a": "b"}}, "template": pod}
            await admin.create(kind, {"metadata": {"name": name}, "spec": spec}, "metallb-system")

        original = user.run(workloads)
        await follow(helm)
        config = yaml.safe_load(own_api_server.kubeconfig.read_text())
        token = user.run("kubectl -n kube-system create token weaveipam-controller").strip()
        config["users"][0]["user"] = {"token": token}
        (tmp_path / "controller.yaml").write_text(yaml.safe_dump(config))
        async with Client(from_kubeconfig([tmp_path / "controller.yaml"])) as own:
            cluster = ServiceCluster(admin, own, daemon, "metallb-system")
            cluster.start()
            try:
                for name, (_, addresses) in SERVICES.items():
                    assert addresses_of(await cluster.waits(name, service_status.FOREIGN_STATUS)) == addresses
                assert "add metallb to other-classes" in await follow(preview)
                await follow(f"{helm},services.settings.other-classes=metallb")
                await cluster.waits("classed", service_status.FOREIGN_STATUS)
                assert "cannot check the announcements" in await asyncio.to_thread(
                    user.run, take_over, fails=True
                )
                for name, (_, addresses) in {**SERVICES, "classed": ({}, ["192.0.3.9"])}.items():
                    await cluster.served(name, *addresses)
                await follow(stop_speakers)
            finally:
                await cluster.stop()
    assert original != user.run(workloads)
    await follow("".join(guide["Roll back to MetalLB"]))
    assert original == user.run(workloads)
