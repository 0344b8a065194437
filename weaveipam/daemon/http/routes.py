"""
The `/v1/routes` long poll, which tells routing software which member and host owns each address.

The node always responds immediately, which is cheap if nothing has changed. So this module implements the
waiting, by querying the node again whenever its state may have changed.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable
from typing import NamedTuple, TypeAlias

from aiohttp import web

from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.routing import GetRouting, RoutingView
from weaveipam.daemon.http.documents import response_document
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import reply, versioned

LOOK_S = 0.1
"""The minimum interval in seconds between two queries to the node during a long poll."""
WRITTEN_MAX = 4
"""The most serialized responses that are cached. The clients on a node rarely ask for different pools."""


Turned: TypeAlias = Callable[[], Awaitable[None]]
"""A function that waits until the node's state may have changed."""
TURNED: web.AppKey[Turned] = web.AppKey("turned")
"""The application key for that function. If it is unset, the node is polled every `LOOK_S` seconds."""


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the route `/v1/routes`."""
    return routes_of(get_routes=_Handlers(ask).routes)


class _Written(NamedTuple):
    """A response from the node, with its version and serialized body."""

    response: RoutingView
    version: str
    body: bytes


class _Handlers:
    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._written: dict[GetRouting, _Written] = {}

    async def routes(self, request: web.Request, query: Fields) -> web.Response:
        """Responds as soon as the version differs from the client's, or when the wait time has expired."""
        wait_s, wanted = query["wait"], GetRouting(query["pools"])
        turned = request.app.get(TURNED, _at_any_time)
        loop = asyncio.get_running_loop()
        until = loop.time() + wait_s
        while True:
            looked_at = loop.time()
            response = await self._ask(wanted)
            if not isinstance(response, RoutingView):
                return await reply(response)
            written = self._written.get(wanted)
            is_news = written is None or written.response is not response
            if written is None or is_news:
                written = await self._write(wanted, response)
            if written.version != query["after"] or loop.time() >= until:
                return web.Response(body=written.body, content_type="application/json")
            if is_news:
                continue  # the state may have changed during serialization
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(until):
                    await turned()
                    await asyncio.sleep(looked_at + LOOK_S - loop.time())

    async def _write(self, wanted: GetRouting, response: RoutingView) -> _Written:
        """Serializes a response, and caches the result for all clients."""
        # Serialize in a thread, because formatting thousands of ranges would delay other clients.
        written = await asyncio.to_thread(_write, response)
        if len(self._written) >= WRITTEN_MAX:
            self._written.clear()
        self._written[wanted] = written
        return written


async def _at_any_time() -> None:
    """Returns immediately. This is the default for `TURNED`, and makes the handler poll the node."""


def _write(response: RoutingView) -> _Written:
    return _Written(response, *versioned(json.dumps(response_document(response), sort_keys=True)))
