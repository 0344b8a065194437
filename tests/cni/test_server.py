"""The Unix socket that the CNI binary connects to."""

from __future__ import annotations

import asyncio
import json
import random
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from cni.framing import AGAIN, HEAD, INPUT_BYTES_MAX, Call, encode_request
from cni.server import CniServer
from cni.spool import Spool
from simulations.testbeds.waiting import async_wait_until
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.daemon.check.refusals import RefusalTracker
from weaveipam.errors import ConfigError

MakeCall = Callable[..., Call]


async def exchange(host: Any, request: bytes) -> tuple[int, bytes] | None:
    """The status and text of the reply to these bytes; None if the connection ends without one."""
    reader, writer = await asyncio.open_unix_connection(host.socket)
    reply = b""
    with suppress(ConnectionError):  # when a server closes before it has read everything
        writer.write(request)
        while chunk := await reader.read(65536):
            reply += chunk
    writer.close()
    if not reply:
        return None
    magic, status, size = HEAD.unpack_from(reply)
    assert (magic, size) == (b"wip1", len(reply) - HEAD.size)
    return status, reply[HEAD.size :]


async def code(host: Any, call: Call) -> int:
    """The error's code in the reply to a call that must fail, or AGAIN."""
    reply = await exchange(host, encode_request(call))
    assert reply is not None
    return AGAIN if reply[0] == AGAIN else int(json.loads(reply[1])["code"])


def spooled(host: Any, call: Call, number: int = 1) -> None:
    """Records a deletion as the CNI binary does."""
    host.spool.mkdir(parents=True, exist_ok=True)
    (host.spool / f"{number:020}-7.del").write_bytes(encode_request(call))


async def test_a_call_is_answered(host: Any, make_call: MakeCall) -> None:
    """A request, even in pieces, gets the reply of the plugin."""
    await host.serve()
    request = encode_request(make_call("ADD"))
    reader, writer = await asyncio.open_unix_connection(host.socket)
    for index in range(0, len(request), 7):
        writer.write(request[index : index + 7])
        await asyncio.sleep(0)
    reply = await reader.read()
    writer.close()

    assert HEAD.unpack_from(reply)[:2] == (b"wip1", 0)
    assert json.loads(reply[HEAD.size :])["ips"][0]["address"] == "10.1.0.2/16"


async def test_only_the_owner_may_connect(host: Any) -> None:
    """Only the owner can use the socket and the spool. Their directory is created."""
    await host.serve()

    assert host.socket.stat().st_mode & 0o7777 == 0o600
    assert host.spool.stat().st_mode & 0o7777 == 0o700


async def test_a_stale_socket_is_replaced(host: Any, make_call: MakeCall) -> None:
    """A socket without a listening process is replaced."""
    host.socket.parent.mkdir()
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(host.socket))
    await host.serve()

    assert (await exchange(host, encode_request(make_call("VERSION")))) is not None


async def test_a_live_socket_is_left_alone(host: Any, make_call: MakeCall) -> None:
    """A second server is refused, and the first continues."""
    await host.serve()
    with pytest.raises(ConfigError, match="another program listens"):
        await CniServer.start(host.socket, host.plugin, Spool(host.spool, host.disk))

    assert (await exchange(host, encode_request(make_call("VERSION")))) is not None


async def test_another_file_is_left_alone(host: Any) -> None:
    """A file that is not a socket is not removed."""
    host.socket.parent.mkdir()
    host.socket.write_text("mine")
    with pytest.raises(ConfigError, match="is not a socket"):
        await host.serve()

    assert host.socket.read_text() == "mine"


async def test_invalid_requests_do_no_harm(host: Any, make_call: MakeCall) -> None:
    """After any bytes, and after any part of a request, the next call is answered."""
    await host.serve()
    rng = random.Random(7)
    whole = encode_request(make_call("ADD"))
    noises = [rng.randbytes(rng.randrange(1, 200)) for _ in range(20)]
    noises += [
        HEAD.pack(b"wip1", rng.randrange(64), rng.randrange(64)) + rng.randbytes(128) for _ in range(20)
    ]
    noises += [whole[: rng.randrange(len(whole))] for _ in range(10)]
    noises += [HEAD.pack(b"wip1", 0, INPUT_BYTES_MAX + 1), whole + b"more"]
    for noise in noises:
        _, writer = await asyncio.open_unix_connection(host.socket)
        writer.write(noise)
        writer.close()

    assert (await exchange(host, whole) or (None,))[0] == 0


async def test_an_invalid_request_may_be_repeated(host: Any) -> None:
    """An invalid request is reported, and its reply asks the client to try again."""
    await host.serve()
    reply = await exchange(host, HEAD.pack(b"wip1", 3, 0) + b"abc")

    assert reply == (AGAIN, b"")
    assert ["cni-bad-frame"] == [report.event for report in host.reports]


async def test_a_closed_connection_cancels_its_request(host: Any, make_call: MakeCall) -> None:
    """If the CNI binary exits before the response, its request is cancelled."""
    await host.serve()
    host.allocator.gate.clear()
    _, writer = await asyncio.open_unix_connection(host.socket)
    writer.write(encode_request(make_call("ADD")))
    await async_wait_until(lambda: bool(host.allocator.asked))
    writer.close()
    await async_wait_until(lambda: host.allocator.cancelled == 1)

    assert host.allocator.held == {}


async def test_too_many_calls_are_to_be_repeated(host: Any, make_call: MakeCall) -> None:
    """Calls beyond the limit get AGAIN immediately, until another call has ended."""
    await host.serve(connections_max=2)
    host.allocator.gate.clear()
    add = encode_request(make_call("ADD"))
    running = [asyncio.ensure_future(exchange(host, add)) for _ in range(2)]
    await async_wait_until(lambda: len(host.allocator.asked) == 2)
    too_many = await exchange(host, encode_request(make_call("VERSION")))
    host.allocator.gate.set()
    served = [await task or (None,) for task in running]

    assert (too_many, [reply[0] for reply in served]) == ((AGAIN, b""), [0, 0])
    assert (await exchange(host, add) or (None,))[0] == 0
    assert {"cni-crowded"} == {report.event for report in host.reports}


@pytest.mark.parametrize("sent", [b"", b"wip1", HEAD.pack(b"wip1", 0, 9) + b"{"])
async def test_connections_without_a_request_delay_no_calls(
    host: Any, make_call: MakeCall, sent: bytes
) -> None:
    """Any number of connections with no request, or half a request, delay no call."""
    await host.serve(connections_max=4)
    idle = []
    for _ in range(10):
        idle.append(await asyncio.open_unix_connection(host.socket))
        idle[-1][1].write(sent)
    replies = [await exchange(host, encode_request(make_call("ADD", container=f"c{n}"))) for n in range(6)]
    for _, writer in idle:
        writer.close()

    assert [0] * 6 == [(reply or (None,))[0] for reply in replies]


async def test_an_incomplete_request_ends_after_a_while(host: Any, make_call: MakeCall) -> None:
    """An incomplete request times out, but the response to a complete one may take longer."""
    await host.serve(request_timeout_s=0.05)
    host.allocator.gate.clear()
    request = encode_request(make_call("ADD"))
    whole = asyncio.ensure_future(exchange(host, request))
    half = await exchange(host, request[:-1])
    host.allocator.gate.set()

    assert (half, (await whole or (None,))[0]) == (None, 0)
    assert ["cni-bad-frame"] == [report.event for report in host.reports]


async def test_a_too_large_request_is_refused(host: Any) -> None:
    """An oversized request is reported, and its connection is closed after the header."""
    await host.serve()
    reply = await exchange(host, HEAD.pack(b"wip1", 3, 1 << 31))

    assert reply is None
    assert ["cni-bad-frame"] == [report.event for report in host.reports]


async def test_no_answer_in_time_is_try_later(host: Any, make_call: MakeCall) -> None:
    """On a timeout, ADD gets error 11 before the CNI binary gives up, and DEL gets AGAIN and is spooled."""
    await host.serve(reply_timeout_s=0.05)
    host.allocator.gate.clear()

    assert await code(host, make_call("ADD")) == 11
    assert await code(host, make_call("DEL")) == AGAIN
    assert host.allocator.cancelled == 2


async def test_an_exception_is_try_later(host: Any, make_call: MakeCall) -> None:
    """An exception is reported and becomes "try again later", and other calls are still served."""
    await host.serve()
    host.allocator.responses = [RuntimeError("a bug"), RuntimeError("a bug")]

    assert [await code(host, make_call("ADD")), await code(host, make_call("DEL"))] == [11, AGAIN]
    assert ["cni-call-failed"] * 2 == [report.event for report in host.reports]
    assert (await exchange(host, encode_request(make_call("ADD"))) or (None,))[0] == 0


@pytest.mark.parametrize(
    ("cause", "words"),
    [
        ("refusal", "the pool is full"),
        ("timeout", "did not respond within"),
        ("exception", "failed to handle"),
        ("crowd", "too many CNI calls"),
        ("deletion", "an earlier DEL"),
    ],
)
async def test_every_failed_add_is_recorded(host: Any, make_call: MakeCall, cause: str, words: str) -> None:
    """The finding `requests-refused` also covers the calls that the plugin does not answer."""
    now = 0.0
    host.refusals = RefusalTracker(lambda: now)
    limits: dict[str, Any] = {"timeout": {"reply_timeout_s": 0.05}, "crowd": {"connections_max": 0}}
    await host.serve(drain_interval_s=60, **limits.get(cause, {}))
    await exchange(host, encode_request(make_call("VERSION")))
    if cause == "timeout":
        host.allocator.gate.clear()
    elif cause == "deletion":
        spooled(host, make_call("DEL"))
    answers = {"refusal": Refusal(Reason.EXHAUSTED, "the pool is full"), "exception": RuntimeError("a bug")}
    for _ in range(3):
        now += 15
        host.allocator.responses = [answers.get(cause, Refusal(Reason.NOT_READY, "soon"))]
        await code(host, make_call("ADD"))

    (problem,) = host.refusals.problems()
    assert "3 so far" in problem.detail
    assert words in problem.detail


async def test_a_successful_add_ends_its_refusals(host: Any, make_call: MakeCall) -> None:
    """A successful ADD ends the finding about its refusals. Other commands are not recorded."""
    now = 0.0
    host.refusals = RefusalTracker(lambda: now)
    await host.serve()
    host.allocator.responses = [Refusal(Reason.EXHAUSTED, "the pool is full")]
    await code(host, make_call("ADD"))
    now = 15.0
    await exchange(host, encode_request(make_call("DEL")))
    assert host.refusals.problems()

    await exchange(host, encode_request(make_call("ADD")))
    assert host.refusals.problems() == []


async def test_a_deletion_that_must_wait_is_spooled(host: Any, make_call: MakeCall) -> None:
    """A DEL that must wait gets AGAIN, so that it is spooled. Other errors are returned to the runtime."""
    await host.serve()
    host.allocator.responses = [Refusal(Reason.NOT_READY, "soon"), Refusal(Reason.CONFLICT, "no")]

    assert [await code(host, make_call("DEL")), await code(host, make_call("DEL"))] == [AGAIN, 103]


async def test_the_spool_is_drained_before_the_first_request(host: Any, make_call: MakeCall) -> None:
    """Recorded deletions are carried out before any call."""
    for number in range(3):
        spooled(host, make_call("DEL", container=f"c{number}"), number)
    await host.serve()
    await exchange(host, encode_request(make_call("ADD", container="c0")))

    assert [Release, Release, Release, Allocate] == [type(request) for request in host.allocator.changes]
    assert (list(host.allocator.held), host.drafts()) == (["cni/net/c0/eth0"], [])


async def test_a_spooled_deletion_is_not_overtaken(host: Any, make_call: MakeCall) -> None:
    """A deletion that is recorded later is carried out before the next ADD of the same container."""
    await host.serve(drain_interval_s=60)
    add = encode_request(make_call("ADD"))
    await exchange(host, add)
    spooled(host, make_call("DEL"))
    await exchange(host, add)

    assert [Allocate, Release, Allocate] == [type(request) for request in host.allocator.asked]
    assert list(host.allocator.held) == ["cni/net/c1/eth0"]


async def test_an_add_waits_for_its_deletion(host: Any, make_call: MakeCall) -> None:
    """While a recorded deletion must wait, an ADD of its container gets AGAIN, and others are served."""
    await host.serve(drain_interval_s=60)
    await exchange(host, encode_request(make_call("VERSION")))
    spooled(host, make_call("DEL"))
    host.allocator.responses = [Refusal(Reason.NOT_READY, "soon")]
    assert await code(host, make_call("ADD")) == AGAIN

    host.allocator.responses = [Refusal(Reason.NOT_READY, "soon")]
    assert (await exchange(host, encode_request(make_call("ADD", container="c2"))) or (None,))[0] == 0
    assert (await exchange(host, encode_request(make_call("ADD"))) or (None,))[0] == 0


async def test_the_spool_is_drained_without_calls(host: Any, make_call: MakeCall) -> None:
    """A deletion that is recorded after the start is carried out."""
    await host.serve(drain_interval_s=0.01)
    spooled(host, make_call("DEL"))
    await async_wait_until(lambda: host.drafts() == [])

    assert [Release(key="cni/net/c1/eth0")] == host.allocator.changes


async def test_closing_lets_calls_finish(host: Any, make_call: MakeCall) -> None:
    """Running calls are answered, idle connections end, and the socket is removed."""
    await host.serve()
    host.allocator.gate.clear()
    running = asyncio.ensure_future(exchange(host, encode_request(make_call("ADD"))))
    idle = asyncio.ensure_future(exchange(host, b"wip1"))
    await async_wait_until(lambda: bool(host.allocator.asked))
    closing = asyncio.ensure_future(host.stop())
    await async_wait_until(lambda: not host.socket.exists())
    host.allocator.gate.set()
    await closing

    assert (await running or (None,))[0] == 0
    assert await idle is None
    with pytest.raises(OSError, match=r".+"):
        await asyncio.open_unix_connection(host.socket)


async def test_calls_during_the_stop_are_to_be_repeated(host: Any, make_call: MakeCall) -> None:
    """Calls during shutdown get AGAIN, so the binary retries with the next daemon and no error surfaces."""
    await host.serve()
    host.allocator.gate.clear()
    running = asyncio.ensure_future(exchange(host, encode_request(make_call("ADD"))))
    await async_wait_until(lambda: bool(host.allocator.asked))

    host.server.stop_accepting()
    host.allocator.responses = [Refusal(Reason.NOT_READY, "the daemon is stopping")]
    host.allocator.gate.set()

    assert (await running or (None,))[0] == AGAIN
    assert (await exchange(host, encode_request(make_call("ADD"))) or (None,))[0] == AGAIN


async def test_closing_leaves_a_successor_alone(host: Any, make_call: MakeCall) -> None:
    """A server removes only its own socket."""
    await host.serve()
    first = host.server
    host.socket.rename(host.socket.with_suffix(".old"))
    await host.serve()
    await first.close()

    assert (await exchange(host, encode_request(make_call("VERSION")))) is not None
