"""Services get the addresses of a node that is down, and no other client or leader gets them too."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import HttpError
from simulations.testbeds.installation import NAMESPACE, apply
from simulations.testbeds.waiting import async_wait_until
from support.balancing import addresses_of
from support.manager import managing
from support.mutation import Mutation
from support.pledging import ADDRESSES, POOL, RANGE, Lan, pledging, restart_with, try_allocate
from support.releases import RELEASE_0_5, check_out, controller_of
from weaveipam.controller.allocations import RESYNC_S
from weaveipam.controller.manager import Manager
from weaveipam.controller.services import controller
from weaveipam.controller.services.fencing import FENCE
from weaveipam.controller.services.ledger import ServiceLedger
from weaveipam.controller.services.pledges import Pledger, Pledges
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, Client, ConflictError, ExistsError, NotFoundError
from weaveipam.kube.service_ledger import NAME
from weaveipam.kube.service_status import SERVICES
from weaveipam.kube.watch import follow

pytestmark = [pytest.mark.slow, pytest.mark.root]

STATIC = "metallb.io/loadBalancerIPs"
RIGHTS = Path(__file__).parents[3] / "deploy" / "services" / "node-rights.yaml"
STEPS = 40
WIDER = f"{ADDRESSES[0]}-192.0.2.29"


async def until_recorded(lan: Lan) -> None:
    """Waits until the daemons have allocated exactly the addresses of Services, and the ledger has none."""
    polling = lan.cluster.polling()
    while True:
        used = {
            f"service/{lan.cluster.namespace}/{item['metadata']['name']}/{address}": address
            for item in await lan.cluster.items(SERVICES)
            for address in addresses_of(item)
        }
        found = lan.cluster.keys(), (await lan.ledger()).unrecorded
        if found == (used, []):
            return
        await polling.pause(found, used, lan.cluster.reports[-10:])


async def test_services_get_every_address_while_a_node_is_down(any_kubeconfig: Path, tmp_path: Path) -> None:
    """
    Services can get every address while a node is down, including that of a deleted Service.

    The two-node cluster has no quorum during that time.
    """
    async with pledging(any_kubeconfig, "ba", tmp_path, "down") as lan:
        cluster, lost = lan.cluster, lan.daemons[1]
        await cluster.stop()
        cluster.daemon = lost
        cluster.start()
        for name, address in (("dns", ADDRESSES[0]), ("old", ADDRESSES[1])):
            await cluster.service(name, {STATIC: address})
            await cluster.served(name, address)
        await cluster.stop()
        cluster.daemon = lan.daemons[0]
        cluster.start()
        await cluster.settle()
        assert len(lan.owned_by(lost)) > 2
        lost.kill()

        await cluster.delete(SERVICES, "dns", "old")
        await cluster.service("dns", {STATIC: ADDRESSES[0]})
        await cluster.served("dns", ADDRESSES[0])
        for address in (*ADDRESSES[2:], ADDRESSES[1]):  # an address that was in use comes last
            await cluster.service(f"web-{address[-2:]}")
            await cluster.served(f"web-{address[-2:]}", address)

        lost.start()
        await until_recorded(lan)


async def test_no_view_calls_a_service_address_unreachable(own_api_server: ApiServer, tmp_path: Path) -> None:
    """A dead node's share of a Service pool counts as used or free, until another client shares the pool."""

    def usage() -> dict[str, tuple[int, int, int]]:
        pools = survivor.ask("GET", "/v1/cluster/pools")["pools"]
        return {pool["name"]: (pool["used"], pool["free"], pool["unreachable"]) for pool in pools}

    async with Client(from_kubeconfig([own_api_server.kubeconfig])) as admin:
        await apply(admin, RIGHTS)
    async with pledging(own_api_server.kubeconfig, "abc", tmp_path, "views") as lan:
        cluster, (survivor, other, lost) = lan.cluster, lan.daemons
        lost.kill()
        await async_wait_until(lambda: "dead" in lan.states())
        lost_addresses = lan.owned_by(lost)
        await cluster.service("web", {STATIC: lost_addresses[0]})
        await cluster.served("web", lost_addresses[0])

        counts = await async_wait_until(usage, accept=lambda counts: counts[POOL] == (1, 7, 0))
        local = {pool["name"]: pool["unreachable"] for pool in survivor.ask("GET", "/v1/pools")}
        assert local == {POOL: 0, "pods": counts["pods"][2]}
        assert "addresses of pool pods." in str(survivor.ask("GET", "/v1/cluster/check")["problems"])
        (report, *_) = survivor.ask("GET", "/v1/cluster/check")["members"]
        assert f"No node can allocate {local['pods']} addresses" in str(report["problems"])

        try_allocate(other, "vm", lan.owned_by(other)[0])
        assert usage()[POOL][2] == len(lost_addresses)


async def test_concurrent_services_all_enter_the_ledger(any_kubeconfig: Path, tmp_path: Path) -> None:
    """Services that wait for the ledger together lose no entry by sharing a write."""
    async with pledging(any_kubeconfig, "ab", tmp_path, "concurrent") as lan:
        cluster, lost = lan.cluster, lan.daemons[1]
        wanted = {f"web-{number}": address for number, address in enumerate(lan.owned_by(lost))}
        lost.kill()

        await asyncio.gather(*(cluster.service(name, {STATIC: address}) for name, address in wanted.items()))
        for name, address in wanted.items():
            await cluster.served(name, address)

        assert sorted(wanted.values()) == sorted((await lan.ledger()).unrecorded)


async def test_a_partitioned_daemon_gives_no_service_address_to_another_client(
    any_kubeconfig: Path, tmp_path: Path
) -> None:
    """
    A partitioned daemon does not allocate a Service's address to another client.

    Its first allocation for another client waits for the unrecorded address. From then on, the controller
    waits instead.
    """
    async with pledging(any_kubeconfig, "ab", tmp_path, "partitioned") as lan:
        cluster, other = lan.cluster, lan.daemons[1]
        first, second, *_ = lan.owned_by(other)
        lan.relay.cut(other.name)
        await cluster.service("web", {STATIC: first})
        await cluster.served("web", first)

        assert f"Services got {first} while a node was down" in try_allocate(other, "vm", first)
        await cluster.service("late", {STATIC: second})
        await cluster.waits("late", "DaemonsNotReady")
        await cluster.delete(SERVICES, "late")

        lan.relay.heal(other.name)
        await until_recorded(lan)
        assert "is in use" in try_allocate(other, "vm", first)
        assert "" == try_allocate(other, "vm", second)


async def test_a_change_of_the_pool_is_one_write_and_a_restart_is_none(
    any_kubeconfig: Path, tmp_path: Path
) -> None:
    """The number of writes to the ledger does not depend on the number of daemons."""
    async with pledging(any_kubeconfig, "abcde", tmp_path, "writes") as lan:
        cluster = lan.cluster
        await cluster.stop()
        watch = follow(cluster.client, CONFIG_MAPS, NAMESPACE, fields=f"metadata.name={NAME}")
        async with aclosing(watch):
            await anext(watch)
            for daemon in lan.daemons[1:]:
                daemon.terminate()
                daemon.start()
                daemon.wait_ready()
            lan.change_pool(ranges=[WIDER])
            for daemon in lan.daemons:
                await cluster.eventually(lambda it=daemon: "192.0.2.29" in str(it.ask("GET", "/v1/pools")))  # type: ignore[misc]
            await cluster.eventually(lambda: {"alive"} == lan.states())
            cluster.start()
            await lan.until_pledged(WIDER)
            await cluster.advance(2 * RESYNC_S)

            (first_write, *_) = (await anext(watch)).items
            assert first_write["data"] == (await lan.ledger()).data


@pytest.mark.parametrize("is_seen_by", [pytest.param("controller", marks=pytest.mark.nightly), "electors"])
async def test_an_old_pledge_does_not_count_when_a_pool_regains_services(
    any_kubeconfig: Path, tmp_path: Path, is_seen_by: str
) -> None:
    """A daemon that is down may have allocated from the pool while the pool was not for Services."""
    async with pledging(any_kubeconfig, "abc", tmp_path, f"regained-{is_seen_by}") as lan:
        cluster, lost = lan.cluster, lan.daemons[2]
        address = next(text for daemon in lan.daemons for text in lan.owned_by(daemon))
        await cluster.stop()
        pledges = (await lan.ledger()).data
        lan.change_pool(services=None, manual=True)
        await lan.until_pledged()
        await cluster.eventually(lambda: not try_allocate(lost, "vm", address))
        lost.kill()
        if is_seen_by == "controller":
            for daemon in lan.daemons[:2]:  # so that no elector still has a withdrawal to write
                daemon.terminate()
                daemon.start()
            await cluster.client.delete(CONFIG_MAPS, NAME, NAMESPACE)
            await cluster.client.create(CONFIG_MAPS, {"metadata": {"name": NAME}, "data": pledges}, NAMESPACE)
            for daemon in lan.daemons[:2]:
                daemon.wait_ready()
            cluster.start()
            await lan.until_pledged()
            await cluster.stop()

        lan.change_pool(services="local")
        cluster.start()
        await cluster.service("web", {STATIC: address})
        await cluster.waits("web", "DaemonsNotReady")
        lost.start()
        await cluster.waits("web", "AddressInUse")


async def test_a_daemon_marks_a_pool_that_its_clients_already_use(
    any_kubeconfig: Path, tmp_path: Path
) -> None:
    """No controller has to ask for the mark, and the daemon continues to serve those clients."""
    async with pledging(any_kubeconfig, "ab", tmp_path, "used") as lan:
        cluster, other = lan.cluster, lan.daemons[1]
        await cluster.stop()
        lan.change_pool(services=None, manual=True)
        await cluster.eventually(lambda: not try_allocate(other, "vm", ADDRESSES[0]))

        lan.change_pool(services="local")

        polling = cluster.polling()
        while not (await lan.ledger()).is_shared(POOL):
            await polling.pause(other.log_tail())
        assert "" == try_allocate(other, "second-vm", ADDRESSES[1])
        cluster.start()


async def test_the_pledge_of_a_former_member_is_removed(any_kubeconfig: Path, tmp_path: Path) -> None:
    """
    The pledge of an unknown daemon is removed at the second resync, together with its range list.

    At the first resync, the daemon could be a new member that the controller's daemon has not seen yet.
    """
    async with pledging(any_kubeconfig, "ab", tmp_path, "former") as lan:
        cluster = lan.cluster
        await cluster.advance(RESYNC_S)
        of_members = await lan.ledger()
        pledges = Pledges.read(of_members)
        pledges.put(Pledger.of("gone", f"{1:016x}"), ["198.51.100.0/24"])
        of_former = pledges.changes_to(of_members)
        await cluster.client.patch(CONFIG_MAPS, NAME, {"data": of_former}, NAMESPACE)

        await cluster.advance(RESYNC_S)
        assert of_former.items() <= (await lan.ledger()).data.items()
        await cluster.advance(RESYNC_S)
        assert of_members == await lan.ledger()


async def test_an_upgrade_from_0_5_with_a_node_down(own_api_server: ApiServer, tmp_path: Path) -> None:
    """The entries and pledges of 0.5.0 still count, and are rewritten in the current form."""
    previous = check_out(RELEASE_0_5, tmp_path / "previous", "weaveipam", "ring", "cni")
    async with pledging(own_api_server.kubeconfig, "abc", tmp_path, "upgrade", previous) as lan:
        cluster, running, lost = lan.cluster, lan.daemons[:2], lan.daemons[2]

        async def assign(name: str, address: str) -> None:
            await cluster.service(name, {STATIC: address})
            polling = cluster.polling()
            while addresses_of(item := await cluster.item(SERVICES, name)) != [address]:
                await polling.pause(item)

        def install(sources: Path | None) -> None:
            for daemon in running:
                restart_with(daemon, sources)

        await lan.until_pledged(RANGE)
        lan.change_pool(ranges=[WIDER])
        await lan.until_pledged(WIDER)
        first, second, *_ = lan.owned_by(lost, [f"192.0.2.{last}" for last in range(10, 30)])
        lost.kill()
        with controller_of(previous, running[0], own_api_server.kubeconfig):
            await assign("before", first)
        before = await lan.ledger()

        install(None)
        cluster.start()
        await cluster.advance(RESYNC_S)
        after = await lan.ledger()
        assert ([first], Pledges.read(before)) == (after.unrecorded, Pledges.read(after))
        await assign("upgraded", second)
        lan.change_pool(ranges=[WIDER, "192.0.2.40-192.0.2.49"])
        polling = cluster.polling()
        while sum(key.count(".") == 2 for key in (await lan.ledger()).data):  # the daemons' own keys
            await polling.pause(await lan.ledger())
        assert [WIDER] == await lan.pledged()
        assert [first, second] == (await lan.ledger()).unrecorded


async def test_a_deposed_leader_cannot_write_an_address_that_its_successor_assigns(
    any_kubeconfig: Path, tmp_path: Path
) -> None:
    """
    A deposed leader cannot write an address that its successor assigns.

    In this test it allocates the address from a daemon that the successor cannot reach, and is then paused.
    """
    confirmed, resumed = asyncio.Event(), asyncio.Event()

    async def pause_after_confirming() -> bool:
        if resumed.is_set():
            return False
        confirmed.set()
        return await resumed.wait()

    def register(manager: Manager) -> None:
        manager.still_leads = pause_after_confirming
        controller.register(manager)

    async with (
        pledging(any_kubeconfig, "ab", tmp_path, "deposed") as lan,
        Client(from_kubeconfig([any_kubeconfig])) as client,
    ):
        cluster, other = lan.cluster, lan.daemons[1]
        address = ADDRESSES[0]
        await cluster.service("first", {STATIC: address})
        await cluster.served("first", address)
        await cluster.service("stale", {STATIC: address})
        await cluster.waits("stale", "AddressInUse")  # so the successor has no reason to change its status
        await cluster.stop()
        await cluster.client.delete(SERVICES, "first", cluster.namespace)
        lan.daemons[0].ask("DELETE", f"/v1/allocations?address={address}")
        async with managing(client, register, other.socket) as deposed:
            await deposed.hasten(lambda: asyncio.sleep(0, confirmed.is_set()))
            lan.relay.cut(other.name)
            planned = await cluster.item(SERVICES, "stale")
            await cluster.service("first", {STATIC: address})
            cluster.start()
            await cluster.served("first", address)
            with pytest.raises(ConflictError):  # even if the paused leader has not seen the new Service
                await cluster.client.update(SERVICES, planned)
            resumed.set()
            await deposed.settle()

        stale = await cluster.item(SERVICES, "stale")
        assert ([], False) == (addresses_of(stale), FENCE in stale["metadata"]["annotations"])


class Faults:
    """Random changes of Services, other clients and nodes. The controller's own daemon keeps running."""

    def __init__(self, lan: Lan, chance: random.Random, *, has_other_clients: bool) -> None:
        self._lan = lan
        self._chance = chance
        self._has_other_clients = has_other_clients
        self.others: dict[str, str] = {}
        """The addresses that other clients were told, by key."""
        self._deposed: list[asyncio.Future[None]] = []

    async def change(self, step: int) -> None:
        """Makes one random change."""
        cluster, chance = self._lan.cluster, self._chance
        name, address = f"s{chance.randrange(7)}", chance.choice(ADDRESSES)
        daemon = chance.choice(self._lan.daemons[1:])
        others = 3 if self._has_other_clients and step > STEPS // 3 else 0
        match chance.choices(
            ["create", "delete", "power", "cable", "leader", "depose", "widen", "other"],
            [8, 4, 2, 2, 1, 1, 1, others],
        )[0]:
            case "create":
                with suppress(ExistsError):
                    await cluster.service(name, {STATIC: address} if chance.random() < 2 / 3 else None)
            case "delete":
                with suppress(NotFoundError):
                    await cluster.client.delete(SERVICES, name, cluster.namespace)
            case "power" if daemon.pid:
                daemon.kill()
            case "power":
                daemon.start()
                await asyncio.to_thread(daemon.wait, daemon.socket.exists, "its socket")
            case "cable":
                chance.choice([self._lan.relay.cut, self._lan.relay.heal])(daemon.name)
            case "leader":
                await self.restart_controller()
            case "depose":
                await cluster.eventually(lambda: cluster.leader)
                self._deposed.append(cluster.depose())
                cluster.start()
            case "widen":
                with suppress(HttpError):  # there may be no quorum
                    ranges = {"ranges": [f"{ADDRESSES[0]}-192.0.2.{20 + step}"]}
                    await asyncio.to_thread(cluster.daemon.ask, "PATCH", f"/v1/pools/{POOL}?wait=0.3", ranges)
            case _:
                daemon = chance.choice(self._lan.daemons)
                with suppress(OSError):  # the daemon is down
                    if not await asyncio.to_thread(try_allocate, daemon, f"vm{step}", address):
                        self.others[f"vm{step}"] = address

    async def restart_controller(self) -> None:
        """Stops the leader and the deposed leaders, and starts a new one."""
        for deposed in self._deposed:
            deposed.cancel()
        await asyncio.gather(*self._deposed, return_exceptions=True)
        self._deposed.clear()
        await self._lan.cluster.stop()
        self._lan.cluster.start()

    async def repair(self) -> None:
        """Ends all partitions, and starts all daemons."""
        for daemon in self._lan.daemons:
            self._lan.relay.heal(daemon.name)
            if not daemon.pid:
                daemon.start()
            daemon.wait_ready()

    async def request_taken_addresses(self) -> None:
        """Lets Services request the addresses of other clients while their daemons are unreachable."""
        cluster = self._lan.cluster
        for item in await cluster.items(SERVICES):
            await cluster.delete(SERVICES, item["metadata"]["name"])
        await until_recorded(self._lan)
        for address in ADDRESSES:
            if not await asyncio.to_thread(
                try_allocate, self._lan.daemons[1], f"last-{address[-2:]}", address
            ):
                self.others[f"last-{address[-2:]}"] = address
        for daemon in self._lan.daemons[1:]:
            self._lan.relay.cut(daemon.name)
        await self.restart_controller()  # so that it has forgotten which addresses were rejected
        for key, address in self.others.items():
            await cluster.service(key, {STATIC: address})
            await cluster.until(SERVICES, key, lambda item: item["status"].get("conditions"))
        await self.list_services()

    async def list_services(self) -> list[Any]:
        """Returns all Services, after checking that there is no duplicate IP."""
        items = await self._lan.cluster.items(SERVICES)
        users = Counter(
            [*self.others.values(), *(address for item in items for address in addresses_of(item))]
        )
        assert {1} >= set(users.values()), f"duplicate IP: {users}, {self.others}"
        return items

    async def until_served(self) -> None:
        """Waits until no Service lacks an address that nobody has or has requested."""
        if self._deposed:  # an address that a deposed leader has allocated is released only by a resync
            await self.restart_controller()
        polling = self._lan.cluster.polling()
        while True:
            items = await self.list_services()
            free = set(ADDRESSES).difference(self.others.values(), *map(addresses_of, items))
            wanted = [
                item["metadata"].get("annotations", {}).get(STATIC)
                for item in items
                if not addresses_of(item)
            ]
            if not (free if None in wanted else free.intersection(wanted)):
                return
            await polling.pause(free, wanted, self._lan.cluster.reports[-10:])


async def run_with_faults(kubeconfig: Path, folder: Path, seed: int, namespace: str) -> None:
    """Makes random changes. Until another client uses the pool, Services must be served in between."""
    chance, has_other_clients = random.Random(seed), bool(seed % 2)
    async with pledging(kubeconfig, "abc", folder, namespace) as lan:
        faults = Faults(lan, chance, has_other_clients=has_other_clients)
        for step in range(STEPS):
            await faults.change(step)
            await asyncio.sleep(chance.random() / 10)
            await faults.list_services()
            if step % 10 == 9 and not (await lan.ledger()).is_shared(POOL):
                await faults.until_served()

        await faults.repair()
        await faults.until_served()
        await until_recorded(lan)
        if has_other_clients:
            await faults.request_taken_addresses()


@pytest.mark.parametrize("seed", range(12))
async def test_no_failure_of_nodes_duplicates_or_withholds_an_address(
    any_kubeconfig: Path, tmp_path: Path, seed: int
) -> None:
    """No partition, restart or deposed leader duplicates or withholds an address."""
    await run_with_faults(any_kubeconfig, tmp_path, seed, f"faults-{seed}")


@pytest.mark.nightly
async def test_the_random_faults_find_a_controller_that_ignores_marks(
    any_kubeconfig: Path, tmp_path: Path
) -> None:
    """A planted defect shows that the random faults lead to a duplicate IP unless the marks prevent it."""
    defect = Mutation(ServiceLedger._unshared_addresses, "ledger.is_shared(name)", "False")

    with defect.applied(), pytest.raises(AssertionError, match="duplicate IP"):
        await run_with_faults(any_kubeconfig, tmp_path, 1, "planted")
