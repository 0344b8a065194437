"""The aiohttp-based HTTP transport that `AsyncClient` uses to send requests to a daemon."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any

import aiohttp
from yarl import URL

from weaveipam.client.endpoint import Endpoint
from weaveipam.client.sync_transport import (
    CHUNK_BYTES,
    CLOSED,
    TIMEOUT_S,
    ListParser,
    check_length,
    refusal_of,
)

CONNECTIONS_MAX = 32
"""The most connections that one session opens. Further requests wait for a free connection."""


def session_for(endpoint: Endpoint) -> aiohttp.ClientSession:
    """Creates a session that connects to the endpoint. Its URLs must start with `endpoint.url`."""
    connector = (
        aiohttp.UnixConnector(endpoint.path, limit=CONNECTIONS_MAX)
        if endpoint.token is None
        else aiohttp.TCPConnector(limit=CONNECTIONS_MAX, ssl=endpoint.tls or True)
    )
    return aiohttp.ClientSession(connector=connector, headers=endpoint.headers)


class AsyncTransport:
    """
    Sends requests to a daemon over a pool of connections, and reconnects after the daemon restarts.

    The methods take the same arguments and raise the same errors as those of the blocking `Transport`.
    """

    def __init__(self, endpoint: Endpoint, timeout_s: float = TIMEOUT_S) -> None:
        self.endpoint = endpoint
        self.is_closed = False
        self._timeout_s = timeout_s
        self._session: aiohttp.ClientSession | None = None

    async def aclose(self) -> None:
        """Closes all connections."""
        self.is_closed = True
        if self._session is not None:
            await self._session.close()

    async def ask(self, method: str, target: str, body: object = None, waits_s: float = 0.0) -> Any:
        """
        Sends a request and returns the decoded JSON response.

        The request must be idempotent, because it is sent a second time if the connection fails.
        """
        timeout_s = self._timeout_s + waits_s
        timeout = aiohttp.ClientTimeout(total=timeout_s)
        with self._converting_errors(timeout_s):
            async with await self._send(method, target, body, timeout) as response:
                return json.loads(await response.read())

    async def entries(self, target: str, waits_s: float = 0.0) -> AsyncGenerator[tuple[str, Any], None]:
        """Streams a response whose values are lists, and yields each list's name with each of its entries."""
        timeout_s, parser = self._timeout_s + waits_s, ListParser()
        timeout = aiohttp.ClientTimeout(connect=timeout_s, sock_read=timeout_s)
        with self._converting_errors(timeout_s):
            async with await self._send("GET", target, None, timeout) as response:
                while not parser.is_done:
                    for entry in parser.feed(await response.content.read(CHUNK_BYTES)):
                        yield entry

    async def _send(
        self, method: str, target: str, body: object, time_limits: aiohttp.ClientTimeout
    ) -> aiohttp.ClientResponse:
        """Sends a request and returns the unread response. Raises RefusedError for an error status."""
        check_length(target)
        url = URL(f"{self.endpoint.url}{target}", encoded=True)
        options: dict[str, Any] = {"json": body, "timeout": time_limits, "allow_redirects": False}
        try:
            response = await self._ensure_session().request(method, url, **options)
        except (aiohttp.ServerDisconnectedError, aiohttp.ClientOSError, aiohttp.ClientConnectionResetError):
            # The daemon may have just closed an idle connection, so retry once.
            response = await self._ensure_session().request(method, url, **options)
        if response.status != HTTPStatus.OK:
            async with response:
                raise refusal_of(response.status, await response.read())
        return response

    def _ensure_session(self) -> aiohttp.ClientSession:
        """Returns the session, which is created on first use because it needs a running event loop."""
        self._require_open()
        if self._session is None:
            self._session = session_for(self.endpoint)
        return self._session

    def _require_open(self) -> None:
        if self.is_closed:
            raise RuntimeError(CLOSED) from None

    @contextmanager
    def _converting_errors(self, timeout_s: float) -> Iterator[None]:
        """Converts connection errors, timeouts and malformed responses to UnreachableError."""
        try:
            yield
        except (aiohttp.ClientError, TimeoutError, ValueError) as error:
            self._require_open()
            cause: Exception = error
            if isinstance(error, aiohttp.ClientConnectorCertificateError):
                cause = error.certificate_error
            elif isinstance(error, aiohttp.ClientConnectorError):
                cause = error.os_error
            elif isinstance(error, aiohttp.ServerDisconnectedError | aiohttp.ClientOSError):
                cause = ConnectionResetError(str(error))
            raise self.endpoint.failure(cause, timeout_s) from None
