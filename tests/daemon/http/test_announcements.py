"""The route for Service addresses, on a daemon without Kubernetes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.daemon.events import RecentEvents
from weaveipam.daemon.http.announcements import ANNOUNCEMENTS, routes
from weaveipam.daemon.http.application import convert_errors
from weaveipam.daemon.http.events import EVENTS

PATH = "/v1/announcements"


@pytest.fixture
async def asker() -> AsyncIterator[Any]:
    """A client of the route."""
    api = web.Application(middlewares=[convert_errors])
    api[EVENTS] = RecentEvents()
    api.add_routes(routes())
    async with TestClient(TestServer(api)) as made:
        yield made


async def test_there_are_no_services(asker: Any) -> None:
    """Without Kubernetes, the response lists no addresses, explains why, and never changes."""
    first = await (await asker.get(PATH)).json()
    second = await (await asker.get(PATH, params={"after": first["version"], "wait": "0.01"})).json()

    assert ([], True, True) == (first["addresses"], first["known"], "--kubernetes" in first["why"])
    assert first == second


async def test_a_long_poll_ends_with_the_daemon(asker: Any) -> None:
    """`weaveipam routes` always has a poll in progress, for which a stopping daemon would otherwise wait."""
    query = {"after": (await (await asker.get(PATH)).json())["version"], "wait": "60"}
    waiting = asyncio.ensure_future(asker.get(PATH, params=query))
    await asker.get(PATH, params=query | {"wait": "0.01"})
    assert not waiting.done()

    asker.app[EVENTS].add(Report.info("stopping"))
    asker.app[EVENTS].ended = True

    assert (await (await waiting).json())["type"] == "not-ready"


@pytest.mark.parametrize(
    ("body", "status"),
    [
        ("{}", 200),
        ("[", 400),
        ('{"gateways": ["x"]}', 400),
        ("[]", 400),
        ('{"held": [[]]}', 400),
        ('{"held": ["x"]}', 400),
    ],
)
async def test_reports(asker: Any, body: str, status: int) -> None:
    """A posted report is accepted only if it can be parsed."""
    assert status == (await asker.post(PATH, data=body)).status


async def test_changes_are_optional(asker: Any) -> None:
    """Both routes respond with changes if they know the version in `since`, and otherwise with everything."""
    version = (await (await asker.get(PATH)).json())["version"]

    for since, expected in ((version, version), ("unknown", None)):
        for response in (
            await asker.get(PATH, params={"since": since}),
            await asker.post(PATH, params={"since": since}, data="{}"),
        ):
            assert expected == (await response.json())["since"]


async def test_each_report_stands_alone() -> None:
    """The held addresses of a report do not depend on earlier reports, even on rejected ones."""
    reports = []

    async def poll(report: NodeProfile | None, *_: object) -> bytes:
        reports.append(report and sorted(map(str, report.local.held)))
        return b"{}"

    api = web.Application(middlewares=[convert_errors])
    api.add_routes(routes())
    api[ANNOUNCEMENTS] = poll
    valid = [["10.0.0.1", "fd00::1"], ["10.0.0.2", "fd00::1"], [], ["10.0.0.1"]]
    async with TestClient(TestServer(api)) as client:
        for held in valid:
            await client.post(PATH, json={"held": held})
            await client.post(PATH, json={"held": ["10.0.0.9", "x"]})

    assert valid == reports
