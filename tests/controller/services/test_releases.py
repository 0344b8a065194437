"""Recreated Services get their addresses back, and other Services get those addresses last."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.balancing import serving_services, v4
from weaveipam.config.cluster_facts import RELEASES
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import address_set
from weaveipam.controller.allocations import UnavailableAddresses
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services import patches
from weaveipam.controller.services.address_table import AddressTable
from weaveipam.controller.services.assignment import ClusterState, decide
from weaveipam.controller.services.catalog import Catalog
from weaveipam.controller.services.releases import ENTRIES_MAX, Releases
from weaveipam.controller.services.service import Service, reduce_service
from weaveipam.controller.services.settings import GROUPS
from weaveipam.controller.services.sources import source_from_pool
from weaveipam.kube.client import CONFIG_MAPS, Object
from weaveipam.kube.service_status import SERVICES

LAN = {"name": "lan", "ranges": ["192.0.2.1-192.0.2.3", "192.0.2.7-192.0.2.8"], "services": "layer2"}
TEAM = {
    "name": "team",
    "ranges": ["198.51.100.21-198.51.100.22", "2001:db8:1::21-2001:db8:1::22"],
    "services": "layer2",
    "namespace_selector": "kubernetes.io/metadata.name=shop",
}
RE_EVALUATE = {"weaveipam.io/re-evaluate": "true"}
SHARING = {"purelb.io/allow-shared-ip": "key"}


class Cluster:
    """Assigns addresses without a daemon and an API server."""

    def __init__(self) -> None:
        self.state = ClusterState(table=AddressTable(lambda _: None, lambda _: None), namespaces={"shop": {}})
        self._items: dict[str, Object] = {}
        self.use(LAN)

    def use(self, *pools: Object) -> None:
        """Replaces the pools."""
        self.state.catalog = Catalog(pools=[source_from_pool(parse_pool(table)) for table in pools])
        self.state.table.use(self.state.catalog.sources())

    def create(self, name: str, annotations: Mapping[str, str] = {}, port: int = 80) -> int | None:
        """Creates a Service, and returns the last byte of its address, or None if it waits."""
        return next(iter(self.apply(name, annotations, port)), None)

    def apply(
        self,
        name: str,
        annotations: Mapping[str, str] = {},
        port: int = 80,
        families: Sequence[str] = ["IPv4"],
    ) -> list[int]:
        """Creates or changes a Service, and returns the last byte of each of its addresses."""
        metadata = {"namespace": "shop", "name": name, "annotations": dict(annotations)}
        spec = {"type": "LoadBalancer", "ipFamilies": [*families], "ports": [{"port": port}]}
        item = {**self._items.get(name, {}), "metadata": metadata, "spec": spec}
        service = Service(reduce_service(item))
        plan = decide(service, self.state)
        status = {**item.get("status", {}), **patches.status_change(service, plan, is_served=True)}
        self._items[name] = {**item, "status": status}
        self.state.table.note(service.key, Service(reduce_service(self._items[name])))
        return [ip.addresses.start % 256 for ip in plan.addresses]

    def delete(self, *names: str) -> None:
        """Deletes Services in this order."""
        for name in names:
            del self._items[name]
            self.state.table.note(("shop", name), None)


@pytest.mark.parametrize("seed", range(20))
def test_the_order_matches_a_model(seed: int) -> None:
    """The order holds through any creations, deletions and reloads, and no address is withheld."""
    chance, cluster = random.Random(seed), Cluster()
    free: dict[int, str] = dict.fromkeys((1, 2, 3, 7, 8), "")  # each address with its last Service
    held: dict[str, int] = {}
    for _ in range(200):
        name = chance.choice("abcdefgh")
        if name in held:
            cluster.delete(name)
            free[held.pop(name)] = name
        elif free:
            held[name] = next((last for last in free if free[last] == name), next(iter(free)))
            del free[held[name]]
            assert held[name] == cluster.create(name)
        if chance.random() < 0.1:
            cluster.use()
            cluster.use(LAN)


@pytest.mark.parametrize(
    "change",
    [
        {"exclude": ["192.0.2.1"]},
        {"reserve": ["192.0.2.1"]},
        {"namespace_selector": "team=other"},
        {"manual": True},
    ],
)
def test_the_pool_must_still_admit_the_service(change: Object) -> None:
    """Otherwise the Service gets another address."""
    cluster = Cluster()
    assert 1 == cluster.create("web")
    cluster.delete("web")
    cluster.use(LAN | change, {"name": "more", "ranges": ["192.0.2.20/31"], "services": "layer2"})

    assert cluster.create("web") in {2, 20}


@pytest.mark.parametrize("is_recreated", [True, False], ids=["recreated", "re-evaluated"])
def test_a_service_moves_to_its_teams_new_pool(*, is_recreated: bool) -> None:
    """Both of its addresses move, although the general pool still serves it. Other changes move nothing."""
    cluster, families = Cluster(), ["IPv4", "IPv6"]
    general = LAN | {"ranges": ["192.0.2.1-192.0.2.3", "2001:db8::1-2001:db8::3"]}
    cluster.use(general)
    assert [1, 1] == cluster.apply("web", families=families)
    cluster.use(general, TEAM)
    assert [1, 1] == cluster.apply("web", {"weaveipam.io/pools": "team,lan"}, families=families)
    if is_recreated:
        cluster.delete("web")

    assert [21, 0x21] == cluster.apply("web", {} if is_recreated else RE_EVALUATE, families=families)
    assert [21, 0x21] == cluster.apply("web", RE_EVALUATE, families=families)


def test_the_previous_address_counts_while_the_teams_pool_is_full() -> None:
    """The Service would get an address of the general pool anyway."""
    cluster = Cluster()
    assert 1 == cluster.create("web")
    cluster.use(LAN, TEAM)
    assert [21, 22] == [cluster.create("a"), cluster.create("b")]
    assert [1] == cluster.apply("web", RE_EVALUATE)
    cluster.delete("web")

    assert 1 == cluster.create("web")


def test_re_evaluation_keeps_shared_and_preallocated_addresses() -> None:
    """A new Service would get them too. A sharing key that no other Service has does not keep an address."""
    cluster, alone = Cluster(), {"purelb.io/allow-shared-ip": "alone"}
    general = LAN | {"preallocate": {"shop/dns": "192.0.2.8"}}
    cluster.use(general)
    assert [1, 1] == [cluster.create("tcp", SHARING), cluster.create("udp", SHARING, 53)]
    assert [8, 2] == [cluster.create("dns"), cluster.create("web", alone)]
    cluster.use(general, TEAM)

    assert [1] == cluster.apply("tcp", SHARING | RE_EVALUATE)
    assert [8] == cluster.apply("dns", RE_EVALUATE)
    assert [21] == cluster.apply("web", alone | RE_EVALUATE)


def test_no_service_waits_for_the_node_of_its_previous_address() -> None:
    """If that address cannot be allocated now, the Service gets another one."""
    cluster = Cluster()
    assert 1 == cluster.create("web")
    cluster.delete("web")
    cluster.state.unavailable = UnavailableAddresses(address_set(["192.0.2.1"]), "its owner is down")

    assert 2 == cluster.create("web")


def test_services_that_shared_an_address_return_to_it_in_any_order() -> None:
    """The one that was deleted first can come back first."""
    cluster = Cluster()
    assert [1, 1] == [cluster.create("tcp", SHARING), cluster.create("udp", SHARING, 53)]
    cluster.delete("tcp", "udp")

    assert [2, 1, 1] == [
        cluster.create("other"),
        cluster.create("tcp", SHARING),
        cluster.create("udp", SHARING, 53),
    ]


def test_the_record_is_bounded() -> None:
    """With the longest names and addresses, it fits into a ConfigMap, and keeps the latest releases."""
    releases = Releases(lambda _: None)
    for number in range(0x1000, 0x1000 + ENTRIES_MAX + 10):
        releases.add(AddressRange.of(f"{'ffff:' * 7}{number:x}"), f"{'n' * 63}/{number:063}")
    loaded = Releases(lambda _: None)
    loaded.load(f"\nnonsense\n{releases.format()}")

    assert len(releases.format()) < 700_000
    assert (ENTRIES_MAX, 0x100A) == (len([*loaded]), next(iter(loaded)).addresses.start % 0x10000)
    assert releases.format() == loaded.format()


@pytest.mark.slow
async def test_a_new_leader_knows_the_releases(any_kubeconfig: Path, daemon: Daemon) -> None:
    """That includes a Service that was deleted while there was no leader."""
    async with serving_services(any_kubeconfig, daemon, "releases") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/30")})
        for last, name in enumerate(("shop", "admin")):
            await cluster.service(name)
            await cluster.served(name, f"192.0.2.{last}")
        await cluster.delete(SERVICES, "shop")
        polling = cluster.polling()
        while "data" not in (record := await cluster.client.get(CONFIG_MAPS, RELEASES, "kube-system")):
            await polling.pause(record)
        await cluster.stop()
        await cluster.delete(SERVICES, "admin")
        cluster.start()
        await cluster.eventually(lambda: not cluster.keys())

        for name, last in (("other", 2), ("admin", 1), ("shop", 0)):
            await cluster.service(name)
            await cluster.served(name, f"192.0.2.{last}")
