"""The lifecycle of Services on real API servers, with real daemons and the manifests' RBAC permissions."""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from simulations.testbeds.hosts.processes import Daemon
from support.balancing import ServiceCluster, addresses_of, serving_services, v4
from support.manager import managing
from weaveipam.cli.program import program
from weaveipam.controller.services.patches import CONDITION
from weaveipam.controller.services.service import MANAGED, REQUEST_RECORD
from weaveipam.controller.services.settings import GROUPS
from weaveipam.core.protocol.values import MANAGED_BY_LABEL
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import EVENTS, NAMESPACES, NODES, Client, Kind, Object
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_status import ANNOTATION, SERVICES, Announced, announced_by, text_of

pytestmark = pytest.mark.slow

GROUP, SHARING = "purelb.io/service-group", "purelb.io/allow-shared-ip"


async def annotate(cluster: ServiceCluster, name: str, notes: dict[str, str | None]) -> None:
    """Changes annotations of a Service."""
    await cluster.change(SERVICES, name, metadata={"annotations": notes})


@pytest.mark.essential("service")
async def test_the_life_of_services(any_kubeconfig: Path, daemon: Daemon) -> None:
    """Services wait with a reason, get the lowest address, move when asked to, and release it."""
    async with serving_services(any_kubeconfig, daemon, "life") as cluster:
        await cluster.service("a")
        await cluster.waits("a", "NoPool")
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.10 - 192.0.2.11")})
        item = await cluster.served("a", "192.0.2.10")
        assert announced_by(item) == [Announced("192.0.2.10", "local", "192.0.2.0/24")]
        assert "labels" not in item["metadata"]
        outputs = {"allocated-by": "PureLB", "allocated-from": "default", "pool-type": "local"}
        assert {key: item["metadata"]["annotations"][f"purelb.io/{key}"] for key in outputs} == outputs
        assert "192.0.2.10 from group default" in await cluster.event("a", "AddressAssigned")
        (allocation,) = daemon.ask("GET", "/v1/allocations")
        assert allocation["labels"].items() >= {"namespace": "life", "service": "a"}.items()

        await cluster.service("b")
        await cluster.served("b", "192.0.2.11")
        await cluster.service("c")
        await cluster.waits("c", "Exhausted")
        assert "no free IPv4 address" in await cluster.event("c", "AllocationFailed")
        full = {"allocatedIPv4": 2, "availableIPv4": 0, "announce": "Local", "ipam": "Cluster"}
        await cluster.until(GROUPS, "default", lambda item: item.get("status", {}).items() >= full.items())
        await cluster.delete(SERVICES, "a")
        await cluster.served("c", "192.0.2.10")

        await cluster.change(GROUPS, "default", spec={"local": v4("192.0.2.20/30")})
        await annotate(cluster, "b", {"metallb.io/loadBalancerIPs": "192.0.2.22"})
        await cluster.served("b", "192.0.2.22")
        await cluster.delete(GROUPS, "default")
        await cluster.change(SERVICES, "b", spec={"type": "NodePort"})
        item = await cluster.until(
            SERVICES, "b", lambda item: ANNOTATION not in item["metadata"].get("annotations", {})
        )
        assert (addresses_of(item), condition_of(item, CONDITION)) == ([], {})
        await cluster.eventually(lambda: cluster.keys() == {"service/life/c/192.0.2.10": "192.0.2.10"})
        assert announced_by(await cluster.served("c", "192.0.2.10"))[0].subnet == "192.0.2.0/24"


async def test_many_new_pools_need_few_readings(any_kubeconfig: Path, daemon: Daemon) -> None:
    """Many new pools cause few reads, because reading all pools for each would take quadratic time."""
    heard: list[Collection[str]] = []
    async with serving_services(any_kubeconfig, daemon, "readings") as cluster:
        await cluster.settle()
        assert cluster.leader is not None
        pools = cluster.leader.manager.pools
        with cluster.leader.clock.stopped(), pools.subscribed(heard.append):
            for number in range(10):
                name = f"p{number}"
                await pools.put(name, {"name": name, "ranges": [f"10.7.{number}.0/24"], "network": "default"})
                await cluster.settle()

    assert sum(not names for names in heard) < 5


async def test_sharing(any_kubeconfig: Path, daemon: Daemon) -> None:
    """Services with one sharing key and different ports share an allocation until the last is deleted."""
    async with serving_services(any_kubeconfig, daemon, "sharing") as cluster:
        await cluster.make(GROUPS, "default", {"remote": v4("192.0.2.0/30")})
        await cluster.service("a", {SHARING: "web ü"}, externalTrafficPolicy="Local", selector={"app": "a"})
        await cluster.served("a", "192.0.2.0")
        await cluster.service("b", {SHARING: "web ü"}, port=443)
        await cluster.served("b", "192.0.2.0")
        await cluster.change(SERVICES, "b", spec={"externalTrafficPolicy": "Local"})
        assert "Service sharing/b" in await cluster.event("a", "LocalConflict")
        assert "Service sharing/a" in await cluster.event("b", "LocalConflict")
        for name in "ab":
            assert (await cluster.item(SERVICES, name))["spec"]["externalTrafficPolicy"] == "Local"
        await cluster.service("c", {SHARING: "web ü", "weaveipam.io/addresses": "192.0.2.0"})
        await cluster.waits("c", "PortConflict")
        assert cluster.keys() == {"service/shared:web%20%C3%BC/192.0.2.0": "192.0.2.0"}
        await cluster.delete(SERVICES, "a")
        await cluster.served("c", "192.0.2.0")
        (allocation,) = daemon.ask("GET", "/v1/allocations")
        first = {"namespace": "sharing", "service": "a"}  # for the history
        assert (
            allocation["labels"]
            == {"weaveipam.io/sharing-key": "web ü", MANAGED_BY_LABEL: "services"} | first
        )
        await annotate(cluster, "b", {SHARING: None})
        await cluster.served("b", "192.0.2.1")
        await annotate(cluster, "c", {SHARING: None})
        await cluster.eventually(lambda: "service/sharing/c/192.0.2.0" in cluster.keys())  # noqa: SIM118 - no dict
        await cluster.delete(SERVICES, "b", "c")
        await cluster.eventually(lambda: not cluster.keys())


async def test_an_address_that_was_shared_under_purelb(any_kubeconfig: Path, daemon: Daemon) -> None:
    """Services without a common key keep an inherited address until they ask to move, unless ports clash."""
    async with serving_services(any_kubeconfig, daemon, "inherited") as cluster:
        await cluster.stop()
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/30")})
        for name, notes, port in (("a", {}, 443), ("b", {SHARING: "key"}, 80), ("c", {}, 80)):
            await cluster.service(name, {"purelb.io/allocated-by": "PureLB", **notes}, port=port)
            await cluster.give(name, "192.0.2.0")
        cluster.start()
        await cluster.served("c", "192.0.2.1")
        for name in "ab":
            await cluster.served(name, "192.0.2.0")
            assert "from PureLB" in await cluster.event(name, "AddressInUse")

        await cluster.stop()
        await cluster.service("d")
        cluster.start()
        await cluster.served("d", "192.0.2.2")
        await annotate(cluster, "a", {"weaveipam.io/re-evaluate": "true"})
        await cluster.served("a", "192.0.2.3")
        await cluster.served("b", "192.0.2.0")
        await cluster.eventually(lambda: "service/shared:key/192.0.2.0" in cluster.keys())  # noqa: SIM118 - no dict


class SlowToPatchB(Client):
    """Holds back the controller's writes to the Service `b`."""

    def __init__(self, kubeconfig: Path) -> None:
        super().__init__(from_kubeconfig([kubeconfig]))
        self.reached, self.resumed = asyncio.Event(), asyncio.Event()

    async def patch(
        self, kind: Kind, name: str, change: Object, namespace: str | None = None, *, part: str = ""
    ) -> Object:
        """Waits for `resumed` if the object is `b`."""
        if name == "b":
            self.reached.set()
            await self.resumed.wait()
        return await super().patch(kind, name, change, namespace, part=part)


@pytest.mark.parametrize("new_key", [None, "other"])
async def test_a_key_changes_while_another_service_joins(
    any_kubeconfig: Path, daemon: Daemon, new_key: str | None
) -> None:
    """The Service that changed its key moves, although it was the only user when the controller saw that."""
    async with serving_services(any_kubeconfig, daemon, f"joining-{bool(new_key):d}") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/30")})
        await cluster.service("a", {SHARING: "key"})
        before = condition_of(await cluster.served("a", "192.0.2.0"), REQUEST_RECORD)
        await cluster.stop()
        async with (
            SlowToPatchB(any_kubeconfig) as slow,
            managing(slow, cluster.register, daemon.socket, cluster.reports),
        ):
            cluster.run(asyncio.Event().wait())  # the helpers of `cluster` expect a running controller
            await cluster.service("b", {SHARING: "key"}, port=443)
            await slow.reached.wait()
            await annotate(cluster, "a", {SHARING: new_key})
            await cluster.until(SERVICES, "a", lambda item: condition_of(item, REQUEST_RECORD) != before)
            await asyncio.sleep(0.2)  # the controller's own write makes it reconcile `a` once more
            slow.resumed.set()

            await cluster.served("b", "192.0.2.0")
            await cluster.served("a", "192.0.2.1")


async def test_one_sharing_key_and_one_port(any_kubeconfig: Path, daemon: Daemon) -> None:
    """
    Services with the same sharing key and port each get their own address.

    In a full group, a Service gets the first address on which its port becomes free.
    """
    async with serving_services(any_kubeconfig, daemon, "ports") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/31")})
        for last, name in enumerate("ab"):
            await cluster.service(name, {SHARING: "k"})
            await cluster.served(name, f"192.0.2.{last}")
        await cluster.service("c", {SHARING: "k"})
        await cluster.waits("c", "Exhausted")
        await cluster.change(SERVICES, "b", spec={"ports": [{"port": 81}]})
        await cluster.served("c", "192.0.2.1")


async def test_no_service_changes_another(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A Service keeps its policy `Local` while another one shares its address, and afterwards."""
    async with serving_services(any_kubeconfig, daemon, "policy") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/30")})
        key = {"metallb.io/allow-shared-ip": "k"}
        first = await cluster.service("first", key, externalTrafficPolicy="Local", selector={"app": "a"})
        await cluster.served("first", "192.0.2.0")
        other = copy.copy(cluster)
        other.namespace = "default"
        second = await other.service("second", key, port=99, selector={"app": "b"})
        assert (await other.served("second", "192.0.2.0"))["spec"] == second["spec"]
        assert (await cluster.item(SERVICES, "first"))["spec"] == first["spec"]
        await other.delete(SERVICES, "second")
        await cluster.service("third", key, port=99)  # it gets the port once the deletion is handled
        await cluster.served("third", "192.0.2.0")
        assert (await cluster.item(SERVICES, "first"))["spec"] == first["spec"]


async def test_users_do_not_choose_the_mode(any_kubeconfig: Path, daemon: Daemon) -> None:
    """No annotation changes how an address is announced, also if its group is gone."""
    async with serving_services(any_kubeconfig, daemon, "forged") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/30")})
        external = {"provider": "test", "socket": str(daemon.socket.with_name("none")), "announce": "remote"}
        await cluster.make(GROUPS, "other", {"external": external})
        await cluster.service("a")
        right = announced_by(await cluster.served("a", "192.0.2.0"))
        forged: dict[str, str | None] = {
            ANNOTATION: text_of([Announced("192.0.2.0", "remote", length=8)]),
            MANAGED: '{"other":["192.0.2.0"]}',
            "purelb.io/pool-type": "remote",
        }

        async def forge() -> None:
            await cluster.stop()
            await annotate(cluster, "a", forged)
            assert announced_by(await cluster.item(SERVICES, "a")) == right
            cluster.start()
            item = await cluster.until(
                SERVICES, "a", lambda item: item["metadata"]["annotations"][ANNOTATION] != forged[ANNOTATION]
            )
            assert announced_by(item) == right

        await forge()
        await cluster.delete(GROUPS, "default")
        await forge()
        forged["purelb.io/allocated-from"] = "other"
        await forge()
        await cluster.stop()
        await cluster.change(SERVICES, "a", metadata={"finalizers": None})


async def test_switching_and_restarts(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A new leader keeps the addresses of PureLB and MetalLB, and releases those of deleted Services."""
    async with serving_services(any_kubeconfig, daemon, "switch") as cluster:
        old = {"pool": "10.32.0.8/29", "subnet": "10.32.0.0/24", "aggregation": "/32"}
        await cluster.make(replace(GROUPS, version="v1"), "default", {"local": old})
        await cluster.service("deleted")
        await cluster.served("deleted", "10.32.0.8")
        await cluster.stop()
        await cluster.delete(SERVICES, "deleted")
        daemon.ask("POST", "/v1/allocations", {"key": "pod", "address": "10.32.0.10"})
        await cluster.service(
            "purelb", {"purelb.io/allocated-by": "PureLB", "purelb.io/addresses": "10.32.0.15"}
        )
        await cluster.service("metallb")
        await cluster.service("cloud")
        await cluster.give("purelb", "10.32.0.9")
        await cluster.give("metallb", "10.32.0.11")
        cloud = await cluster.give("cloud", "203.0.113.1")
        cluster.start()

        item = await cluster.served("purelb", "10.32.0.9")
        assert announced_by(item) == [Announced("10.32.0.9", "auto", "10.32.0.0/24", 32)]
        await cluster.served("metallb", "10.32.0.11")
        await cluster.eventually(lambda: set(cluster.keys().values()) == {"10.32.0.9", "10.32.0.11"})
        for name, address in (("first", "10.32.0.12"), ("deleted", "10.32.0.8")):
            await cluster.service(name)
            await cluster.served(name, address)
        await annotate(cluster, "purelb", {"purelb.io/re-evaluate": "true"})
        await cluster.served("purelb", "10.32.0.15")
        await cluster.until(
            SERVICES, "purelb", lambda item: "purelb.io/re-evaluate" not in item["metadata"]["annotations"]
        )
        item = await cluster.waits("cloud", "ForeignStatus")
        assert item["status"]["loadBalancer"] == cloud["status"]["loadBalancer"]
        assert item["metadata"].keys() == cloud["metadata"].keys()


async def test_pools_without_groups(any_kubeconfig: Path, daemon: Daemon) -> None:
    """Pools serve Services by their selectors, and a pool of pods only those that name it."""
    async with serving_services(any_kubeconfig, daemon, "pools") as cluster:
        await cluster.service("named", {"weaveipam.io/pools": "pods"})
        await cluster.served("named", "10.32.0.2")
        await cluster.service("stale", loadBalancerIP="10.32.0.9")
        await cluster.waits("stale", "AddressNotInPool")
        pool = {
            "name": "lan",
            "ranges": ["192.0.2.64/28"],
            "services": "local",
            "namespace_selector": "zone=lan",
        }
        daemon.ask("POST", "/v1/pools", pool)
        await cluster.service("selected")
        await cluster.waits("selected", "NoPool")
        await cluster.client.patch(NAMESPACES, "pools", {"metadata": {"labels": {"zone": "lan"}}})
        assert announced_by(await cluster.served("selected", "192.0.2.64")) == [
            Announced("192.0.2.64", "local")
        ]
        assert daemon.ask("POST", "/v1/allocations", {"key": "pod"})["addresses"][0]["pool"] == "pods"


async def test_a_pool_that_comes_later(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A Service that names a missing pool is served when somebody creates it."""
    async with serving_services(any_kubeconfig, daemon, "later") as cluster:
        await cluster.service("early", {"weaveipam.io/pools": "late"})
        await cluster.waits("early", "NoPool")
        daemon.ask("POST", "/v1/pools", {"name": "late", "ranges": ["192.0.2.7"], "manual": True})
        await cluster.served("early", "192.0.2.7")


async def test_groups_say_what_is_wrong(any_kubeconfig: Path, daemon: Daemon) -> None:
    """
    Invalid groups and those of other namespaces report why they are unused.

    A local multiPool follows the nodes.
    """
    async with serving_services(any_kubeconfig, daemon, "wrong") as cluster:
        await cluster.make(GROUPS, "outside", {"local": v4("198.51.100.0/30")})
        assert "not inside the subnet" in await cluster.event("outside", "ParseFailed")
        other = ServiceCluster(cluster.client, cluster.client, daemon, "default")
        await other.make(GROUPS, "tenant", {"netbox": {"url": "http://127.0.0.1:9/", "tenant": "any"}})
        assert "group-namespaces" in await other.event("tenant", "Ignored")
        assert cluster.leader
        await cluster.leader.settle()
        finders = cluster.leader.manager.controllers["services"].unserved
        unserved = {it.name for find in finders for it in find()}
        assert unserved & {"wrong/outside", "default/tenant"} == {"wrong/outside"}
        await cluster.client.delete(GROUPS, "tenant", "default")

        ranges = [{"pool": f"10.{number}.0.8/29", "subnet": f"10.{number}.0.0/24"} for number in (1, 2, 3)]
        await cluster.make(GROUPS, "racks", {"local": {"v4pools": ranges, "multiPool": True}})
        await cluster.service("a", {GROUP: "racks"})
        await cluster.waits("a", "NoNode")
        about = {"name": "rack", "annotations": {"weaveipam.io/more-addresses": "10.3.0.2"}}
        await cluster.client.create(NODES, {"metadata": about})
        status = {
            "addresses": [{"type": "InternalIP", "address": "10.1.0.2"}],
            "conditions": [{"type": "Ready", "status": "True"}],
        }
        await cluster.client.patch(NODES, "rack", {"status": status}, part="status")
        await cluster.served("a", "10.1.0.8", "10.3.0.8")
        await cluster.client.delete(NODES, "rack")


async def test_families_and_classes(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A live Service changes its families, and Services of other classes are not touched."""
    settings = {"without-class": "ignore"}
    async with serving_services(any_kubeconfig, daemon, "dual", settings=settings) as cluster:
        six = {"pool": "2001:db8::1/112", "subnet": "2001:db8::/64"}
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.8/29", v6pool=six)})
        foreign = await cluster.service("foreign", loadBalancerClass="example.com/other")
        classless = await cluster.service("classless")
        await cluster.service("a", loadBalancerClass="purelb.io/purelb", ipFamilies=["IPv4"])
        await cluster.served("a", "192.0.2.8")
        both = {"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv4", "IPv6"]}
        await cluster.change(SERVICES, "a", spec=both)
        await cluster.served("a", "192.0.2.8", "2001:db8::1")
        await cluster.change(SERVICES, "a", spec={"ipFamilyPolicy": "SingleStack", "ipFamilies": ["IPv4"]})
        await cluster.served("a", "192.0.2.8")
        await cluster.eventually(lambda: list(cluster.keys().values()) == ["192.0.2.8"])
        assert [await cluster.item(SERVICES, name) for name in ("foreign", "classless")] == [
            foreign,
            classless,
        ]


@pytest.mark.nightly
async def test_a_lost_node_stops_no_service(any_kubeconfig: Path, pair: list[Daemon]) -> None:
    """Services get the addresses of the daemon that is left, also from a new leader, and then say why not."""
    async with serving_services(any_kubeconfig, pair[1], "lost") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/29")})
        await cluster.service("a", {"purelb.io/addresses": "192.0.2.0"})
        await cluster.served("a", "192.0.2.0")
        pair[0].kill()
        for name in "bc":
            await cluster.service(name)
            await cluster.until(SERVICES, name, addresses_of)
            await cluster.stop()
            cluster.start()
        assert not [
            event
            for event in await cluster.items(EVENTS)
            if event["reason"] == "AllocationFailed" and event["involvedObject"]["name"] != "a"
        ]
        await cluster.service("exact", {"purelb.io/addresses": "192.0.2.1"})
        await cluster.waits("exact", "DaemonsNotReady")
        pair[0].start()
        await cluster.served("exact", "192.0.2.1")


@pytest.mark.nightly
async def test_a_removed_node(any_kubeconfig: Path, pair: list[Daemon]) -> None:
    """When a node is removed, its Service addresses are allocated again, and its other ones are freed."""
    left, lost = pair
    async with serving_services(any_kubeconfig, lost, "removed") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/31")})
        for name, address in (("a", "192.0.2.0"), ("b", "192.0.2.1")):
            await cluster.service(name)
            await cluster.served(name, address)
        await cluster.stop()
        cluster.daemon = left
        cluster.start()
        await cluster.service("c")
        await cluster.waits("c", "Exhausted")
        lost.kill()
        await cluster.delete(SERVICES, "b")
        await cluster.eventually(lambda: left.ask("GET", "/v1/status")["members_alive"] == 1)
        command = ["peer", "remove", "b", "--socket", str(left.socket)]
        assert (await asyncio.to_thread(CliRunner().invoke, program, command)).exit_code == 0
        await cluster.served("c", "192.0.2.1")
        await cluster.eventually(lambda: set(cluster.keys().values()) == {"192.0.2.0", "192.0.2.1"})


@pytest.mark.nightly
async def test_sharing_while_a_node_is_lost(any_kubeconfig: Path, pair: list[Daemon]) -> None:
    """A Service joins an address whose allocation the new leader cannot see."""
    left, lost = pair
    async with serving_services(any_kubeconfig, lost, "joining") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/29")})
        await cluster.service("a", {SHARING: "key"})
        await cluster.served("a", "192.0.2.0")
        await cluster.stop()
        lost.kill()
        cluster.daemon = left
        cluster.start()
        await cluster.service("b", {SHARING: "key"}, port=443)
        await cluster.served("b", "192.0.2.0")


@pytest.mark.nightly
async def test_a_busy_pool_of_pods(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A Service finds the first address that no pod has, also while another one waits for a full group."""
    daemon.ask("POST", "/v1/pools", {"name": "busy", "ranges": ["10.1.0.0/22"]})
    for number in range(2, 700):
        address = f"10.1.{number // 256}.{number % 256}"
        daemon.ask("POST", "/v1/allocations", {"key": f"pod-{number}", "address": address})
    async with serving_services(any_kubeconfig, daemon, "busy") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/32")})
        await cluster.service("a")
        await cluster.served("a", "192.0.2.0")
        await cluster.service("b")
        await cluster.waits("b", "Exhausted")
        await cluster.service("late", {"weaveipam.io/pools": "busy"})
        await cluster.served("late", "10.1.2.188")


async def test_a_replaced_service(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A Service keeps working after `kubectl replace` or Terraform removes the controller's annotations."""
    async with serving_services(any_kubeconfig, daemon, "replaced") as cluster:
        await cluster.make(GROUPS, "default", {"remote": v4("192.0.2.0/30")})
        await cluster.service("a", {"purelb.io/addresses": "192.0.2.1"})
        await cluster.served("a", "192.0.2.1")
        await cluster.replace("a", {"purelb.io/addresses": "192.0.2.2"})
        announced = announced_by(await cluster.served("a", "192.0.2.2"))

        await cluster.change(GROUPS, "default", spec={"remote": v4("192.0.2.8/30")})
        await cluster.service("b")
        await cluster.served("b", "192.0.2.8")
        await cluster.replace("a", {"purelb.io/addresses": "192.0.2.2"})
        item = await cluster.served("a", "192.0.2.2")
        assert announced_by(item) == announced

        if condition_of(item, CONDITION):  # old API servers store none
            await cluster.stop()
            await cluster.replace("a", {"purelb.io/addresses": "192.0.2.2"})
            cluster.start()
            await cluster.served("a", "192.0.2.2")


async def test_a_service_that_kube_proxy_ignores(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A Service that kube-proxy ignores gets an event that names the responsible label."""
    label = "service.kubernetes.io/service-proxy-name"
    async with serving_services(any_kubeconfig, daemon, "unproxied") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/29")})
        await cluster.service("a")
        await cluster.served("a", "192.0.2.0")
        await cluster.change(SERVICES, "a", metadata={"labels": {label: "other"}})
        assert label in await cluster.event("a", "PortsClosed")


async def test_the_addresses_of_a_node(any_kubeconfig: Path, daemon: Daemon) -> None:
    """While a Node exists, ready or not, its addresses go only to Services that request them."""
    async with serving_services(any_kubeconfig, daemon, "own") as cluster:
        await cluster.stop()
        addresses = [{"type": "InternalIP", "address": f"192.0.2.{last}"} for last in (64, 65)]
        await cluster.client.create(NODES, {"metadata": {"name": "own"}, "status": {"addresses": addresses}})
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.64-192.0.2.66")})
        cluster.start()
        await cluster.service("first")
        await cluster.served("first", "192.0.2.66")
        await cluster.service("second")
        assert "192.0.2.64 is the address of the node own" in await cluster.event(
            "second", "AllocationFailed"
        )
        await cluster.service("named", {"weaveipam.io/addresses": "192.0.2.65"})
        await cluster.served("named", "192.0.2.65")
        await cluster.client.delete(NODES, "own")
        await cluster.served("second", "192.0.2.64")


async def test_a_pool_of_only_a_nodes_address(any_kubeconfig: Path, daemon: Daemon) -> None:
    """If a pool has only a node's address, Services get it without requesting it, until the pool grows."""
    async with serving_services(any_kubeconfig, daemon, "single") as cluster:
        await cluster.stop()
        status = {"addresses": [{"type": "InternalIP", "address": "192.0.2.80"}]}
        await cluster.client.create(NODES, {"metadata": {"name": "single"}, "status": status})
        daemon.ask("POST", "/v1/pools", {"name": "host", "ranges": ["192.0.2.80"], "services": "local"})
        cluster.start()
        for name, port in (("web", 80), ("dns", 53)):
            await cluster.service(name, {SHARING: "host"}, port=port)
            await cluster.served(name, "192.0.2.80")
        await cluster.service("third")
        assert "address of the node" not in await cluster.event("third", "AllocationFailed")

        daemon.ask("PATCH", "/v1/pools/host", {"ranges": ["192.0.2.80-192.0.2.81"]})
        await cluster.served("third", "192.0.2.81")
        await cluster.delete(SERVICES, "web", "dns")
        await cluster.service("fourth")
        assert "address of the node single" in await cluster.event("fourth", "AllocationFailed")
        await cluster.client.delete(NODES, "single")
