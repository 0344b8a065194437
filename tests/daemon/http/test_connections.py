"""Limits on HTTP connections, with idle clients and clients that wait for a response."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field

import pytest

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.status import MemberList
from weaveipam.daemon.http.application import RunningServer, application, serve
from weaveipam.daemon.http.connections import Limits

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
ASK = b"GET /v1/members HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer t\r\n\r\n"


@dataclass
class Server:
    """An API on a TCP port, whose responses wait until a gate opens."""

    reports: list[Report] = field(default_factory=list)
    gate: asyncio.Event = field(default_factory=asyncio.Event)
    asked: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(0))
    port: int = 0
    serving: RunningServer | None = None
    writers: list[asyncio.StreamWriter] = field(default_factory=list)

    async def open(self, limits: Limits) -> None:
        """Starts to serve."""
        listening = socket.create_server(("127.0.0.1", 0))
        self.port = listening.getsockname()[1]
        api = application(self._ask, _metrics, token="t")  # noqa: S106 - of this test
        self.serving = await serve(api, [listening], self.reports.append, limits)

    async def _ask(self, _: Request) -> Response:
        self.asked.release()
        await self.gate.wait()
        return MemberList(())

    async def connect(self) -> Connection:
        """Opens a connection without a request."""
        made = await asyncio.open_connection("127.0.0.1", self.port)
        self.writers.append(made[1])
        return made

    async def wait(self) -> Connection:
        """Opens a connection whose request has arrived, and waits for the gate."""
        made = await self.connect()
        made[1].write(ASK)
        await self.asked.acquire()
        return made

    @property
    def events(self) -> list[str]:
        """The reported events."""
        return [report.event for report in self.reports]


async def _metrics() -> bytes:
    return b""


async def _rest(connection: Connection) -> bytes:
    """All bytes until the other side closes, which must happen soon."""
    async with asyncio.timeout(30):
        with suppress(ConnectionError):
            return await connection[0].read()
    return b""


async def _answer(connection: Connection) -> bytes:
    """The first line of a response."""
    async with asyncio.timeout(30):
        return await connection[0].readline()


@pytest.fixture
async def server() -> AsyncIterator[Server]:
    """An API that does not serve yet."""
    made = Server()
    yield made
    made.gate.set()
    for writer in made.writers:
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()
    if made.serving is not None:
        await made.serving.cleanup()


async def test_a_new_connection_replaces_the_longest_idle(server: Server) -> None:
    """A new connection replaces the one that has been idle longest, never one with a request in progress."""
    await server.open(Limits(connections_max=3))
    waiting = await server.wait()
    silent = [await server.connect() for _ in range(4)]
    gone = [await _rest(connection) for connection in silent[:2]]
    late = await server.wait()
    server.gate.set()

    assert [b"", b""] == gone
    assert [b"HTTP/1.1 200 OK\r\n"] * 2 == [await _answer(waiting), await _answer(late)]
    assert ["http-crowded"] * 3 == server.events


async def test_a_connection_with_a_request_is_never_replaced(server: Server) -> None:
    """While every connection has a request in progress, new connections are closed."""
    await server.open(Limits(connections_max=2))
    waiting = [await server.wait() for _ in range(2)]
    refused = await _rest(await server.connect())
    server.gate.set()
    answers = [await _answer(task) for task in waiting]
    late = await server.wait()

    assert b"" == refused
    assert [b"HTTP/1.1 200 OK\r\n"] * 3 == [*answers, await _answer(late)]


@pytest.mark.parametrize("said", [b"", ASK[:-2]])
async def test_a_connection_without_a_request_is_closed(server: Server, said: bytes) -> None:
    """A connection without a complete request times out, but the response to a request may take any time."""
    await server.open(Limits(first_request_s=0.5))
    waiting = await server.wait()
    silent = await server.connect()
    silent[1].write(said)

    assert b"" == await _rest(silent)
    assert ["http-silent"] == server.events
    server.gate.set()
    assert b"HTTP/1.1 200 OK\r\n" == await _answer(waiting)
