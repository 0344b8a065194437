"""
Limits the number of connections to the HTTP API.

Any host that can reach the port can open connections, even without a token, and each connection uses one of
the daemon's file descriptors. So at the limit, a new connection evicts the one that has been idle longest. A
connection with a request in progress is never evicted, because the request may be waiting for addresses.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TypeAlias, cast

from aiohttp import web
from aiohttp.http_exceptions import LineTooLong

from weaveipam.client.sync_transport import TOO_LONG
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.daemon.documents import problem
from weaveipam.daemon.http.replies import problem_reply

LogSink: TypeAlias = Callable[[Report], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """The connection limits of one API server."""

    connections_max: int = 128
    """
    The most concurrent connections.

    This is far below the limit of 1,024 open files in many containers, because peers and pods need file
    descriptors too.
    """
    first_request_s: float = 10.0
    """Seconds that a new connection may take to send the headers of its first request."""


LIMITS = Limits()


@dataclass(frozen=True, slots=True)
class ConnectionLimit:
    """Tracks the open connections of one API server, and enforces their limit."""

    limits: Limits
    report: LogSink
    active: set[Connection] = field(default_factory=set)
    """The open connections."""

    def admit(self, connection: Connection) -> bool:
        """
        Registers a new connection, and returns whether it may stay open.

        At the limit, it closes the connection that has been idle longest, or rejects the new one if none is
        idle.
        """
        if len(self.active) >= self.limits.connections_max:
            detail = (
                f"{len(self.active)} connections are open; each new one replaces the one that is idle for "
                "the longest time"
            )
            self.report(Report.warning("http-crowded", detail=detail))
            longest = min(self.active, key=lambda connection: connection.idle_since)
            if longest.idle_since == math.inf:
                return False
            longest.end()
        self.active.add(connection)
        return True


class Connection(web.RequestHandler):
    """An aiohttp connection that tracks when it is idle, so that it can be evicted."""

    def __init__(self, server: web.Server, connections: ConnectionLimit, logger: logging.Logger) -> None:
        super().__init__(server, loop=asyncio.get_running_loop(), access_log=logger, logger=logger)
        self._connections = connections
        self._connection: asyncio.Transport
        self._deadline: asyncio.TimerHandle | None = None
        self.idle_since = math.inf
        """When the connection became idle, on the event loop's clock. Infinite during a request."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Accepts the connection if there is room."""
        # This is always a stream transport, but uvloop's transports do not derive from asyncio's classes.
        self._connection = cast("asyncio.Transport", transport)
        if not self._connections.admit(self):
            self._connection.abort()
            return
        loop = asyncio.get_running_loop()
        self.idle_since = loop.time()
        self._deadline = loop.call_later(self._connections.limits.first_request_s, self._on_deadline)
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Unregisters the connection."""
        self._connections.active.discard(self)
        self._cancel_deadline()
        super().connection_lost(exc)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Responds to an overlong line with a problem document, because no middleware sees that error."""
        response = super().handle_error(request, status, exc, message)
        if isinstance(exc, LineTooLong):
            response = problem_reply(problem(Refusal(Reason.INVALID, TOO_LONG)))
            response.force_close()
        return response

    def end(self) -> None:
        """Closes the connection immediately, even if the client has not read the whole response."""
        self._connections.active.discard(self)
        self._connection.abort()

    async def await_as_busy(self, response: Awaitable[web.StreamResponse]) -> web.StreamResponse:
        """Awaits the response to a request, and marks the connection as busy in the meantime."""
        self._cancel_deadline()
        self.idle_since = math.inf
        try:
            return await response
        finally:
            self.idle_since = asyncio.get_running_loop().time()

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()

    def _on_deadline(self) -> None:
        self._connections.report(Report.debug("http-silent"))
        self.end()


@web.middleware
async def track_activity(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Marks a connection as busy while one of its requests is in progress."""
    assert isinstance(request.protocol, Connection), "`serve` makes no other connections"
    return await request.protocol.await_as_busy(handler(request))
