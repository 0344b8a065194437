"""The web UI in a real browser, with real daemons."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from itertools import product
from pathlib import Path

import aiohttp
import pytest

from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay
from support.browser import WAIT_S, Page, browsing, chromium
from support.real_page import running, serving_ui

pytestmark = [
    pytest.mark.slow,
    pytest.mark.rotates,
    pytest.mark.skipif(chromium() is None, reason="needs a browser: apt-get install chromium"),
]

HOSTILE = "<img src=x onerror=alert(1)>"
HTTP_PORT = 18479
LINE_PX = 20


@pytest.fixture
async def page(tmp_path: Path) -> AsyncIterator[Page]:
    """A page in a browser. At the end, its console must have no errors."""
    async with browsing(tmp_path / "browser") as opened:
        yield opened
        # The browser logs status 401 of the sign-in form, 502 while a daemon is down, and 404 of a search.
        expected = " (401|502) | 404 .*/describe/"
        assert [problem for problem in opened.problems if not re.search(expected, problem)] == []


@pytest.mark.essential("page")
async def test_an_operator_sees_the_cluster(trio: Cluster, page: Page) -> None:
    """The web UI shows pools, members and the pod of an address. A link leads to the same view."""
    ask = trio.daemons["b"].ask
    labels = {"namespace": "shop", "pod": "web-0"}
    address = ask("POST", "/v1/allocations", {"key": "k", "labels": labels})["addresses"][0]["address"]
    ask("POST", "/v1/allocations", {"key": HOSTILE, "labels": {"namespace": "x", "pod": HOSTILE}})
    with serving_ui(trio.daemons["a"].socket) as url:
        await page.open(url)
        await page.wait_text("healthy", "#verdict")
        await page.wait_text("2 used", "#pools")
        names = "[...document.querySelectorAll('td.name')].map(cell => cell.innerText.trim())"
        assert ["a (this node)", "b", "c"] == await page.evaluate(names)
        await page.wait_text("yes", "td.elector")
        await page.wait_text("b", "#owners")
        assert "%" not in await page.text("#owners")  # a member's share is only in its row
        assert "token" not in await page.evaluate("location.href")

        await page.click("#find")
        await page.type("shop/web-0")
        await page.press("Enter")
        await page.wait_text(address, "#found")
        await page.click("#found [data-kind=address]")
        await page.click("#on-map")
        await page.wait(f"location.hash.includes('range=') && location.hash.includes('find={address}')")
        await page.click("#members [data-name=b]")
        await page.wait_text("Node b", "#found h2")
        await page.wait_text(HOSTILE, "#found table")

        await page.click("#find")
        await page.evaluate("document.querySelector('#find').value = ''")
        await page.type(HOSTILE)
        await page.press("Enter")
        await page.wait_text(HOSTILE, "#found h2")
        link = await page.evaluate("location.href")
        await page.open("about:blank")
        await page.open(link)
        await page.wait_text(HOSTILE, "#found h2")
        local = (url.split("#")[0], "about:", "data:")  # the browser's icon in the time field is a data URL
        assert [request for request in page.requested if not request.startswith(local)] == []


async def test_an_operator_sees_who_had_an_address(trio: Cluster, page: Page) -> None:
    """The description of an address has its earlier users, which the history of a chosen time replaces."""
    ask = trio.daemons["b"].ask
    pod = ask("POST", "/v1/allocations", {"key": "k", "labels": {"namespace": "shop", "pod": HOSTILE}})
    ask("DELETE", "/v1/allocations/k")
    with serving_ui(trio.daemons["a"].socket) as url:
        await page.open(url)
        await page.wait_text("healthy", "#verdict")
        await page.evaluate(f"location.hash = 'find={pod['addresses'][0]['address']}'")
        await page.wait_text(HOSTILE, "#past table")

        field = "document.querySelector('#past input')"
        await page.evaluate(f"{field}.value = '2020-01-01T12:00'; {field}.dispatchEvent(new Event('change'))")
        await page.wait_text("Nothing was found", "#past")
        assert HOSTILE not in await page.text("#past")
        began = f"new Date({pod['since']!r}).toLocaleString('sv').slice(0, 16).replace(' ', 'T')"
        await page.evaluate(f"{field}.value = {began}; {field}.dispatchEvent(new Event('change'))")
        await page.wait_text("released", "#past table")


async def test_the_search_needs_no_exact_key(trio: Cluster, page: Page) -> None:
    """The search finds a part of a name, and an address from a log. A Podman container has no namespace."""
    body = {"key": "cni/podman/4f2a/eth0", "address": "10.32.0.18", "labels": {"pod": "frontend"}}
    trio.daemons["b"].ask("POST", "/v1/allocations", body)
    with serving_ui(trio.daemons["a"].socket) as url:
        await page.open(url)
        await page.wait_text("healthy", "#verdict")
        for text in ("Front", "4f2a", body["key"], "::ffff:10.32.0.18", "10.32.0.18:443"):
            await page.evaluate("location.hash = 'find=nothing'")
            await page.wait_text("nothing is named nothing", "#found")
            await page.evaluate(f"location.hash = 'find={text}'")
            await page.wait_text("frontend", "#found")
            assert not re.search("undefined|null|false", await page.text("#found"))


async def test_the_keyboard_reaches_an_address(trio: Cluster, page: Page) -> None:
    """On the map, arrow keys move between cells and name the pod of each address."""
    labels = {"namespace": "shop", "pod": "web-0"}
    trio.daemons["a"].ask("POST", "/v1/allocations", {"key": "k", "address": "10.32.0.18", "labels": labels})
    with serving_ui(trio.daemons["c"].socket) as url:
        await page.open(url)
        await page.wait("document.querySelector('#map')?.ariaLabel")  # it is drawn
        await page.evaluate("document.querySelector('#map').focus()")
        for key in ("ArrowDown", "ArrowDown", "ArrowRight", "ArrowRight"):
            await page.press(key)
        await page.wait_text("10.32.0.18", "#tip")
        async with asyncio.timeout(WAIT_S):
            while "shop/web-0" not in await page.text("#tip"):  # the names of pods arrive later
                await page.press("ArrowLeft")
                await page.press("ArrowRight")
        await page.press("Enter")
        await page.wait_text("shop/web-0", "#found")


async def test_a_cut_is_told(trio: Cluster, relay: Relay, page: Page) -> None:
    """An unreachable member is a problem that opens to show its advice, and stays open as time passes."""
    with serving_ui(trio.daemons["a"].socket) as url:
        await page.open(url)
        await page.wait_text("healthy", "#verdict")
        relay.cut("c")
        await page.wait_text("c has been unreachable for", "#story")
        await page.wait_content("weaveipam peer remove c", "#story")
        assert "peer remove" not in await page.text("#story")
        await page.click("#story .bad summary")
        opened = await page.text("#story [open] summary")
        await page.wait(f"document.querySelector('#story [open] summary').innerText !== {opened!r}")
        assert "weaveipam peer remove c" in await page.text("#story")
        assert "causes duplicate IPs" in await page.text("#story")
        await page.wait_text("2 of 3 electors", "#totals")
        await page.wait_text("unreachable", "#pools")
        await page.wait_text("cannot allocate its addresses in the pool pods.", "#story")
        await page.wait_text("c is unreachable", "#events")
        relay.heal("c")
        # The cut-off member may bring back a suspicion of b. Then both answer again, in one line.
        again = r"/c is reachable again\.|b is reachable again\. This also applies to c\./"
        await page.wait(f"{again}.test(document.querySelector('#events').innerText)")
        await page.wait_text("healthy", "#verdict")


@pytest.mark.usefixtures("program")
async def test_five_problems_are_visible_together(tmp_path: Path, page: Page) -> None:
    """Each problem takes one line, all pools are listed, and a full pool does not look as if it had room."""
    full = {"pods": "10.32.0.0/29", "storage": "10.40.0.0/29", "vms": "10.50.0.0/29"}
    pools = (*(f"{name}={cidr}" for name, cidr in full.items()), "lan=10.60.0.0/24")
    pools += tuple(f"team-{number}=10.70.{number}.0/24" for number in range(4))
    await page.look(1400, 900)
    with running("abc", pools, tmp_path) as cluster, serving_ui(cluster.daemons["a"].socket) as url:
        first = cluster.daemons["a"]
        for pool, number in product(full, range(5)):
            first.ask("POST", "/v1/allocations", {"key": f"{pool}-{number}", "pool": pool})
        first.ask("PATCH", "/v1/pools/lan", {"hold": ["10.60.0.20"]})
        cluster.daemons["c"].kill()
        await page.open(url)
        for text in ("weaveipam peer remove c", "--clear hold", *(f"Pool {name} has no" for name in full)):
            await page.wait_content(text, "#story")

        for width in (1400, 390):
            await page.look(width, 900, phone=width < 600)
            assert len(await page.in_sight("#story li")) >= 5
            heights = "[...story.querySelectorAll('li:not(.plain)')].map(line => line.offsetHeight)"
            assert max(await page.evaluate(heights)) < 2 * LINE_PX
        assert (await page.text("#pools")).count("none free") == len(full)
        assert await page.evaluate("pools.children.length") == len(pools)


@pytest.mark.usefixtures("program")
async def test_the_map_and_the_members_fit_the_window(tmp_path: Path, page: Page) -> None:
    """At 1400 by 900, the map and ten members need no scrolling, also below the notice of a dead member."""
    names = [f"worker-{number}" for number in range(10)]
    pools = ("pods=10.32.0.0/16,fd00:32::/64", "storage=10.40.0.0/24,fd00:40::/64", "vms=10.50.0.0/20")
    await page.look(1400, 900)
    with running(names, pools, tmp_path) as cluster, serving_ui(cluster.daemons["worker-0"].socket) as url:
        cluster.daemons["worker-7"].kill()
        await page.open(url)
        await page.wait_text("worker-7 has been unreachable", "#story .bad")
        for pool, shown in (("pods", "10.32.0.0/16"), ("storage", "10.40.0.0/24"), ("vms", "10.50.0.0/20")):
            await page.evaluate(f"location.hash = 'pool={pool}'")
            await page.wait(f"document.querySelector('#map').ariaLabel?.startsWith('{shown}')")
            assert await page.in_sight("#map"), pool
            async with asyncio.timeout(WAIT_S):  # a slow member adds a notice for a moment
                while len(seen := await page.in_sight("td.name")) < len(names):
                    await page.evaluate("new Promise(requestAnimationFrame)")
            assert names == sorted(text.split()[0] for text in seen), pool


async def test_transfers_do_not_crowd_out_other_events(
    build_cluster: Callable[..., Cluster], page: Page
) -> None:
    """
    Events about a dead member and a full pool stay visible among hundreds of transfers.

    The transfers are folded into one line, which Enter opens.
    """
    cluster = build_cluster("a", "b", "c", pool="10.32.0.0/22")
    a, b, c = cluster.daemons.values()
    a.ask("POST", "/v1/pools", {"name": "small", "ranges": ["10.40.0.0/30"]})  # a gateway, and one more
    await page.look(1400, 900)
    with serving_ui(a.socket) as url:
        await page.open(url)
        await page.wait_text("small", "#pools")
        a.ask("POST", "/v1/allocations", {"key": "last", "pools": ["small"]})
        c.kill()
        await page.wait_text("c is unreachable", "#events")
        for last in range(2, 252):  # a owns them
            b.ask("POST", "/v1/allocations", {"key": f"k{last}", "address": f"10.32.0.{last}"})
        await page.wait("parseInt(document.querySelector('#routine summary').innerText) >= 250")
        await page.wait_text("Pool small is full.", "#events")

        seen = "\n".join(await page.in_sight("#events li"))
        assert "c is unreachable." in seen
        assert "Pool small is full." in seen
        assert "transferred" not in await page.text()
        await page.evaluate("document.querySelector('#routine summary').focus()")
        await page.press("Enter")
        for last in (2, 251):
            await page.wait_text(f"10.32.0.{last} was transferred to b", "#routine")


async def test_a_drain_is_told(trio: Cluster, relay: Relay, page: Page) -> None:
    """The web UI reports that a member is leaving, and what it waits for."""
    with serving_ui(trio.daemons["a"].socket) as url:
        await page.open(url)
        await page.wait_text("healthy", "#verdict")
        relay.cut("b")
        relay.cut("c")
        trio.daemons["a"].ask("POST", "/v1/leave")
        await page.wait_text("a is leaving, and transferring its addresses to other nodes.", "#story")
        await page.wait_content("No member", "#story")
        await page.wait_text("leaving", "#members")
        await page.wait_text("No quorum", "#story")


async def test_a_stopped_daemon_is_no_quiet_cluster(trio: Cluster, page: Page) -> None:
    """While the daemon is stopped, the web UI keeps its data and reports that the daemon does not respond."""
    with serving_ui(trio.daemons["a"].socket) as url:
        await page.open(url)
        await page.wait_text("healthy", "#verdict")
        trio.daemons["a"].kill()
        await page.wait_text("The daemon is unreachable.", "#story")
        assert "3 members" in await page.text("#title")
        trio.daemons["a"].start()
        await page.wait_text("healthy", "#verdict")


async def test_the_address_works_once(trio: Cluster) -> None:
    """A second browser gets no cookie, a foreign host gets no response, and the web UI changes nothing."""
    with serving_ui(trio.daemons["a"].socket) as url:
        base, _, token = url.partition("#token=")
        jars = [aiohttp.CookieJar(unsafe=True) for _ in range(2)]
        for jar, status in zip(jars, (200, 401), strict=True):
            async with aiohttp.ClientSession(cookie_jar=jar) as browser:
                assert (await browser.post(f"{base}sign-in", data={"token": token})).status == status
                assert (await browser.get(f"{base}v1/members")).status == status
                assert (await browser.delete(f"{base}v1/allocations/k")).status in {401, 405}
                foreign = await browser.get(f"{base}v1/members", headers={"Host": "example.org"})
                assert foreign.status == 403


@asynccontextmanager
async def forwarded(host: str, port: int) -> AsyncIterator[int]:
    """A second port that forwards to the given one, like `kubectl port-forward`."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(1 << 16):
            writer.write(data)
        writer.close()

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            there, here = await asyncio.open_connection(host, port)
            with closing(here):
                await asyncio.gather(copy(reader, here), copy(there, writer), return_exceptions=True)

    def begin(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.append(asyncio.ensure_future(accept(reader, writer)))

    connections: list[asyncio.Future[None]] = []
    listening = socket.create_server(("127.0.0.1", 0))
    server = await asyncio.start_server(begin, sock=listening)
    try:
        yield listening.getsockname()[1]
    finally:
        server.close()
        await asyncio.sleep(0)  # the last connection begins
        for connection in connections:  # the browser keeps them open
            connection.cancel()
        await asyncio.gather(*connections, return_exceptions=True)


async def test_the_http_port_has_the_page(
    relay: Relay, tmp_path: Path, start_daemon: Callable[[DaemonPlan], Daemon], page: Page
) -> None:
    """Users enter the token once, in the form or in the link. This also works through a forwarded port."""
    (plan,) = plan_cluster(("a",), relay, tmp_path, ("pods=10.32.0.0/24",))
    host = plan.place.bind.partition(":")[0]
    config = tmp_path / "config.toml"
    config.write_text(f'http = "{host}:{HTTP_PORT}"\n')
    daemon = start_daemon(replace(plan, config=config))
    daemon.wait_ready()
    token = (plan.directory / "data" / "http.token").read_text().strip()
    async with forwarded(host, HTTP_PORT) as port:
        await page.open(f"http://localhost:{port}/")
        await page.click("input[name=token]")
        await page.type("wrong")
        await page.press("Enter")
        await page.wait_text("This token is wrong.")
        await page.click("input[name=token]")
        await page.type(token)
        await page.press("Enter")
        await page.wait_text("1 member", "#title")

        await page.open(f"http://127.0.0.1:{port}/#token={token}&pool=pods")
        await page.wait_text("1 member", "#title")
        assert await page.evaluate("location.hash") == "#pool=pods"
    assert token not in daemon.log.read_text()


async def test_what_is_not_known_does_not_look_known(page: Page, tmp_path: Path) -> None:
    """After a stall, old data looks old and then recovers. A dead node's addresses are not called unused."""
    with (
        running("abc", ("pods=10.32.0.0/24",), tmp_path) as cluster,
        serving_ui(cluster.daemons["a"].socket) as url,
    ):
        cluster.daemons["c"].ask("POST", "/v1/allocations", {"key": "k", "address": "10.32.0.240"})
        await page.open(url)
        await page.wait_text("healthy", "#verdict")
        pid = cluster.daemons["a"].pid
        assert pid is not None
        os.kill(pid, signal.SIGSTOP)
        try:
            await page.wait_text("last known state at", "#asked")
            assert await page.text("#verdict") == "unknown"
        finally:
            os.kill(pid, signal.SIGCONT)
        cluster.daemons["c"].kill()
        await page.wait_text("c has been unreachable", "#story")
        await page.wait_text("at least 0 used", "#totals")
        await page.evaluate("document.querySelector('#map').focus()")
        for _ in range(16):
            await page.press("ArrowDown")
        await page.wait_text("unknown: it may be in use", "#tip")

        await page.evaluate("location.hash = 'pool=deleted'")
        await page.wait_text("There is no pool deleted", "#no-pool")
