"""The ConfigMap's pools on a real API server, with real daemons and the manifest's RBAC permissions."""

from __future__ import annotations

import gc
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import install_controller
from simulations.testbeds.waiting import async_wait_until
from support.manager import NAMESPACE, ManagerRun, managing
from support.releases import RELEASE_0_10, check_out, controller_of
from weaveipam.controller.pools.config_sync import DEFAULT_RANGE, FILE, NAME
from weaveipam.controller.pools.controller import register
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.pools.spec import ranges_of
from weaveipam.core.protocol.effects import Level
from weaveipam.daemon.kubernetes.check.objects import pool_findings
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, EVENTS, Client, NotFoundError, Object
from weaveipam.kube.discovery import APPLIED_POOLS
from weaveipam.kube.objects import condition_of

MANIFESTS = Path(__file__).parents[3] / "deploy" / "kubernetes"
FIRST, SECOND, THIRD, IPV6 = "10.32.0.0/24", "10.33.0.0/24", "10.34.0.0/24", "fd00:32::/64"

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
]


class Site:
    """The API server, as an operator sees it."""

    run: ManagerRun

    def __init__(self, admin: Client, own: Client) -> None:
        self.admin = admin
        self.own = own

    @asynccontextmanager
    async def leading(self, daemon: Daemon, *, pod_network: bool = True) -> AsyncIterator[None]:
        """Runs a controller, which has seen the configuration when the context begins."""
        async with managing(self.own, partial(register, pod_network=pod_network), daemon.socket) as self.run:
            await self.until(lambda items: "status" in items.get("pods", {}))
            await self.run.settle()
            yield
        assert not [report for report in self.run.reports if report.level is Level.ERROR]

    async def configure(self, more: str = "", **pools: list[str]) -> None:
        """Replaces the ConfigMap. The text `more` follows the table of the last pool."""
        tables = (f'[[pool]]\nname = "{name}"\nranges = {json.dumps(pools[name])}\n' for name in pools)
        with suppress(NotFoundError):
            await self.admin.delete(CONFIG_MAPS, NAME, NAMESPACE)
        new = {"metadata": {"name": NAME}, "data": {FILE: "".join(tables) + more}}
        await self.admin.create(CONFIG_MAPS, new, NAMESPACE)

    async def until(self, holds: Callable[[dict[str, Object]], Any]) -> None:
        """Waits for a state of the WeavePools, by name."""
        items: dict[str, Object] = {}

        async def probe() -> Any:
            nonlocal items
            items = {item["metadata"]["name"]: item for item in (await self.admin.listing(POOLS)).items}
            return holds(items)

        try:
            await self.run.hasten(probe)
        except TimeoutError:
            pytest.fail(
                f"{[(item['spec'], item.get('status')) for item in items.values()]} {self.run.reports}"
            )

    async def until_ready(self, **specs: Object) -> None:
        """Waits until these are all WeavePools, and all are ready."""
        wanted = {name: ("Ready", spec) for name, spec in specs.items()}
        await self.until(
            lambda items: (
                wanted
                == {
                    name: (condition_of(item, "Ready").get("reason"), item["spec"])
                    for name, item in items.items()
                }
            )
        )

    async def until_told(self, pool: str, reason: str, text: str) -> None:
        """Waits until the condition of a WeavePool has a reason, and a text in its message."""

        def holds(items: dict[str, Object]) -> bool:
            ready = condition_of(items[pool], "Ready")
            return reason == ready.get("reason") and text in ready["message"]

        await self.until(holds)

    async def events(self, reason: str) -> str:
        """The messages of all events with a reason."""
        items = (await self.admin.listing(EVENTS)).items
        return "\n".join(item["message"] for item in items if item["reason"] == reason)


@pytest.fixture
async def site(api_server: ApiServer, tmp_path: Path) -> AsyncIterator[Site]:
    """An installation whose configuration has the pool of the daemons."""
    own, text = tmp_path / "kubeconfig", api_server.kubeconfig.read_text()
    async with Client(from_kubeconfig([api_server.kubeconfig])) as admin:
        own.write_text(await install_controller(admin, MANIFESTS, text))
        async with Client(from_kubeconfig([own])) as client:
            client.access.namespace = NAMESPACE
            made = Site(admin, client)
            await made.configure(pods=[FIRST])
            yield made
        for item in (await admin.listing(POOLS)).items:
            await admin.delete(POOLS, item["metadata"]["name"])
        await admin.delete(CONFIG_MAPS, APPLIED_POOLS, NAMESPACE)
    gc.collect()  # now, because the warnings about cancelled watches are ignored only here


def allocate(daemon: Daemon, key: str, **more: object) -> list[str]:
    """The addresses of a key."""
    answer = daemon.ask("POST", "/v1/allocations", {"key": key, **more})
    return [given["address"] for given in answer["addresses"]]


def ranges(daemon: Daemon) -> dict[str, list[str]]:
    """The ranges of each pool."""
    return {pool["name"]: ranges_of(pool["definition"]) for pool in daemon.ask("GET", "/v1/pools")}


async def test_a_change_and_its_rollback_keep_other_edits(site: Site, daemon: Daemon) -> None:
    """A configuration change and its rollback under another leader both preserve users' edits."""
    async with site.leading(daemon):
        await site.admin.patch(POOLS, "pods", {"spec": {"ranges": [FIRST, THIRD], "cooldown": 5}})
        await site.run.settle()
        await site.configure('services = "local"', pods=[FIRST, SECOND], web=["192.0.2.0/28"])
        await site.until_ready(
            pods={"ranges": [FIRST, SECOND, THIRD], "cooldown": 5},
            web={"ranges": ["192.0.2.0/28"], "services": "local"},
        )
    await site.configure(pods=[FIRST])
    async with site.leading(daemon):
        await site.until_ready(pods={"ranges": [FIRST, THIRD], "cooldown": 5})
    assert {"pods": [FIRST, THIRD]} == ranges(daemon)


async def test_an_edit_that_frees_addresses_gets_a_warning(site: Site, daemon: Daemon) -> None:
    """A dropped exclusion is reported for the ConfigMap and for a WeavePool, but a cancelled drain is not."""
    await site.configure(pods=[FIRST])
    async with site.leading(daemon):
        allocate(daemon, "pod")
        await site.configure(pods=[SECOND])
        await site.until_told("pods", "Draining", FIRST)
        await site.configure('exclude = ["10.32.0.7", "10.32.0.9"]', pods=[FIRST])
        await site.until_ready(pods={"ranges": [FIRST], "exclude": ["10.32.0.7", "10.32.0.9"]})
        assert not await site.events("AddressesFreed")

        await site.configure('exclude = ["10.32.0.9"]', pods=[FIRST])
        await site.until_ready(pods={"ranges": [FIRST], "exclude": ["10.32.0.9"]})
        await site.admin.patch(POOLS, "pods", {"spec": {"exclude": None}})

        async def has_both_warnings() -> bool:
            events = await site.events("AddressesFreed")
            return all(f"--add-exclude 10.32.0.{last}" in events for last in (7, 9))

        await site.run.hasten(has_both_warnings)


async def test_the_first_configuration_changes_nothing(site: Site, daemon: Daemon) -> None:
    """After an upgrade, earlier differences stay, and only later changes count."""
    await site.configure(pods=[SECOND], deleted=["10.40.0.0/24"])
    async with site.leading(daemon):
        assert {"pods": [FIRST]} == ranges(daemon)
        assert f"no pool of the cluster has {SECOND}" in await site.events("NotApplied")
        await site.configure(pods=[SECOND, THIRD], deleted=["10.40.0.0/24"])
        await site.until_ready(pods={"ranges": [FIRST, THIRD]})


async def test_the_first_pool_for_services_comes_with_an_upgrade(site: Site, daemon: Daemon) -> None:
    """The first configuration that the controller sees creates a Service pool, which drains like others."""
    await site.configure('services = "local"', pods=[FIRST], web=["192.0.2.0/28"])
    async with site.leading(daemon):
        await site.until_ready(
            pods={"ranges": [FIRST]}, web={"ranges": ["192.0.2.0/28"], "services": "local"}
        )
        allocate(daemon, "shop", pools=["web"], durable=True)
        await site.configure(pods=[FIRST])
        await site.until_told("web", "Draining", "by shop on n1")
        assert "pool web no longer allocates 192.0.2.0/28" in await site.events("Draining")
        daemon.ask("DELETE", "/v1/allocations/shop")
        await site.until_ready(pods={"ranges": [FIRST]})


async def test_an_upgrade_applies_manual_of_an_unchanged_configuration(
    site: Site, daemon: Daemon, api_server: ApiServer, tmp_path: Path
) -> None:
    """0.10.0 counted such a configuration as applied, although it had dropped `manual`."""

    async def is_applied() -> bool:
        items = (await site.admin.listing(CONFIG_MAPS)).items
        return any('"web"' in item.get("data", {}).get("applied", "") for item in items)

    await site.configure('services = "layer2"\nmanual = true', pods=[FIRST], web=["192.0.2.0/28"])
    previous = check_out(RELEASE_0_10, tmp_path / "previous", "weaveipam", "ring", "cni")
    with controller_of(previous, daemon, api_server.kubeconfig):
        await async_wait_until(is_applied)
    assert not any(pool["definition"].get("manual") for pool in daemon.ask("GET", "/v1/pools"))

    async with site.leading(daemon):
        await site.until_ready(
            pods={"ranges": [FIRST]}, web={"ranges": ["192.0.2.0/28"], "services": "layer2", "manual": True}
        )


async def test_forgotten_values_keep_the_chosen_ranges(site: Site, daemon: Daemon) -> None:
    """
    An upgrade that omits the chosen ranges keeps them.

    The default range replaces them only in two steps.
    """
    assert f'ranges = ["{DEFAULT_RANGE}"]' in (MANIFESTS / "config.yaml").read_text()
    chosen = "10.244.0.0/16"
    async with site.leading(daemon):
        await site.configure(pods=[chosen])
        await site.until_ready(pods={"ranges": [chosen]})
        await site.configure(pods=[DEFAULT_RANGE])
        await site.until_told("pods", "NotApplied", f"would replace {chosen}")
        assert allocate(daemon, "new")[0].startswith("10.244.")
        await site.configure(pods=[DEFAULT_RANGE, chosen])
        await site.until_ready(pods={"ranges": [DEFAULT_RANGE, chosen]})
        await site.configure(pods=[DEFAULT_RANGE])
        await site.until_told("pods", "Draining", "by new on n1")


async def test_a_range_in_use_drains(site: Site, daemon: Daemon) -> None:
    """
    A removed range that is in use assigns no new addresses, and can be restored.

    Once it is empty, it is deleted together with the node's own address.
    """
    old = allocate(daemon, "old")
    allocate(daemon, "routes/n1/ipv4")
    async with site.leading(daemon):
        await site.configure(pods=[SECOND])
        await site.until_told("pods", "Draining", "by old on n1")
        assert allocate(daemon, "new")[0].startswith("10.33.")
        assert old == allocate(daemon, "old")
        (routed,) = daemon.ask("GET", "/v1/routes")["pools"]
        assert ([FIRST, SECOND], [FIRST]) == (ranges_of(routed), routed["reserve"])
    async with site.leading(daemon):
        await site.configure(pods=[FIRST, SECOND])
        await site.until_ready(pods={"ranges": [FIRST, SECOND]})
        await site.configure(pods=[SECOND])
        await site.until_told("pods", "Draining", "by old on n1")
        daemon.ask("DELETE", "/v1/allocations/old")
        await site.until_ready(pods={"ranges": [SECOND]})


async def test_the_only_ipv6_range_drains(site: Site, daemon: Daemon) -> None:
    """Pods keep their addresses while the pool's only IPv6 range drains."""
    async with site.leading(daemon):
        await site.configure(pods=[FIRST, IPV6])
        await site.until_ready(pods={"ranges": [FIRST, IPV6]})
        old = allocate(daemon, "old", family="dual")
        await site.configure(pods=[FIRST])
        await site.until_told("pods", "Draining", IPV6)
        assert old == allocate(daemon, "old", family="dual")
        daemon.ask("DELETE", "/v1/allocations/old")
        await site.until_ready(pods={"ranges": [FIRST]})


async def test_an_add_on_can_remove_its_last_pool(site: Site, daemon: Daemon) -> None:
    """An add-on install can remove its last pool, because pods get their addresses from another network."""
    async with site.leading(daemon, pod_network=False):
        await site.configure()
        await site.until(lambda _: not ranges(daemon))


async def test_nothing_of_a_wrong_configuration_is_applied(site: Site, daemon: Daemon) -> None:
    """
    No part of an invalid configuration is applied.

    The WeavePool and `check` show why until it is fixed.
    """
    wrong: dict[str, dict[str, Any]] = {
        "10.33.0.1/24": {"pods": ["10.33.0.1/24"], "fine": [THIRD]},
        "did you mean pool?": {"more": '[[pools]]\nname = "pods"'},
        "not valid TOML": {"more": "[[pool"},
        "first remove them": {"renamed": [FIRST]},
        "no pool for pods": {"more": 'services = "local"', "web": ["192.0.2.0/28"]},
    }
    before = daemon.ask("GET", "/v1/config")["pools"]
    async with site.leading(daemon):
        for text, config in wrong.items():
            await site.configure(**config)
            await site.until_told("pods", "NotApplied", text)
            assert before == daemon.ask("GET", "/v1/config")["pools"]
            assert text in (await pool_findings(site.own))[0].summary
        await site.configure(pods=[FIRST])
        await site.until_ready(pods={"ranges": [FIRST]})
        assert not await pool_findings(site.own)


async def test_a_node_that_is_off_delays_only_the_removal(site: Site, trio: list[Daemon]) -> None:
    """While a node is down, the others use the new pool immediately. The old pool goes when it returns."""
    first, second, off = trio
    allocate(second, "routes/b/ipv4")
    async with site.leading(first):
        off.kill()
        await site.configure(second=[SECOND])
        await site.until_told("pods", "Draining", "no response from c")
        assert allocate(first, "new")[0].startswith("10.33.")
        assert ["routes/b/ipv4"] == [found["key"] for found in second.ask("GET", "/v1/allocations")]
        off.start()
        await site.until_ready(second={"ranges": [SECOND]})


async def test_a_range_that_drains_moves_to_another_pool_when_it_is_empty(site: Site, daemon: Daemon) -> None:
    """A draining range moves to another pool once it is empty. The pending change does not stop the drain."""
    allocate(daemon, "old")
    async with site.leading(daemon):
        await site.configure(pods=[SECOND])
        await site.until_told("pods", "Draining", "by old on n1")
        await site.configure(pods=[SECOND], other=[FIRST])
        await site.until_told("pods", "NotApplied", "overlap")
        daemon.ask("DELETE", "/v1/allocations/old")
        await site.until_ready(pods={"ranges": [SECOND]}, other={"ranges": [FIRST]})
