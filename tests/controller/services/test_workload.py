"""Random changes of Services and groups, while controllers are stopped at any step and a second one runs."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from itertools import combinations
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.balancing import ServiceCluster, addresses_of, serving_services, v4
from support.symptoms import check_later
from weaveipam.controller.allocations import RESYNC_S
from weaveipam.controller.services.address_table import key_for
from weaveipam.controller.services.service import FOREIGN_ADDRESSES, Service, reduce_service
from weaveipam.controller.services.settings import GROUPS
from weaveipam.daemon.kubernetes.check import services as service_check
from weaveipam.daemon.kubernetes.check.controller import ControllerState
from weaveipam.kube.client import Client, ConflictError, ExistsError, NotFoundError, Object
from weaveipam.kube.service_status import SERVICES, announced_by

STEPS = 120
SHARING = "purelb.io/allow-shared-ip"
RANGES = ("192.0.2.0-192.0.2.5", "192.0.2.3-192.0.2.8")


def problems(items: Sequence[Object], keys: Mapping[str, str]) -> Iterator[str]:
    """What is wrong with a quiet cluster whose group has the last of `RANGES`."""
    services = [Service(reduce_service(item)) for item in items]
    for first, second in combinations(services, 2):
        may_share = first.sharing_key and first.sharing_key == second.sharing_key
        if set(first.addresses) & set(second.addresses) and not may_share:
            yield f"{first.name} and {second.name} have the same address"
    usable = {f"192.0.2.{last}" for last in range(3, 9)}
    used = {address for item in items for address in addresses_of(item)}
    allowed = {key_for(service, ip) for service in services for ip in service.addresses}
    yield from (f"{key} is allocated for nobody" for key, text in keys.items() if text not in used)
    yield from (
        f"{key} is allocated for another Service"
        for key, text in keys.items()
        if text in usable and key not in allowed
    )
    yield from (f"{address} is not allocated" for address in (used & usable) - set(keys.values()))
    for service, item in zip(services, items, strict=True):
        if len(service.addresses) > service.is_load_balancer or len(announced_by(item)) != len(
            service.addresses
        ):
            yield f"{service.name} has {addresses_of(item)}, and {announced_by(item)} is announced"
        if service.is_load_balancer and not service.addresses and usable - used:
            yield f"{service.name} waits, but {usable - used} is free"


def unmet_requests(items: Sequence[Object]) -> Iterator[str]:
    """Yields the Services that lack their static IP, although it is free in the last of `RANGES`."""
    used = {address for item in items for address in addresses_of(item)}
    free = {f"192.0.2.{last}" for last in range(3, 9)} - used
    for service in (Service(reduce_service(item)) for item in items):
        if service.is_load_balancer and free.intersection(service.specified_addresses):
            yield f"{service.name} lacks {service.specified_addresses}"


async def change(cluster: ServiceCluster, chance: random.Random) -> None:
    """Makes one random change. Each Service has its own port."""
    number = chance.randrange(10)
    name, notes = f"s{number}", {SHARING: chance.choice(["", "", "red", "blue"])}
    with suppress(ConflictError, ExistsError, NotFoundError):  # old API servers do not repeat a patch
        match chance.choices(["create", "delete", "share", "static", "type", "group"], [8, 4, 3, 3, 2, 1])[0]:
            case "create":
                await cluster.service(name, notes, port=1000 + number)
            case "delete":
                await cluster.client.delete(SERVICES, name, cluster.namespace)
            case "share":
                await cluster.change(SERVICES, name, metadata={"annotations": notes})
            case "static":
                static: Object = dict.fromkeys(FOREIGN_ADDRESSES)
                static[chance.choice(FOREIGN_ADDRESSES)] = f"192.0.2.{chance.randrange(9)}"
                await cluster.change(SERVICES, name, metadata={"annotations": static})
            case "type":
                await cluster.change(
                    SERVICES, name, spec={"type": chance.choice(["NodePort", "LoadBalancer"])}
                )
            case _:
                await cluster.change(GROUPS, "default", spec={"local": v4(chance.choice(RANGES))})


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
async def test_no_address_is_leaked_or_doubled(any_kubeconfig: Path, daemon: Daemon, seed: int) -> None:
    """When the changes end, Services and allocations agree, and no Service waits beside a free address."""
    chance = random.Random(seed)
    async with serving_services(any_kubeconfig, daemon, f"workload-{seed}") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4(RANGES[0])})
        await cluster.service("first")
        await cluster.served("first", "192.0.2.0")
        async with cluster.managing() if seed % 2 else nullcontext():
            for _ in range(STEPS):
                await change(cluster, chance)
                await asyncio.sleep(chance.random() / 50)
                if chance.random() < 0.05:
                    await cluster.stop()
                    await change(cluster, chance)
                    cluster.start()
        await cluster.change(GROUPS, "default", spec={"local": v4(RANGES[-1])})
        polling, has_resynced = cluster.polling(), False
        await cluster.settle()
        while found := list(unmet_requests(await cluster.items(SERVICES))):
            await polling.pause(found, cluster.keys(), cluster.reports[-20:])
        for item in await cluster.items(SERVICES):  # a request for a used address would wait forever
            removal = {"annotations": dict.fromkeys(FOREIGN_ADDRESSES)}
            await cluster.change(SERVICES, item["metadata"]["name"], metadata=removal)
        await cluster.settle()
        while found := list(problems(await cluster.items(SERVICES), cluster.keys())):
            await polling.pause(found, cluster.keys(), cluster.reports[-20:])
            if not has_resynced and any("allocated" in text for text in found):
                # A stopped leader's last request can arrive late. Only a resync finds it.
                has_resynced = True
                await cluster.advance(RESYNC_S)
        await check_findings(cluster)


async def check_findings(cluster: ServiceCluster) -> None:
    """The findings list exactly the Services that have no address, each of them once."""
    assert cluster.leader is not None
    assert await check_later(cluster.leader, cluster.daemon) == []
    # The daemon runs without --kubernetes, so the test runs that part of its check.
    async with Client(replace(cluster.client.access, namespace="kube-system")) as client:
        pending, warnings = await service_check.read_problems(client)
    assert not warnings
    findings = service_check.findings(ControllerState(has_leader=True), pending, "kube-system")
    services = [Service(reduce_service(item)) for item in await cluster.items(SERVICES)]
    waiting = ["/".join(it.key) for it in services if it.is_load_balancer and not it.addresses]
    assert sorted(name for finding in findings for name in finding.services) == sorted(waiting)
