"""`Client` and `AsyncClient` with real daemons. Each test runs with both."""

from __future__ import annotations

import asyncio
import dataclasses
import json
import pickle
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address, ip_interface, ip_network
from pathlib import Path
from typing import Any, TypeAlias, cast

import pytest

import weaveipam
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.processes import Daemon, HttpError
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.ports import free_port
from support.lone_daemon import lone_daemon
from support.tls_daemon import certify, tls_daemon
from weaveipam import AsyncClient, Client

pytestmark = pytest.mark.slow

POOLS = ("vms=10.32.0.0/24",)
Connect: TypeAlias = Callable[..., AsyncClient]


class InThreads:
    """Gives a `Client` the form of an `AsyncClient`. Each call runs in some other thread."""

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        self._client = Client(*arguments, **keywords)

    def __repr__(self) -> str:
        return repr(self._client)

    def __getattr__(self, name: str) -> Callable[..., Awaitable[Any] | AsyncIterator[Any]]:
        method = getattr(self._client, "close" if name == "aclose" else name)

        async def items(*arguments: Any, **keywords: Any) -> AsyncIterator[Any]:
            iterator = method(*arguments, **keywords)
            while (item := await asyncio.to_thread(next, iterator, None)) is not None:
                yield item

        if name in {"allocations", "watch"}:
            return items
        return lambda *arguments, **keywords: asyncio.to_thread(method, *arguments, **keywords)


@pytest.fixture(params=[InThreads, AsyncClient], ids=["blocking", "asyncio"])
async def connect(request: pytest.FixtureRequest) -> AsyncIterator[Connect]:
    """Creates clients, and closes them after the test."""
    async with AsyncExitStack() as stack:

        def create(*arguments: Any, **keywords: Any) -> AsyncClient:
            client = cast("AsyncClient", request.param(*arguments, **keywords))
            stack.push_async_callback(client.aclose)
            return client

        yield create


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Daemon]:
    """A daemon with the pool `vms`."""
    with lone_daemon(tmp_path, *POOLS) as running:
        yield running


@pytest.mark.essential("python")
async def test_an_allocation_has_objects_and_is_frozen(connect: Connect, daemon: Daemon) -> None:
    """An allocation has its pool's settings, can be found and released, and behaves as an immutable value."""
    ipam = connect(daemon.socket)
    settings = {"dns": {"nameservers": ["10.9.0.53"]}, "routes": [{"dst": "10.8.0.0/16"}], "vlan": 7}
    await ipam.create_pool("lan", [ip_network("10.9.0.0/24"), "fd00:9::/64"], wait=30, **settings)

    given = await ipam.allocate("a/b ü?", pool="lan", family="dual", ttl=3600, labels={"app": "web"})

    first, second = given.addresses
    assert (first.interface.network, first.gateway) == (ip_network("10.9.0.0/24"), ip_address("10.9.0.1"))
    assert (first.dns, first.vlan) == (weaveipam.Dns(nameservers=(ip_address("10.9.0.53"),)), 7)
    assert first.routes == (weaveipam.Route(destination=ip_network("10.8.0.0/16")),)
    assert second.address in ip_network("fd00:9::/64")
    assert given.expires_at is not None
    assert given.expires_at > datetime.now(UTC) + timedelta(minutes=50)
    assert {given} == {pickle.loads(pickle.dumps(given))}  # noqa: S301 - our own bytes
    assert json.dumps(dataclasses.asdict(given)["labels"]) == '{"app": "web"}'
    with pytest.raises(TypeError, match="cannot be changed"):
        cast("dict[str, str]", given.labels)["app"] = "other"
    for local in (False, True):
        for subject in (given.key, second.address):
            (found,) = (await ipam.lookup(subject, local=local)).allocations
            assert (found.addresses, found.node) == (given.addresses, None if local else "n1")
        assert (await ipam.lookup("nobody", local=local)).allocations == ()
    released = await ipam.release((await ipam.lookup(first.address)).allocations[0])
    assert released is not None
    assert released.addresses == given.addresses
    assert await ipam.release(given.key) is None


async def test_claims_and_lists(connect: Connect, daemon: Daemon) -> None:
    """A claim takes an address, a block or a list, and each filter selects among them."""
    ipam = connect(daemon.socket)
    one = await ipam.claim("one", ip_address("10.32.0.5"), labels={"app": "web"})
    block = await ipam.claim("block", ip_network("10.32.0.16/28"))
    await ipam.claim("two", ["10.32.0.40", ip_address("10.32.0.50")])

    async def keys(**filters: Any) -> list[str]:
        return sorted([allocation.key async for allocation in ipam.allocations(**filters)])

    assert one.addresses[0].interface == ip_interface("10.32.0.5/24")
    assert block.addresses[0].block == ip_network("10.32.0.16/28")
    assert ["block", "one", "two"] == await keys() == await keys(pool="vms", local=True)
    assert ["one"] == await keys(label="app=web", node="n1")
    assert ["two"] == await keys(within=ip_network("10.32.0.48/28"))
    assert [("vms", 4, 19)] == [(count.name, count.family, count.used) for count in await ipam.usage()]
    some = ip_network("10.32.0.128/30")
    assert (await ipam.allocate("near", within=some)).addresses[0].address in some


async def test_pools_are_managed(connect: Connect, daemon: Daemon) -> None:
    """Each pool change is idempotent, and a pool's settings can be passed back in a request."""
    ipam = connect(daemon.socket)
    for _ in range(2):
        await ipam.create_network("red")
        pool = await ipam.create_pool("p", "10.9.0.0/24", network="red", exclude=["10.9.0.5-10.9.0.9"])

    assert ["10.9.0.0/24"] == [str(each) for each in pool.ranges]
    assert any(ip_address("10.9.0.7") in each and str(each) == "10.9.0.5-10.9.0.9" for each in pool.excluded)
    assert ip_address("::10.9.0.7") not in pool.ranges[0]
    assert (await ipam.update_pool("p", labels={"zone": "a"})).settings["labels"] == {"zone": "a"}
    assert pool == await ipam.replace_pool("p", pool.settings) == await ipam.pool("p")
    assert (await ipam.update_pool("p", disabled=True)).disabled
    for _ in range(2):
        await ipam.delete_pool("p", drain=True)
        await ipam.delete_network("red")
    assert ["vms"] == [each.name for each in await ipam.pools()]


async def test_each_refusal_has_its_class(connect: Connect, daemon: Daemon) -> None:
    """Each kind of rejection has its own error class, whose fields survive transfer to another process."""
    ipam = connect(daemon.socket)
    await ipam.create_pool("tiny", "10.9.0.7", node_limit=5)
    await ipam.allocate("a", pool="tiny")
    refused: list[tuple[type[weaveipam.RefusedError], str, Callable[[], Awaitable[object]]]] = [
        (weaveipam.ExhaustedError, "exhausted", lambda: ipam.allocate("b", pool="tiny")),
        (weaveipam.InUseError, "in-use", lambda: ipam.claim("b", "10.9.0.7")),
        (weaveipam.ConflictError, "conflict", lambda: ipam.claim("a", "10.32.0.9")),
        (weaveipam.NoSuchPoolError, "no-such-pool", lambda: ipam.pool("none")),
        (weaveipam.NoSuchPoolError, "no-such-pool", lambda: anext(ipam.allocations(pool="none"))),
        (weaveipam.NoSuchPoolError, "no-such-pool", lambda: anext(ipam.watch(pool="none"))),
        (weaveipam.NotFoundError, "not-found", lambda: ipam.lookup("192.0.2.1", local=True)),
        (weaveipam.InvalidRequestError, "invalid", lambda: ipam.release("")),
        (weaveipam.InvalidRequestError, "invalid", lambda: ipam.allocate("b", ttl=0)),
        (weaveipam.InvalidRequestError, "invalid", lambda: ipam.claim("b", "10.32.0.5/24")),
        (weaveipam.InvalidRequestError, "invalid", lambda: ipam.claim("b", "10.32.0.0")),
    ]
    for kind, reason, request in refused:
        with pytest.raises(kind) as caught:
            await request()
        assert reason == caught.value.reason

    copy = pickle.loads(pickle.dumps(caught.value))  # noqa: S301 - our own bytes
    assert (type(copy), str(copy)) == (weaveipam.InvalidRequestError, str(caught.value))
    assert (copy.cause, copy.subject) == ("unusable-address", "10.32.0.0")


async def test_a_request_waits_for_a_restart(connect: Connect, daemon: Daemon) -> None:
    """
    A request waits for a restarting daemon, and its key gets the same response as before.

    With retries disabled, the error says what to do.
    """
    ipam = connect(daemon.socket, retry_for=120)
    before = await ipam.allocate("a")
    daemon.kill()
    with pytest.raises(weaveipam.UnreachableError, match="the argument `socket`") as caught:
        await connect(daemon.socket, retry_for=0).pools()

    after, _ = await asyncio.gather(ipam.allocate("a"), asyncio.to_thread(daemon.start))

    assert (before, str(daemon.socket)) == (after, caught.value.endpoint)


async def test_a_watch_goes_on_after_a_restart(connect: Connect, daemon: Daemon) -> None:
    """After a daemon restart, a watch reports exactly what has changed. It ends when the client is closed."""
    ipam, watching = connect(daemon.socket, retry_for=120), connect(daemon.socket, retry_for=0)
    await ipam.create_pool("other", "10.9.0.0/24")
    await ipam.allocate("stays", pool="vms", ttl=3600)
    changes = watching.watch(pool="vms")

    async def told() -> tuple[str, str]:
        change = await anext(changes)
        return change.kind, change.allocation.key

    assert ("present", "stays") == await told()
    await ipam.allocate("elsewhere", pool="other")
    await ipam.allocate("goes", pool="vms")
    assert ("allocated", "goes") == await told()
    await ipam.allocate("goes", pool="vms", ttl=600)
    assert ("changed", "goes") == await told()
    daemon.kill()
    daemon.start()
    await ipam.allocate("comes", pool="vms")
    await ipam.release("goes")
    assert [("released", "goes"), ("allocated", "comes")] == [await told(), await told()]

    daemon.kill()
    waiting = asyncio.ensure_future(told())
    await asyncio.to_thread(daemon.start)
    await ipam.release("comes")
    assert ("released", "comes") == await waiting

    ending = asyncio.ensure_future(anext(changes, None))
    await ipam.pools()  # meanwhile the watch sends its request
    await watching.aclose()
    assert await ending is None
    with pytest.raises(RuntimeError, match="closed"):
        await watching.pools()


async def test_a_port_needs_the_token(connect: Connect, tmp_path: Path) -> None:
    """The HTTP port requires the token, whose trailing newline is ignored and which `repr` does not show."""
    host, config = f"127.0.0.1:{free_port()}", tmp_path / "config.toml"
    config.write_text(f'http = "{host}"')
    with lone_daemon(tmp_path, *POOLS, config=config):
        ipam = connect(host=host, token=(tmp_path / "data" / "http.token").read_text())
        await ipam.allocate("a/../b")

        assert ["a/../b"] == [allocation.key async for allocation in ipam.allocations()]
        assert repr(ipam).endswith(f"Client(host='{host}')")
        with pytest.raises(weaveipam.UnauthorizedError):
            await connect(host=host, token="wrong").pools()  # noqa: S106 - no secret
        with pytest.raises(weaveipam.TlsError, match=r"does not use TLS.*use http://"):
            await connect(host=f"https://{host}", retry_for=3600).pools()


async def test_a_certificate_is_verified(connect: Connect, tmp_path: Path) -> None:
    """A wrong CA, a wrong host name and a client without TLS all fail immediately, with advice."""
    with tls_daemon(tmp_path) as port:
        ipam = connect(host=port.host, token=port.token("ci", "b"), ca_file=port.certificate)
        assert await ipam.release(await ipam.allocate("vm")) is not None
        for host, ca_file in (
            (f"https://{port.host}", None),
            (port.host, certify(tmp_path / "other")[0]),
            (port.host.replace("127.0.0.1", "localhost"), port.certificate),
        ):
            with pytest.raises(weaveipam.TlsError, match=r"certificate verification failed.*`ca_file`"):
                await connect(host=host, ca_file=ca_file, retry_for=3600).pools()
        with pytest.raises(weaveipam.InvalidRequestError, match="Write https://"):
            await connect(host=port.host).allocate("vm")
        for unusable in ("", tmp_path / "none", tmp_path / "server.key"):
            with pytest.raises(ValueError, match="`ca_file`"):
                connect(host=port.host, ca_file=unusable)


async def test_a_long_key_is_refused(connect: Connect, daemon: Daemon) -> None:
    """An overlong key of any length causes an error that names the limit, not one about a missing daemon."""
    ipam = connect(daemon.socket)
    for length in (513, *range(8150, 8195, 4), 100_000, 1_000_000):
        for request in (ipam.allocate, ipam.release, ipam.lookup, ipam.history):
            with pytest.raises(weaveipam.InvalidRequestError, match="512"):
                await request("k" * length)
    with pytest.raises(HttpError, match="512 bytes"):
        daemon.ask("GET", f"/v1/lookup/{'k' * 9000}")


async def test_a_node_that_is_off_is_named(connect: Connect, tmp_path: Path) -> None:
    """An allocation is released by its own daemon. While that daemon is down, no result appears complete."""
    names = ["a", "b"]
    with Relay(names) as relay, Cluster(plan_cluster(names, relay, tmp_path, POOLS), Path("none")) as cluster:
        cluster.start()
        cluster.wait_agreed()
        a, b = (connect(cluster.daemons[name].socket) for name in names)
        await asyncio.gather(a.allocate("here"), b.allocate("first"), b.allocate("second"))
        found = {allocation.key: allocation async for allocation in a.allocations(wait=60)}
        assert await a.release(found["first"], wait=60) is not None
        cluster.daemons["b"].kill()

        listed = a.allocations(wait=0.1)
        assert "here" == (await anext(listed)).key
        for request in (anext(listed), a.release(found["second"], wait=0.1)):
            with pytest.raises(weaveipam.IncompleteError, match="no response from b") as caught:
                await request
            assert ["b"] == [member.name for member in caught.value.unanswered]
        assert ["here"] == [each.key async for each in a.allocations(partial=True, wait=0.1)]
        assert ["here"] == [each.key async for each in a.allocations(local=True)]
        with pytest.warns(RuntimeWarning, match="no response from b"):
            assert ["b"] == [member.name for member in (await a.lookup("second", wait=0.1)).unanswered]
        assert (await a.allocate("another")).addresses


async def test_a_timeout_is_not_repeated(connect: Connect, tmp_path: Path) -> None:
    """A timeout is not retried and has its own error class, as the daemon may have performed the request."""
    path = tmp_path / "silent.sock"
    with (
        socket.create_server(str(path), family=socket.AF_UNIX),
        pytest.raises(weaveipam.NoAnswerError, match=r"within 0\.15 s"),
    ):
        await connect(path, timeout=0.1, retry_for=3600).allocate("a", wait=0.05)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"socket": "api.sock", "host": "127.0.0.1:1"}, "either"),
        ({"token": "secret"}, "Also pass host"),
        ({"host": "127.0.0.1"}, "the argument `host` takes HOST:PORT"),
        ({"timeout": 0}, "timeout"),
        ({"retry_for": -1}, "retry_for"),
    ],
)
async def test_wrong_arguments_are_named(connect: Connect, arguments: dict[str, Any], message: str) -> None:
    """Invalid arguments raise an error that names them, before any request is sent."""
    with pytest.raises(ValueError, match=message):
        connect(**arguments)
