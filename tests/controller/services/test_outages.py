"""A Service with a ready endpoint that no node announces says so, and stops when a node does."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import OTHER_PORT, AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from support.balancing import serving_services
from support.machine_claims import DEPLOY
from weaveipam.client.documents import OUTAGE_S
from weaveipam.client.sync_transport import Transport
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services.assignment import ServicePlan
from weaveipam.controller.services.controller import ANNOUNCEMENTS_S
from weaveipam.controller.services.outages import Outages
from weaveipam.controller.services.patches import CONDITION
from weaveipam.controller.services.service import NOT_ANNOUNCED, Service
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.informer import Key
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_status import SERVICES, Announced

ADDRESS = "172.30.0.200"
SAID = {"type": NOT_ANNOUNCED, "reason": "NoNode", "message": "as before"}


def answer(reason: str) -> list[Any]:
    """The daemon's entries."""
    return [{"address": ADDRESS, "services": ["default/web"], "reason": reason, "why": "the link is down"}]


def messages(outages: Outages, *conditions: dict[str, str]) -> list[str]:
    """Returns the messages of the planned conditions for a Service that currently has these conditions."""
    item = {"metadata": {"namespace": "default", "name": "web"}, "status": {"conditions": conditions}}
    plan = ServicePlan(addresses={AddressRange.of(ADDRESS): None})
    outages.add_to_plan(Service(item), plan)
    return [condition.message for condition in plan.conditions]


def test_only_a_lasting_outage_counts() -> None:
    """Failovers, a daemon that knows nothing, and a Service without endpoints cause no write."""
    called: list[Key] = []
    outages, now = Outages(called.append), 0.0
    for reason in ("NoNode", "", "NoNode", None, "NoNode", "NoEndpoints", "NoEndpoints", "NoNode"):
        for _ in range(2):
            now += OUTAGE_S * 0.6
            outages.note(None if reason is None else answer(reason), now)
            assert (called, messages(outages)) == ([], [])
    outages.note(answer("NoNode"), now + OUTAGE_S)
    assert called == [("default", "web")]
    assert messages(outages) == [f"no node announces {ADDRESS}: the link is down"]


def test_a_new_leader_keeps_the_condition() -> None:
    """A new leader neither removes nor delays an outage condition, and clears it once a node announces."""
    called: list[Key] = []
    outages = Outages(called.append)
    assert messages(outages, SAID) == ["as before"]
    outages.note(answer("NoNode"), 0.0)
    assert messages(outages, SAID) == [f"no node announces {ADDRESS}: the link is down"]
    outages.note(answer(""), 1.0)
    assert (len(called), messages(outages, SAID)) == (2, [])


@pytest.fixture
def nodes(own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnnouncingCluster]:
    """One running node."""
    if why := why_unavailable():
        pytest.skip(why)
    with AnnouncingCluster(tmp_path_factory.mktemp("nodes"), own_api_server.kubeconfig, 1, "test") as made:
        made.allow(DEPLOY / "services" / "node-rights.yaml")
        made.start("node-1")
        yield made


@pytest.mark.slow
@pytest.mark.root
async def test_gateway_and_api_server(own_api_server: ApiServer, nodes: AnnouncingCluster) -> None:
    """No Service, not even the first, gets the address of a gateway or of the API server."""
    daemon, gateway, server = nodes.daemons["node-1"], "172.30.0.254", "172.30.0.252"
    daemon.ask("POST", "/v1/pools", {"name": "lan", "ranges": [f"{server}-{gateway}"], "services": "local"})
    about = {"name": "servers", "labels": {"kubernetes.io/service-name": "kubernetes"}}
    servers = {"metadata": about, "addressType": "IPv4", "endpoints": [{"addresses": [server]}]}
    async with serving_services(own_api_server.kubeconfig, daemon, "gateway") as cluster:
        await cluster.stop()
        await cluster.client.create(SLICES[0], servers, "default")
        await cluster.eventually(
            lambda: {gateway, server} <= {*daemon.ask("GET", "/v1/announcements")["in_use"]}
        )
        cluster.start()
        await cluster.service("first")
        await cluster.served("first", "172.30.0.253")
        await cluster.service("second")
        await cluster.service("named", {"weaveipam.io/addresses": server})

        assert f"{gateway} is the gateway of a node" in await cluster.event("second", "AllocationFailed")
        assert f"{server} is an address of the API server" in await cluster.event("named", "AllocationFailed")


@pytest.mark.slow
@pytest.mark.root
async def test_a_pool_without_announcers(own_api_server: ApiServer, nodes: AnnouncingCluster) -> None:
    """Condition, event and metric name the outage, and end when the pool is right."""
    daemon = nodes.daemons["node-1"]

    def counted() -> list[str]:
        lines = Transport(str(daemon.socket)).fetch("/metrics").decode().splitlines()
        return [line.split()[1] for line in lines if line.startswith("weaveipam_unannounced_addresses ")]

    pool = {"name": "lan", "ranges": [ADDRESS], "services": "local", "announcer_interfaces": ["eth9"]}
    daemon.ask("POST", "/v1/pools", pool)
    async with serving_services(own_api_server.kubeconfig, daemon, "outage") as cluster:
        await cluster.service("web", selector={"app": "web"})
        await cluster.served("web", ADDRESS)
        about = {"name": "web", "labels": {"kubernetes.io/service-name": "web"}}
        endpoints = {"addressType": "IPv4", "endpoints": [{"addresses": ["10.32.0.2"], "nodeName": "node-1"}]}
        await cluster.client.create(SLICES[0], {"metadata": about, **endpoints}, "outage")

        def says_why(item: dict[str, Any]) -> bool:
            return "no node has an interface named eth9" in condition_of(item, NOT_ANNOUNCED).get(
                "message", ""
            )

        await cluster.eventually(lambda: counted() == ["1.0"])
        await cluster.advance(ANNOUNCEMENTS_S)
        await cluster.advance(OUTAGE_S)
        item = await cluster.until(SERVICES, "web", says_why)
        assert (condition_of(item, CONDITION)["reason"], counted()) == ("Assigned", ["1.0"])
        assert f"no node announces {ADDRESS}" in await cluster.event("web", "NotAnnounced")

        daemon.ask("PATCH", "/v1/pools/lan", {"announcer_interfaces": ["eth0"]})
        await cluster.until(SERVICES, "web", lambda item: not condition_of(item, NOT_ANNOUNCED))
        await cluster.event("web", "OutageEnded")
        await cluster.eventually(lambda: nodes.reach(ADDRESS) and counted() == ["0.0"])


@pytest.mark.slow
@pytest.mark.root
async def test_a_pool_that_only_allocates(own_api_server: ApiServer, nodes: AnnouncingCluster) -> None:
    """Nodes have the address only while its pool has an announced mode, and `none` is no outage."""
    daemon, other = nodes.daemons["node-1"], "172.30.0.201"

    def listed() -> list[str]:
        return [entry["address"] for entry in daemon.ask("GET", "/v1/announcements")["addresses"]]

    def is_held() -> bool:
        return bool(nodes.holders(ADDRESS))

    daemon.ask("POST", "/v1/pools", {"name": "routed", "ranges": [ADDRESS], "services": "none"})
    daemon.ask("POST", "/v1/pools", {"name": "lan", "ranges": [other], "services": "local"})
    async with serving_services(own_api_server.kubeconfig, daemon, "none") as cluster:
        for name, address in (("routed", ADDRESS), ("lan", other)):
            await cluster.service(name, {"weaveipam.io/pools": name})
            await cluster.served(name, address)
        await cluster.eventually(lambda: nodes.reach(other))
        assert (listed(), is_held()) == ([other], False)

        for mode in ("local", "remote"):
            daemon.ask("PATCH", "/v1/pools/routed", {"services": mode})
            await cluster.eventually(is_held)
            daemon.ask("PATCH", "/v1/pools/routed", {"services": "none"})
            await cluster.eventually(lambda: listed() == [other] and not is_held())
        await cluster.advance(ANNOUNCEMENTS_S)
        await cluster.advance(OUTAGE_S)
        assert not condition_of(await cluster.served("routed", ADDRESS), NOT_ANNOUNCED)


@pytest.mark.slow
@pytest.mark.root
def test_an_ignored_service_opens_no_port(nodes: AnnouncingCluster) -> None:
    """A process on the node does not respond on the address of a Service that kube-proxy ignores."""
    nodes.add_service("hidden", [Announced(ADDRESS, "local")], [])
    change: dict[str, Any] = {
        "metadata": {"labels": {"service.kubernetes.io/service-proxy-name": "other"}},
        "spec": {"ports": [{"port": OTHER_PORT}]},
    }
    nodes.administer(lambda client: client.patch(SERVICES, "hidden", change, "default"))
    nodes.add_service("web", [Announced(ADDRESS, "local")], ["node-1"])
    nodes.wait(lambda: nodes.reach(ADDRESS), "the Service that shares the address answers")
    assert nodes.reach(ADDRESS, OTHER_PORT) is None

    change = {"metadata": {"labels": {"service.kubernetes.io/service-proxy-name": None}}}
    nodes.administer(lambda client: client.patch(SERVICES, "hidden", change, "default"))
    nodes.wait(lambda: nodes.reach(ADDRESS, OTHER_PORT), "the port is open without the label")


@pytest.mark.slow
@pytest.mark.root
async def test_an_address_that_no_node_object_has(
    own_api_server: ApiServer, nodes: AnnouncingCluster
) -> None:
    """A Service does not get the address of any interface of a node."""
    daemon, own = nodes.daemons["node-1"], "198.51.100.1"
    nodes.ip("node-1", "address", "add", f"{own}/24", "dev", "eth0")
    daemon.ask("POST", "/v1/pools", {"name": "lan", "ranges": [f"{own}-198.51.100.9"], "services": "local"})
    nodes.wait(lambda: own in daemon.ask("GET", "/v1/members")[0]["interface_addresses"], "the daemon has it")
    async with serving_services(own_api_server.kubeconfig, daemon, "interface") as cluster:
        await cluster.service("first")
        await cluster.served("first", "198.51.100.2")


@pytest.mark.slow
@pytest.mark.root
async def test_a_nodes_address_raises_no_alarm(own_api_server: ApiServer, nodes: AnnouncingCluster) -> None:
    """A Service on the only address of its pool, which is the node's own, counts as announced."""
    daemon, own = nodes.daemons["node-1"], "198.51.100.1"
    nodes.ip("node-1", "address", "add", f"{own}/24", "dev", "eth0")
    daemon.ask("POST", "/v1/pools", {"name": "host", "ranges": [own], "services": "local"})
    nodes.wait(lambda: own in daemon.ask("GET", "/v1/members")[0]["interface_addresses"], "the daemon has it")
    async with serving_services(own_api_server.kubeconfig, daemon, "host") as cluster:
        await cluster.service("web")
        await cluster.served("web", own)
        await cluster.eventually(lambda: daemon.ask("GET", "/v1/announcements")["addresses"])
        (entry,) = daemon.ask("GET", "/v1/announcements")["addresses"]
        assert (entry["reason"], entry["here"], entry["owner"]) == ("", False, "node-1")
