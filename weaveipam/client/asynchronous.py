"""Requests to the HTTP API of the daemon on this host, for asyncio."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

import aiohttp
from yarl import URL

from weaveipam.client.blocking import TIMEOUT_S
from weaveipam.core.protocol.requests import Reason
from weaveipam.errors import WeaveipamError

CONNECTIONS_MAX = 32
"""Further requests wait for a connection."""


class RefusedError(WeaveipamError):
    """The daemon has refused, or this process has in its place. The message is a sentence for the client."""

    def __init__(self, reason: str, detail: str) -> None:
        super().__init__(detail)
        self.reason = reason
        """The `type` of a problem document. Later releases can have more than `Reason`."""


class Daemon:
    """Keeps connections to a daemon, and opens new ones after its restart. Create it in the event loop."""

    def __init__(self, socket: str) -> None:
        self._socket = socket
        self._session = aiohttp.ClientSession(
            connector=aiohttp.UnixConnector(socket, limit=CONNECTIONS_MAX),
        )

    async def ask(self, method: str, target: str, body: object = None, *, waits_s: float = 0.0) -> Any:
        """
        Sends a request that can be repeated, and returns the decoded answer.

        Args:
            method: Of HTTP.
            target: Path and query, quoted.
            body: Sent as JSON, unless it is None.
            waits_s: How long the daemon may wait before it answers, in addition to `TIMEOUT_S`.

        Raises:
            RefusedError: also if the daemon does not answer, as `not-ready`.
        """
        try:
            try:
                return await self._send(method, target, body, waits_s)
            except aiohttp.ClientConnectionError:  # the daemon may have closed an idle connection just now
                return await self._send(method, target, body, waits_s)
        except aiohttp.ClientConnectorError as error:
            why = f"{error.os_error.strerror}. Start `weaveipam agent`, or name its socket with --socket"
        except TimeoutError:
            why = f"no answer within {TIMEOUT_S + waits_s:g} s. See the daemon's log"
        except (aiohttp.ClientError, ValueError) as error:
            why = f"{type(error).__name__}: {error}"
        raise RefusedError(Reason.NOT_READY, f"no daemon answers at {self._socket}: {why}")

    async def aclose(self) -> None:
        """Closes all connections."""
        await self._session.close()

    async def _send(self, method: str, target: str, body: object, waits_s: float) -> Any:
        url = URL(f"http://localhost{target}", encoded=True)
        timeout = aiohttp.ClientTimeout(total=TIMEOUT_S + waits_s)
        async with self._session.request(method, url, json=body, timeout=timeout) as response:
            answer = await response.json(content_type=None)
        if response.status != HTTPStatus.OK:
            raise RefusedError(answer["type"], answer["detail"])
        return answer
