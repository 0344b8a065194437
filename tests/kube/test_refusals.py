"""Responses that a real API server sends only under load or after hours: 401, 410 and 429."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from support.patience import PATIENCE_S
from weaveipam.kube.access import Access
from weaveipam.kube.client import NODES, ApiError, Client, Object
from weaveipam.kube.watch import _changes, follow

EXPIRED = {"kind": "Status", "code": 410, "reason": "Expired", "message": "too old resource version"}


def node(name: str) -> Object:
    """An object."""
    return {"metadata": {"name": name, "resourceVersion": "1"}}


def page(version: str, name: str, rest: str = "") -> web.Response:
    """A part of a list, with one object."""
    metadata = {"resourceVersion": version, "continue": rest}
    return web.json_response({"metadata": metadata, "items": [node(name)]})


def busy(wait_s: int) -> web.Response:
    """The response of a server that is rate limiting requests."""
    return web.Response(status=429, text="Too many requests", headers={"Retry-After": str(wait_s)})


@asynccontextmanager
async def answering(
    *answers: web.Response, token: Path | None = None
) -> AsyncIterator[tuple[Access, list[web.BaseRequest]]]:
    """Runs a server that sends these responses in turn. Yields its access, and the requests that it got."""
    requests: list[web.BaseRequest] = []

    async def answer(request: web.BaseRequest) -> web.Response:
        requests.append(request)
        return answers[len(requests) - 1]

    async with RawTestServer(answer, host="127.0.0.1") as server:
        yield Access(f"http://127.0.0.1:{server.port}", token=token), requests


@pytest.mark.slow
async def test_a_busy_server_is_asked_again_when_it_says() -> None:
    """
    A rate-limited request is retried after the delay that the server specifies.

    If that delay is longer than a request may take, the error has the server's reason.
    """
    async with answering(busy(1), web.json_response(node("a")), busy(600)) as (access, requests):
        began = time.monotonic()
        async with Client(access) as client:
            assert node("a") == await client.get(NODES, "a")
        assert time.monotonic() - began >= 1
        async with Client(access, timeout_s=2) as client:
            with pytest.raises(ApiError, match=r"\(429\): Too many requests"):
                await client.get(NODES, "a")

    assert 3 == len(requests)


async def test_a_list_starts_again_when_its_pages_expire() -> None:
    """A list restarts when its pages expire, and the result has no object from the expired pages."""
    answers = page("1", "old", rest="next"), web.json_response(EXPIRED, status=410), page("2", "new")
    async with answering(*answers) as (access, requests), Client(access) as client:
        listing = await client.listing(NODES)

    assert ([node("new")], "2") == (listing.items, listing.version)
    assert "continue" not in requests[-1].query


@pytest.mark.parametrize("is_event", [False, True])
async def test_an_expired_watch_leads_to_a_new_list(*, is_event: bool) -> None:
    """An expired watch, signalled by an HTTP status or an event, causes a new list and is not a failure."""
    event = web.json_response({"type": "ERROR", "object": EXPIRED})
    event.text = f"{event.text}\n"
    gone = event if is_event else web.json_response(EXPIRED, status=410)
    failures: list[Exception] = []
    async with (
        answering(page("1", "old"), gone, page("9", "new")) as (access, _),
        Client(access) as client,
        aclosing(follow(client, NODES, failed=failures.append)) as changes,
    ):
        lists = [await anext(changes), await anext(changes)]

    assert [([node("old")], "1"), ([node("new")], "9")] == [(seen.items, seen.version) for seen in lists]
    assert not failures


async def test_a_watch_goes_on_with_a_renewed_token(tmp_path: Path) -> None:
    """A watch continues with the new token after the kubelet has replaced the token file."""
    token = tmp_path / "token"
    token.write_text("expired")
    refusal = web.json_response({"reason": "Unauthorized"}, status=401)

    def renew(_: Exception) -> None:
        token.write_text("renewed")

    async with (
        answering(refusal, page("1", "a"), token=token) as (access, requests),
        Client(access) as client,
        aclosing(follow(client, NODES, failed=renew)) as changes,
    ):
        assert [node("a")] == (await anext(changes)).items

    assert ["Bearer expired", "Bearer renewed"] == [request.headers["Authorization"] for request in requests]


@pytest.mark.parametrize(("may_lag", "versions"), [(True, ["0", "5"]), (False, [None, None])])
async def test_only_lists_that_may_lag_come_from_the_cache(versions: list[str], *, may_lag: bool) -> None:
    """
    Only lists that may lag are served from the server's cache, and none is older than the previous one.

    They have no limit, because a limit together with a version would bypass the cache.
    """
    answers = page("5", "old"), web.json_response(EXPIRED, status=410), page("9", "new")
    async with (
        answering(*answers) as (access, requests),
        Client(access) as client,
        aclosing(follow(client, NODES, may_lag=may_lag)) as changes,
    ):
        assert ["5", "9"] == [(await anext(changes)).version for _ in range(2)]

    first, watch, second = (request.query for request in requests)
    assert versions == [first.get("resourceVersion"), second.get("resourceVersion")]
    assert may_lag != ("limit" in second)
    assert 300 <= int(watch["timeoutSeconds"]) <= 600


async def test_a_watch_ends_when_its_bookmarks_stop() -> None:
    """A watch ends when its bookmarks stop, even if the connection stays open, as a proxy may keep it."""
    over = asyncio.Event()

    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(json.dumps({"type": "BOOKMARK", "object": node("")}).encode() + b"\n")
        await over.wait()
        return response

    async with (
        RawTestServer(answer, host="127.0.0.1") as server,
        Client(Access(f"http://127.0.0.1:{server.port}")) as client,
        asyncio.timeout(PATIENCE_S),
    ):
        changes = _changes(client, NODES.path(), {"resourceVersion": "0"}, 600, bookmark_s=0.01)
        assert ["BOOKMARK"] == [change async for change, _ in changes]
        over.set()
