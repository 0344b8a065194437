"""The client of NetBox's REST API."""

from __future__ import annotations

import socket
import ssl
from contextlib import aclosing
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from simulations.testbeds.netbox import database
from simulations.testbeds.netbox.server import OLD_TOKEN, TOKEN, Fault, NetBoxServer
from support.broken_server import broken_server
from support.tls_daemon import certify, sign
from weaveipam.integrations.address_manager import ManagerError, ManagerUnavailableError
from weaveipam.integrations.netbox.client import (
    ADDRESSES,
    DeniedError,
    NetBox,
    RejectedError,
    api_url,
    token_reader,
)
from weaveipam.integrations.netbox.marks import Mark


@pytest.mark.parametrize("end", ["", "/", "/api", "/api/", "/ "])
def test_the_url_may_end_in_any_way(end: str) -> None:
    """The API is found below NetBox's path, however the URL ends."""
    assert str(api_url(f"https://example.org/netbox{end}")) == "https://example.org/netbox/api/"


@pytest.mark.parametrize("url", ["", "example.org", "ftp://example.org", "http://[", "http://a:secret@b"])
def test_a_wrong_url_is_refused(url: str) -> None:
    """An invalid URL is rejected with a message that does not repeat a password."""
    with pytest.raises(ManagerError, match="NetBox URL") as caught:
        api_url(url)
    assert "secret" not in str(caught.value)


async def test_no_other_server_is_asked(server: NetBoxServer, netbox: NetBox) -> None:
    """All pages are read although `next` names another server, and a redirect there is only reported."""
    for last in range(7):
        server.database.add(database.ADDRESSES, address=f"192.0.2.{last}/24")
    async with NetBoxServer() as other:
        server.page_max, server.public_url, server.login_url = 2, other.url, f"{other.url}/login/"
        assert len(await netbox.records(ADDRESSES, {}, bool)) == 7
        server.expired.add(TOKEN)
        with pytest.raises(DeniedError, match=r"redirects to .*/login/.*token is wrong"):
            await netbox.records(ADDRESSES, {}, bool)
        assert other.requests == []


async def test_paging_ends_if_its_filter_is_ignored(server: NetBoxServer, netbox: NetBox) -> None:
    """If NetBox ignores the paging filter, getting the same page again is an error."""
    for last in range(2):
        server.database.add(database.ADDRESSES, address=f"192.0.2.{last}/24")
    server.page_max, server.database.ignored_filters = 1, {"id__gt"}
    with pytest.raises(DeniedError, match="ignores"):
        await netbox.records(ADDRESSES, {}, bool)


async def test_a_token_can_be_replaced(server: NetBoxServer, tmp_path: Path) -> None:
    """Both token versions work, the token file is read again, and no message contains the token."""
    file = tmp_path / "token"
    server.expired.add(OLD_TOKEN)
    async with aclosing(NetBox(server.url, token_reader(file, {}))) as netbox:
        for text, why in (
            (None, "cannot read"),
            ("", "no token"),
            ("a\nb", "damaged"),
            (OLD_TOKEN, "expired"),
        ):
            if text is not None:
                file.write_text(text)
            with pytest.raises(DeniedError, match=why) as caught:
                await netbox.request("GET", ADDRESSES)
            assert OLD_TOKEN not in str(caught.value)
        server.expired.clear()
        for text in (OLD_TOKEN, f"{TOKEN}\r\n", f"\ufeffBearer {TOKEN}"):
            file.write_text(text)
            assert await netbox.records(ADDRESSES, {}, bool) == []


async def test_only_safe_requests_are_repeated(server: NetBoxServer, netbox: NetBox) -> None:
    """A GET is repeated after status 500, and a POST only after 429."""
    server.faults += [Fault(500, "GET"), Fault(429, "POST"), Fault(500, "POST"), Fault(409, "POST")]
    assert await netbox.records(ADDRESSES, {}, bool) == []
    with pytest.raises(ManagerUnavailableError, match="status 500"):
        await netbox.request("POST", ADDRESSES, body={"address": "192.0.2.1/24"})
    with pytest.raises(RejectedError, match="status 409"):
        await netbox.request("POST", ADDRESSES, body={"address": "192.0.2.1/24"})
    assert [method for method, _ in server.requests] == ["GET", "GET", "POST", "POST", "POST"]


REQUIRED = {"vrf": ["A value is required."]}


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ({"detail": "No."}, "No"),
        (REQUIRED, "vrf: A value is required"),
        ([{}] * 99 + [REQUIRED], "vrf: A value is required"),
        (
            {"detail": "50 failed.", "errors": [{"index": n, "errors": REQUIRED} for n in range(50)]},
            "50 failed; vrf: A value is required",
        ),
        ({"detail": "1 failed.", "errors": [{"id": 7, "errors": {"__all__": ["Used."]}}]}, "1 failed; Used"),
        ({"error": "two\nlines", "exception": "KeyError"}, "error: two lines; exception: KeyError"),
    ],
)
async def test_an_error_has_the_reasons_of_netbox(body: object, reason: str) -> None:
    """Each reason appears once, wherever the release of NetBox puts it."""

    async def reject(_request: web.BaseRequest) -> web.Response:
        return web.json_response(body, status=400)

    server = RawTestServer(reject)
    async with server, aclosing(NetBox(str(server.make_url("")), lambda: TOKEN)) as netbox:
        with pytest.raises(RejectedError, match=f"status 400: {reason}$"):
            await netbox.request("POST", ADDRESSES, body=[])


async def test_a_slow_or_wrong_server_is_named(server: NetBoxServer) -> None:
    """A request has a time limit, and a wrong path is not mistaken for a missing record."""
    async with aclosing(NetBox(f"{server.url}/wrong", lambda: TOKEN)) as netbox:
        with pytest.raises(DeniedError, match="Correct the URL"):
            await netbox.request("GET", ADDRESSES)
    server.delay_s = 60
    async with aclosing(NetBox(server.url, lambda: TOKEN, timeout_s=0.05)) as netbox:
        with pytest.raises(ManagerUnavailableError, match=r"within 0\.05 s"):
            await netbox.request("GET", ADDRESSES)


@pytest.mark.parametrize("text", ["ä/<b>&\"'", "a\0b\nc\udcff", "x" * 500, "end \u00a0 ", ""])
async def test_netbox_stores_a_description_unchanged(netbox: NetBox, text: str) -> None:
    """NetBox stores our descriptions unchanged, or the mirror would write them again in each round."""
    mark = Mark.of("a cluster] with a strange name")
    description = mark.describe(text)
    await netbox.request("POST", ADDRESSES, body={"address": "192.0.2.1/24", "description": description})

    (record,) = await netbox.records(ADDRESSES, mark.filters, mark.is_on)
    assert record["description"] == description


async def test_a_broken_connection_is_an_absence() -> None:
    """Wherever the connection breaks, the error says that NetBox is not responding."""
    listening = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{listening.getsockname()[1]}"
    async with broken_server(listening) as server, aclosing(NetBox(url, lambda: TOKEN)) as netbox:
        for _ in server.breaks():
            with pytest.raises(ManagerUnavailableError, match="is not responding"):
                await netbox.request("GET", "status/")


async def test_the_advice_for_an_unknown_authority_helps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both `ca_file` and $SSL_CERT_FILE accept a CA with OpenSSL's defaults, in every Python release."""
    (authority, _), own = certify(tmp_path / "ca"), certify(tmp_path / "server")
    sign(tmp_path)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(*own)

    async def answer(_request: web.BaseRequest) -> web.Response:
        return web.json_response({"results": []})

    async def read(ca_file: Path | None) -> object:
        async with aclosing(NetBox(str(server.make_url("")), lambda: TOKEN, ca_file)) as netbox:
            return await netbox.records(ADDRESSES, {}, bool)

    server = RawTestServer(answer)
    await server.start_server(ssl=tls)
    async with server:
        with pytest.raises(DeniedError, match=r"not trusted.*ca_file or \$SSL_CERT_FILE"):
            await read(None)
        assert [] == await read(authority)
        monkeypatch.setenv("SSL_CERT_FILE", str(authority))
        assert [] == await read(None)
