"""Services get the addresses of a node that is down, and no other client or leader gets them too."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.installation import NAMESPACE
from support.balancing import addresses_of
from support.manager import managing
from support.pledging import ADDRESSES, Lan, pledging
from weaveipam.controller.allocations import RESYNC_S
from weaveipam.controller.manager import Manager
from weaveipam.controller.services import controller
from weaveipam.controller.services.fencing import FENCE
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, Client, ConflictError, ExistsError, NotFoundError
from weaveipam.kube.service_ledger import NAME, PLEDGE, pledge_data, pledge_key
from weaveipam.kube.service_status import SERVICES

pytestmark = [pytest.mark.slow, pytest.mark.root]

STATIC = "metallb.io/loadBalancerIPs"
STEPS = 40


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
        for address in ADDRESSES[1:]:
            await cluster.service(f"web-{address[-2:]}")
            await cluster.served(f"web-{address[-2:]}", address)

        lost.start()
        await until_recorded(lan)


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

        assert f"Services got {first} while a node was down" in other.allocate("vm", first)
        await cluster.service("late", {STATIC: second})
        await cluster.waits("late", "DaemonsNotReady")
        await cluster.delete(SERVICES, "late")

        lan.relay.heal(other.name)
        await until_recorded(lan)
        assert "is in use" in other.allocate("vm", first)
        assert "" == other.allocate("vm", second)


async def test_the_pledge_of_a_former_member_is_removed(any_kubeconfig: Path, tmp_path: Path) -> None:
    """
    The pledge of an unknown daemon is removed at the second resync, together with its range list.

    At the first resync, the daemon could be a new member that the controller's daemon has not seen yet.
    """
    async with pledging(any_kubeconfig, "ab", tmp_path, "former") as lan:
        cluster = lan.cluster
        await cluster.settle()
        of_members = (await lan.ledger()).data
        of_former = pledge_data(pledge_key("gone", f"{1:016x}"), ["198.51.100.0/24"])
        await cluster.client.patch(CONFIG_MAPS, NAME, {"data": of_former}, NAMESPACE)

        await cluster.advance(RESYNC_S)
        assert of_former.items() <= (await lan.ledger()).data.items()
        await cluster.advance(RESYNC_S)
        remaining = await lan.ledger()
        assert of_former.keys().isdisjoint(remaining.data)
        pledges = [key for key in of_members if key.startswith(PLEDGE)]
        assert [bool(remaining.pledged_by(key)) for key in pledges] == [True, True]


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

    async def change(self, step: int) -> None:
        """Makes one random change."""
        cluster, chance = self._lan.cluster, self._chance
        name, address = f"s{chance.randrange(7)}", chance.choice(ADDRESSES)
        daemon = chance.choice(self._lan.daemons[1:])
        others = 3 if self._has_other_clients and step > STEPS // 3 else 0
        match chance.choices(
            ["create", "delete", "power", "cable", "leader", "other"], [8, 4, 2, 2, 1, others]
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
                await cluster.stop()
                cluster.start()
            case _:
                daemon = chance.choice(self._lan.daemons)
                with suppress(OSError):  # the daemon is down
                    if not await asyncio.to_thread(daemon.allocate, f"vm{step}", address):
                        self.others[f"vm{step}"] = address

    async def list_services(self) -> list[Any]:
        """Returns all Services, after checking that there is no duplicate IP."""
        items = await self._lan.cluster.items(SERVICES)
        users = Counter(
            [*self.others.values(), *(address for item in items for address in addresses_of(item))]
        )
        assert {1} >= set(users.values()), (users, self.others)
        return items

    async def until_served(self) -> None:
        """Waits until no Service lacks an address that nobody has or has requested."""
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


@pytest.mark.parametrize("seed", range(12))
async def test_no_failure_of_nodes_duplicates_or_withholds_an_address(
    any_kubeconfig: Path, tmp_path: Path, seed: int
) -> None:
    """
    No node failure duplicates or withholds an address.

    Until another client uses the pool, Services are also served during the failures.
    """
    chance, has_other_clients = random.Random(seed), bool(seed % 2)
    async with pledging(any_kubeconfig, "abc", tmp_path, f"faults-{seed}") as lan:
        faults = Faults(lan, chance, has_other_clients=has_other_clients)
        for step in range(STEPS):
            await faults.change(step)
            await asyncio.sleep(chance.random() / 10)
            await faults.list_services()
            if step % 10 == 9 and not (await lan.ledger()).is_shared("lan"):
                await faults.until_served()

        for daemon in lan.daemons:
            lan.relay.heal(daemon.name)
            if not daemon.pid:
                daemon.start()
            daemon.wait_ready()
        await faults.until_served()
        await until_recorded(lan)
