"""WeavePools and WeaveReservations on real API servers, with a real daemon and the manifest's RBAC rules."""

from __future__ import annotations

import asyncio
import copy
import gc
import json
import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import aclosing, asynccontextmanager
from functools import partial
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.installation import install_controller
from simulations.testbeds.waiting import async_wait_until
from support.daemon_clients import Counting
from support.loopback import own_place
from support.management import Kubectl
from support.manager import ManagerRun, managing
from support.releases import AnyRelease
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.manager import RETRY_S, Manager
from weaveipam.controller.pool_cache import PoolCache
from weaveipam.controller.pools.controller import register
from weaveipam.controller.pools.deletion import POOLS, WHEN_UNUSED
from weaveipam.controller.pools.reservations import RESERVATIONS
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.core.protocol.values import DIGEST_LABEL
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import EVENTS, Client, Kind, NotFoundError, Object
from weaveipam.kube.objects import DEFINITIONS, Condition, condition_of, with_conditions

MANIFESTS = Path(__file__).parents[3] / "deploy" / "kubernetes"


pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
]


@pytest.fixture(autouse=True)
def _collected() -> Iterator[None]:
    """Frees the connections of watches that were cancelled. aiohttp does not close encrypted ones at once."""
    yield
    gc.collect()  # now, because the warnings about them are ignored only here


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[AnyRelease]:
    """A cluster of one daemon with two pools."""
    place = own_place()
    pools = ("pods=10.32.0.0/16,fd00:32::/64", "Blue_Pool=10.33.0.0/24")
    made = AnyRelease(DaemonPlan(name="n1", directory=tmp_path / "n1", place=place, join=(), pools=pools))
    made.start()
    made.wait_ready()
    yield made
    made.close()


class Cluster:
    """The daemon and the API server, as an operator sees them."""

    def __init__(self, client: Client, daemon: Daemon, run: ManagerRun) -> None:
        self.client = client
        self.ask = daemon.ask
        self.run = run

    async def item(self, name: str, kind: Kind = POOLS) -> Object:
        """An object; empty if it does not exist."""
        try:
            return await self.client.get(kind, name)
        except NotFoundError:
            return {}

    async def until(self, name: str, holds: Callable[[Object], Any], kind: Kind = POOLS) -> Object:
        """Waits for a state of an object, and returns it."""
        item: Object = {}

        async def probe() -> Any:
            nonlocal item
            return holds(item := await self.item(name, kind))

        try:
            await self.run.hasten(probe)
        except TimeoutError:
            pytest.fail(f"{item.get('status')} {self.run.reports}")
        return item

    async def until_reason(self, name: str, reason: str, kind: Kind = POOLS) -> str:
        """Waits for a reason of the condition `Ready` about the latest change, and returns its message."""

        def holds(item: Object) -> bool:
            ready = condition_of(item, "Ready")
            latest = item and ready.get("observedGeneration") == item["metadata"]["generation"]
            return bool(latest and ready["reason"] == reason)

        return str(condition_of(await self.until(name, holds, kind), "Ready")["message"])

    async def until_told(self, item: Object, reasons: set[str]) -> None:
        """Waits until the events of an object have these reasons."""
        uid = item["metadata"]["uid"]

        async def read_reasons() -> set[str]:
            events = (await self.client.listing(EVENTS, "default")).items
            return {event["reason"] for event in events if event["involvedObject"]["uid"] == uid}

        await async_wait_until(read_reasons, accept=lambda found: found == reasons)

    def definition(self, name: str) -> dict[str, Any]:
        """The table of a pool; empty if it does not exist."""
        found: dict[str, Any] = next(
            (pool["definition"] for pool in self.ask("GET", "/v1/pools") if pool["name"] == name), {}
        )
        return found


@asynccontextmanager
async def controlled(
    kubeconfig: Path, daemon: Daemon, own: Path, register: Callable[[Manager], None] = register
) -> AsyncIterator[Cluster]:
    """Runs the controller with the permissions of its own ServiceAccount."""
    reports: list[Report] = []
    # A kubeconfig in another directory needs the whole path.
    text = kubeconfig.read_text()  # noqa: ASYNC240 - short
    async with Client(from_kubeconfig([kubeconfig])) as admin:
        own.write_text(await install_controller(admin, MANIFESTS, text))  # noqa: ASYNC240 - short
        try:
            async with (
                Client(from_kubeconfig([own])) as client,
                managing(client, register, daemon.socket, reports) as run,
            ):
                yield Cluster(admin, daemon, run)
        finally:
            for kind in (POOLS, RESERVATIONS):
                for item in (await admin.listing(kind)).items:
                    await admin.delete(kind, item["metadata"]["name"])
    failures = [report for report in reports if report.level is Level.ERROR]
    assert not failures


def new(name: str, **spec: Any) -> Object:
    """A WeavePool or WeaveReservation without its kind."""
    return {"apiVersion": "weaveipam.io/v1", "metadata": {"name": name}, "spec": spec}


@pytest.mark.essential("weavepool")
async def test_pools_and_objects_are_equal(own_api_server: ApiServer, daemon: Daemon, tmp_path: Path) -> None:
    """The last change wins, whether it was made with kubectl, with a command, or in a file."""
    async with controlled(own_api_server.kubeconfig, daemon, tmp_path / "kubeconfig") as cluster:
        await follow_and_count(cluster)
        await edit(cluster)
        await names(cluster)
        await reserve(cluster)
        await delete(cluster)
        await uninstall(cluster)


async def test_a_pool_with_a_node_gets_a_warning(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """A pool that contains a node's address gets a warning. This test's daemon has a loopback address."""
    async with controlled(api_server.kubeconfig, daemon, tmp_path / "kubeconfig") as cluster:
        item = await cluster.client.create(POOLS, {"kind": POOLS.name, **new("lan", ranges=["127.0.0.0/8"])})
        await cluster.until_reason("lan", "Ready")
        await cluster.until_told(item, {"Changed", "ContainsNode"})


async def test_kubectl_shows_what_a_pool_serves(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """The last column of `kubectl get` says whether a pool serves pods or Services, and follows an edit."""

    def last_column() -> list[str]:
        table = Kubectl(api_server.kubeconfig)("get", "weavepool", "lan")
        return [line.split()[-1] for line in table.splitlines()]

    async with controlled(api_server.kubeconfig, daemon, tmp_path / "kubeconfig") as cluster:
        await cluster.client.create(POOLS, {"kind": POOLS.name, **new("lan", ranges=["10.77.0.0/24"])})
        await cluster.until_reason("lan", "Ready")
        assert last_column() == ["SERVES", "Pods"]

        await cluster.client.patch(POOLS, "lan", {"spec": {"services": "layer2"}})
        await cluster.until_reason("lan", "Ready")
        assert last_column() == ["SERVES", "Services/layer2"]


async def test_a_service_pool_that_cannot_work_is_not_ready(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """The Ready condition names an ignored setting, and is false while a setting stops the pool."""
    pool = new("lan", ranges=["10.77.0.0/24"], services="layer2", podCIDR=True, vlan=7)
    async with controlled(api_server.kubeconfig, daemon, tmp_path / "kubeconfig") as cluster:
        await cluster.client.create(POOLS, {"kind": POOLS.name, **pool})
        assert "Remove pod_cidr" in await cluster.until_reason("lan", "Unusable")

        await cluster.client.patch(POOLS, "lan", {"spec": {"podCIDR": None}})
        assert "not affected by vlan" in await cluster.until_reason("lan", "Ready")


async def test_an_upgrade_applies_manual_to_a_service_pool(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """A `manual` that 0.10.0 has ignored reaches the pool, and a later command can still remove it."""
    daemon.ask("POST", "/v1/pools", {"name": "lan", "ranges": ["10.77.0.0/24"], "services": "layer2"})
    pool = new("lan", ranges=["10.77.0.0/24"], services="layer2", manual=True)
    async with Client(from_kubeconfig([api_server.kubeconfig])) as admin:
        await install_controller(admin, MANIFESTS, api_server.kubeconfig.read_text())
        item = await async_wait_until(partial(admin.create, POOLS, {"kind": POOLS.name, **pool}))
        ready = with_conditions(item, Condition("Ready", is_true=True, reason="Ready", message=""))
        cluster_id = daemon.ask("GET", "/v1/status")["cluster_id"]
        status = {"observedGeneration": 1, "cluster": cluster_id, "conditions": ready}
        await admin.patch(POOLS, "lan", {"status": status}, part="status")
    async with controlled(api_server.kubeconfig, daemon, tmp_path / "kubeconfig") as cluster:
        await cluster.until("lan", lambda item: condition_of(item, "Manual"))
        assert cluster.definition("lan")["manual"]

        daemon.ask("PATCH", "/v1/pools/lan", {"manual": False})
        await cluster.until(
            "lan", lambda item: "manual" not in item["spec"] and not condition_of(item, "Manual")
        )


async def test_a_pool_follows_edits_after_a_rollback(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """The labels that 0.10.0 writes into a spec for `bgp` and `manual` become fields, which can be edited."""
    ranges, own = ["10.77.0.0/24"], {"team": "shop"}
    labels = {**own, "weaveipam.io/bgp": "true", "weaveipam.io/manual": "true"}
    async with controlled(api_server.kubeconfig, daemon, tmp_path / "kubeconfig") as cluster:
        pool = new("lan", ranges=ranges, services="none", labels=labels)
        await cluster.client.create(POOLS, {"kind": POOLS.name, **pool})
        item = await cluster.until("lan", lambda item: condition_of(item, "Manual"))
        assert item["spec"] == {"ranges": ranges, "services": "bgp", "manual": True, "labels": own}
        assert cluster.definition("lan")["services"] == "bgp"

        await cluster.client.patch(POOLS, "lan", {"spec": {"services": "none", "manual": None}})
        await cluster.until_reason("lan", "Ready")
        assert cluster.definition("lan")["services"] == "none"
        assert not cluster.definition("lan").get("manual")


async def test_a_pool_with_an_ignored_gateway_gets_a_warning(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """A pool gets a warning if its per-node blocks override its gateway."""
    pool = new("racks", ranges=["10.77.0.0/24"], perNode=["/26"], gateway="10.77.0.1")
    async with controlled(api_server.kubeconfig, daemon, tmp_path / "kubeconfig") as cluster:
        item = await cluster.client.create(POOLS, {"kind": POOLS.name, **pool})
        await cluster.until_told(item, {"Changed", "SettingsIgnored"})


async def follow_and_count(cluster: Cluster) -> None:
    """Pools that exist get objects, with exact and short counts."""
    pods = await cluster.until("pods", lambda item: (item.get("status") or {}).get("ipv6"))
    items = (await cluster.client.listing(POOLS)).items

    assert {"ranges": ["10.32.0.0/16", "fd00:32::/64"]} == pods["spec"]
    assert ("65534,1.8e19", str(2**64 - 1), 65533) == (
        pods["status"]["size"],
        pods["status"]["ipv6"]["size"],
        pods["status"]["ipv4"]["free"],
    )
    assert ["Blue_Pool"] == [item["spec"]["name"] for item in items if "name" in item["spec"]]


async def names(cluster: Cluster) -> None:
    """
    The internal pool for names gets no WeavePool.

    If an operator creates one, it works as usual. Deleting that WeavePool deletes the pool.
    """
    cluster.ask("POST", "/v1/pools", {"name": "names", "ranges": ["100::/64"]})
    cluster.ask("POST", "/v1/pools", {"name": "other", "ranges": ["10.39.0.0/24"]})
    await cluster.until_reason("other", "Ready")
    assert not await cluster.item("names")

    await cluster.client.create(POOLS, {"kind": "WeavePool", **new("names", ranges=["100::/64"])})
    await cluster.until_reason("names", "Ready")
    for name in ("names", "other"):
        await cluster.client.delete(POOLS, name)
        await cluster.until(name, lambda item, name=name: not item and not cluster.definition(name))  # type: ignore[misc]


async def edit(cluster: Cluster) -> None:
    """An edited object changes its pool, and a changed pool its object, also after a refused edit."""
    await cluster.client.create(POOLS, {"kind": "WeavePool", **new("vms", ranges=["10.34.0.0/24"])})
    await cluster.until_reason("vms", "Ready")
    assert ["10.34.0.0/24"] == cluster.definition("vms")["ranges"]

    await cluster.client.patch(POOLS, "vms", {"spec": {"nodeLimit": 9, "vlan": 7}})
    await cluster.until_reason("vms", "Ready")
    assert 9 == cluster.definition("vms")["node_limit"]

    cluster.ask("PATCH", "/v1/pools/vms", {"cooldown": 5, "node_limit": None})
    item = await cluster.until("vms", lambda item: item["spec"].get("cooldown") == 5)
    assert {"ranges": ["10.34.0.0/24"], "vlan": 7, "cooldown": 5} == item["spec"]

    await cluster.client.patch(POOLS, "vms", {"spec": {"nodeSelector": "a b"}})
    assert (await cluster.until_reason("vms", "Invalid")).startswith("nodeSelector: ")
    cluster.ask("PATCH", "/v1/pools/vms", {"cooldown": 6})
    item = await cluster.until("vms", lambda item: item["spec"].get("cooldown") == 6)
    assert "nodeSelector" not in item["spec"]
    await cluster.until_told(item, {"Changed", "Followed", "Invalid"})


async def reserve(cluster: Cluster) -> None:
    """Reserved addresses are in the pool but not in its object, and free when nobody reserves them."""
    cluster.ask("POST", "/v1/allocations", {"key": "user", "address": "10.34.0.9"})
    spec = {"addresses": ["10.34.0.8/30", "10.32.0.0"]}
    await cluster.client.create(RESERVATIONS, {"kind": "WeaveReservation", **new("printers", **spec)})
    assert "10.34.0.9 by user on n1" in await cluster.until_reason("printers", "InUse", RESERVATIONS)
    vms = await cluster.until("vms", lambda item: item["status"].get("reserved") == ["10.34.0.8/30"])
    assert "reserve" not in vms["spec"]
    assert "10.34.0.8/30" in str(cluster.definition("vms"))

    await cluster.client.create(
        RESERVATIONS, {"kind": "WeaveReservation", **new("far", addresses=["10.9.0.1"])}
    )
    await cluster.until_reason("far", "NoPool", RESERVATIONS)
    await cluster.client.patch(RESERVATIONS, "far", {"spec": {"addresses": ["10.34.0.9-10.34.0.1"]}})
    assert "ends before it starts" in await cluster.until_reason("far", "Invalid", RESERVATIONS)
    await cluster.client.delete(RESERVATIONS, "far")
    await cluster.client.patch(RESERVATIONS, "printers", {"spec": {"addresses": ["10.34.0.9", "10.9.0.1"]}})
    message = await cluster.until_reason("printers", "NoPool", RESERVATIONS)
    assert "10.9.0.1 is in no pool of network default" == message
    await cluster.client.delete(RESERVATIONS, "printers")
    vms = await cluster.until("vms", lambda item: item["status"]["reserved"] == [])
    assert "10.34.0.9" not in str(cluster.definition("vms"))
    assert "reserve" not in vms["spec"]

    await cluster.client.patch(POOLS, "vms", {"spec": {"exclude": ["10.34.0.8/31"]}})
    message = await cluster.until_reason("vms", "InUse")
    assert "removes addresses that are in use: 10.34.0.9 by user on n1. To free them, " in message
    await cluster.client.patch(POOLS, "vms", {"spec": {"exclude": None}})
    await cluster.until_reason("vms", "Ready")


async def delete(cluster: Cluster) -> None:
    """The pool of a deleted object is deleted when it is unused, and the object of a deleted pool at once."""
    old = await cluster.item("vms")
    await cluster.client.delete(POOLS, "vms")
    message = await cluster.until_reason("vms", "Deleting")
    again = await cluster.item("vms")
    assert message.startswith("still in use: 10.34.0.9 by user on n1. ")
    assert "true" == again["metadata"]["annotations"][WHEN_UNUSED]
    assert old["spec"] == again["spec"]
    cluster.ask("POST", "/v1/allocations", {"key": "routes/n1/ipv4", "pool": "vms"})  # does not count
    cluster.ask("DELETE", "/v1/allocations/user")
    await cluster.until("vms", lambda item: not item)
    assert not cluster.definition("vms")

    await cluster.client.create(POOLS, {"kind": "WeavePool", **new("brief", ranges=["10.35.0.0/24"])})
    await cluster.until_reason("brief", "Ready")
    cluster.ask("DELETE", "/v1/pools/brief")
    await cluster.until("brief", lambda item: not item)


async def uninstall(cluster: Cluster) -> None:
    """Deleting the CRD removes the objects immediately, but keeps the pools."""
    before = cluster.ask("GET", "/v1/pools")
    name = f"{POOLS.plural}.{POOLS.group}"
    definition = await cluster.client.get(DEFINITIONS, name)
    await cluster.client.delete(DEFINITIONS, name)
    await cluster.until(name, lambda item: not item, DEFINITIONS)

    about = {"name": name}
    await cluster.client.create(DEFINITIONS, {**definition, "metadata": about, "status": None})
    await cluster.until("pods", bool)
    assert before == cluster.ask("GET", "/v1/pools")


async def test_a_pool_works_while_its_change_waits(
    api_server: ApiServer, pair: list[Daemon], tmp_path: Path
) -> None:
    """
    While a change waits for a node that is down, the WeavePool stays ready and names the node.

    The change is applied when the node returns.
    """
    here, away = pair
    async with controlled(api_server.kubeconfig, here, tmp_path / "kubeconfig") as cluster:
        await cluster.client.create(POOLS, {**new("lan", ranges=["10.1.0.0/24"]), "kind": POOLS.name})
        await cluster.until_reason("lan", "Ready")
        away.wait(lambda: "lan" in str(away.ask("GET", "/v1/pools")), "knows the pool")
        away.ask("POST", "/v1/allocations", {"key": "k", "address": "10.1.0.200"})  # so it owns the address
        away.ask("DELETE", "/v1/allocations/k")
        away.kill()
        here.wait(lambda: here.ask("GET", "/v1/status")["members_alive"] == 1, "misses the other one")
        await cluster.run.manager.pools.refresh()  # so the change waits only briefly
        await cluster.client.patch(POOLS, "lan", {"spec": {"exclude": ["10.1.0.192/26"]}})

        assert "earlier settings" in await cluster.until_reason("lan", "ChangeWaits")
        assert "True" == condition_of(await cluster.item("lan"), "Ready")["status"]

        away.start()
        await cluster.until_reason("lan", "Ready")
        assert "10.1.0.192" in str(cluster.definition("lan")["ranges"])


class OvertakenPools(PoolCache):
    """Pools that a command changes just before each change of the controller reaches the daemon."""

    async def put(self, name: str, table: PoolDefinition) -> None:
        """Sets the cooldown as a command does, reads the pools, and then makes the change."""
        await self._daemon.update_pool(name, cooldown=6)
        await self.refresh()
        await super().put(name, table)


async def test_an_object_follows_a_change_during_its_refusal(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """A WeavePool follows a command that came after its rejected edit, even if the result was seen first."""

    def overtaken(manager: Manager) -> None:
        manager.pools = OvertakenPools(manager.daemon, manager.clock, manager.log)
        register(manager)

    async with controlled(api_server.kubeconfig, daemon, tmp_path / "kubeconfig", overtaken) as cluster:
        await cluster.until_reason("pods", "Ready")
        await cluster.client.patch(POOLS, "pods", {"spec": {"nodeSelector": "a b"}})

        item = await cluster.until("pods", lambda item: item["spec"].get("cooldown") == 6)
        assert "nodeSelector" not in item["spec"]
        await cluster.until_told(item, {"Invalid", "Followed"})


async def test_an_object_is_deleted_before_the_pools_are_read(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """If a WeavePool is deleted before the pools are read, only its pool goes once the daemon responds."""
    daemon.kill()
    async with controlled(api_server.kubeconfig, daemon, tmp_path / "kubeconfig") as cluster:
        await cluster.client.create(POOLS, {"kind": POOLS.name, **new("pods", ranges=["10.32.0.0/16"])})
        await cluster.run.settle()
        await cluster.client.delete(POOLS, "pods")
        await cluster.run.settle()

        daemon.start()
        daemon.wait_ready()

        await cluster.until("pods", lambda item: not item and not cluster.definition("pods"))
        assert cluster.definition("Blue_Pool")


async def test_an_outdated_definition_changes_no_pool(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """
    An outdated CRD changes no pool, because its objects would lack settings.

    The controller logs the problem, and starts after the CRD is upgraded.
    """
    name, path = f"{POOLS.plural}.{POOLS.group}", api_server.kubeconfig
    async with Client(from_kubeconfig([path])) as admin:
        await install_controller(admin, MANIFESTS, path.read_text())
        spec = (await admin.get(DEFINITIONS, name))["spec"]
        older = copy.deepcopy(spec)
        del older["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["cooldown"]
        await admin.patch(DEFINITIONS, name, {"spec": older})
    async with controlled(path, daemon, tmp_path / "kubeconfig") as cluster:
        await async_wait_until(lambda: "lacks cooldown" in str(cluster.run.reports))
        assert not await cluster.item("pods")

        await cluster.client.patch(DEFINITIONS, name, {"spec": spec})
        cluster.run.clock.advance(RETRY_S[1])
        await cluster.until_reason("pods", "Ready")


async def test_a_new_object_reads_only_its_own_pool(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """Creating a WeavePool reads only its own pool, twice: in the response, and as a change."""
    counting = Counting(str(daemon.socket))

    def counted(manager: Manager) -> None:
        manager.daemon, manager.pools = counting, PoolCache(counting, manager.clock, manager.log)
        register(manager)

    own = tmp_path / "kubeconfig"
    async with aclosing(counting), controlled(api_server.kubeconfig, daemon, own, counted) as cluster:
        await cluster.until_reason("pods", "Ready")
        counting.pools_read = 0
        await cluster.client.create(POOLS, {"kind": POOLS.name, **new("vms", ranges=["10.34.0.0/24"])})
        await cluster.until_reason("vms", "Ready")
        await cluster.run.manager.pools.refresh()

        assert 2 == counting.pools_read


@pytest.mark.parametrize("edited", ["10.2.0.0/24", "10.1.0.0/26"])
async def test_a_removed_range_drains(
    api_server: ApiServer, trio: list[Daemon], tmp_path: Path, edited: str
) -> None:
    """
    A range that is removed from a WeavePool drains, even while a node is down.

    The drain survives a command, and can be undone.
    """
    async with controlled(api_server.kubeconfig, trio[0], tmp_path / "kubeconfig") as cluster:
        await cluster.client.create(POOLS, {**new("lan", ranges=["10.1.0.0/24"]), "kind": POOLS.name})
        await cluster.until_reason("lan", "Ready")
        before = cluster.definition("lan")
        cluster.ask("POST", "/v1/allocations", {"key": "old", "address": "10.1.0.200"})
        await cluster.client.patch(POOLS, "lan", {"spec": {"ranges": [edited]}})
        assert "10.1.0.200 by old" in await cluster.until_reason("lan", "Draining")
        await cluster.client.patch(POOLS, "lan", {"spec": {"ranges": ["10.1.0.0/24"]}})
        await cluster.until_reason("lan", "Ready")
        assert before == cluster.definition("lan")

        cluster.ask("POST", "/v1/allocations", {"key": "near", "address": "10.1.0.9"})  # so that a owns it
        cluster.ask("DELETE", "/v1/allocations/near")
        trio[2].kill()
        await cluster.client.patch(POOLS, "lan", {"spec": {"ranges": [edited]}})
        await cluster.until_reason("lan", "Draining")
        (given,) = cluster.ask("POST", "/v1/allocations", {"key": "new", "pool": "lan"})["addresses"]
        assert ip_address(given["address"]) in ip_network(edited)
        cluster.ask("PATCH", "/v1/pools/lan", {"cooldown": 5})
        item = await cluster.until("lan", lambda item: item["spec"].get("cooldown") == 5)
        assert {"ranges": [edited], "cooldown": 5} == item["spec"]

        trio[2].start()
        trio[0].wait(lambda: cluster.ask("GET", "/v1/status")["members_alive"] == 3, "sees all members")
        cluster.ask("DELETE", "/v1/allocations/old")
        await cluster.until("lan", lambda item: not item["status"]["draining"])
        assert {"name": "lan", "ranges": [edited], "cooldown": 5} == cluster.definition("lan")


@pytest.mark.parametrize("flags", [[], ["--server-side"]])
async def test_applying_a_pool_again_cancels_its_deletion(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path, flags: list[str]
) -> None:
    """Applying an unchanged manifest again cancels the pending deletion of its pool."""
    kubectl = shutil.which("kubectl", path=os.environ.get("KUBEBUILDER_ASSETS"))
    if kubectl is None:
        pytest.skip("needs kubectl; see `make kubernetes`")
    manifest = json.dumps({**new("lan", ranges=["10.1.0.0/24"]), "kind": POOLS.name})
    command = [
        kubectl,
        f"--kubeconfig={api_server.kubeconfig}",
        f"--cache-dir={tmp_path}",
        "apply",
        "-f-",
        *flags,
    ]
    apply = partial(subprocess.run, command, input=manifest, text=True, check=True)
    async with controlled(api_server.kubeconfig, daemon, tmp_path / "kubeconfig") as cluster:
        await asyncio.to_thread(apply)
        await cluster.until_reason("lan", "Ready")
        cluster.ask("POST", "/v1/allocations", {"key": "user", "pool": "lan"})
        await cluster.client.delete(POOLS, "lan")
        await cluster.until_reason("lan", "Deleting")

        await asyncio.to_thread(apply)
        await cluster.until_reason("lan", "Ready")
        cluster.ask("DELETE", "/v1/allocations/user")
        await cluster.run.advance(60)
        assert cluster.definition("lan")


async def test_an_old_manifest_keeps_holds_and_the_reservations_of_an_import(
    api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """Applying an old manifest keeps a restore's hold and an import's reservations. The spec gets no hold."""
    protected = {"hold": ["10.40.0.5"], "reserve": ["10.40.0.9"], "labels": {DIGEST_LABEL: "1"}}
    daemon.ask("POST", "/v1/pools", {"name": "vms", "ranges": ["10.40.0.0/24"], **protected})
    async with Client(from_kubeconfig([api_server.kubeconfig])) as admin:
        await install_controller(admin, MANIFESTS, api_server.kubeconfig.read_text())
        await admin.create(POOLS, {"kind": POOLS.name, **new("vms", ranges=["10.40.0.0/24"], manual=True)})
    async with controlled(api_server.kubeconfig, daemon, tmp_path / "kubeconfig") as cluster:
        item = await cluster.until("vms", lambda item: "reserve" in item["spec"])

    (pool,) = (pool for pool in daemon.ask("GET", "/v1/pools") if pool["name"] == "vms")
    assert (["10.40.0.9"], True) == (item["spec"]["reserve"], pool["definition"]["manual"])
    assert (["10.40.0.5"], ["10.40.0.1", "10.40.0.5", "10.40.0.9"]) == (pool["hold"], pool["reserved"])
