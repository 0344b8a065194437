"""Pools follow NetworkAttachmentDefinitions; with a real API server, real daemons and the manifests' RBAC."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import NAMESPACE, define
from support.attachments import Site, crd, running
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.pools.derived import KEEP_LABEL
from weaveipam.controller.pools.reservations import RESERVATIONS
from weaveipam.controller.secondary_networks.controller import WHEREABOUTS_POOLS
from weaveipam.core.protocol.values import NAD_NAMESPACE_LABEL
from weaveipam.kube.client import CONFIG_MAPS, PODS
from weaveipam.kube.nad_problems import NAME, decode_problems
from weaveipam.kube.objects import DEFINITIONS, condition_of
from weaveipam.kube.pod_addresses import NETWORK_STATUS, NETWORKS

pytestmark = pytest.mark.slow

LAN = "nad.default.lan"


def pod_with(annotation: str, value: Any) -> dict[str, Any]:
    """The pod `web` with one annotation of Multus."""
    about = {"name": "web", "annotations": {annotation: json.dumps(value)}}
    return {"metadata": about, "spec": {"containers": [{"name": "web", "image": "web"}]}}


async def problems_of(site: Site) -> dict[str, str]:
    """The reasons that daemons report to pods, by NAD."""
    published = decode_problems(await site.admin.get(CONFIG_MAPS, NAME, NAMESPACE))
    assert published is not None
    return {problem.nad: problem.reason for problem in published.problems}


def unserved_of(site: Site) -> list[str]:
    """The NADs that the controller reports to `check`."""
    return [it.name for find in site.run.manager.controllers["secondary networks"].unserved for it in find()]


async def test_pools_are_created_and_widened_while_a_node_is_down(
    any_kubeconfig: Path, trio: list[Daemon], tmp_path: Path
) -> None:
    """Pools are created and widened while a node is down. An administrator's settings and pools are kept."""
    async with running(any_kubeconfig, trio, tmp_path) as site:
        await site.put("lan", "192.168.2.32-192.168.2.63/24")
        await site.event("lan", "PoolCreated")
        assert 32 == site.pools()[LAN]["size"]
        trio[0].ask("PATCH", f"/v1/pools/{LAN}", {"exclude": ["192.168.2.40"], "cooldown": 7})
        trio[2].kill()

        await site.put("lan", "192.168.2.0/24", ipRanges=[{"range": "fd00:2::/120"}])
        await site.put("red", "192.168.2.0/24", network="red")
        await site.put("wide", "10.32.0.0/23")
        await site.event("lan", "PoolWidened")
        assert "of network red" in await site.event("red", "PoolCreated")
        assert "added 10.32.1.0-10.32.1.254 " in await site.event("wide", "PoolCreated")
        await site.run.advance(60)

        found = site.pools()
        assert ["10.32.0.0/24"] == found["pods"]["ranges"]
        assert (253 + 254, [], ["192.168.2.40"]) == tuple(
            found[LAN][key] for key in ("size", "gateways", "excluded")
        )
        assert {"manual": True, "cooldown": 7}.items() <= found[LAN]["definition"].items()
        assert (await site.add("wide", "web")).startswith("10.32.1."), "the pod network's pool comes last"


async def test_a_network_name_selects_a_network_without_pools(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """A NAD falls back to the default network only if its `network_name` is no network at all."""
    daemon.ask("POST", "/v1/pools", {"name": "shared", "ranges": "192.168.2.0/24", "manual": True})
    daemon.ask("POST", "/v1/networks", {"name": "red"})
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await site.put("red", "192.168.2.0/24", network_name="red")
        await site.put("blue", "192.168.2.0/24", network_name="blue")

        assert "of network red" in await site.event("red", "PoolCreated")
        assert "pods share pool shared" in await site.event("blue", "SharedPool")


async def test_each_replica_gets_its_preallocated_address(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """Pods get the addresses that were pre-allocated in their NAD's WeavePool, as in the Multus guide."""
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await site.put("lan", "192.168.50.0/24", range_start="192.168.50.30", range_end="192.168.50.70")
        await site.event("lan", "PoolCreated")
        await site.rest()
        fixed = {"default/db-0": ["192.168.50.40"], "default/db-1": ["192.168.50.41"]}
        await site.admin.patch(POOLS, LAN, {"spec": {"preallocate": fixed}})
        await site.run.hasten(lambda: asyncio.to_thread(site.pools()[LAN]["definition"].get, "preallocate"))

        assert "192.168.50.41/24" == await site.add("lan", "db-1")
        assert "192.168.50.40/24" == await site.add("lan", "db-0")


async def test_addresses_of_another_ipam_are_not_assigned_again(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """The pool appears when whereabouts is gone, and gets the address of its last pod when that ends."""
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await define(site.admin, crd(WHEREABOUTS_POOLS))
        await site.put("old", "192.168.7.0/24", type="whereabouts")
        await site.put("other-vlan", "192.168.7.0/24", network="blue")
        # The new CRD restarts the controller, which can interrupt it between a pool and that pool's event.
        await site.run.hasten(lambda: asyncio.to_thread(site.ranges))
        await site.rest()
        assert "nad.default.old" not in site.pools()
        assert {"default/old": "NotImported"} == await problems_of(site)

        status = [{"name": "default/old", "ips": ["192.168.7.9"]}]
        await site.admin.create(PODS, pod_with(NETWORK_STATUS, status), "default")
        await site.admin.delete(DEFINITIONS, crd(WHEREABOUTS_POOLS)["metadata"]["name"])
        assert "default/web (192.168.7.9)" in await site.event("old", "AddressesInUse")
        await site.rest()
        assert ["192.168.7.1-192.168.7.8", "192.168.7.10-192.168.7.254"] == site.ranges()["nad.default.old"]
        assert unserved_of(site) == []

        await site.admin.delete(PODS, "web", "default")
        await site.rest()
        assert ["192.168.7.1-192.168.7.254"] == site.ranges()["nad.default.old"]
        assert {} == await problems_of(site)


async def test_a_corrected_range_gives_way_to_a_service_pool(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """The Service pool waits, with an explanation, only for the last pod in its range."""
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await site.put("lan", "192.168.2.0/24")
        await site.event("lan", "PoolCreated")
        assert await site.add("lan", "web", ip="192.168.2.205")
        await site.put("lan", "192.168.2.30-192.168.2.70/24")
        await site.apply(POOLS, "lb", {"ranges": ["192.168.2.200-192.168.2.219"], "services": "local"})
        await site.rest()
        assert {LAN: ["192.168.2.30-192.168.2.70", "192.168.2.205"]} == site.ranges()
        refusal = condition_of(await site.admin.get(POOLS, "lb"), "Ready")["message"]
        assert "some are in use: 192.168.2.205 by pod default/web" in refusal

        await site.call("DEL", "lan", "web")
        await site.rest()
        assert {LAN: ["192.168.2.30-192.168.2.70"], "lb": ["192.168.2.200-192.168.2.219"]} == site.ranges()

        await site.put("lan", "192.168.2.0/24")
        assert "192.168.2.200-192.168.2.219, which pool lb" in await site.event("lan", "PoolConflict")
        assert "is for Services" in (await site.call("ADD", "lan", "web", ip="192.168.2.205"))["msg"]

        await site.delete("lan")
        await site.rest()
        assert ["lb"] == [*site.ranges()]
        assert {"lb", "pods"} == {it["metadata"]["name"] for it in (await site.admin.listing(POOLS)).items}


async def test_an_administrators_pool_takes_unused_addresses(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """A NAD's wide range gives way to a later pool, unless that pool is invalid or would free an address."""
    async with running(any_kubeconfig, [daemon], tmp_path) as site:

        async def outcome_of(*ranges: str, **settings: Any) -> str:
            await site.apply(POOLS, "lb", {"ranges": ranges, "services": "remote", "exclude": [], **settings})
            await site.run.advance(1)
            return str(condition_of(await site.admin.get(POOLS, "lb"), "Ready")["message"])

        await site.put("lan", "10.0.0.0/8")
        await site.event("lan", "PoolCreated")
        assert await site.add("lan", "web", ip="10.200.1.5")
        daemon.ask("PATCH", f"/v1/pools/{LAN}", {"add_exclude": ["10.200.2.5"]})
        before = site.ranges()

        assert (await outcome_of("10.200.0.0/23")).startswith(
            f"pool {LAN} has the addresses 10.200.0.0/23 for NetworkAttachmentDefinition default/lan, and "
            "some are in use: 10.200.1.5 by pod default/web on n1. "
        )
        assert "keeps 10.200.2.5 out of allocation" in await outcome_of("10.200.2.0/24")
        assert "not in a range" in await outcome_of("10.200.0.0/24", exclude=["10.9.9.9"])
        assert "pods (10.32.0.0/24)" in await outcome_of("10.32.0.0/23")
        assert before == site.ranges()
        assert not [report for report in site.run.reports if "takes over" in str(report)]

        assert "the cluster has these settings" == await outcome_of("10.200.0.0/24")
        await site.admin.patch(POOLS, "pods", {"spec": {"ranges": ["10.32.0.0/24", "10.33.0.0/24"]}})
        await site.rest()
        assert ["10.32.0.0/24", "10.33.0.0/24"] == site.pools()["pods"]["ranges"]
        assert "10.200.0.0/24, which pool lb" in await site.event("lan", "PoolConflict")
        assert not [report for report in site.run.reports if "PoolRejected" in str(report)]
        assert "10.200.1.5/8" == await site.add("lan", "web", ip="10.200.1.5")

        await site.admin.patch(POOLS, LAN, {"spec": {"labels": {KEEP_LABEL: "true"}}})
        await site.run.advance(1)
        assert "does not shrink" in await outcome_of("10.200.0.0/24", "10.201.0.0/24")


async def test_an_administrators_pool_leaves_the_addresses_that_a_nad_needs(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """A fixed or last address stays with its NAD while no pod runs, and also when the controller restarts."""
    async with running(any_kubeconfig, [daemon], tmp_path) as site:

        async def outcome_of(name: str, addresses: str, **settings: Any) -> str:
            await site.apply(POOLS, name, {"ranges": [addresses], **settings})
            await site.run.advance(1)
            return str(condition_of(await site.admin.get(POOLS, name), "Ready")["message"])

        await site.put("lan", "192.168.2.10-192.168.2.19/24")
        await site.put("one", "192.168.3.5-192.168.3.5/24")
        static = [{"address": "192.168.4.5/24"}, {"address": "192.168.4.9/24"}]
        await site.put("db", None, addresses=static)
        await site.rest()
        before = site.ranges()

        refusal = await outcome_of("lb", "192.168.2.0/24", services="remote")
        assert "default/lan depend on 192.168.2.10-192.168.2.19. " in refusal
        assert "default/one depend on 192.168.3.5. " in await outcome_of("more", "192.168.3.0/24")
        assert "default/db depend on 192.168.4.5. " in await outcome_of("lb", "192.168.4.0/29")
        await site.stop()
        await site.start()
        await site.rest()
        assert before == site.ranges()

        await site.delete("db")
        await site.rest()
        assert "lb" in site.ranges()
        assert "the cluster has these settings" == await outcome_of("more", "192.168.2.0/24", manual=True)
        assert await site.add("lan", "web")


async def test_a_recreated_nad_costs_no_address_and_no_exclusion(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """Pods, sticky names and an operator's exclusions stay in the pool. A WeaveReservation needs no pool."""
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await site.apply(RESERVATIONS, "hosts", {"addresses": ["192.168.2.15", "192.168.2.20"]})
        await site.put("lan", "192.168.2.10-192.168.2.19/24", sticky=["*/db"])
        await site.rest()
        assert await site.add("lan", "web", ip="192.168.2.10")
        sticky = await site.add("lan", "db", ip="192.168.2.12")
        await site.call("DEL", "lan", "db")
        daemon.ask("PATCH", f"/v1/pools/{LAN}", {"exclude": ["192.168.2.14"]})

        await site.delete("lan")
        await site.rest()
        assert {LAN: ["192.168.2.10", "192.168.2.12", "192.168.2.14"]} == site.ranges()

        await site.put("lan", "192.168.2.10-192.168.2.20/24", sticky=["*/db"])
        assert "192.168.2.15-192.168.2.20" in await site.event("lan", "PoolWidened")
        assert sticky == await site.add("lan", "db")
        others = {await site.add("lan", f"new-{number}") for number in range(7)}
        assert {"", *(f"192.168.2.{last}/24" for last in (11, 13, 16, 17, 18, 19))} == others

        await site.rest()
        await site.admin.delete(RESERVATIONS, "hosts")
        await site.rest()
        assert [] == site.pools()[LAN]["reserved"]


@pytest.mark.parametrize(
    "settings",
    [
        {"labels": {KEEP_LABEL: "true"}},
        {"labels": {NAD_NAMESPACE_LABEL: None}},
        {"restricted": True, "namespaceSelector": "kubernetes.io/metadata.name=default"},
    ],
)
async def test_an_administrator_can_keep_a_pool(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path, settings: dict[str, Any]
) -> None:
    """
    A pool that an administrator keeps outlives its NAD.

    It serves its part of a wider range, unless it is restricted to other pods.
    """
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await site.put("lan", "192.168.2.10-192.168.2.11/24")
        await site.rest()
        await site.admin.patch(POOLS, LAN, {"spec": settings})
        await site.delete("lan")
        await site.rest()
        assert {LAN: ["192.168.2.10/31"]} == site.ranges()

        await site.put("kube-public/wide", "192.168.2.10-192.168.2.12/24")
        await site.rest()
        given = {await site.add("kube-public/wide", f"web-{number}") for number in range(4)}
        expected = (12,) if "restricted" in settings else (10, 11, 12)
        assert {"", *(f"192.168.2.{last}/24" for last in expected)} == given


async def test_an_old_manifest_of_a_derived_pool_changes_only_its_settings(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """
    Applying an old manifest of a derived pool changes its settings, but not its ranges.

    Draining the omitted range would keep new pods out of it for as long as one pod uses it.
    """
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await site.put("lan", "192.168.2.10-192.168.2.20/24")
        await site.rest()
        saved = (await site.admin.get(POOLS, LAN))["spec"]
        await site.put("lan", "192.168.2.30-192.168.2.40/24")
        await site.rest()
        assert await site.add("lan", "first")

        await site.admin.update(POOLS, {**await site.admin.get(POOLS, LAN), "spec": {**saved, "cooldown": 3}})
        await site.rest()

        assert await site.add("lan", "second")
        assert 3 == site.pools()[LAN]["definition"]["cooldown"]
        assert ["192.168.2.30-192.168.2.40"] == (await site.admin.get(POOLS, LAN))["spec"]["ranges"]


async def test_pools_of_release_0_4_0_shrink_too(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """
    Pools that release 0.4.0 imported shrink too.

    That import took the whole CIDR, and set no label if NADs in several namespaces used the range.
    """
    imported = {"manual": True, "gateway": "none"}
    labels = {NAD_NAMESPACE_LABEL: "default"}
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await site.stop()
        for name, cidr, more in (
            ("192.168.1.0-24", "192.168.1.0/24", {"labels": labels, "reserve": ["192.168.1.99"]}),
            ("192.168.2.0-24", "192.168.2.0/24", {}),
            ("machines", "192.168.3.0/24", {}),
        ):
            daemon.ask("POST", "/v1/pools", {"name": name, "ranges": [cidr], **imported, **more})
        await site.put("one", "192.168.1.30-192.168.1.70/24", gateway="192.168.1.1")
        await site.put("static", None)
        for namespace in ("default", "kube-public"):
            await site.put(f"{namespace}/two", "192.168.2.30-192.168.2.70/24")
            await site.put(f"{namespace}/three", "192.168.3.30-192.168.3.70/24")
        assert await site.add("one", "first"), "this also allocates the gateway"
        await site.admin.create(
            PODS, pod_with(NETWORKS, [{"name": "static", "ips": ["192.168.1.5/24"]}]), "default"
        )

        await site.start()
        await site.rest()

        assert site.ranges() == {
            "192.168.1.0-24": ["192.168.1.5", "192.168.1.30-192.168.1.70", "192.168.1.99"],
            "192.168.2.0-24": ["192.168.2.30-192.168.2.70"],
            "machines": ["192.168.3.0/24"],
        }
        assert "192.168.1.5/24" == await site.add("static", "web", ip="192.168.1.5/24")


async def test_a_node_that_is_down_holds_back_only_its_own_addresses(
    any_kubeconfig: Path, trio: list[Daemon], tmp_path: Path
) -> None:
    """A deleted NAD's range is given up immediately, except for the addresses of a node that is down."""
    async with running(any_kubeconfig, trio, tmp_path) as site:
        await site.put("lan", "192.168.2.0/24")
        await site.rest()
        trio[2].kill()
        trio[0].wait(lambda: trio[0].ask("GET", "/v1/members")[2]["state"] == "dead", "the failure of c")
        runs = [run for run in trio[0].ask("GET", "/v1/ring") if run["range"].startswith("192.")]

        await site.delete("lan")
        await site.rest()

        assert {LAN: [run["range"] for run in runs if run["owner"] == "c"]} == site.ranges()


async def test_a_nad_without_a_range_gets_the_weavepool_to_create(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """The suggested object works as it is, and leaves out a Service pool in the same subnet."""
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await site.apply(POOLS, "lb", {"ranges": ["10.70.0.200-10.70.0.219"], "services": "local"})
        await site.rest()
        await site.put("iot", None, routes=[{"dst": "0.0.0.0/0", "gw": "10.70.0.1"}])
        await site.event("iot", "NoPool")
        await site.rest()
        assert unserved_of(site) == []
        await site.admin.create(
            PODS, pod_with(NETWORKS, [{"name": "iot", "ips": ["10.70.0.21/24"]}]), "default"
        )
        await site.rest()
        assert {"default/iot": "NoPool"} == await problems_of(site)
        assert unserved_of(site) == ["default/iot"]

        await site.admin.create(POOLS, json.loads((await site.event("iot", "NoPool")).split("'")[1]))
        await site.rest()

        assert "10.70.0.21/24" == await site.add("iot", "web", ip="10.70.0.21/24")
        assert {} == await problems_of(site)


async def test_an_imported_nad_can_be_edited_while_whereabouts_is_installed(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """The pool of an imported NAD outlives it, and grows within the subnet without another import."""
    name, labels = "192.168.2.0-24", {NAD_NAMESPACE_LABEL: "default"}
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await site.stop()
        await define(site.admin, crd(WHEREABOUTS_POOLS))
        table = {"name": name, "ranges": ["192.168.2.0/24"], "gateway": "none", "manual": True}
        daemon.ask("POST", "/v1/pools", {**table, "labels": labels})
        await site.start()
        await site.rest()
        assert {name: ["192.168.2.1"]} == site.ranges()

        await site.put("lan", "192.168.2.30-192.168.2.70/24", type="whereabouts")
        await site.put("new", "192.168.3.0/24", type="whereabouts")
        await site.rest()
        await site.admin.delete(DEFINITIONS, crd(WHEREABOUTS_POOLS)["metadata"]["name"])

        assert {name: ["192.168.2.30-192.168.2.70"]} == site.ranges()


@pytest.mark.parametrize("settings", [{"exclude": ["192.168.2.14"]}, {"gateway": "192.168.2.14"}])
async def test_settings_of_addresses_survive_their_nad(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path, settings: dict[str, Any]
) -> None:
    """
    Address settings survive the deletion of their NAD.

    The pool gives up all other addresses but one, and applies the settings when it grows again.
    """
    async with running(any_kubeconfig, [daemon], tmp_path) as site:
        await site.put("lan", "192.168.2.10-192.168.2.19/24")
        await site.rest()
        daemon.ask("PATCH", f"/v1/pools/{LAN}", settings)
        await site.delete("lan")
        await site.rest()
        assert {LAN: ["192.168.2.10", "192.168.2.14"]} == site.ranges()

        await site.put("lan", "192.168.2.14-192.168.2.15/24")
        await site.rest()

        (given,) = (await site.call("ADD", "lan", "web"))["ips"]
        assert ("192.168.2.15/24", settings.get("gateway")) == (given["address"], given.get("gateway"))
        assert "" == await site.add("lan", "second")
