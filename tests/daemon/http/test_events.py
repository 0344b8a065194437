"""The route for events, on a real unix socket."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.daemon.events import RecentEvents
from weaveipam.daemon.http.application import application, serve
from weaveipam.daemon.http.events import EVENTS

PROMPT_S = 10.0
"""Far longer than an answer takes, and far shorter than a request may wait."""


@pytest.fixture
def recent() -> RecentEvents:
    """A daemon that has started at second 5."""
    events = RecentEvents(lambda: 5.0)
    events.add(Report.info("starting"))
    return events


@pytest.fixture
async def client(recent: RecentEvents, tmp_path: Path) -> AsyncIterator[aiohttp.ClientSession]:
    """An HTTP client of the served API."""
    listening = socket.socket(socket.AF_UNIX)
    listening.bind(str(tmp_path / "api.sock"))
    api = application(_refuse, _metrics)
    api[EVENTS] = recent
    serving = await serve(api, [listening])
    connector = aiohttp.UnixConnector(str(tmp_path / "api.sock"))
    async with aiohttp.ClientSession("http://daemon", connector=connector) as session:
        yield session
    await serving.cleanup()


async def _refuse(_request: Request) -> Response:
    return Refusal(Reason.NOT_READY, "this daemon has no node")


async def _metrics() -> bytes:
    return b""


async def ask(client: aiohttp.ClientSession, query: str = "", status: int = 200) -> Any:
    """Returns the response, which must arrive soon."""
    async with asyncio.timeout(PROMPT_S), client.get(f"/v1/events{query}") as response:
        assert response.status == status
        return await response.json()


async def test_all_events_are_there_at_once(client: aiohttp.ClientSession) -> None:
    """The first request gets all events without waiting."""
    event = {"id": 5000, "at": "1970-01-01T00:00:05Z", "level": "info", "event": "starting"}

    answer = await ask(client, "?wait=60")

    assert answer == {"events": [{**event, "text": "The daemon has started."}], "last": 5000}


async def test_a_client_waits_for_news(client: aiohttp.ClientSession, recent: RecentEvents) -> None:
    """A long poll returns with the next event, or with an empty list if it times out."""
    assert await ask(client, "?after=5000&wait=0.01") == {"events": [], "last": 5000}

    waiting = asyncio.ensure_future(ask(client, "?after=5000&wait=60"))
    await asyncio.sleep(0.05)
    recent.add(Report.info("ready"))

    assert [event["event"] for event in (await waiting)["events"]] == ["ready"]


async def test_nobody_waits_for_a_daemon_that_ends(
    client: aiohttp.ClientSession, recent: RecentEvents
) -> None:
    """On shutdown, waiting clients get the last event and new requests are rejected, so the exit is quick."""
    recent.add(Report.info("stopping"))
    recent.ended = True

    answer = await ask(client, "?after=5000&wait=60")
    assert [event["event"] for event in answer["events"]] == ["stopping"]
    assert (await ask(client, f"?after={answer['last']}&wait=60", 503))["type"] == "not-ready"


@pytest.mark.parametrize("after", ["x", "-1", "1.5", "9" * 30, "%C2%B2"])
async def test_a_wrong_id_is_refused(client: aiohttp.ClientSession, after: str) -> None:
    """The error for an invalid event ID names the parameter and the expected value."""
    assert "after: expected the number in `last`" in (await ask(client, f"?after={after}", 400))["detail"]
