"""WeaveReservations hold from the moment at which a pool has their addresses, whoever writes the pool."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon
from support.all_clients import MACHINE_POOLS, SharedCluster, serving_all
from support.balancing import v4
from support.manager import NAMESPACE
from weaveipam.controller.address_set import address_set, texts_of
from weaveipam.controller.pools.config_sync import FILE, NAME
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.pools.reservations import IN_USE_RETRY_S, RESERVATIONS
from weaveipam.controller.pools.spec import addresses_in, reserved_in
from weaveipam.controller.services.settings import GROUPS
from weaveipam.controller.unserved import UnservedReporter
from weaveipam.kube.client import CONFIG_MAPS, PODS
from weaveipam.kube.service_status import SERVICES

pytestmark = pytest.mark.slow

PRINTERS = [f"192.0.2.{last}" for last in (10, 12, 20, 22, 30, 40, 50)]


async def test_new_ranges_arrive_with_their_reservations(
    own_api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """No version of a pool that the controller writes lacks a reservation, and no client gets its address."""
    async with serving_all(own_api_server.kubeconfig, daemon, tmp_path) as cluster:
        await cluster.make(RESERVATIONS, "printers", {"addresses": PRINTERS})
        await cluster.settle()
        assert cluster.leader
        pools, unreserved = cluster.leader.manager.pools, []

        def check(names: Collection[str]) -> None:
            for table in filter(None, map(pools.tables.get, names)):
                missing = (addresses_in([table]) & address_set(PRINTERS)) - reserved_in(table)
                unreserved.extend(texts_of(missing))

        with pools.subscribed(check):
            await create_and_widen_a_weavepool(cluster)
            await create_and_widen_a_configured_pool(cluster)
            await cluster.make(GROUPS, "group", {"local": v4("192.0.2.30-192.0.2.31")})
            await cluster.service("grouped", {"purelb.io/service-group": "group"})
            await cluster.served("grouped", "192.0.2.31")
            await cluster.make(MACHINE_POOLS, "machines", {"addresses": ["192.0.2.40/31"], "prefix": 24})
            assert "192.0.2.41" == await cluster.claim("machine", "machines")
        assert [] == unreserved

        await cluster.service("late", {"weaveipam.io/pools": "by-command"})
        await cluster.waits("late", "NoPool")
        daemon.ask(
            "POST", "/v1/pools", {"name": "by-command", "ranges": ["192.0.2.50/31"], "services": "remote"}
        )
        await cluster.served("late", "192.0.2.51")

        await cluster.settle()
        assert not [item for item in await cluster.items(POOLS) if "reserve" in item["spec"]]
        await cluster.delete(RESERVATIONS, "printers")
        await cluster.eventually(lambda: not any(map(reserved_in, pools.tables.values())))
        await cluster.service("grouped-too", {"purelb.io/service-group": "group"})
        await cluster.served("grouped-too", "192.0.2.30")


async def test_groups_and_machines_skip_what_an_overlapped_pool_keeps(
    own_api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """They skip its gateway, preallocations and `reserve`, unless that covers their whole range."""
    async with serving_all(own_api_server.kubeconfig, daemon, tmp_path) as cluster:
        kept = {"reserve": ["192.0.2.2"], "preallocate": {"printer": ["192.0.2.3"]}}
        await cluster.make(POOLS, "lan", {"ranges": ["192.0.2.0/24"], "manual": True, **kept})
        await cluster.eventually(lambda: "lan" in cluster.ranges())
        await cluster.make(MACHINE_POOLS, "machines", {"addresses": ["192.0.2.1-192.0.2.4"], "prefix": 24})
        assert "192.0.2.4" == await cluster.claim("machine", "machines")

        await cluster.make(GROUPS, "group", {"local": v4("192.0.2.1-192.0.2.5")})
        await cluster.service("first", {"purelb.io/service-group": "group"})
        await cluster.served("first", "192.0.2.5")
        await cluster.service("second", {"purelb.io/service-group": "group"})
        await cluster.waits("second", "Exhausted")
        await cluster.change(POOLS, "lan", spec={"reserve": None})
        await cluster.served("second", "192.0.2.2")

        await cluster.change(POOLS, "lan", spec={"reserve": ["192.0.2.16/28"]})
        await cluster.settle()
        await cluster.make(MACHINE_POOLS, "inside", {"addresses": ["192.0.2.20/31"], "prefix": 24})
        assert "192.0.2.20" == await cluster.claim("inside", "inside")
        await cluster.make(GROUPS, "inside", {"local": v4("192.0.2.24-192.0.2.25")})
        await cluster.service("inside", {"purelb.io/service-group": "inside"})
        await cluster.served("inside", "192.0.2.24")


async def test_groups_and_machines_skip_a_disabled_pool_and_a_whole_reservation(
    own_api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """A disabled pool with the lowest addresses blocks no others, and a WeaveReservation always holds."""
    async with serving_all(own_api_server.kubeconfig, daemon, tmp_path) as cluster:
        await cluster.make(POOLS, "old", {"ranges": ["192.0.2.10/31", "192.0.2.20/31"], "disabled": True})
        await cluster.make(RESERVATIONS, "printers", {"addresses": ["192.0.2.30/31"]})
        await cluster.eventually(lambda: "old" in cluster.ranges())
        await cluster.make(MACHINE_POOLS, "machines", {"addresses": ["192.0.2.10-192.0.2.12"], "prefix": 24})
        assert "192.0.2.12" == await cluster.claim("machine", "machines")
        await cluster.make(GROUPS, "group", {"local": v4("192.0.2.20-192.0.2.22")})
        await cluster.service("first", {"purelb.io/service-group": "group"})
        await cluster.served("first", "192.0.2.22")

        await cluster.make(GROUPS, "covered", {"local": v4("192.0.2.30-192.0.2.31")})
        await cluster.service("second", {"purelb.io/service-group": "covered"})
        await cluster.waits("second", "Exhausted")


async def test_a_configured_reserve_outlasts_a_reservation(
    own_api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """An address that the ConfigMap reserves under a WeaveReservation stays reserved when that is deleted."""
    async with serving_all(own_api_server.kubeconfig, daemon, tmp_path) as cluster:
        assert cluster.leader
        pools, versions = cluster.leader.manager.pools, []
        await cluster.make(RESERVATIONS, "printers", {"addresses": ["10.32.0.8/31"]})
        await cluster.client.ensure(CONFIG_MAPS, NAME, NAMESPACE, {})
        for more in ("", 'reserve = ["10.32.0.8"]'):
            text = f'[[pool]]\nname = "pods"\nranges = ["10.32.0.0/24"]\n{more}'
            await cluster.client.patch(CONFIG_MAPS, NAME, {"data": {FILE: text}}, NAMESPACE)
            await cluster.advance(2)
            await cluster.eventually(lambda: texts_of(reserved_in(pools.tables["pods"])) == ["10.32.0.8/31"])

        with pools.subscribed(lambda _: versions.append(texts_of(reserved_in(pools.tables["pods"])))):
            await cluster.delete(RESERVATIONS, "printers")
            await cluster.eventually(lambda: ["10.32.0.8"] in versions or [] in versions)
            await cluster.settle()
        assert [] not in versions


async def create_and_widen_a_weavepool(cluster: SharedCluster) -> None:
    """Waiting Services skip the reserved addresses of a new pool, and of a pool's new range."""
    await cluster.service("first")
    await cluster.waits("first", "NoPool")
    await cluster.make(POOLS, "lb", {"ranges": ["192.0.2.10-192.0.2.11"], "services": "remote"})
    await cluster.served("first", "192.0.2.11")
    await cluster.service("second")
    await cluster.settle()
    await cluster.change(POOLS, "lb", spec={"ranges": ["192.0.2.10-192.0.2.13"]})
    await cluster.served("second", "192.0.2.13")


async def create_and_widen_a_configured_pool(cluster: SharedCluster) -> None:
    """The ConfigMap adds a pool, widens it, and then drops its own reservation of a printer's address."""
    await cluster.client.ensure(CONFIG_MAPS, NAME, NAMESPACE, {})
    table = '[[pool]]\nname = "hosts"\nmanual = true\nranges = ["192.0.2.20-192.0.2.{}"]\nreserve = {}\n'
    for text in (
        "",
        table.format(21, ["192.0.2.20"]),
        table.format(23, ["192.0.2.20"]),
        table.format(23, []),
    ):
        pods = '[[pool]]\nname = "pods"\nranges = ["10.32.0.0/24"]\n'
        await cluster.client.patch(CONFIG_MAPS, NAME, {"data": {FILE: pods + text}}, NAMESPACE)
        await cluster.advance(2)
    await cluster.eventually(lambda: cluster.ranges().get("hosts") == ["192.0.2.20/30"])


async def test_check_warns_of_users_that_did_not_ask_for_a_reserved_address(
    own_api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """A late reservation causes a finding about all but static IPs, and following its advice ends it."""
    async with serving_all(own_api_server.kubeconfig, daemon, tmp_path) as cluster:
        assert cluster.leader
        reporter = UnservedReporter(cluster.leader.manager)

        async def findings_after(seconds: float) -> list[dict[str, Any]]:
            await cluster.advance(seconds)
            await reporter.run()
            return list(daemon.ask("GET", "/v1/check"))

        await cluster.make(POOLS, "lb", {"ranges": ["192.0.2.10-192.0.2.19"], "services": "remote"})
        await cluster.service("any")
        await cluster.served("any", "192.0.2.10")
        await cluster.service("fixed", loadBalancerIP="192.0.2.11")
        await cluster.served("fixed", "192.0.2.11")
        containers = {"containers": [{"name": "web", "image": "web"}]}
        await cluster.make(PODS, "any", containers)
        await cluster.make(PODS, "fixed", containers, annotations={"weaveipam.io/addresses": "10.32.0.9"})
        for name, address in (("any", "10.32.0.8"), ("fixed", "10.32.0.9")):
            labels = {"namespace": cluster.namespace, "pod": name}
            daemon.ask("POST", "/v1/allocations", {"key": name, "address": address, "labels": labels})
        daemon.ask("POST", "/v1/allocations", {"key": "printer", "address": "10.32.0.10"})

        addresses = ["192.0.2.10/31", "10.32.0.8/30", "198.51.100.1"]  # the last one is in no pool
        await cluster.make(RESERVATIONS, "printers", {"addresses": addresses})
        (finding,) = await findings_after(1)
        assert "reserved-address-in-use" == finding["kind"]
        users = "10.32.0.8 by pod team/any on n1, 192.0.2.10 by service/team/any/192.0.2.10 on n1"
        assert finding["summary"].endswith(f"printers were assigned before they were reserved: {users}.")
        assert ["Restart", "If"] == [step.split()[0] for step in finding["steps"]]
        assert (["lb", "pods"], ["10.32.0.8", "192.0.2.10"]) == (finding["pools"], finding["addresses"])

        daemon.ask("DELETE", "/v1/allocations/any")
        await cluster.change(SERVICES, "any", metadata={"annotations": {"weaveipam.io/re-evaluate": "true"}})
        await cluster.served("any", "192.0.2.12")
        assert not [it for it in await findings_after(IN_USE_RETRY_S) if it["kind"] == finding["kind"]]
