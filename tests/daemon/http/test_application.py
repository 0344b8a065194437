"""The HTTP API on a real unix socket, with a double for the node."""

from __future__ import annotations

import asyncio
import io
import socket
import threading
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any, ClassVar, NamedTuple
from urllib.parse import quote

import aiohttp
import pytest
from yarl import URL

from ring.address import Family, Range, parse_address
from ring.ring import Peer, Run, Token
from support.patience import PATIENCE_S
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    Allocations,
    GetAllocations,
    Lookup,
    LookupResult,
    Release,
    Released,
)
from weaveipam.core.protocol.requests.conflicts import (
    Check,
    Conflicts,
    GetCheck,
    GetConflicts,
)
from weaveipam.core.protocol.requests.membership import (
    DecisionProgress,
    GetDecisionProgress,
    GetLeaveProgress,
    Leave,
    LeaveProgress,
    RemovePeers,
    ReplaceElectors,
    Stay,
)
from weaveipam.core.protocol.requests.network import Depth
from weaveipam.core.protocol.requests.pools import (
    ChangeNetwork,
    GetNetworks,
    GetPools,
    NetworkChanged,
    Networks,
    PoolList,
    PoolUse,
)
from weaveipam.core.protocol.requests.remote import AskMembers, GetReport, MemberResponses
from weaveipam.core.protocol.requests.settings import GetKeyring, Join, Keyring
from weaveipam.core.protocol.requests.status import (
    GetMembers,
    GetRing,
    GetStatus,
    MemberList,
    RingView,
    Status,
)
from weaveipam.core.protocol.values import Allocation, Assigned, Pool, PoolRange, RingId
from weaveipam.daemon.http.application import BODY_BYTES_MAX, application, serve
from weaveipam.daemon.keyring import KeyringEditor

PEER = Peer("n1", 1)
TOKEN = "secret"  # noqa: S105 - of this test
DUAL = Pool(
    "p", "default", (PoolRange(Family.V4, Range(0, 256), 24), PoolRange(Family.V6, Range(0, 256), 120))
)
BLUE = Pool("q", "blue", (PoolRange(Family.V4, Range(0, 256), 24),))


class Daemon:
    """Records requests and returns a fixed response per request class. The key `wait` gets no response."""

    def __init__(self) -> None:
        self.asked: list[Request] = []
        self.cancelled = asyncio.Event()
        self.waiting = asyncio.Event()
        self.ready = True
        self.stopping = False
        self.pools = tuple(PoolUse(pool, 256, 256, 0, 0, 0) for pool in (DUAL, BLUE))

    async def ask(self, request: Request) -> Response:  # noqa: C901, PLR0912 - a table
        """Returns the response for this class of request."""
        self.asked.append(request)
        if self.stopping:
            return Refusal(Reason.NOT_READY, "the daemon is stopping")
        match request:
            case Allocate(key="wait"):
                self.waiting.set()
                try:
                    await asyncio.Event().wait()
                finally:
                    self.cancelled.set()
            case Allocate(key="bug"):
                raise RuntimeError("planted")
            case Allocate(key="full"):
                return Refusal(Reason.EXHAUSTED, "no address is free")
            case Allocate():
                given = Assigned("p", Family.V4, Range(5, 6), 24, None)
                return Allocated(Allocation(request.key, request.network, (given,), durable=False))
            case Lookup():
                return LookupResult(None, PEER, "p")
            case Release():
                return Released(())
            case AskMembers(GetAllocations()):
                return MemberResponses((), ())
            case GetRing(RingId("nowhere")):
                return Refusal(Reason.NOT_FOUND, "there is no such ring")
            case GetRing(ring):
                return RingView(ring, (Run(0, 256, Token(0, 0), PEER, PEER),))
            case GetPools():
                return PoolList(self.pools)
            case GetMembers():
                return MemberList(())
            case GetNetworks():
                return Networks(())
            case ChangeNetwork(name, exists):
                return NetworkChanged(name, exists)
            case GetAllocations():
                return Allocations(())
            case GetKeyring():
                return Keyring(())
            case RemovePeers() | ReplaceElectors() | GetDecisionProgress():
                return DecisionProgress(1, False, (), (), False, "", (PEER,))
            case GetConflicts():
                return Conflicts((), (), ())
            case GetCheck() | GetReport():
                return Check(())
            case GetLeaveProgress() | Leave() | Stay():
                return LeaveProgress(PEER, "leaving", "waits", (), 1, 1, (), (), ())
        why = "" if self.ready else "waiting for seeds"
        return Status(
            PEER, self.ready, "ready" if self.ready else "forming", why, "", 1, 1, self.pools, 0, 0, (), "0"
        )


class Api(NamedTuple):
    """A served API, and a client of it."""

    daemon: Daemon
    client: aiohttp.ClientSession

    async def get(self, path: str) -> Any:
        """The document at a path, which must have status 200."""
        async with self.client.get(_url(path)) as response:
            assert response.status == 200
            return await response.json()

    async def problem(self, method: str, path: str, body: bytes | None = None) -> tuple[int, str, str]:
        """Status, type and detail of a refusal, which must be a problem document."""
        async with self.client.request(
            method, _url(path), data=None if body is None else io.BytesIO(body)
        ) as response:
            document = await response.json(content_type="application/problem+json")
            assert set(document) == {"type", "title", "status", "detail"}
            assert document["status"] == response.status
            return response.status, document["type"], document["detail"]


def _url(path: str) -> URL:
    """The path exactly as written, without quoting."""
    return URL(f"http://daemon{path}", encoded=True)


async def _metrics() -> bytes:
    return b"weaveipam_up 1\n"


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    """The API on a unix socket, without a token."""
    daemon = Daemon()
    path = tmp_path / "api.sock"
    listening = socket.socket(socket.AF_UNIX)
    listening.bind(str(path))
    runner = await serve(application(daemon.ask, _metrics, KeyringEditor(None, daemon.ask)), [listening])
    async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(path))) as client:
        yield Api(daemon, client)
    await runner.cleanup()


@pytest.mark.parametrize(
    ("path", "request_"),
    [
        ("/v1/status", GetStatus()),
        ("/v1/members", GetMembers()),
        ("/v1/pools", GetPools()),
        ("/v1/pools?prefix=p&limit=5", GetPools((), starting_with=("p", 5))),
        ("/v1/pools?limit=5", GetPools((), starting_with=("", 5))),
        ("/v1/pools?name=p1&prefix=p", GetPools(("p1",))),
        ("/v1/pools?name=p1&prefix=q", GetPools(())),
        ("/v1/networks", GetNetworks()),
        ("/v1/allocations", GetAllocations(limit=250)),
        ("/v1/allocations?pool=p", GetAllocations("p", limit=250)),
        ("/v1/keyring", GetKeyring()),
        ("/v1/decisions", GetDecisionProgress()),
        ("/v1/conflicts", GetConflicts()),
        ("/v1/leave", GetLeaveProgress()),
        ("/v1/lookup/k", Lookup(key="k")),
        ("/v1/lookup/fd00%3A%3A1?network=b", Lookup(address=parse_address("fd00::1"), network="b")),
    ],
)
async def test_each_get_is_one_request(api: Api, path: str, request_: Request) -> None:
    """Each GET sends exactly one request to the node."""
    await api.get(path)

    assert [request_] == api.daemon.asked


async def test_a_check_first_inspects_the_network(api: Api) -> None:
    """A check inspects the network first, so that its findings are current."""
    await api.get("/v1/check")

    first, last = api.daemon.asked
    assert isinstance(first, GetReport)
    assert first.inspection is not None
    assert (first.inspection.depth, last) == (Depth.HOST, GetCheck())


class Watched(tuple[PoolUse, ...]):
    """Pools that record the threads that read them."""

    __slots__ = ()
    readers: ClassVar[set[int]] = set()

    def __iter__(self) -> Iterator[PoolUse]:
        self.readers.add(threading.get_ident())
        return super().__iter__()


@pytest.mark.parametrize("path", ["/v1/status", "/v1/pools"])
async def test_pools_are_converted_in_a_thread(api: Api, path: str) -> None:
    """Pools are converted off the event loop, because thousands of ranges would block it for seconds."""
    Watched.readers.clear()
    api.daemon.pools = Watched(api.daemon.pools)
    await api.get(path)

    assert Watched.readers
    assert threading.get_ident() not in Watched.readers


@pytest.mark.parametrize(
    ("query", "rings"),
    [
        ("", [("blue", 4), ("default", 4), ("default", 6)]),
        ("?network=default", [("default", 4), ("default", 6)]),
        ("?family=6", [("default", 6)]),
        ("?network=blue&family=4", [("blue", 4)]),
        ("?family=6&network=default", [("default", 6)]),
    ],
)
async def test_the_ring_of_a_network_or_family(api: Api, query: str, rings: list[tuple[str, int]]) -> None:
    """Without parameters all rings are shown, sorted."""
    runs = await api.get(f"/v1/ring{query}")

    assert rings == [(run["network"], run["family"]) for run in runs]


async def test_an_unknown_ring_is_not_found(api: Api) -> None:
    """Requesting the ring of a network without pools returns an error, not an empty list."""
    assert (404, "not-found", "there is no such ring") == await api.problem("GET", "/v1/ring?network=nowhere")


@pytest.mark.parametrize(
    "key", ["k", "cni/net/id/eth0", "a b", "100%", "a%2Fb", "..", "ä/ö", "?x#y", "a//b", "/"]
)
async def test_any_key_can_be_released_and_looked_up(api: Api, key: str) -> None:
    """Any key can be used in a path, to look up or release its allocation."""
    async with api.client.delete(_url(f"/v1/allocations/{quote(key, safe='')}")) as response:
        assert response.status == 200
    await api.get(f"/v1/lookup/{quote(key, safe='')}")

    local = [request for request in api.daemon.asked if not isinstance(request, AskMembers)]
    assert [Release(key=key), Lookup(key=key)] == local


@pytest.mark.parametrize(
    ("path", "body", "request_"),
    [
        ("/v1/peers/n7/remove", b"", RemovePeers(("n7",))),
        ("/v1/peers/n7/remove", b'{"also": ["n8"], "force": true}', RemovePeers(("n7", "n8"), forced=True)),
        ("/v1/peers/a%2Fb%20c/remove", b"{}", RemovePeers(("a/b c",))),
        ("/v1/electors/replace", b'{"names": ["n8", "n7"]}', ReplaceElectors(("n7", "n8"))),
    ],
)
async def test_a_removal_reaches_the_daemon(
    api: Api, path: str, body: bytes, request_: RemovePeers | ReplaceElectors
) -> None:
    """The members in the path and in the body are removed together, and the response shows the progress."""
    async with api.client.post(_url(path), data=body) as response:
        assert response.status == 200
        assert (await response.json())["decisions"] == 1

    assert [request_] == api.daemon.asked


async def test_networks_are_created_and_deleted(api: Api) -> None:
    """Requests that create or delete a network reach the node with the wait time that they specify."""
    async with api.client.post(_url("/v1/networks"), json={"name": "red"}) as response:
        assert {"name": "red", "exists": True} == await response.json()
    async with api.client.delete(_url("/v1/networks/red?wait=3")) as response:
        assert {"name": "red", "exists": False} == await response.json()

    created, deleted = ChangeNetwork("red", exists=True), ChangeNetwork("red", exists=False, wait_s=3.0)
    assert [created, deleted] == api.daemon.asked


@pytest.mark.parametrize(
    ("body", "said"),
    [(b"[]", "expected an object"), (b"{}", "name:"), (b'{"name": "a/b"}', "a/b"), (b'{"nam": "x"}', "nam")],
)
async def test_a_network_needs_a_name(api: Api, body: bytes, said: str) -> None:
    """A request to create a network without a name is rejected before it reaches the node."""
    status, kind, detail = await api.problem("POST", "/v1/networks", body)

    assert (400, "invalid", True, []) == (status, kind, said in detail, api.daemon.asked)


async def test_an_address_can_be_released(api: Api) -> None:
    """DELETE with an address and without a key releases the address."""
    async with api.client.delete(_url("/v1/allocations?address=10.0.0.1")) as response:
        assert await response.json() == {"released": []}

    assert [Release(address=parse_address("10.0.0.1"))] == api.daemon.asked


async def test_an_allocation_is_answered(api: Api) -> None:
    """POST returns the allocation."""
    async with api.client.post(_url("/v1/allocations"), json={"key": "k"}) as response:
        assert response.status == 200
        document = await response.json()

    assert document["key"] == "k"
    assert [item["address"] for item in document["addresses"]] == ["0.0.0.5"]


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "kind", "said"),
    [
        ("POST", "/v1/allocations", b"{", 400, "invalid", "not JSON"),
        ("POST", "/v1/allocations", b"", 400, "invalid", "not JSON"),
        ("POST", "/v1/allocations", b'{"kee": 1}', 400, "invalid", "no 'kee'"),
        ("POST", "/v1/allocations", b'{"key": 1}', 400, "invalid", "key: "),
        ("POST", "/v1/allocations", b'{"key": "full"}', 409, "exhausted", "no address is free"),
        ("POST", "/v1/allocations?key=k", b"{}", 400, "invalid", "key: unknown parameter"),
        ("POST", "/v1/allocations", b" " * (BODY_BYTES_MAX + 1), 413, "invalid", "longer"),
        ("DELETE", "/v1/allocations", None, 400, "invalid", "key, address"),
        ("DELETE", "/v1/allocations?address=nonsense", None, 400, "invalid", "address: "),
        ("DELETE", "/v1/allocations/k?address=10.0.0.1", None, 400, "invalid", "key, address"),
        ("GET", "/v1/ring?family=5", None, 400, "invalid", "family: "),
        ("GET", "/v1/ring?family=4&family=6", None, 400, "invalid", "given twice"),
        ("GET", "/v1/members?x=1", None, 400, "invalid", "x: unknown parameter"),
        ("GET", "/v1/nothing", None, 404, "not-found", "/v1/nothing"),
        ("GET", "/", None, 404, "not-found", "/"),
        ("PUT", "/v1/status", None, 405, "invalid", "PUT"),
    ],
)
async def test_refusals_are_problem_documents(
    api: Api, method: str, path: str, body: bytes | None, status: int, kind: str, said: str
) -> None:
    """Each error response is a problem document with a stable type and a sentence that describes it."""
    found = await api.problem(method, path, body)

    assert (status, kind) == found[:2]
    assert said in found[2]


async def test_invalid_http_is_not_logged(api: Api, caplog: pytest.LogCaptureFixture) -> None:
    """Invalid requests and wrongly compressed bodies get status 400, and cannot fill the log."""
    seen: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: seen.append(context))
    assert isinstance(api.client.connector, aiohttp.UnixConnector)
    reader, writer = await asyncio.open_unix_connection(api.client.connector.path)
    writer.write(b"GARBAGE\x00\r\n\r\n")
    answer = await reader.read()
    writer.close()
    packed = {"Content-Encoding": "gzip"}
    async with api.client.post("http://x/v1/allocations", data=b"{}", headers=packed, compress=False) as got:
        document = await got.json(content_type=None)

    assert answer.startswith(b"HTTP/1.0 400 ")
    assert ("invalid", 400) == (document["type"], got.status)
    assert "cannot read the body" in document["detail"]
    assert [] == seen
    assert [] == caplog.records


async def test_a_bug_is_a_sentence_for_the_client_and_a_trace_for_the_log(api: Api) -> None:
    """On an unexpected exception, the client sees no details, and the loop's handler gets the exception."""
    seen: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: seen.append(context))

    status, kind, detail = await api.problem("POST", "/v1/allocations", b'{"key": "bug"}')

    assert (500, "internal") == (status, kind)
    assert "planted" not in detail
    assert ["planted"] == [str(item["exception"]) for item in seen]


async def test_hanging_up_cancels_the_request(api: Api) -> None:
    """If a client closes its connection, its request is cancelled."""
    async with asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as group:
        asking = group.create_task(api.problem("POST", "/v1/allocations", b'{"key": "wait"}'))
        await api.daemon.waiting.wait()
        asking.cancel()
        await api.daemon.cancelled.wait()


async def test_a_leave_is_begun_and_cancelled(api: Api) -> None:
    """POST starts a leave, DELETE cancels it, and both return the progress."""
    for method, request_ in (("POST", Leave()), ("DELETE", Stay())):
        async with api.client.request(method, _url("/v1/leave")) as response:
            assert response.status == 200
            assert (await response.json())["state"] == "leaving"
        assert api.daemon.asked.pop() == request_


async def test_a_daemon_joins_again(api: Api) -> None:
    """POST makes a daemon that has left join its cluster again, and returns its status."""
    async with api.client.post(_url("/v1/join")) as response:
        assert (await response.json())["state"] == "ready"

    assert [Join()] == api.daemon.asked


async def test_keys_are_changed(api: Api) -> None:
    """Each change is passed to the key ring, and returns the keys."""
    for method, path, body in (
        ("POST", "/v1/keyring/keys", b'{"key": "plain"}'),
        ("PUT", "/v1/keyring/used", b'{"id": "00ab12"}'),
        ("DELETE", "/v1/keyring/keys/plain", None),
        ("POST", "/v1/keyring/reload", None),
    ):
        status, kind, detail = await api.problem(method, path, body)
        assert (400, "invalid") == (status, kind)
        assert "keyring rotate" in detail


async def test_a_key_is_not_repeated(api: Api) -> None:
    """The error message for an invalid encryption key does not contain the key."""
    for body in (b'{"key": 123456}', b'{"key": ""}', b'{"kez": "c2VjcmV0"}', b"[]"):
        status, _, detail = await api.problem("POST", "/v1/keyring/keys", body)
        assert 400 == status
        assert "c2VjcmV0" not in detail
        assert "123456" not in detail


async def test_keys_are_not_changed_over_tcp() -> None:
    """Encryption keys cannot be changed over TCP, because they would cross the network unencrypted."""
    daemon = Daemon()
    listening = socket.create_server(("127.0.0.1", 0))
    port = listening.getsockname()[1]
    runner = await serve(application(daemon.ask, _metrics, token=TOKEN), [listening])
    headers = {"Authorization": f"Bearer {TOKEN}"}
    async with aiohttp.ClientSession(headers=headers) as client:
        async with client.get(f"http://127.0.0.1:{port}/v1/keyring") as response:
            assert 200 == response.status
        async with client.post(f"http://127.0.0.1:{port}/v1/keyring/reload") as response:
            assert 404 == response.status
    await runner.cleanup()
    assert [GetKeyring()] == daemon.asked


async def test_health_and_readiness_are_two_things(api: Api) -> None:
    """A daemon that is not ready is healthy, and returns the reason."""
    assert {"ready": True, "state": "ready"} == await api.get("/readyz")
    api.daemon.ready = False

    assert {"status": "ok"} == await api.get("/healthz")
    assert (503, "not-ready", "forming: waiting for seeds") == await api.problem("GET", "/readyz")


@pytest.mark.parametrize(("method", "path"), [("GET", "/readyz"), ("DELETE", "/v1/pools/p")])
async def test_a_daemon_that_stops_is_not_ready(api: Api, method: str, path: str) -> None:
    """A request during the stop is refused without a line in the log."""
    api.daemon.stopping = True

    assert (503, "not-ready", "the daemon is stopping") == await api.problem(method, path)


async def test_metrics_are_prometheus_text(api: Api) -> None:
    """Metrics are served in the Prometheus text format."""
    async with api.client.get(_url("/metrics")) as response:
        assert response.headers["Content-Type"].startswith("text/plain; version=")
        assert "weaveipam_up 1\n" == await response.text()


@pytest.mark.parametrize(("public", "health_status"), [(False, 401), (True, 200)])
async def test_tcp_needs_the_token(public: bool, health_status: int) -> None:
    """Without the token only health and metrics are served, and only if they are public."""
    listening = socket.create_server(("127.0.0.1", 0))
    base = f"http://127.0.0.1:{listening.getsockname()[1]}"
    runner = await serve(application(Daemon().ask, _metrics, token=TOKEN, public=lambda: public), [listening])
    async with aiohttp.ClientSession() as client:
        statuses = []
        for path, header in (
            ("/v1/status", f"Bearer {TOKEN}"),
            ("/v1/status", "Bearer wrong"),
            ("/v1/status", "ä"),
            ("/v1/nothing", ""),
            ("/healthz", ""),
            ("/metrics", ""),
        ):
            async with client.get(base + path, headers={"Authorization": header}) as response:
                statuses.append(response.status)
    await runner.cleanup()

    assert [200, 401, 401, 401, health_status, health_status] == statuses
