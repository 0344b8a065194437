"""The web UI with hundreds of members in a real browser, using synthetic data."""

from __future__ import annotations

from pathlib import Path

import pytest

from support.browser import chromium
from support.made_cluster import MadeCluster
from support.made_page import showing

pytestmark = [
    pytest.mark.slow,
    pytest.mark.rotates,
    pytest.mark.skipif(chromium() is None, reason="needs a browser: apt-get install chromium"),
]


async def test_a_cut_through_300_members(tmp_path: Path) -> None:
    """Unreachable members share one sentence, and come first in a table that can be sorted and filtered."""
    async with showing(MadeCluster(300, "cut"), tmp_path) as page:
        await page.wait_text("node-002, node-005, node-008 and 97 others became unreachable", "#story")
        await page.wait_text(
            "node-002 is unreachable. It keeps its addresses. This also applies to 99 others."
        )
        assert await page.evaluate("document.querySelectorAll('#members tr').length") == 50
        assert "node-002" in await page.text("#members tr")
        await page.click("#member-table button[data-sort=name]")
        await page.wait_text("node-000", "#members tr")
        await page.click("#member-filter")
        await page.type("node-29")
        await page.wait("document.querySelectorAll('#members tr').length === 10")
        assert "members=node-29" in await page.evaluate("location.hash")


@pytest.mark.parametrize("nodes", [50, 300])
async def test_many_members_fit_the_window(tmp_path: Path, nodes: int) -> None:
    """At 1400 by 900, the map, a tile for each member, and the first unreachable ones need no scrolling."""
    async with showing(MadeCluster(nodes, "cut"), tmp_path) as page:
        await page.look(1400, 900)
        await page.wait_text("became unreachable", "#story")
        await page.wait_text("node-002", "#members")
        assert await page.in_sight("#map")
        assert len(await page.in_sight(".tile")) == nodes
        assert (await page.in_sight("td.name"))[:3] == ["node-002", "node-005", "node-008"]
        assert await page.in_sight("#events li")


async def test_the_map_zooms_to_an_address(tmp_path: Path) -> None:
    """Three clicks lead from a /12 to single addresses, and one more to a pod. Back returns one step."""
    async with showing(MadeCluster(300), tmp_path) as page:
        for crumb in ("/16", "/20", "/24"):
            await page.click("#map")
            await page.wait(f"document.querySelector('#path [aria-current]').innerText.endsWith('{crumb}')")
        await page.click("#map")
        await page.wait_text("node-", "#found")
        await page.evaluate("history.go(-2)")
        await page.wait("document.querySelector('#path [aria-current]').innerText.endsWith('/20')")


async def test_a_found_address_is_marked_again(tmp_path: Path) -> None:
    """A button marks a found address on the map, also if the map shows its range already."""
    async with showing(MadeCluster(3), tmp_path) as page:
        await page.evaluate("location.hash = 'find=10.32.0.5'")
        for _ in range(2):
            await page.evaluate("document.querySelector('#map').dispatchEvent(new Event('blur'))")
            assert await page.evaluate("document.querySelector('#cursor').hidden")
            await page.click("#on-map")
            await page.wait("!document.querySelector('#cursor').hidden")
            await page.wait_text("10.32.0.0/24", "#path [aria-current]")


async def test_the_keyboard_keeps_its_place(tmp_path: Path) -> None:
    """A range or a pool that is chosen by keyboard keeps the focus, although it is redrawn."""
    focused = "document.activeElement.innerText"
    async with showing(MadeCluster(300), tmp_path) as page:
        for shown in ("10.32.0.0/12", "10.32.0.0/16"):  # a key does nothing before the map is drawn
            await page.wait(f"document.querySelector('#map').ariaLabel?.startsWith('{shown}')")
            await page.evaluate("document.querySelector('#map').focus()")
            await page.press("Enter")
        await page.wait("document.querySelectorAll('#path button').length === 3")
        await page.evaluate("document.querySelector('#path button').focus()")
        await page.press("Enter")
        await page.wait("document.querySelectorAll('#path button').length === 1")
        assert await page.evaluate(focused) == "10.32.0.0/12"

        await page.evaluate("document.querySelector('.pool:not([aria-pressed=true])').focus()")
        chosen = await page.evaluate(focused)
        await page.press("Enter")
        await page.wait("document.activeElement.getAttribute('aria-pressed') === 'true'")
        assert await page.evaluate(focused) == chosen


@pytest.mark.parametrize("text", ["xyz", "10.32.0.0/99", "10.32.0.9-10.32.0.1"])
async def test_a_damaged_link_shows_the_pool(tmp_path: Path, text: str) -> None:
    """If the link names no range, the map shows all addresses."""
    async with showing(MadeCluster(3), tmp_path) as page:
        shown = "document.querySelector('#path [aria-current]')?.innerText"
        for link, view in (("10.32.0.0/16", "10.32.0.0/16"), (text, "10.32.0.0/12")):
            await page.evaluate(f"location.hash = 'range={link}'")
            await page.wait(f"{shown} === '{view}'")


@pytest.mark.parametrize("width", [320, 390, 1280])
async def test_long_names_fit(tmp_path: Path, width: int) -> None:
    """Long names do not make the web UI scroll sideways, even on a phone."""
    async with showing(MadeCluster(12, "long"), tmp_path) as page:
        await page.look(width, 800, phone=width < 600)
        assert await page.evaluate("document.documentElement.scrollWidth") <= width
