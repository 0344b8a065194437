"""
Limits the connections of the HTTP API.

Any host that reaches the port can open connections, even without a token, and each takes one of the daemon's
open files.  So a new connection replaces the one that was idle for the longest time.  A connection with a
running request is never closed, because the request may wait for addresses.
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
from weaveipam.daemon.http.documents import problem
from weaveipam.daemon.http.replies import problem_reply

LogSink: TypeAlias = Callable[[Report], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """Limits of one API server."""

    connections_max: int = 128
    """
    Connections at once.

    This is far below the 1,024 open files of many containers, which peers and pods need too.
    """
    first_request_s: float = 10.0
    """Seconds from the start of a connection to the end of its first request's headers."""


LIMITS = Limits()


@dataclass(frozen=True, slots=True)
class ConnectionLimit:
    """All connections of one API server."""

    limits: Limits
    report: LogSink
    present: set[Connection] = field(default_factory=set)

    def admit(self, connection: Connection) -> bool:
        """
        Whether a new connection may stay.

        Closes the one idle for the longest time if there are too many.
        """
        if len(self.present) >= self.limits.connections_max:
            detail = (
                f"{len(self.present)} connections are open; each new one replaces the one that is idle for "
                "the longest time"
            )
            self.report(Report.warning("http-crowded", detail=detail))
            longest = min(self.present, key=lambda connection: connection.idle_since)
            if longest.idle_since == math.inf:
                return False
            longest.end()
        self.present.add(connection)
        return True


class Connection(web.RequestHandler):
    """A connection of aiohttp that can be closed while it is idle."""

    def __init__(self, server: web.Server, connections: ConnectionLimit, logger: logging.Logger) -> None:
        super().__init__(server, loop=asyncio.get_running_loop(), access_log=logger, logger=logger)
        self._connections = connections
        self._connection: asyncio.Transport
        self._deadline: asyncio.TimerHandle | None = None
        self.idle_since = math.inf
        """Time on the loop's clock; infinite while a request is running."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Accepts the connection if there is room."""
        # A stream socket's transport. Those of uvloop do not derive from asyncio's classes.
        self._connection = cast("asyncio.Transport", transport)
        if not self._connections.admit(self):
            self._connection.abort()
            return
        loop = asyncio.get_running_loop()
        self.idle_since = loop.time()
        self._deadline = loop.call_later(self._connections.limits.first_request_s, self._give_up)
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Removes the connection from the open ones."""
        self._connections.present.discard(self)
        self._heard()
        super().connection_lost(exc)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Refuses a line that is too long with a problem document. No middleware sees such a request."""
        response = super().handle_error(request, status, exc, message)
        if isinstance(exc, LineTooLong):
            response = problem_reply(problem(Refusal(Reason.INVALID, TOO_LONG)))
            response.force_close()
        return response

    def end(self) -> None:
        """Closes the connection at once, even if the client has not read everything."""
        self._connections.present.discard(self)
        self._connection.abort()

    async def attend(self, response: Awaitable[web.StreamResponse]) -> web.StreamResponse:
        """Waits for the answer to a request. Meanwhile the connection is not idle."""
        self._heard()
        self.idle_since = math.inf
        try:
            return await response
        finally:
            self.idle_since = asyncio.get_running_loop().time()

    def _heard(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()

    def _give_up(self) -> None:
        self._connections.report(Report.debug("http-silent"))
        self.end()


@web.middleware
async def attended(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Marks a connection as busy while its request is running."""
    assert isinstance(request.protocol, Connection), "`serve` makes no other connections"
    return await request.protocol.attend(handler(request))
