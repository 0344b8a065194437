"""The requests that `weaveipam ui` passes on to the daemon."""

from __future__ import annotations

import secrets
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from support.broken_server import BrokenServer, broken_server
from weaveipam.client.endpoint import Endpoint
from weaveipam.daemon.http.application import serve
from weaveipam.daemon.http.proxy import application
from weaveipam.daemon.http.web_ui import Login

TOKEN = secrets.token_urlsafe(8)
LONG = b"0123456789" * 300_000


async def _echo(request: web.Request) -> web.Response:
    """Echoes the request, or returns a long response."""
    if request.path == "/v1/long":
        return web.Response(body=LONG)
    headers = [name for name in ("Cookie", "Authorization") if name in request.headers]
    return web.json_response({"target": request.rel_url.raw_path_qs, "headers": headers}, status=409)


@pytest.fixture
async def daemon(tmp_path: Path) -> AsyncIterator[web.AppRunner]:
    """A server on a socket that repeats each request."""
    api = web.Application()
    api.add_routes([web.route("*", "/{path:.*}", _echo)])
    runner = web.AppRunner(api)
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "api.sock")).start()
    yield runner
    await runner.cleanup()


@pytest.fixture
async def browser(daemon: web.AppRunner, tmp_path: Path) -> AsyncIterator[aiohttp.ClientSession]:  # noqa: ARG001 - runs
    """A browser that has signed in."""
    listening = socket.create_server(("127.0.0.1", 0))
    login = Login(TOKEN, "it is printed", once=True)
    serving = await serve(application(Endpoint(str(tmp_path / "api.sock")), login), [listening])
    url = f"http://127.0.0.1:{listening.getsockname()[1]}"
    async with aiohttp.ClientSession(url, cookie_jar=aiohttp.CookieJar(unsafe=True)) as session:
        await session.post("/sign-in", data={"token": TOKEN})
        yield session
    await serving.cleanup()


async def test_requests_arrive_as_they_were(browser: aiohttp.ClientSession) -> None:
    """The proxy preserves the encoded path, the query and the status, but does not forward the cookie."""
    answer = await browser.get("/v1/cluster/lookup/a%2Fb?network=x%26y")

    assert answer.status == 409
    assert await answer.json() == {"target": "/v1/cluster/lookup/a%2Fb?network=x%26y", "headers": []}


async def test_nothing_else_passes(browser: aiohttp.ClientSession) -> None:
    """The proxy rejects methods, paths and hosts that it does not explicitly allow."""
    assert (await browser.post("/v1/leave")).status == 401
    assert (await browser.get("/metrics")).status == 404
    for host in ("example.org", "127.0.0.1.example.org", "localhost.example.org:80", ""):
        assert (await browser.get("/", headers={"Host": host})).status == 403
    for host in ("localhost", "LOCALHOST:1", "127.0.0.1:65535", "[::1]:80"):
        assert (await browser.get("/", headers={"Host": host})).status == 200


async def test_a_stopped_daemon_is_named(browser: aiohttp.ClientSession, daemon: web.AppRunner) -> None:
    """If the daemon is not running, the error includes the socket path and the reason."""
    await daemon.cleanup()

    answer = await browser.get("/v1/members")

    assert answer.status == 502
    detail = (await answer.json())["detail"]
    assert "api.sock: " in detail


async def test_a_broken_connection_is_named(
    browser: aiohttp.ClientSession, daemon: web.AppRunner, tmp_path: Path
) -> None:
    """Wherever the connection to the daemon breaks, the browser gets the same error as for a stopped one."""
    async with in_place_of(daemon, tmp_path) as server:
        for _ in server.breaks():
            answer = await browser.get("/v1/members")

            assert answer.status == 502, server.start
            assert "api.sock: the connection broke" in (await answer.json())["detail"]


async def test_a_long_answer_passes(browser: aiohttp.ClientSession) -> None:
    """A response arrives complete, even if it is too long to buffer."""
    answer = await browser.get("/v1/long")

    assert await answer.read() == LONG


async def test_a_broken_long_answer_is_no_whole_one(
    browser: aiohttp.ClientSession, daemon: web.AppRunner, tmp_path: Path
) -> None:
    """If the connection to the daemon breaks mid-response, the connection to the browser breaks too."""
    async with in_place_of(daemon, tmp_path) as server:
        server.start = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(LONG) + 1, LONG)
        answer = await browser.get("/v1/long")

        with pytest.raises(aiohttp.ClientPayloadError):
            await answer.read()


@asynccontextmanager
async def in_place_of(daemon: web.AppRunner, folder: Path) -> AsyncIterator[BrokenServer]:
    """Replaces the daemon by a server whose connections break."""
    await daemon.cleanup()
    path = folder / "api.sock"
    path.unlink(missing_ok=True)
    async with broken_server(socket.create_server(str(path), family=socket.AF_UNIX)) as server:
        yield server
