"""Services that come from Cilium, kube-vip, K3s or release 0.5.0, on a real API server."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.balancing import ServiceCluster, addresses_of, serving_services, v4
from support.kubernetes_page import ROOT, sections
from support.plugin_user import plugin_user
from support.releases import RELEASE_0_5, check_out, controller_of
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.controller.services.service import ADDRESSES, RE_EVALUATE, REQUEST_RECORD, SHARING
from weaveipam.controller.services.settings import GROUPS
from weaveipam.daemon.kubernetes.check.services import read_problems
from weaveipam.kube.client import EVENTS, Client, Object
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_status import ASSIGNED, DEGRADED, SERVICES

pytestmark = pytest.mark.slow

STATIC, CILIUM, KUBE_VIP = ADDRESSES[0], "lbipam.cilium.io/ips", "kube-vip.io/loadbalancerIPs"
CLEANUP = "service.kubernetes.io/load-balancer-cleanup"


async def annotate(cluster: ServiceCluster, name: str, notes: Object) -> None:
    """Changes annotations of a Service."""
    await cluster.change(SERVICES, name, metadata={"annotations": notes})


async def warnings(cluster: ServiceCluster, **options: float) -> list[ClusterProblem]:
    """Returns the warnings of `check` about Services."""
    async with Client(replace(cluster.client.access, namespace="kube-system")) as client:
        return list((await read_problems(client, only=None, **options)).warnings)


async def test_a_gateway_takes_over_an_address(any_kubeconfig: Path, daemon: Daemon) -> None:
    """An edit of Cilium's annotation moves a Service as soon as the address is free, also after a restart."""
    async with serving_services(any_kubeconfig, daemon, "takeover") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.8/29")})
        for name, address in (("nginx", "192.0.2.10"), ("gateway", "192.0.2.12")):
            await cluster.service(name, {CILIUM: address, "kube-vip.io/serviceInterface": "eth1"})
            await cluster.served(name, address)
        await cluster.stop()
        await annotate(cluster, "gateway", {CILIUM: "192.0.2.10"})
        cluster.start()
        assert addresses_of(await cluster.waits("gateway", "AddressInUse")) == ["192.0.2.12"]

        await cluster.client.delete(SERVICES, "nginx", cluster.namespace)

        await cluster.served("gateway", "192.0.2.10")
        await cluster.eventually(lambda: list(cluster.keys().values()) == ["192.0.2.10"])
        ignored = [event for event in await cluster.items(EVENTS) if event["reason"] == "AnnotationIgnored"]
        assert sorted(event["involvedObject"]["name"] for event in ignored) == ["gateway", "nginx"]


async def test_an_external_ip_in_a_pool(any_kubeconfig: Path, daemon: Daemon) -> None:
    """The event and `check` name the annotation that gets the address announced, which then works."""
    async with serving_services(any_kubeconfig, daemon, "envoy") as cluster:
        await cluster.service("inner", type="ClusterIP", externalIPs=["192.0.2.11"])
        await cluster.service("gateway", externalIPs=["192.0.2.10"])
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.8/29")})
        await cluster.served("gateway", "192.0.2.8")
        (finding,) = await warnings(cluster)

        assert (finding.kind, finding.services) == ("service-degraded", ("envoy/gateway",))
        assert f"{STATIC}: 192.0.2.10" in finding.detail
        assert f"{STATIC}: 192.0.2.10" in await cluster.event("gateway", "ExternalIPNotAnnounced")
        assert "LoadBalancer" in await cluster.event("inner", "ExternalIPNotAnnounced")
        await annotate(cluster, "gateway", {STATIC: "192.0.2.10"})
        await cluster.served("gateway", "192.0.2.10")
        assert await warnings(cluster) == []


async def test_the_finalizer_of_another_balancer(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """Both Services, `check` and the manual give one command, which removes only that finalizer."""
    (documented,) = sections(ROOT / "docs/services/troubleshooting.md")["A deleted Service does not go away"]
    command = documented.strip().replace("kube-system", "leftover")
    async with serving_services(any_kubeconfig, daemon, "leftover") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.8/29")})
        spec = {"type": "LoadBalancer", "ports": [{"port": 80}]}
        await cluster.make(SERVICES, "traefik", spec, finalizers=["example.com/backup", CLEANUP])
        await cluster.served("traefik", "192.0.2.8")
        assert command in await cluster.event("traefik", "LeftoverFinalizer")
        await cluster.service("gateway", {STATIC: "192.0.2.8"})
        await cluster.waits("gateway", "AddressInUse")
        assert await warnings(cluster, deletion_s=0) == []

        await cluster.client.delete(SERVICES, "traefik", cluster.namespace)

        await cluster.until(SERVICES, "gateway", lambda it: command in condition_of(it, ASSIGNED)["message"])
        assert await warnings(cluster, deletion_s=3600) == []
        (finding,) = await warnings(cluster, deletion_s=0)
        assert (finding.kind, command in " ".join(finding.steps)) == ("service-finalizer-left", True)
        await asyncio.to_thread(plugin_user(any_kubeconfig, tmp_path, {"a": daemon}).run, command)
        assert (await cluster.item(SERVICES, "traefik"))["metadata"]["finalizers"] == ["example.com/backup"]
        await cluster.change(SERVICES, "traefik", metadata={"finalizers": None})
        await cluster.served("gateway", "192.0.2.8")


@asynccontextmanager
async def running_release(sources: Path, cluster: ServiceCluster) -> AsyncIterator[None]:
    """Replaces the controller with that of an earlier release, and then starts the current one again."""
    await cluster.stop()
    with controller_of(sources, cluster.daemon, Path(cluster.daemon.socket).with_name("kubeconfig")):
        cluster.run(asyncio.Event().wait())  # the helpers of `cluster` expect a running controller
        yield
    await cluster.stop()
    cluster.start()


async def until_recorded(cluster: ServiceCluster, *, by_0_5: bool) -> dict[str, list[str]]:
    """Waits until this or the earlier release has processed each Service, and returns their addresses."""

    def is_recorded(item: Object) -> bool:
        record = condition_of(item, REQUEST_RECORD)
        return bool(record) and (record["reason"] == "Assigned") is by_0_5

    names = [item["metadata"]["name"] for item in await cluster.items(SERVICES)]
    return {name: addresses_of(await cluster.until(SERVICES, name, is_recorded)) for name in names}


@pytest.mark.nightly
async def test_an_upgrade_from_0_5_moves_no_address(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """Requests that 0.5.0 ignored or rejected get a warning, and take effect only when the user acts."""
    previous = check_out(RELEASE_0_5, tmp_path / "previous", "weaveipam", "ring", "cni")
    async with serving_services(any_kubeconfig, daemon, "upgrade") as cluster:
        async with running_release(previous, cluster):
            await cluster.make(GROUPS, "default", {"local": v4("192.0.2.16/28")})
            await cluster.service("matching", {CILIUM: "192.0.2.20"})
            await cluster.service("edited", {CILIUM: "192.0.2.21"})
            await cluster.service("overridden", {KUBE_VIP: "192.0.2.23"}, loadBalancerIP="192.0.2.22")
            await cluster.service("waiting", {KUBE_VIP: "192.0.2.25"}, loadBalancerIP="192.0.2.24")
            await cluster.service("added", {CILIUM: "192.0.2.27"}, loadBalancerIP="192.0.2.26")
            for name, port in (("dns", 53), ("web", 80)):
                await cluster.service(name, {SHARING[0]: "pihole", STATIC: "192.0.2.28"}, port=port)
            await cluster.service("plain")
            before, keys = await until_recorded(cluster, by_0_5=True), cluster.keys()
            await annotate(cluster, "edited", {CILIUM: "192.0.2.29"})
            await cluster.event("edited", "AnnotationIgnored")
            await annotate(cluster, "web", {STATIC: "192.0.2.30"})
            await cluster.waits("web", "SharingConflict")
            await cluster.change(SERVICES, "waiting", spec={"loadBalancerIP": "192.0.2.20"})
            await cluster.waits("waiting", "AddressInUse")

        await until_recorded(cluster, by_0_5=False)
        await cluster.settle()
        assert (before, keys) == (await until_recorded(cluster, by_0_5=False), cluster.keys())
        degraded = [finding.subject.removeprefix("upgrade/") for finding in await warnings(cluster)]
        assert degraded == ["added", "edited", "overridden", "waiting", "web"]

        await annotate(cluster, "edited", {CILIUM: "192.0.2.31"})
        await annotate(cluster, "web", dict.fromkeys(RE_EVALUATE, "true"))
        await annotate(cluster, "plain", {KUBE_VIP: "192.0.2.19"})
        for name, address in (("edited", "192.0.2.31"), ("web", "192.0.2.30"), ("plain", "192.0.2.19")):
            assert not condition_of(await cluster.served(name, address), DEGRADED)
