"""A pod's error reports what the controller publishes; with a real API server and the manifests' RBAC."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from cni.codes import Blame
from cni.framing import Call
from cni.nad import NadIpam, read_nad
from cni.nadstatus import NadStatus
from cni.plugin import Plugin
from simulations.testbeds.installation import NAMESPACE, apply, install, install_controller
from simulations.testbeds.waiting import async_wait_until
from support.cluster import Cluster
from support.machine_claims import DEPLOY
from support.manager import managing
from weaveipam.config.pools import parse_pool
from weaveipam.controller.secondary_networks.problems import ProblemPublisher
from weaveipam.core.protocol.requests import Request
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, Client
from weaveipam.kube.events import Event
from weaveipam.kube.nad_problems import EARLIER, NAME, POOL_PENDING, decode_problems

pytestmark = pytest.mark.slow

LAN = {"range": "192.168.2.10-192.168.2.29/24"}
SMALL = {"range": "192.168.9.1-192.168.9.2/24"}
CONFLICT = Event("PoolConflict", "the range overlaps pool lb")
WAIT, NEUTRAL = "the kubelet retries", "if the controller manages secondary networks"


def configuration(ipam: dict[str, Any], **more: Any) -> str:
    """The CNI configuration of the network `lan`."""
    return json.dumps({"cniVersion": "1.0.0", "name": "lan", "ipam": {"type": "weaveipam", **ipam}, **more})


def block(ipam: dict[str, Any]) -> NadIpam:
    """An `ipam` block as the controller reads it."""
    return read_nad({"spec": {"config": configuration(ipam)}})[0]


class Host:
    """A node with a pod pool and the pool for `SMALL`."""

    def __init__(self, status: NadStatus) -> None:
        self._cluster, self._count = Cluster(), 0
        small = {"name": "small", "ranges": "192.168.9.1-192.168.9.2", "manual": True, "gateway": "none"}
        self._cluster.form("a", parse_pool({"name": "pods", "ranges": "10.32.0.0/24"}), parse_pool(small))
        self._plugin = Plugin(self._ask, nad_status=status)

    async def _ask(self, request: Request) -> Any:
        return self._cluster.answer("a", request)

    async def add(self, ipam: dict[str, Any], ip: str = "") -> str:
        """Adds a secondary interface to a pod in the namespace `web`. Returns the error, if any."""
        self._count += 1
        variables = {"CNI_COMMAND": "ADD", "CNI_CONTAINERID": f"c{self._count}", "CNI_IFNAME": "net1"}
        variables |= {"CNI_NETNS": "/run/netns/x", "CNI_PATH": "/opt/cni/bin"}
        variables["CNI_ARGS"] = f"K8S_POD_NAMESPACE=web;K8S_POD_NAME=p{self._count}"
        stdin = configuration(ipam, runtimeConfig={"ips": [ip] if ip else []})
        result = await self._plugin.handle(Call(variables, stdin.encode()))
        self.blame = result.error and result.error.blame_for_manifest_request()
        reply = json.loads(result.stdout)
        return "{code}: {msg}; {details}".format_map(reply) if "code" in reply else ""


@dataclass
class Site:
    """The clients of an administrator and a daemon, and the controller's publisher."""

    admin: Client
    daemon: Client
    publisher: ProblemPublisher

    async def enable(self) -> None:
        """Applies the component, and waits until its RBAC permissions take effect."""
        await apply(self.admin, DEPLOY / "secondary-networks" / "controller-rbac.yaml")
        await async_wait_until(lambda: self.publisher.publish([], ()))


@pytest.fixture
async def site(own_api_server: Any, tmp_path: Path) -> AsyncIterator[Site]:
    """An installation without secondary networks."""
    kubeconfig = own_api_server.kubeconfig
    text = kubeconfig.read_text().replace(": ca.crt", f": {kubeconfig.parent}/ca.crt")
    async with Client(from_kubeconfig([kubeconfig])) as admin:
        table = yaml.safe_load(text)
        table["users"][0]["user"] = {"token": await install(admin, {})}
        (tmp_path / "daemon").write_text(yaml.safe_dump(table))
        (tmp_path / "controller").write_text(await install_controller(admin, DEPLOY / "kubernetes", text))
        async with (
            Client(replace(from_kubeconfig([tmp_path / "daemon"]), namespace=NAMESPACE)) as daemon,
            Client(from_kubeconfig([tmp_path / "controller"])) as client,
            managing(client, lambda _: None) as run,
        ):
            yield Site(admin, daemon, ProblemPublisher(run.manager))


async def test_the_error_of_a_pod_follows_the_state_of_its_nad(site: Site) -> None:
    """The advice is to enable the controller, to wait, or to fix the NAD; the CNI codes stay the same."""
    host, red = Host(NadStatus(site.daemon, cache_s=0)), {**LAN, "network": "red"}
    assert not await site.publisher.publish([], ()), "RBAC permissions are missing"
    assert "secondaryNetworks.enabled=true" in await host.add(LAN)
    assert "[192.168.2.10-192.168.2.29], manual: true, gateway: none, network: red}" in await host.add(red)

    await site.enable()
    for error in (await host.add(LAN), await host.add(red), await host.add(LAN, "192.168.2.11/24")):
        assert error.startswith("7: no pool ")
        assert WAIT in error
        assert "pods" not in error
    without_pool = host.blame
    assert "has no range, so create a WeavePool" in await host.add({}, "192.168.2.11/24")
    assert (Blame.CLUSTER, Blame.MANIFEST) == (without_pool, host.blame), "only the controller creates pools"
    wider = {"range": "192.168.9.1-192.168.9.5/24"}
    assert ["", ""] == [await host.add(SMALL), await host.add(SMALL)]
    assert (await host.add(SMALL)).startswith("100: range 192.168.9.1-192.168.9.2 is full")
    assert WAIT in await host.add(wider)

    problems = [(nad, block(LAN), CONFLICT) for nad in ("db/lan", "web/lan")]
    problems += [("db/static", block({}), Event("NoPool", "create it")), ("db/small", block(SMALL), CONFLICT)]
    await site.publisher.publish(problems, ())
    assert await host.add(LAN) == (
        "7: no pool contains 192.168.2.10-192.168.2.29; "
        "NetworkAttachmentDefinition web/lan: PoolConflict: the range overlaps pool lb"
    )
    assert "db/static: NoPool: create it" in await host.add({}, "192.168.2.11/24")
    assert "db/small: PoolConflict" in await host.add(SMALL)
    assert WAIT in await host.add(red)
    await site.publisher.publish([("web/lan", block(LAN), Event(POOL_PENDING, "there is no quorum"))], ())
    assert ("PoolPending" in await host.add(LAN), host.blame) == (True, Blame.CLUSTER)

    caching = Host(NadStatus(site.daemon, cache_s=600))
    before = await caching.add(LAN)
    await site.admin.patch(CONFIG_MAPS, NAME, {"data": {"problems": "[1]"}}, NAMESPACE)
    assert NEUTRAL in await host.add(LAN)
    assert before == await caching.add(LAN)


async def test_the_config_map_follows_the_problems(site: Site) -> None:
    """The ConfigMap changes only with the problems, is restored after a deletion, and has a size limit."""
    await site.enable()
    problems = [(f"web/lan-{number}", block(SMALL), Event("NoPool", "ü" * 2000)) for number in range(500)]
    assert await site.publisher.publish(problems, ())
    stored = await site.admin.get(CONFIG_MAPS, NAME, NAMESPACE)
    published = decode_problems(stored)
    assert published is not None
    assert 0 < published.omitted == 500 - len(published.problems)
    assert NEUTRAL in await Host(NadStatus(site.daemon)).add(LAN), "its problem may have been omitted"

    await site.publisher.publish(problems[::-1], ())
    assert stored == await site.admin.get(CONFIG_MAPS, NAME, NAMESPACE)
    await site.admin.delete(CONFIG_MAPS, NAME, NAMESPACE)
    await site.publisher.publish(problems, ())
    assert stored["data"] == (await site.admin.get(CONFIG_MAPS, NAME, NAMESPACE))["data"]
    await site.publisher.publish([], ())
    assert ((), 0, ()) == decode_problems(await site.admin.get(CONFIG_MAPS, NAME, NAMESPACE))


async def test_only_networks_from_before_the_upgrade_may_use_pod_pools(site: Site) -> None:
    """The first pass after an upgrade records them. In a new cluster, there are none."""

    async def publish(*rangeless: str) -> str:
        await site.publisher.publish([], rangeless)
        return str((await site.admin.get(CONFIG_MAPS, NAME, NAMESPACE))["data"][EARLIER])

    await site.enable()
    await site.admin.delete(CONFIG_MAPS, NAME, NAMESPACE)
    assert "" == await publish("old")
    await site.admin.patch(CONFIG_MAPS, NAME, {"data": {EARLIER: None}}, NAMESPACE)  # as 0.12.0 leaves it
    assert ["old", "old"] == [await publish("old"), await publish("old", "new")]


async def test_only_rejected_calls_contact_a_silent_api_server() -> None:
    """
    Only rejected CNI calls contact an unresponsive API server.

    They share one request, and get the same neutral advice as outside Kubernetes.
    """
    connections: list[asyncio.StreamWriter] = []
    server = await asyncio.start_server(lambda _, writer: connections.append(writer), "127.0.0.1", 0)
    async with Client(Access(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")) as client:
        host = Host(NadStatus(client))
        assert ("", []) == (await host.add(SMALL), connections)
        errors = await asyncio.gather(host.add(LAN), host.add(LAN), Host(NadStatus()).add(LAN))
    server.close()
    for connection in connections:
        connection.close()
    assert all(NEUTRAL in error for error in errors)
    assert 1 == len(connections)
