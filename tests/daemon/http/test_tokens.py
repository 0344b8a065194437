"""Named tokens on a real daemon: access to the web UI, and revocation."""

from __future__ import annotations

import asyncio
import json
import re
from pathlib import Path

import aiohttp
import pytest

from simulations.testbeds.hosts import forks
from support.patience import PATIENCE_S
from support.tls_daemon import tls_daemon

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("pools", [(), ("a",)])
async def test_a_cookie_reads_until_its_token_is_revoked(tmp_path: Path, pools: tuple[str, ...]) -> None:
    """
    Revoking a token invalidates its cookie and ends its waiting requests.

    A new token with the same name does not make the cookie valid again.
    """
    with tls_daemon(tmp_path) as port:
        endpoint = port.endpoint(port.token("page", *pools))
        connector, jar = aiohttp.TCPConnector(ssl=endpoint.tls or True), aiohttp.CookieJar(unsafe=True)
        async with aiohttp.ClientSession(endpoint.url, connector=connector, cookie_jar=jar) as browser:

            async def status(method: str, target: str, **form: object) -> int:
                async with browser.request(method, target, data=form or None) as response:
                    await response.read()
                    return response.status

            assert await status("POST", "/sign-in", token=endpoint.token) == 200
            assert [cookie["secure"] for cookie in jar] == [True]
            last = port.daemon.ask("GET", "/v1/changes")["last"]
            waiting = asyncio.ensure_future(status("GET", f"/v1/changes?after={last}&wait=3600"))
            assert await status("GET", "/v1/cluster/check") == 200
            assert await status("DELETE", "/v1/allocations/vm") == 401

            port.daemon.ask("DELETE", "/v1/tokens/page")
            port.token("page")

            (end,) = await asyncio.wait_for(asyncio.gather(waiting, return_exceptions=True), PATIENCE_S)
            assert end == 401 or isinstance(end, aiohttp.ClientConnectionError)
            assert await status("GET", "/v1/status") == 401
            assert await status("POST", "/sign-in", token=endpoint.token) == 401


async def test_the_log_shows_what_each_token_did_without_its_secret(tmp_path: Path) -> None:
    """
    The log records what each token did, except for reads, and never contains the secret.

    The rejection of an unknown token explains that tokens are per daemon.
    """
    with tls_daemon(tmp_path) as port:
        endpoint = port.endpoint(port.token("ci", "a"))
        connector = aiohttp.TCPConnector(ssl=endpoint.tls or True)
        headers = {"Authorization": f"Bearer {endpoint.token}"}
        async with aiohttp.ClientSession(endpoint.url, connector=connector, headers=headers) as client:

            async def send(method: str, target: str, body: object = None) -> str:
                async with client.request(method, target, json=body) as response:
                    return await response.text()

            await send("GET", "/v1/status")
            await send("POST", "/v1/allocations", {"key": "vm"})
            await send("DELETE", "/v1/allocations/vm")
            await send("DELETE", "/v1/pools/a")
            port.daemon.ask("DELETE", "/v1/tokens/ci")
            assert "Tokens are per daemon" in await send("GET", "/v1/status")
        log = port.daemon.log.read_text()

    lines = [json.loads(line) for line in log.splitlines() if '"token-' in line]
    assert [
        ("token-created", "ci", None, None),
        ("token-change", "ci", "POST /v1/allocations", "vm"),
        ("token-change", "ci", "DELETE /v1/allocations/vm", None),
        ("token-rejected", "ci", None, None),
        ("token-revoked", "ci", None, None),
        ("token-rejected", "", None, None),
    ] == [(line["event"], line["token"], line.get("request"), line.get("key")) for line in lines]
    assert endpoint.token
    assert endpoint.token not in log


async def test_ui_shows_a_daemon_on_another_host(tmp_path: Path) -> None:
    """`weaveipam ui` can show a daemon on another host with only a read-only token."""
    with tls_daemon(tmp_path) as port:
        log, file = tmp_path / "ui.log", tmp_path / "ui.token"
        file.write_text(port.token("ui"))
        ui = forks.start(
            ["ui", "--host", port.host, "--ca-file", port.certificate, "--token-file", file], log
        )
        try:
            port.daemon.wait(lambda: "#token=" in log.read_text(), "shown")
            ((base, token),) = re.findall(r"(\S+)#token=(\S+)", log.read_text())
            async with aiohttp.ClientSession(base, cookie_jar=aiohttp.CookieJar(unsafe=True)) as browser:
                await (await browser.post("/sign-in", data={"token": token})).read()
                assert (await (await browser.get("/v1/status")).json())["name"] == "n1"
        finally:
            ui.terminate()
            ui.wait()
