"""The web UI of a Service pool in a real browser, with a real API server and nodes that announce."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster, find_address
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.waiting import async_wait_until
from support.browser import Page, browsing, chromium
from support.real_page import add_service, running_with_services, serving_ui
from weaveipam.kube.client import Client
from weaveipam.kube.service_status import SERVICES

pytestmark = [
    pytest.mark.slow,
    pytest.mark.root,
    pytest.mark.skipif(chromium() is None, reason="needs a browser: apt-get install chromium"),
]

WEB = find_address("172.30.0.200", ["node-3", "node-1", "node-2"])
DNS = find_address(WEB, ["node-2", "node-1", "node-3"])
IDLE = "172.30.0.219"
ROWS = "[...services.rows].map(row => [...row.cells].map(cell => cell.innerText.trim()))"
STATIC = "weaveipam.io/addresses"


@pytest.fixture
def cluster(own_api_server: ApiServer, tmp_path: Path) -> Iterator[AnnouncingCluster]:
    """Three nodes and the pool `lan`, whose Services are announced, shared, without endpoints and pending."""
    if why := why_unavailable():
        pytest.skip(why)

    async def add_services(client: Client) -> None:
        await add_service(client, "shop/web", ["node-3"], {STATIC: WEB})
        for name, port in (("dns/plain", 53), ("dns/tls", 853)):
            await add_service(
                client, name, ["node-2"], {STATIC: DNS, "weaveipam.io/allow-shared-ip": "k"}, port
            )
        await add_service(client, "shop/idle", [], {STATIC: IDLE})
        # If the controller found both Services waiting, either of them could get the address.
        await async_wait_until(
            partial(client.get, SERVICES, "web", "shop"), accept=lambda web: web["status"]["loadBalancer"]
        )
        await add_service(client, "shop/late", ["node-1"], {STATIC: WEB})

    with running_with_services(own_api_server.kubeconfig, 3, tmp_path) as running:
        pool = {"ranges": [f"{WEB}-{IDLE}"], "services": "layer2"}
        running.daemons["node-1"].ask("POST", "/v1/pools?wait=60", {"name": "lan", **pool})
        running.administer(add_services)
        yield running


async def wait_for_rows(page: Page, *expected: list[str]) -> None:
    """Waits until the table has these rows. Of each state, it compares only the first word."""
    rows = f"{ROWS}.map(cells => cells.with(3, cells[3].split(' ')[0]))"
    await page.wait(
        f"document.querySelector('#services') && JSON.stringify({rows}) === JSON.stringify({[*expected]})"
    )


async def test_a_service_pool_shows_its_services(cluster: AnnouncingCluster, tmp_path: Path) -> None:
    """A Service pool shows who announces each Service, also after a failover, and nothing of the ring."""
    troubled = (["", "shop/late", "", "pending"], [IDLE, "shop/idle", "", "unannounced"])
    dns = [DNS, "dns/plain, dns/tls", "node-2", "announced"]
    async with browsing(tmp_path / "browser") as page:
        with serving_ui(cluster.daemons["node-1"].socket) as url:
            await page.open(f"{url}&pool=lan")
            await wait_for_rows(page, *troubled, [WEB, "shop/web", "node-3", "announced"], dns)
            for ring in ("Share of", "Ownership", "Addresses of"):
                assert ring not in await page.text()

            await page.click("#services [data-name='dns/tls']")
            await page.wait_text("Service dns/tls", "#found h2")
            assert "dns/plain" in await page.text("#found")
            await page.click("#services [data-name='node-3']")
            await page.wait_text("Node node-3", "#found h2")
            assert WEB in await page.text("#found")
            await page.click("#found .close")

            cluster.kill("node-3")
            await page.wait_text("node-3", "#members .is-dead")
            await page.wait(
                f"{ROWS}.some(([address, , node]) => address === '{WEB}' && /node-[12]/.test(node))"
            )
            announcer = await page.text("#services tr:nth-child(3) [data-kind=node]")
            await asyncio.to_thread(cluster.wait, lambda: announcer in cluster.holders(WEB), "it responds")
            await page.wait_text("unreachable", ".pool[aria-pressed=false]")
            assert "unreachable" not in await page.text(".pool[aria-pressed=true]")
            await page.wait_text("Some addresses of pool pods are unreachable.", "#events")

            await page.evaluate("location.hash = 'pool=lan&services=DNS/T'")
            await wait_for_rows(page, dns)
            await page.click(".pool[aria-pressed=false]")
            await page.wait_text("Ownership over time")
            assert "Services of" not in await page.text()
            assert [problem for problem in page.problems if " 401 " not in problem] == []
