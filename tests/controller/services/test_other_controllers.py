"""A second controller that writes the status of Services, on a real API server."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.balancing import ServiceCluster, addresses_of, serving_services, v4
from support.kubernetes_page import ROOT, sections
from support.plugin_user import plugin_user
from weaveipam.controller.services.other_controllers import (
    CONTEST_EXPIRY_S,
    MAX_BACKOFF_S,
    Contests,
    Verdict,
)
from weaveipam.controller.services.patches import CONDITION
from weaveipam.controller.services.service import Service, reduce_service
from weaveipam.controller.services.settings import GROUPS
from weaveipam.daemon.kubernetes.check import services as check
from weaveipam.daemon.kubernetes.check.controller import ControllerState
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, Client, Object
from weaveipam.kube.client import NODES as NODE_OBJECTS
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_status import (
    CONTESTED,
    FOREIGN_STATUS,
    RECORD,
    SERVICES,
    SETTINGS,
    TWO_CONTROLLERS,
    Announced,
    text_of,
)

NODES = [{"ip": f"198.51.100.{number}"} for number in range(1, 6)]
"""The status that K3s writes."""
OURS = [{"ip": "192.0.2.1"}]


def state(ingress: list[Object], *conditions: Object) -> Service:
    """A Service to which the controller has given 192.0.2.1."""
    record = {"type": RECORD, "message": text_of([Announced("192.0.2.1", "local")])}
    writers = [
        {"manager": "weaveipam", "fieldsV1": {"f:status": {"f:conditions": {}}}},
        {"manager": "k3s", "fieldsV1": {"f:status": {"f:loadBalancer": {"f:ingress": {}}}}},
    ]
    item = {
        "metadata": {"namespace": "default", "name": "web", "managedFields": writers},
        "spec": {"type": "LoadBalancer"},
        "status": {"loadBalancer": {"ingress": ingress}, "conditions": [record, *conditions]},
    }
    return Service(reduce_service(item))


@pytest.mark.parametrize(
    ("ingress", "said"),
    [
        (NODES, "another one (k3s) writes 198.51.100.1, 198.51.100.2, 198.51.100.3 and more into"),
        ([*OURS, {"hostname": "lb.example.com"}], "writes lb.example.com into"),
        ([], "another one removes addresses from"),
    ],
)
def test_the_pause_grows_and_the_contest_ends(ingress: list[Object], said: str) -> None:
    """A rival controller that overwrites each write immediately causes few writes, and is later forgotten."""
    contests, service, now, writes = Contests(), state(ingress), 0.0, 0
    while now < 3600 or contests.judge(service, now).pauses:
        verdict = contests.judge(service, now)
        if verdict.pauses:
            assert verdict.after_s is not None
            assert verdict.after_s <= MAX_BACKOFF_S
            now += verdict.after_s
        else:
            contests.wrote(service.key, now)
            writes += 1
    contests.wrote(service.key, now)

    assert 12 <= writes <= 20
    assert said in contests.judge(state(OURS), now + CONTEST_EXPIRY_S - 1).message
    assert contests.judge(state(OURS), now + CONTEST_EXPIRY_S) == Verdict()


def test_one_empty_status_is_no_contest() -> None:
    """A status that is emptied once, as by two quick changes of the type, is restored without a warning."""
    assert Contests().judge(state([]), 0.0)[:2] == ("", False)


def test_a_new_leader_ends_the_condition() -> None:
    """A new leader keeps its predecessor's condition until the Service has been uncontested for a while."""
    contests, service = Contests(), state(OURS, {"type": CONTESTED, "message": "two"})
    assert contests.judge(service, 5.0) == Verdict("two", pauses=False, after_s=CONTEST_EXPIRY_S)
    assert contests.judge(service, 5.0 + CONTEST_EXPIRY_S) == Verdict()


async def findings_in(kubeconfig: Path) -> dict[str, str]:
    """What `check` reports about Services, by kind."""
    async with Client(replace(from_kubeconfig([kubeconfig]), namespace="kube-system")) as client:
        pending, warnings = await check.read_problems(client)
    return {it.kind: it.detail for it in (*check.findings(ControllerState(), pending, ""), *warnings)}


async def write(cluster: ServiceCluster, name: str, ingress: list[Object] | None) -> None:
    """Replaces the addresses of a Service, as another controller does."""
    status = {"loadBalancer": {"ingress": ingress} if ingress else None}
    await cluster.client.patch(SERVICES, name, {"status": status}, cluster.namespace, part="status")


@pytest.mark.slow
async def test_beside_k3s(any_kubeconfig: Path, daemon: Daemon) -> None:
    """The Service keeps its address, also under a new leader, and says that two controllers serve it."""
    async with serving_services(any_kubeconfig, daemon, "k3s") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/30")})
        for name, address in (("lower", "192.0.2.0"), ("web", "192.0.2.1")):
            await cluster.service(name)
            await cluster.served(name, address)
        await cluster.delete(SERVICES, "lower")
        await write(cluster, "web", None)  # K3s does so until its own pods are ready
        await cluster.served("web", "192.0.2.1")

        def pauses(item: Object) -> bool:
            return bool(condition_of(item, CONDITION)["reason"] == TWO_CONTROLLERS)

        item: Object = {}
        while not (item and pauses(item)):
            await write(cluster, "web", NODES)
            item = await cluster.until(SERVICES, "web", lambda it: pauses(it) or len(addresses_of(it)) == 1)
        assert (len(addresses_of(item)), condition_of(item, CONDITION)["status"]) == (len(NODES), "False")
        await cluster.stop()
        paused = {"loadBalancer": {"ingress": NODES}, "conditions": item["status"]["conditions"]}
        await cluster.client.patch(SERVICES, "web", {"status": paused}, "k3s", part="status")
        assert "--disable=servicelb" in (await findings_in(any_kubeconfig))["service-pending"]
        cluster.start()
        assert "--disable=servicelb" in await cluster.event("web", TWO_CONTROLLERS)
        item = await cluster.served("web", "192.0.2.1")
        assert "keeps 192.0.2.1 for it" in condition_of(item, CONTESTED)["message"]
        assert "ServiceLB cannot run beside" in (await findings_in(any_kubeconfig))["service-contested"]

        await cluster.stop()
        await write(cluster, "web", NODES)
        cluster.start()
        assert condition_of(await cluster.served("web", "192.0.2.1"), CONTESTED)
        await cluster.eventually(lambda: cluster.keys() == {"service/k3s/web/192.0.2.1": "192.0.2.1"})

        await cluster.stop()
        await write(cluster, "web", NODES)
        await cluster.client.patch(
            CONFIG_MAPS, SETTINGS, {"data": {"without-class": "ignore"}}, "kube-system"
        )
        cluster.start()
        item = await cluster.until(SERVICES, "web", lambda it: not it["status"].get("conditions"))
        assert len(addresses_of(item)) == len(NODES)
        await cluster.eventually(lambda: not cluster.keys())


@pytest.mark.slow
async def test_after_another_controller(any_kubeconfig: Path, daemon: Daemon) -> None:
    """An address of our ranges stays, whoever wrote it. Others stay until somebody removes them."""
    async with serving_services(any_kubeconfig, daemon, "back") as cluster:
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/30")})
        await cluster.service("web")
        await cluster.served("web", "192.0.2.0")
        await cluster.stop()
        await cluster.give("web", "192.0.2.3")
        await cluster.service("traefik")
        await write(cluster, "traefik", NODES)
        cluster.start()
        assert not condition_of(await cluster.served("web", "192.0.2.3"), CONTESTED)
        await cluster.eventually(lambda: list(cluster.keys().values()) == ["192.0.2.3"])

        assert len(addresses_of(await cluster.item(SERVICES, "traefik"))) == len(NODES)
        await cluster.service("late", {"weaveipam.io/pools": "missing"})
        await cluster.waits("late", "NoPool")
        await write(cluster, "late", NODES)
        assert "has served this Service first" in await cluster.event("late", TWO_CONTROLLERS)
        assert len(addresses_of(await cluster.waits("late", FOREIGN_STATUS))) == len(NODES)

        await write(cluster, "traefik", None)
        await cluster.until(SERVICES, "traefik", addresses_of)


@pytest.mark.slow
async def test_the_status_that_servicelb_left(any_kubeconfig: Path, daemon: Daemon, tmp_path: Path) -> None:
    """The event, the condition and `check` give the command of the manual, and that command works."""
    async with serving_services(any_kubeconfig, daemon, "left") as cluster:
        await cluster.stop()
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/30")})
        await cluster.service("traefik")
        await write(cluster, "traefik", NODES)
        cluster.start()
        item = await cluster.waits("traefik", FOREIGN_STATUS)
        manual = sections(ROOT / "docs" / "services" / "troubleshooting.md")
        (documented,) = manual["Another controller overwrites the address"]
        command = documented.strip().replace("kube-system", "left")
        (detail,) = (await findings_in(any_kubeconfig)).values()

        assert len(addresses_of(item)) == len(NODES)
        assert command in condition_of(item, CONDITION)["message"]
        assert command in await cluster.event("traefik", "AllocationFailed")
        assert command in detail
        assert "has no address from weaveipam" in detail
        await asyncio.to_thread(plugin_user(any_kubeconfig, tmp_path, {"a": daemon}).run, command)
        await cluster.served("traefik", "192.0.2.0")


@pytest.mark.slow
async def test_a_request_wins_over_a_foreign_status(any_kubeconfig: Path, daemon: Daemon) -> None:
    """The status stays until the request can be satisfied, and a cloud's Service is never taken."""
    async with serving_services(any_kubeconfig, daemon, "wins") as cluster:
        await cluster.stop()
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/29")})
        node = {"addresses": [{"type": "InternalIP", "address": "192.0.2.7"}]}
        await cluster.client.create(NODE_OBJECTS, {"metadata": {"name": "k3s"}, "status": node})
        await cluster.service("holder")
        await cluster.give("holder", "192.0.2.3")
        for name, notes, ingress in (
            ("static", {"weaveipam.io/addresses": "192.0.2.2"}, [{"ip": "192.0.2.7"}]),
            ("named", {"metallb.io/address-pool": "default"}, NODES),
            ("blocked", {"weaveipam.io/addresses": "192.0.2.3"}, NODES),
        ):
            await cluster.service(name, notes)
            await write(cluster, name, ingress)
        await cluster.service("cloud", loadBalancerIP="203.0.113.1")
        await write(cluster, "cloud", [{"hostname": "lb.example.com"}])
        cluster.start()
        await cluster.served("static", "192.0.2.2")
        await cluster.served("named", "192.0.2.0")
        await cluster.client.delete(NODE_OBJECTS, "k3s")
        assert "Service wins/holder has 192.0.2.3" in await cluster.event("blocked", "AllocationFailed")
        assert len(addresses_of(await cluster.item(SERVICES, "blocked"))) == len(NODES)
        await cluster.delete(SERVICES, "holder")
        await cluster.served("blocked", "192.0.2.3")

        await cluster.waits("cloud", FOREIGN_STATUS)
        change = {"data": {"without-class": "ignore"}}
        await cluster.client.patch(CONFIG_MAPS, SETTINGS, change, "kube-system")
        item = await cluster.until(SERVICES, "cloud", lambda it: not condition_of(it, CONDITION))
        assert item["status"] == {"loadBalancer": {"ingress": [{"hostname": "lb.example.com"}]}}
        assert not item["metadata"].keys() & {"labels", "annotations"}
