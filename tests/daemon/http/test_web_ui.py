"""Access to the web UI on the daemon's HTTP port, and what a browser's cookie permits."""

from __future__ import annotations

import re
import socket
from collections.abc import AsyncIterator
from importlib.resources import files

import aiohttp
import pytest

from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.status import GetMembers, MemberList
from weaveipam.daemon.http.application import application, serve
from weaveipam.daemon.http.web_ui import HEADERS

TOKEN = "secret"  # noqa: S105 - of this test
BROWSER = {"Accept": "text/html,*/*"}
BYTES_MAX = 300_000


async def _ask(request: Request) -> Response:
    assert request == GetMembers(), request
    return MemberList(())


async def _metrics() -> bytes:
    return b""


@pytest.fixture
async def browser() -> AsyncIterator[aiohttp.ClientSession]:
    """A client with cookies at a port that needs a token."""
    listening = socket.create_server(("127.0.0.1", 0))
    serving = await serve(application(_ask, _metrics, token=TOKEN), [listening])
    jar = aiohttp.CookieJar(unsafe=True)  # for a numeric address
    url = f"http://127.0.0.1:{listening.getsockname()[1]}"
    async with aiohttp.ClientSession(url, cookie_jar=jar, headers=BROWSER) as session:
        yield session
    await serving.cleanup()


async def test_the_page_needs_the_token(browser: aiohttp.ClientSession) -> None:
    """Without the token, a browser gets a form. Other programs get a problem document."""
    page = await browser.get("/")
    assert (page.status, page.content_type) == (401, "text/html")
    assert 'name="token"' in await page.text()
    for path, accept in (("/", "*/*"), ("/v1/members", "text/html"), ("/ui/main.js", "text/html")):
        refused = await browser.get(path, headers={"Accept": accept})
        assert (refused.status, refused.content_type) == (401, "application/problem+json")

    shown = await browser.get("/", headers={"Authorization": f"Bearer {TOKEN}"})
    assert (shown.status, shown.content_type) == (200, "text/html")


async def test_a_wrong_token_is_refused(browser: aiohttp.ClientSession) -> None:
    """A wrong or missing token is rejected with a message in the form, and no cookie is set."""
    for fields in ({"token": "wrong"}, {"token": "wröng"}, {"token": "x" * 5000}, {"other": "x"}):
        answer = await browser.post("/sign-in", data=fields)
        assert answer.status == 401
        assert "This token is wrong." in await answer.text()
    assert (await browser.get("/v1/members")).status == 401


async def test_the_cookie_reads_and_changes_nothing(browser: aiohttp.ClientSession) -> None:
    """With the cookie, a browser can use all GET routes. Other methods need the token itself."""
    page = await browser.post("/sign-in", data={"token": f" {TOKEN}\n"})
    assert (page.status, page.url.path) == (200, "/")
    assert "<title>weaveipam</title>" in await page.text()
    (cookie,) = browser.cookie_jar
    assert cookie["httponly"]
    assert TOKEN not in cookie.value
    assert (await browser.get("/v1/members")).status == 200

    for method, path in (("POST", "/v1/allocations"), ("DELETE", "/v1/allocations/k"), ("POST", "/v1/leave")):
        refused = await browser.request(method, path)
        assert (refused.status, refused.headers["WWW-Authenticate"]) == (401, "Bearer")


async def test_the_page_is_small_and_complete(browser: aiohttp.ClientSession) -> None:
    """All files that the web UI uses exist on this server, and its security policy is strict."""
    await browser.post("/sign-in", data={"token": TOKEN})
    names = {"ui/" + file.name for file in files("weaveipam.daemon").joinpath("ui").iterdir()}
    total = 0
    for path in ("", *sorted(names - {"ui/index.html", "ui/sign-in.html"})):
        answer = await browser.get(f"/{path}")
        text = await answer.text()
        assert answer.status == 200, path
        assert HEADERS.items() <= dict(answer.headers).items()
        assert "https://" not in text
        used = re.findall(r'(?:src|href)="([^"#]+)"', text) + re.findall(r'from "\./([^"]+)"', text)
        assert {name if "/" in name else f"ui/{name}" for name in used} <= names
        total += len(text)
    assert total < BYTES_MAX
    missing = await browser.get("/ui/..%2Fapi%2Fpage.py")
    assert missing.status == 404
