"""Users find their own things by name and by address, with real daemons, controllers and announcements."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from support.browser import browsing, chromium
from support.client_kinds import (
    AUTOMATIC,
    CLIENTS,
    NAMED,
    STATIC,
    TENANT,
    Lot,
    Request,
)
from support.described_world import World, running_world, three_nodes
from support.plugin_user import plugin_user
from support.real_page import serving_ui
from weaveipam.controller.secondary_networks.nads import NADS
from weaveipam.kube.client import EVENTS, PODS, Object
from weaveipam.kube.service_status import SERVICES

pytestmark = [pytest.mark.slow, pytest.mark.rotates, pytest.mark.root]


@pytest.fixture
def cluster(
    own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[AnnouncingCluster]:
    """Three running nodes."""
    with three_nodes(own_api_server, tmp_path_factory.mktemp("describe")) as started:
        yield started


@pytest.fixture
async def world(cluster: AnnouncingCluster) -> AsyncIterator[World]:
    """The cluster with its controller and the Service pool `lan`."""
    async with running_world(cluster) as running:
        yield running


class Client(NamedTuple):
    """A client that has an address."""

    name: str
    """The name that its user gave it."""
    address: str
    node: str = ""
    """The node that all views must name."""


async def serve(world: World, column: str, number: int) -> Client:
    """Gives an address to one client of a kind, and returns it."""
    kind, name = world.clients[column], f"client-{number}"
    lot = Lot(f"lot-{number}", "172.30.0" if column == "Service group" else f"10.100.{number}")
    if column == "Service":
        await world.add_service(name)
    else:
        if not kind.has_range and column != "Network instance":
            spec = {"ranges": [f"{lot.first}-{lot.last}"], "prefixLength": 24, **kind.pool_settings(lot)}
            await world.add_pool(lot.name, spec)
        await kind.offer(lot, lot.last)
        await kind.start([Request(name, lot, NAMED if NAMED in kind.styles else AUTOMATIC)])
    if column.startswith("Service"):
        address = await world.address_of(name)
        return Client(f"{TENANT}/{name}", address, await world.announce_elsewhere(address, name))
    (address,) = await world.until(kind.addresses)
    has_namespace = column not in ("gRPC", "Docker", "HTTP")
    has_node = column not in ("Machine claim", "Network instance")
    return Client(f"{TENANT}/{name}" if has_namespace else name, address, "node-1" if has_node else "")


async def share(world: World) -> list[Client]:
    """Returns two Services that share an address."""
    for name, port in (("dns-tcp", 53), ("dns-udp", 54)):
        await world.add_service(name, port, allow_shared_ip="dns")
        address = await world.address_of(name)
    node = await world.announce_elsewhere(address, "dns-tcp", "dns-udp")
    return [Client(f"{TENANT}/{name}", address, node) for name in ("dns-tcp", "dns-udp")]


async def test_each_kind_of_client_is_found_by_name_and_by_address(world: World, tmp_path: Path) -> None:
    """`describe`, `lookup`, `history` and the web UI name the client, its address and its real node."""
    clients = [await serve(world, column, number) for number, column in enumerate(CLIENTS, 1)]
    clients += await share(world)

    for client in clients:
        (row,) = (await world.ask(f"/v1/cluster/describe/{client.address}"))["addresses"]
        network = next(it["network"] for it in await world.ask("/v1/pools") if it["name"] == row["pool"])
        assert row["nodes"] == client.node.split()
        for subject in (client.name, client.address):
            for command in (["describe"], ["lookup", "--network", network], ["history"]):
                text = await world.run(*command, subject)
                # The history does not record which node has announced a Service.
                is_nameless = command == ["history"] and row["users"][0]["kind"] == "service"
                assert all(part in text for part in client[:2]), (command, subject, text)
                assert ("node-" not in text) if is_nameless else (client.node in text), (command, text)
        assert client.address in await world.run("describe", client.name.rpartition("/")[2])
    nad = min(await world.rig.objects(NADS))
    assert "the secondary interfaces of pods" in await world.run("describe", f"{TENANT}/{nad}")

    if chromium() is None:
        pytest.skip("Chromium is not installed, so only the commands were tested")
    with serving_ui(world.cluster.daemons["node-2"].socket) as url:
        async with browsing(tmp_path / "browser") as page:
            await page.open(url)
            await page.wait_text("lan", "#pools")
            for client in clients:
                for subject in (client.name, client.address):
                    await page.evaluate(f"location.hash = {json.dumps(f'find={quote(subject)}')}")
                    await page.wait(f"document.getElementById('find').value === {json.dumps(subject)}")
                    for part in client:
                        await page.wait_text(part, "#found")


async def test_services_pools_and_nodes(world: World) -> None:
    """Descriptions give the state of Services with reasons and fixes, also while a node is down."""
    restricted = {"manual": True, "restricted": True, "namespaceSelector": "team=shop"}
    await world.add_pool("public", {"ranges": ["172.30.0.240/29"], "services": "layer2", **restricted})
    await world.add_pool("routed", {"ranges": ["198.51.100.0/29"], "services": "none", "manual": True})
    tcp, udp = await share(world)
    await world.add_service("shop", pools="public")
    await world.add_service("web", policy="Local")
    web = await world.address_of("web")

    text = await world.describe("service", "web", shows="Reason:")
    assert f"Reason: Clients cannot reach {web}: no endpoint is ready.\nFix: Start the Service's pods" in text
    await world.start_endpoint("web", "node-3")
    await world.describe("svc", "web", "-n", TENANT, shows="Announced by: node-3 on eth0")
    text = await world.describe("service", f"{TENANT}/shop", shows="is restricted")
    assert "Address: none, for " in text
    assert "Reason: Pool public is restricted, and serves only namespaces with team=shop" in text
    assert "\nFix: Use another pool, or ask its administrator." in text
    assert f"Shared with: {tcp.name}\n" in await world.describe(udp.name)
    assert "serves only LoadBalancer" in await world.describe("service", "default/kubernetes")

    text = await world.describe("pool", "lan", shows="2 used")
    assert "Serves: Services, on layer 2\nDefined by: WeavePool lan\n" in text
    assert "exclude: 172.30.0.205\nAccess: any Service\nUsage: 2 used, 17 free\n" in text
    assert f"{tcp.address} {tcp.name}, {udp.name} {tcp.node} " in text
    assert "shop" not in text
    text = await world.describe("public")
    assert "Access: only namespaces with team=shop, on request (manual)" in text
    assert f"- {TENANT}/shop pending" in text
    assert "service-pending" in text
    assert "Rule: The pool's setting exclude lists it." in await world.describe("172.30.0.205")
    await world.add_service("excluded", addresses="172.30.0.205")
    await world.describe("service", "excluded", shows="Reason: Pool lan never allocates 172.30.0.205.")
    assert "excluded" not in await world.describe("pool", "public")
    text = await world.describe("pool", "lan")
    assert f"- {TENANT}/excluded - pending" in text
    assert text.endswith("pool lan never allocates 172.30.0.205.\n- Ask for another address.")
    assert "It is the address of the node node-1" in await world.describe("172.30.0.1")

    await check_shared_addresses(world, tcp, udp)
    await check_outages(world, web)


async def check_shared_addresses(world: World, tcp: Client, udp: Client) -> None:
    """A shared address names its current Services, although its labels keep the first one."""
    await world.rig.admin.delete(SERVICES, "dns-tcp", TENANT)
    await world.describe(udp.address, shows=f"service {udp.name} ")
    assert "not-found" in await world.run("lookup", tcp.name)
    assert "not-found" in await world.run("describe", tcp.name)
    for name, port in (("ntp", 123), ("nts", 4460)):
        await world.add_service(name, port, pools="routed", allow_shared_ip="time")
        routed = await world.address_of(name)
    assert "another program" in await world.describe(routed, shows=f"{TENANT}/ntp, {TENANT}/nts")


async def check_outages(world: World, web: str) -> None:
    """Descriptions stay true while a node and then the API server are down, and say what they lack."""
    text = await world.describe("node", "node-3")
    assert "Announces: 1 address, including 1 that no other node can take over now\n" in text
    assert "Quorum: kept without this node (2 of 3 voting members)" in text
    await asyncio.to_thread(world.cluster.kill, "node-1")  # it has the allocations
    assert "Pods: unknown" in await world.describe("node-1", shows="Daemon: dead")
    assert "Quorum: lost without this node (1 of 3" in await world.describe("node-3")
    text = await world.describe("pool", "lan")
    assert "Usage: 2 used, 17 free\n" in text
    assert f"{web} {TENANT}/web node-3" in text
    assert "Incomplete: There is no response from node-1 (dead" in text
    assert f"{web} lan announced" in await world.describe("service", "web", shows="Announced by: node-3")

    world.cluster.has_api_server = False
    assert "Announced by: node-3" in await world.describe("service", f"{TENANT}/web", shows="cannot be read")


async def test_pods(world: World, own_api_server: ApiServer, tmp_path: Path) -> None:
    """A pod's description has its interfaces, or why it has no address, and the addresses that it had."""
    pods, admin, lot = world.clients["Pod"], world.rig.admin, Lot("blue", "10.100.1")
    await world.add_pool(lot.name, {"ranges": [lot.subnet], **pods.pool_settings(lot)})
    await pods.start([Request("fixed", lot, STATIC), Request("any", lot, NAMED)])
    assert len(await pods.addresses()) == 2
    containers = [{"name": "main", "image": "none"}]
    specs: dict[str, Object] = {"new": {}, "host": {"hostNetwork": True}, "stuck": {"nodeName": "node-1"}}
    for name, spec in specs.items():
        pod = await admin.create(
            PODS, {"metadata": {"name": name}, "spec": {"containers": containers, **spec}}, TENANT
        )
    event = {
        "metadata": {"name": "stuck"},
        "involvedObject": {
            "kind": "Pod",
            "namespace": TENANT,
            "name": "stuck",
            "uid": pod["metadata"]["uid"],
        },
        "source": {"component": "kubelet"},
        "reason": "FailedCreatePodSandBox",
        "message": 'Failed to set up network for sandbox "4f": pod request rejected: there is no pool red',
    }
    await admin.create(EVENTS, event, TENANT)

    assert f"eth0 {lot.last} blue node-1 static" in await world.describe("pod", f"{TENANT}/fixed")
    assert " blue node-1 dynamic" in await world.describe("pod", "any")
    assert "Reason: It is not scheduled to a node." in await world.describe("new")
    assert "Reason: It has hostNetwork" in await world.describe("host")
    assert "there is no pool red.\nFix: Correct the pod's" in await world.describe("stuck")
    assert "Pods: 2, with 2 addresses" in await world.describe("node", "node-1")
    await world.add_service("any")
    assert f"pod {TENANT}/any\nservice {TENANT}/any" in await world.describe("any")

    user = await asyncio.to_thread(plugin_user, own_api_server.kubeconfig, tmp_path, world.cluster.daemons)
    for words in (f"describe pod/fixed -n {TENANT}", f"-n {TENANT} describe pod fixed"):
        assert lot.last in await asyncio.to_thread(user.run, f"kubectl weaveipam {words}")
