"""Network instances on a real API server, with the manifest's RBAC permissions and a real daemon."""

from __future__ import annotations

import re
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, aclosing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.installation import apply, install_controller
from simulations.testbeds.waiting import async_wait_until
from support.daemon_clients import Counting
from support.manager import ManagerRun, managing
from support.network_plans import GATEWAY, claim, instance, prefix
from weaveipam.client import internal_client
from weaveipam.controller.manager import Manager
from weaveipam.controller.network_instances.controller import WORKERS, register
from weaveipam.controller.network_instances.objects import CLAIMS, INSTANCES, PREFIXES, status_prefix
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.integrations.nephio.documents import read_claim, read_instance
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import EVENTS, Client, Kind, NotFoundError, Object
from weaveipam.kube.objects import condition_of

pytestmark = pytest.mark.slow

DEPLOY = Path(__file__).parents[3] / "deploy"
SPACE = "default"
KINDS = {kind.name: kind for kind in (INSTANCES, PREFIXES, CLAIMS)}
NET = {"net": "one"}


class Plans:
    """The controller of network instances, its daemons and its objects, as an operator sees them."""

    other: Daemon
    """It joins the first daemon when it is started."""
    run: ManagerRun
    asked: Counting
    """The client of the controller's planner."""

    def __init__(self, client: Client, own: Client, daemon: Daemon) -> None:
        self.client = client
        self.daemon = daemon
        self.reports: list[Report] = []
        self._own = own
        self._running = AsyncExitStack()

    async def start(self, *, beside: Daemon | None = None, is_private: bool = False) -> None:
        """Starts a controller that leads."""
        socket = (beside or self.daemon).socket
        self.asked = await self._running.enter_async_context(aclosing(Counting(str(socket))))

        def add(manager: Manager) -> None:
            manager.daemon = self.asked
            register(manager, is_private=is_private)

        self.run = await self._running.enter_async_context(managing(self._own, add, socket, self.reports))
        await async_wait_until(lambda: self.run.manager.controllers)

    async def stop(self) -> None:
        """Stops the controller, wherever it is."""
        await self._running.aclose()

    async def add(self, *documents: dict[str, Any]) -> None:
        """Creates objects."""
        for document in documents:
            await self.client.create(KINDS[document["kind"]], document, SPACE)

    async def item(self, kind: Kind, name: str) -> Object:
        """An object; empty if it does not exist."""
        with suppress(NotFoundError):
            return await self.client.get(kind, name, SPACE)
        return {}

    async def items(self, kind: Kind) -> list[Object]:
        """All objects of a kind."""
        return (await self.client.listing(kind, SPACE)).items

    async def change(self, kind: Kind, name: str, **change: Any) -> None:
        """Applies a merge patch."""
        await self.client.patch(kind, name, change, SPACE)

    async def delete(self, kind: Kind, *names: str) -> None:
        """Deletes objects, and waits until they are gone."""
        for name in names:
            await self.client.delete(kind, name, SPACE)
        for name in names:
            await self.until(kind, name, lambda item: not item)

    async def until(self, kind: Kind, name: str, holds: Callable[[Object], Any]) -> Object:
        """Waits for a state of an object, and returns it."""
        item: Object = {}

        async def probe() -> Any:
            nonlocal item
            return holds(item := await self.item(kind, name))

        await self.run.settle()  # a pause must not end before the controller has seen all changes
        try:
            await self.run.hasten(probe)
        except TimeoutError:
            pytest.fail(f"{item} {self.reports}")
        return item

    async def has(self, name: str, wanted: str) -> None:
        """Waits until a claim is ready with a prefix."""

        def is_served(item: Object) -> bool:
            return condition_of(item, "Ready").get("status") == "True" and item["status"]["prefix"] == wanted

        await self.until(CLAIMS, name, is_served)

    async def waits(self, name: str, said: str) -> Object:
        """Waits until a claim is refused with some words."""
        return await self.until(
            CLAIMS, name, lambda item: said in condition_of(item, "Ready").get("message", "")
        )

    async def clear(self) -> None:
        """Stops the controller and deletes all objects, because the next test has the same API server."""
        await self.stop()
        for kind in KINDS.values():
            for item in await self.items(kind):
                name = item["metadata"]["name"]
                with suppress(NotFoundError):  # without its finalizer, a deleted object is gone
                    await self.change(kind, name, metadata={"finalizers": None})
                    await self.client.delete(kind, name, SPACE)

    def addresses(self) -> dict[str, str]:
        """The addresses at the daemon, by the names of their claims."""
        return {
            allocation["key"].rpartition("/")[2]: allocation["addresses"][0]["range"]
            for allocation in self.daemon.ask("GET", "/v1/allocations")
        }


@pytest.fixture
async def plans(any_kubeconfig: Path, tmp_path: Path) -> AsyncIterator[Plans]:
    """A running controller."""
    text = any_kubeconfig.read_text().replace(": ca.crt", f": {any_kubeconfig.parent}/ca.crt")  # noqa: ASYNC240 - short
    own = tmp_path / "own.kubeconfig"
    async with Client(from_kubeconfig([any_kubeconfig])) as admin:
        own.write_text(await install_controller(admin, DEPLOY / "kubernetes", text))
        await apply(admin, DEPLOY / "nephio" / "network-instances.yaml")
        with Relay(["a", "b"]) as relay:
            (plan,) = plan_cluster(("a",), relay, tmp_path, ("pods=10.0.1.0/24",))
            daemon = Daemon(plan)
            async with Client(from_kubeconfig([own])) as client:
                cluster = Plans(admin, client, daemon)
                joining = replace(plan, name="b", directory=tmp_path / "b", seeds=(), pools=())
                cluster.other = Daemon(replace(joining, place=relay.place("b"), join=(plan.place.advertise,)))
                try:
                    daemon.start()
                    daemon.wait_ready()
                    await cluster.start()
                    yield cluster
                finally:
                    try:
                        await cluster.clear()
                    finally:
                        cluster.other.close()
                        daemon.close()
    assert not [report for report in cluster.reports if report.level is Level.ERROR]


@pytest.mark.essential("network instance")
async def test_waiting_and_changes(plans: Plans) -> None:
    """Objects wait for what they need, follow their parents, and leave nothing behind."""
    await plans.add(claim("vpc", "first", NET))
    await plans.waits("first", "default/vpc does not exist")
    await plans.add(instance("vpc", "10.0.0.0/8"))
    await plans.waits("first", "matches the selector net=one")
    await plans.add(prefix("vpc", "net", "10.0.1.1/30", labels=NET | GATEWAY))
    await plans.has("first", "10.0.1.2/30")
    await plans.add(claim("vpc", "second", NET))
    await plans.waits("second", "no free address")
    await plans.add(claim("vpc", "third", NET), claim("vpc", "yet-another", NET))
    await plans.waits("yet-another", "no free address")
    await plans.delete(CLAIMS, "first")
    await plans.has("second", "10.0.1.2/30")
    await plans.run.manager.pools.refresh()
    assert list(plans.run.manager.pools.tables) == ["pods"], "only this pool gets a WeavePool"

    await plans.change(PREFIXES, "net", spec={"prefix": "10.0.2.1/24"})
    await plans.has("second", "10.0.2.2/24")
    await plans.has("yet-another", "10.0.2.4/24")
    await plans.delete(CLAIMS, "third", "yet-another")
    await plans.add(claim("vpc", "user", {"port": "n3"}))
    await plans.add(claim("vpc", "static", prefix="10.0.2.10/24", labels={"port": "n3"}))
    await plans.has("user", "10.0.2.10/24")
    await plans.client.delete(CLAIMS, "static", "default")
    await plans.waits("static", "selected by IPClaim default/user")
    await plans.delete(CLAIMS, "user")
    await plans.until(CLAIMS, "static", lambda item: not item)

    await plans.add(instance("other", "fd00::/32"))
    await plans.change(
        CLAIMS, "second", spec={"networkInstance": {"name": "other"}, "kind": "loopback", "selector": None}
    )
    await plans.has("second", "fd00::/128")
    assert plans.addresses() == {"second": "fd00::"}
    await plans.delete(INSTANCES, "vpc", "other")
    assert "prefix" not in (await plans.waits("second", "does not exist"))["status"]
    await plans.delete(CLAIMS, "second")
    await plans.delete(PREFIXES, "net")
    assert [network["name"] for network in plans.daemon.ask("GET", "/v1/networks")] == ["default"]


async def test_waiting_claims_are_served_by_age(plans: Plans) -> None:
    """The oldest claim gets a free address, whatever its name is and however the address became free."""
    await plans.add(instance("line", "10.0.0.0/8"), prefix("line", "net", "10.0.1.1/30", labels=NET))
    await plans.add(claim("line", "z", NET))
    await plans.has("z", "10.0.1.2/30")
    await plans.add(*(claim("line", name, NET) for name in "yxwvu"))
    await plans.waits("u", "no free address")

    # The controller pauses for a loopback claim. So it sees the deletion and a new claim together.
    await plans.add(claim("line", "pause", kind="loopback"), claim("line", "c", NET))
    await plans.delete(CLAIMS, "z")
    await plans.has("y", "10.0.1.2/30")

    await plans.stop()
    await plans.client.delete(CLAIMS, "y", "default")
    await plans.add(claim("line", "b", NET))
    await plans.start()
    await plans.has("x", "10.0.1.2/30")
    await plans.waits("b", "no free address")

    await plans.add(claim("line", "pause-again", kind="loopback"), claim("line", "a", NET))
    await plans.add(prefix("line", "more", "10.0.2.1/30", labels=NET))
    await plans.has("w", "10.0.2.2/30")


async def test_address_that_another_client_releases(plans: Plans) -> None:
    """An address that another client releases goes to an older waiting claim, not to a new one."""
    await plans.add(instance("both", "10.0.0.0/8"), prefix("both", "net", "10.0.1.1/30", labels=NET))
    await plans.until(PREFIXES, "net", status_prefix)
    async with aclosing(internal_client.InternalClient(str(plans.daemon.socket))) as daemon:
        planner = Planner(daemon)
        foreign = await planner.claim(read_claim(claim("both", "foreign", NET)))
        await plans.add(claim("both", "older", NET))
        await plans.waits("older", "no free address")
        await planner.delete_claim(foreign.instance, foreign.owner)
    await plans.add(claim("both", "newer", NET))
    await plans.waits("newer", "no free address")
    await plans.has("older", "10.0.1.2/30")


async def test_a_refused_change(plans: Plans) -> None:
    """
    A claim whose change cannot be satisfied keeps its address, and waits behind older claims.

    It also keeps the address if the change specifies another network instance.
    """
    other = {"net": "other"}
    await plans.add(instance("keep", "10.0.0.0/8"), prefix("keep", "net", "10.0.1.1/30", labels=NET))
    await plans.add(prefix("keep", "other", "10.0.2.1/30", labels=other), claim("keep", "holder", NET))
    await plans.has("holder", "10.0.1.2/30")
    await plans.add(claim("keep", "older", NET), claim("keep", "changed", other))
    await plans.has("changed", "10.0.2.2/30")
    await plans.change(CLAIMS, "changed", spec={"selector": {"matchLabels": NET}})
    assert status_prefix(await plans.waits("changed", "no free address")) == "10.0.2.2/30"
    assert plans.addresses() == {"holder": "10.0.1.2", "changed": "10.0.2.2"}
    await plans.delete(CLAIMS, "holder")
    await plans.has("older", "10.0.1.2/30")
    await plans.delete(CLAIMS, "older")
    await plans.has("changed", "10.0.1.2/30")
    await plans.change(CLAIMS, "changed", spec={"networkInstance": {"name": "next"}})
    assert status_prefix(await plans.waits("changed", "default/next does not exist")) == "10.0.1.2/30"
    assert plans.addresses() == {"changed": "10.0.1.2"}
    await plans.add(instance("next", "10.0.0.0/8"), prefix("next", "new", "10.0.3.1/30", labels=NET))
    await plans.has("changed", "10.0.3.2/30")
    assert plans.addresses() == {"changed": "10.0.3.2"}


async def test_restart_and_lost_store(plans: Plans) -> None:
    """A new leader finishes deletions, keeps what others own, and rebuilds what is lost."""
    await plans.add(instance("kept", "10.0.0.0/8"), prefix("kept", "lan", "10.0.1.1/24", labels=NET))
    for number in (2, 3, 4):
        await plans.add(claim("kept", f"host-{number}", NET))
        await plans.has(f"host-{number}", f"10.0.1.{number}/24")
    await plans.stop()
    await plans.client.delete(CLAIMS, "host-2", "default")
    async with aclosing(internal_client.InternalClient(str(plans.daemon.socket))) as daemon:
        planner, foreign = Planner(daemon), read_claim(claim("kept", "foreign", NET))
        await planner.claim(foreign)
        await plans.start()
        await plans.until(CLAIMS, "host-2", lambda item: not item)
        kept = {"host-3": "10.0.1.3", "host-4": "10.0.1.4"}
        assert plans.addresses() == kept | {"foreign": "10.0.1.5"}
    plans.daemon.kill()
    shutil.rmtree(plans.daemon.plan.directory / "data")
    plans.daemon.start()
    plans.daemon.wait_ready()
    await plans.until(CLAIMS, "host-3", lambda _: plans.addresses() == kept)

    await plans.stop()
    plans.daemon.ask(
        "POST", "/v1/allocations", {"key": "outdated", "network": "default.kept", "selector": "net"}
    )
    await plans.add(claim("kept", "a-new-one", NET), claim("kept", "another", NET))
    await plans.start(is_private=True)
    await plans.until(CLAIMS, "another", lambda _: len(plans.addresses()) == len(kept) + 2)
    assert plans.addresses().items() >= kept.items()
    assert set(plans.addresses().values()) == {f"10.0.1.{number}" for number in (2, 3, 4, 5)}


async def test_a_new_leader_serves_new_claims_first(plans: Plans) -> None:
    """A new leader starts with the instances that have new claims, whatever their names, and rebuilds all."""
    names = [f"vpc-{number}" for number in range(WORKERS + 1)]
    await plans.add(*(instance(name, "10.0.0.0/8") for name in names))
    for name in names:
        await plans.until(INSTANCES, name, lambda item: condition_of(item, "Ready"))
    await plans.stop()
    await plans.add(claim(names[-1], "new", kind="loopback"))
    await plans.start(is_private=True)
    await plans.has("new", "10.0.0.0/32")

    deleted = [request for request in plans.asked.requests if request.startswith("DELETE /v1/networks")]
    assert len(names) == len(deleted)
    begun = re.findall(r"network=default\.(vpc-\d)", " ".join(plans.asked.requests))
    assert names[-1] in [*dict.fromkeys(begun)][:WORKERS]


async def test_node_of_the_leader_is_lost(plans: Plans) -> None:
    """The next leader serves new claims at once. After the removal, old claims have their addresses again."""
    await plans.stop()
    plans.other.start()
    plans.other.wait_ready()
    await plans.start(beside=plans.other)
    await plans.add(instance("far", "10.0.0.0/8"), prefix("far", "wan", "10.0.1.1/24", labels=NET))
    await plans.add(claim("far", "old", NET))
    await plans.has("old", "10.0.1.2/24")
    await plans.add(*(claim("far", f"old-{number}", NET, index=number) for number in range(3, 15)))
    await plans.has("old-14", "10.0.1.14/24")
    await plans.stop()
    await plans.start()
    await plans.add(claim("far", "near", NET))
    await plans.until(CLAIMS, "near", status_prefix)
    shown = {item["metadata"]["name"]: status_prefix(item)[:-3] for item in await plans.items(CLAIMS)}

    await plans.stop()
    plans.other.kill()
    await plans.start()
    await plans.add(claim("far", "new", NET))
    shown["new"] = status_prefix(await plans.until(CLAIMS, "new", status_prefix))[:-3]
    away = await plans.item(CLAIMS, "old")
    assert condition_of(away, "Ready")["status"] == "True"
    assert "weaveipam peer remove b" in condition_of(away, "Synced")["message"]

    await plans.until(CLAIMS, "old", lambda _: plans.daemon.ask("POST", "/v1/peers/b/remove", {})["removed"])
    await plans.add(claim("far", "newer", NET, index=2))
    await plans.waits("newer", "10.0.1.2 of IPClaim default/old is in use")
    assert plans.addresses() == shown


@pytest.mark.nightly
async def test_only_claims_in_a_cluster(plans: Plans) -> None:
    """A daemon with peers is shared, so the claims of other clients stay even with `--only-claims`."""
    await plans.stop()
    plans.other.start()
    plans.other.wait_ready()
    async with aclosing(internal_client.InternalClient(str(plans.daemon.socket))) as daemon:
        planner = Planner(daemon)
        await planner.create_instance(read_instance(instance("shared", "10.0.0.0/8")))
        await planner.claim(read_claim(claim("shared", "foreign", kind="loopback")))
    await plans.start(is_private=True)
    await plans.add(claim("shared", "own", kind="loopback"))
    await plans.until(CLAIMS, "own", lambda item: condition_of(item, "Ready"))
    assert plans.addresses() == {"foreign": "10.0.0.0", "own": "10.0.0.1"}


async def test_files_in_any_order(plans: Plans) -> None:
    """Dynamic claims leave the place free for a prefix that is applied just after them."""
    await plans.add(instance("mixed", "10.0.0.0/8"))
    await plans.until(INSTANCES, "mixed", lambda item: condition_of(item, "Ready"))
    with plans.run.clock.stopped():
        await plans.add(claim("mixed", "block", kind="pool", createPrefix=True, prefixLength=16))
        await plans.add(claim("mixed", "host"))
        await plans.run.settle()
        await plans.add(prefix("mixed", "late", "10.0.0.1/24"))
        await plans.run.settle()
    await plans.has("block", "10.1.0.0/16")
    await plans.has("host", "10.0.0.2/24")
    await plans.delete(PREFIXES, "late")
    assert not status_prefix(await plans.waits("host", "No prefix of kind network exists"))


async def test_claims_keep_what_k8s_ipam_gave_them(plans: Plans) -> None:
    """Inherited addresses survive a rebuild of the store, until the field that they contradict is edited."""
    await plans.stop()
    await plans.add(instance("old", "10.0.0.0/8", "fd00::/32"))
    inherited = {
        "10.0.0.255/24": claim("old", "lan", createPrefix=True, prefixLength=24, labels=NET | GATEWAY),
        "10.0.0.1/24": claim("old", "first", NET),
        "10.0.0.2/24": claim("old", "indexed", NET, index=7),
        "10.0.0.3/24": claim("old", "family", NET, addressFamily="ipv6"),
    }
    for text, item in inherited.items():
        await plans.add(item)
        status = {"status": {"prefix": text}}
        await plans.client.patch(CLAIMS, item["metadata"]["name"], status, SPACE, part="status")
    kept = {"first": "10.0.0.1", "indexed": "10.0.0.2", "family": "10.0.0.3"}

    for number in (4, 5):
        await plans.add(claim("old", f"new-{number}", NET))
        await plans.start(is_private=True)
        await plans.has(f"new-{number}", f"10.0.0.{number}/24")
        assert plans.addresses().items() >= kept.items()
        await plans.stop()

    assert (await plans.item(CLAIMS, "first"))["status"]["gateway"] == "10.0.0.0"
    warned = {it["involvedObject"]["name"] for it in await plans.items(EVENTS) if it["reason"] == "Inherited"}
    assert warned == {"lan", "indexed", "family"}
    await plans.change(CLAIMS, "indexed", spec={"index": 8})
    await plans.start()
    await plans.has("indexed", "10.0.0.8/24")
