"""The web UI shows no verdict before it is known, and nothing old as current. A real browser runs it."""

from __future__ import annotations

import asyncio
from pathlib import Path
from random import Random
from typing import Any

import pytest

from support.browser import chromium
from support.made_cluster import MadeCluster
from support.made_page import showing

pytestmark = [
    pytest.mark.slow,
    pytest.mark.rotates,
    pytest.mark.skipif(chromium() is None, reason="needs a browser: apt-get install chromium"),
]

ADDRESS = "10.32.0.5"


async def test_the_verdict_waits_for_the_check(tmp_path: Path) -> None:
    """The members arrive before the check, which may find a problem."""
    made = MadeCluster(3, rng=Random(3))  # no pool is nearly full
    made.held["cluster/check"] = asyncio.Event()
    async with showing(made, tmp_path) as page:
        await page.wait_text("3 members", "#title")
        assert await page.text("#verdict") != "healthy"

        made.held.pop("cluster/check").set()
        await page.wait_text("healthy", "#verdict")


async def test_a_description_is_refreshed_while_its_text_is_selected(tmp_path: Path) -> None:
    """A released address disappears, and the selection in the unchanged heading stays."""
    made = MadeCluster(3)
    async with showing(made, tmp_path) as page:
        await page.evaluate(f"location.hash = 'find={ADDRESS}'")
        await page.wait_text("shop/web-5", "#found")
        await page.evaluate("getSelection().selectAllChildren(document.querySelector('#past label'))")
        selected = await page.evaluate("String(getSelection())")

        made.released.add(ADDRESS)

        await page.wait("!found.innerText.includes('shop/web-5')", wait_s=60)
        assert selected
        assert await page.evaluate("String(getSelection())") == selected


async def test_the_page_recovers_from_a_request_that_hangs(tmp_path: Path) -> None:
    """One request never gets a response, but later ones do."""
    made, stuck = MadeCluster(3), asyncio.Event()
    async with showing(made, tmp_path) as page:
        made.held["members"] = stuck
        try:
            await page.wait_text("last known state at", "#asked")
            del made.held["members"]
            await page.wait("asked.textContent.includes('updated')", wait_s=60)
        finally:
            stuck.set()


def pending(number: int) -> dict[str, Any]:
    """A finding about five pending Services, whose summary names only one."""
    services = [f"shop/web-{number}-{place}" for place in range(5)]
    summary = f"Services {services[0]} and 4 others have no address: reason {number}."
    fields = {"kind": "service-pending", "severity": "warning", "subject": "", "steps": [], "nodes": []}
    return {**fields, "summary": summary, "services": services}


async def test_every_pending_service_is_in_a_list(tmp_path: Path) -> None:
    """The findings that share a line open to their reasons, and each finding lists all its Services."""
    made = MadeCluster(3)
    made.problems = [pending(number) for number in range(5)]
    async with showing(made, tmp_path) as page:
        await page.wait_text("2 more like this", "#story")
        await page.evaluate("story.querySelectorAll('details').forEach(line => (line.open = true))")

        assert "reason 4" in await page.text("#story")
        linked = await page.evaluate("[...story.querySelectorAll('[data-kind]')].map(it => it.textContent)")
        assert linked == [name for problem in made.problems for name in problem["services"]]


async def test_a_phone_shows_all_of_an_address(tmp_path: Path) -> None:
    """The pool, the node and the state need no horizontal scrolling, even with long names."""
    async with showing(MadeCluster(3, "long"), tmp_path) as page:
        await page.look(390, 844, phone=True)
        await page.evaluate(f"location.hash = 'find={ADDRESS}'")
        await page.wait_text("shop/web-5", "#found")

        shown = await page.in_sight("#found td")
        assert {"pods", "in use"} <= set(shown)
        assert len(shown) == await page.evaluate("found.querySelectorAll('td').length")


async def test_a_pool_whose_owner_is_down_does_not_look_empty(tmp_path: Path) -> None:
    """It comes first, because it has no address to allocate. A dual-stack pool counts once."""
    empty = {"family": 4, "size": 100, "used": 0, "cooling": 0, "set_apart": 0, "unreachable": 0}
    counts = [{**empty, "name": "lost", "free": 0, "unreachable": 100}] + [
        {**empty, "name": f"a{number}", "family": family, "used": 50, "free": 50}
        for number in range(20)
        for family in (4, 6)
    ]
    async with showing(MadeCluster(3), tmp_path) as page:
        first, button = await page.evaluate(
            "import('/ui/pools.js').then(({Pools}) => {"
            f"  new Pools(() => {{}}).show({counts});"
            "  return ['.pool', '#more-pools'].map(it => document.querySelector(it).innerText);"
            "})"
        )

        assert first.splitlines()[:2] == ["lost", "usage unknown"]
        assert button == "Show all 21 pools"
