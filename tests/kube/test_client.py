"""Single requests to a real API server."""

from __future__ import annotations

import asyncio
import gc
import socket
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
import pytest_asyncio
import uvloop
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from simulations.testbeds.apiserver import ApiServer
from support.broken_server import broken_server
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import (
    CONFIG_MAPS,
    KEEPALIVE,
    NODES,
    PAGE,
    ApiError,
    ApiUnreachableError,
    Client,
    ConflictError,
    ExistsError,
    ForbiddenError,
    Kind,
    NotFoundError,
)

pytestmark = pytest.mark.slow

ACCOUNTS = Kind("serviceaccounts")


@pytest_asyncio.fixture
async def client(api_server: ApiServer) -> AsyncIterator[Client]:
    """A client with administrator permissions."""
    async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
        yield client


async def test_an_object_from_birth_to_end(client: Client) -> None:
    """An object can be created, read, replaced, patched and deleted."""
    made = await client.create(CONFIG_MAPS, {"metadata": {"name": "life"}, "data": {"a": "1"}}, "default")
    made["data"]["b"] = "2"
    await client.update(CONFIG_MAPS, made)
    patched = await client.patch(CONFIG_MAPS, "life", {"data": {"a": None, "c": "3"}}, "default")

    assert {"b": "2", "c": "3"} == patched["data"]
    assert patched == await client.get(CONFIG_MAPS, "life", "default")

    kept = {"metadata": {"finalizers": ["example.org/keep"]}}
    await client.patch(CONFIG_MAPS, "life", kept, "default")
    left = await client.delete(CONFIG_MAPS, "life", "default")
    assert left is not None
    assert "deletionTimestamp" in left["metadata"]
    await client.patch(CONFIG_MAPS, "life", {"metadata": {"finalizers": None}}, "default")

    with pytest.raises(NotFoundError, match='configmaps "life" not found'):
        await client.get(CONFIG_MAPS, "life", "default")


async def test_of_two_changes_to_one_version_one_is_made(client: Client) -> None:
    """The second writer gets an error, because it has read an old version."""
    made = await client.create(CONFIG_MAPS, {"metadata": {"name": "raced"}}, "default")
    await client.update(CONFIG_MAPS, {**made, "data": {"by": "first"}})

    with pytest.raises(ConflictError):
        await client.update(CONFIG_MAPS, {**made, "data": {"by": "second"}})
    with pytest.raises(ExistsError):
        await client.create(CONFIG_MAPS, {"metadata": {"name": "raced"}}, "default")


async def test_many_objects_come_in_pages(client: Client) -> None:
    """If one response cannot hold all objects, the client reads several pages and returns each once."""
    names = [f"many-{number}" for number in range(PAGE + 1)]
    for start in range(0, len(names), 50):
        await asyncio.gather(
            *(
                client.create(CONFIG_MAPS, {"metadata": {"name": name, "labels": {"of": "many"}}}, "default")
                for name in names[start : start + 50]
            )
        )

    listing = await client.listing(CONFIG_MAPS, "default", labels="of=many")

    assert sorted(names) == sorted(item["metadata"]["name"] for item in listing.items)


async def test_a_version_of_the_future_gives_the_present_state(client: Client) -> None:
    """A future resource version, as a client has after a restore of the server, returns the current state."""
    made = await client.create(NODES, {"metadata": {"name": "restored"}})
    version = made["metadata"]["resourceVersion"]

    for since in (version, f"{version}000"):
        listing = await client.listing(NODES, fields="metadata.name=restored", since=since)
        assert ["restored"] == [item["metadata"]["name"] for item in listing.items]


async def test_the_kernel_probes_connections(client: Client) -> None:
    """Connections use TCP keepalive, so a watch does not wait minutes for a server that has lost power."""
    await client.listing(NODES)
    (transport,) = client._connector._transports
    connected = transport.get_extra_info("socket")

    assert connected.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    assert KEEPALIVE["TCP_KEEPIDLE"] == connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)


async def test_a_missing_right_is_named(client: Client, tmp_path: Path) -> None:
    """The error names the missing RBAC permission, and a renewed token is used immediately."""
    await client.create(ACCOUNTS, {"metadata": {"name": "poor"}}, "default")
    token = await client.create(Kind("serviceaccounts/poor/token"), {"spec": {}}, "default")
    file = tmp_path / "token"
    file.write_text("stale")
    access = Access(client.access.server, authority=client.access.authority, token=file)

    async with Client(access) as poor:
        with pytest.raises(ApiError, match=r"was refused \(401\)"):
            await poor.listing(NODES)
        file.write_text(token["status"]["token"])
        with pytest.raises(ForbiddenError, match=r'default:poor" cannot list resource "nodes"') as caught:
            await poor.listing(NODES)

    assert access.server in str(caught.value)


async def test_a_server_that_nobody_trusts_is_refused(client: Client) -> None:
    """An untrusted server is rejected with an error that says why its certificate is invalid."""
    async with Client(Access(client.access.server)) as stranger:
        with pytest.raises(ApiUnreachableError, match="certificate verify failed"):
            await stranger.listing(NODES)


async def test_a_silent_server_is_given_up() -> None:
    """If a server accepts a connection but never responds, the request times out with the server's name."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        async with Client(Access(f"http://127.0.0.1:{port}"), timeout_s=0.2) as client:
            with pytest.raises(ApiUnreachableError, match=f"{port}/api/v1/nodes: no response within 0.2 s"):
                await client.listing(NODES)


@pytest.mark.parametrize(("status", "is_repeated"), [(429, False), (504, True)])
async def test_a_lagging_cache_fails_the_first_page(status: int, is_repeated: bool) -> None:
    """A busy server is not asked for everything at once. Otherwise the list is repeated without pages."""

    async def respond(request: web.BaseRequest) -> web.Response:
        if "limit" in request.query:
            return web.json_response({"message": "Too large resource version: 9, current: 8"}, status=status)
        return web.json_response({"metadata": {"resourceVersion": "9"}})

    async with (
        RawTestServer(respond, host="127.0.0.1") as server,
        Client(Access(f"http://127.0.0.1:{server.port}")) as client,
    ):
        if is_repeated:
            assert "9" == (await client.listing(NODES)).version
        else:
            with pytest.raises(ApiError, match="429"):
                await client.listing(NODES)


async def test_open_requests_block_no_others() -> None:
    """More requests than aiohttp's default limit can be open at the same time, as watches are."""
    everyone = asyncio.Barrier(120)

    async def respond(_: web.BaseRequest) -> web.Response:
        await everyone.wait()
        return web.json_response({})

    async with (
        RawTestServer(respond, host="127.0.0.1") as server,
        Client(Access(f"http://127.0.0.1:{server.port}")) as client,
    ):
        assert [{}] * 120 == await asyncio.gather(*(client.get(NODES, "a") for _ in range(120)))


async def test_a_broken_connection_is_an_unreachable_server() -> None:
    """Wherever the connection breaks, the caller gets the same error."""
    listening = socket.create_server(("127.0.0.1", 0))
    access = Access(f"http://127.0.0.1:{listening.getsockname()[1]}")
    async with broken_server(listening) as server, Client(access) as client:
        for _ in server.breaks():
            with pytest.raises(ApiUnreachableError):
                await client.listing(NODES)


@pytest.mark.parametrize(("run", "turns"), [(asyncio.run, 3), (uvloop.run, 1)], ids=["asyncio", "uvloop"])
def test_a_cancelled_request_leaves_no_connection(
    api_server: ApiServer, run: Callable[..., None], turns: int
) -> None:
    """A cancelled request closes its connection. An open socket would fail the test with a warning."""

    async def cancel_requests() -> None:
        async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
            for _ in range(3):
                await client.listing(NODES)
                request = asyncio.ensure_future(client.listing(NODES))
                for _ in range(turns):  # too few for the answer
                    await asyncio.sleep(0)
                assert request.cancel()
                await asyncio.wait([request])

    for _ in range(10):
        run(cancel_requests())
    gc.collect()
