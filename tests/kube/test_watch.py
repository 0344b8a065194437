"""Watching objects on a real API server, which also stops and restarts."""

from __future__ import annotations

import asyncio
import itertools
import json
import socket
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

import pytest
from aiohttp import test_utils, web

from simulations.testbeds.apiserver import ApiServer
from support.patience import PATIENCE_S
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, ApiUnreachableError, Client, Object
from weaveipam.kube.informer import Informer, Source
from weaveipam.kube.watch import follow
from weaveipam.system.clock import Backoff


async def watched(
    client: Client, failed: Callable[[Exception], None] = lambda _: None
) -> AsyncGenerator[set[str], None]:
    """The names of the labelled objects: first as they are now, and again after each change."""
    cache = Informer(client, Source(CONFIG_MAPS), failed)
    async with aclosing(follow(client, CONFIG_MAPS, "default", labels="is=watched", failed=failed)) as watch:
        async for changes in watch:
            cache.take(changes)
            yield {name for _, name in cache.objects}


async def until(states: AsyncGenerator[set[str], None], names: set[str]) -> None:
    """Reads until exactly the objects with these names exist."""
    async with asyncio.timeout(60):
        async for found in states:
            if names == found:
                return


def labelled(name: str) -> Object:
    """A new object with the label that the tests watch."""
    return {"metadata": {"name": name, "labels": {"is": "watched"}}}


@pytest.mark.slow
async def test_changes_are_seen(api_server: ApiServer) -> None:
    """The watch returns all objects, first at once, and then after each change."""
    async with (
        Client(from_kubeconfig([api_server.kubeconfig])) as client,
        aclosing(watched(client)) as states,
    ):
        await client.create(CONFIG_MAPS, labelled("first"), "default")
        await until(states, {"first"})
        await client.create(CONFIG_MAPS, labelled("second"), "default")
        await until(states, {"first", "second"})
        for name in ("first", "second"):
            await client.delete(CONFIG_MAPS, name, "default")
        await until(states, set())


@pytest.mark.slow
@pytest.mark.filterwarnings(
    "ignore::pytest.PytestUnraisableExceptionWarning"
)  # aiohttp drops a dead connection
async def test_an_outage_hides_nothing(own_api_server: ApiServer) -> None:
    """
    A restarted server has another certificate and no old versions.

    The watch then lists all objects again.
    """
    failures: asyncio.Queue[Exception] = asyncio.Queue()
    async with (
        Client(from_kubeconfig([own_api_server.kubeconfig])) as client,
        aclosing(watched(client, failures.put_nowait)) as states,
    ):
        await client.create(CONFIG_MAPS, labelled("before"), "default")
        await until(states, {"before"})
        for number in range(5):  # creates versions that this watch does not see
            await client.create(CONFIG_MAPS, {"metadata": {"name": f"other-{number}"}}, "default")
        reading = asyncio.ensure_future(until(states, {"after"}))
        own_api_server.stop()
        assert isinstance(await failures.get(), ApiUnreachableError)
        own_api_server.renew_certificate()
        await asyncio.to_thread(own_api_server.start)
        await client.delete(CONFIG_MAPS, "before", "default")
        await client.create(CONFIG_MAPS, labelled("after"), "default")
        await reading
        await client.delete(CONFIG_MAPS, "after", "default")


@pytest.mark.nightly
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # as above
async def test_a_restore_of_etcd_hides_nothing(own_api_server: ApiServer) -> None:
    """After etcd has returned to an earlier revision, the watch lists all objects again."""
    async with (
        Client(from_kubeconfig([own_api_server.kubeconfig])) as client,
        aclosing(watched(client)) as states,
    ):
        await client.create(CONFIG_MAPS, labelled("restored"), "default")
        await until(states, {"restored"})
        own_api_server.back_up()
        for number in range(100):  # more revisions than the server writes when it starts
            await client.create(CONFIG_MAPS, {"metadata": {"name": f"other-{number}"}}, "default")
        await client.delete(CONFIG_MAPS, "restored", "default")
        await client.create(CONFIG_MAPS, labelled("lost"), "default")
        await until(states, {"lost"})

        await asyncio.to_thread(own_api_server.restore)

        await until(states, {"restored"})
        await client.create(CONFIG_MAPS, labelled("new"), "default")
        await until(states, {"restored", "new"})


@pytest.mark.slow
@pytest.mark.parametrize(("latest", "is_listed_again"), [("7", False), ("9", False), ("6", True)])
async def test_an_interrupted_watch_lists_again_only_if_the_server_went_back(
    latest: str, is_listed_again: bool
) -> None:
    """A server that still has the version of a watch gets a request for an empty list, but no full list."""
    versions = iter(("7", latest, latest))

    async def respond(request: web.Request) -> web.Response:
        if "watch" not in request.query:
            return web.json_response({"metadata": {"resourceVersion": next(versions)}, "items": []})
        if next(watches) == 0:
            return web.Response()
        item = {"metadata": {"resourceVersion": "10"}}
        return web.Response(text=json.dumps({"type": "ADDED", "object": item}) + "\n")

    watches = itertools.count()
    application = web.Application()
    application.add_routes([web.get("/api/v1/configmaps", respond)])
    async with (
        test_utils.TestServer(application) as server,
        Client(Access(f"http://{server.host}:{server.port}")) as client,
        aclosing(follow(client, CONFIG_MAPS)) as changes,
    ):
        assert (await anext(changes)).version == "7"
        assert (await anext(changes)).version == (latest if is_listed_again else "")


async def test_failures_are_told_and_tried_again() -> None:
    """While the server is down, the watch repeats its request and reports the errors."""
    told: asyncio.Queue[Exception] = asyncio.Queue()
    with socket.socket() as down:  # bound, so that no other process uses the port, but not listening
        down.bind(("127.0.0.1", 0))
        port = down.getsockname()[1]
        async with Client(Access(f"http://127.0.0.1:{port}")) as client:
            reading = asyncio.ensure_future(anext(follow(client, CONFIG_MAPS, failed=told.put_nowait)))
            for _ in range(2):
                assert f"127.0.0.1:{port}" in str(await told.get())
            reading.cancel()
            with pytest.raises(asyncio.CancelledError):
                await reading


def test_waits_grow_to_a_limit() -> None:
    """The backoff doubles up to a limit, with jitter of up to half, and resets after a success."""
    backoff = Backoff(1, 30)

    for most in (1, 2, 4, 8, 16, 30, 30):
        assert most / 2 <= backoff.next_s() <= most

    backoff.reset()

    assert backoff.next_s() <= 1


@pytest.mark.slow
async def test_a_watch_ends_when_it_is_cancelled() -> None:
    """A watch ends at whatever moment it is cancelled, for example just as a response arrives."""

    async def answer(request: web.Request) -> web.StreamResponse:
        if "watch" not in request.query:
            return web.json_response({"metadata": {"resourceVersion": "1"}, "items": []})
        response = web.StreamResponse()
        await response.prepare(request)
        await over.wait()
        return response

    async def read() -> None:
        async for _ in follow(client, CONFIG_MAPS):
            pass

    over = asyncio.Event()
    application = web.Application()
    application.add_routes([web.get("/api/v1/configmaps", answer)])
    runner = web.AppRunner(application, shutdown_timeout=0)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    host, port = runner.addresses[0]
    async with Client(Access(f"http://{host}:{port}")) as client:
        for steps in range(60):
            following = asyncio.ensure_future(read())
            for _ in range(steps):
                await asyncio.sleep(0)
            following.cancel()
            _, going_on = await asyncio.wait([following], timeout=PATIENCE_S)
            assert not going_on, steps
    over.set()
    await runner.cleanup()
