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
from weaveipam.daemon.http.replies import add_version, reply

POLL_INTERVAL_S = 0.1
"""The minimum interval in seconds between two queries to the node during a long poll."""
CACHED_RESPONSES_MAX = 4
"""The most serialized responses that are cached. The clients on a node rarely ask for different pools."""


WaitForBatch: TypeAlias = Callable[[], Awaitable[None]]
"""A function that waits until the node's state may have changed."""
WAIT_FOR_BATCH: web.AppKey[WaitForBatch] = web.AppKey("turned")
"""The application key for that function. Without it, the node is polled every `POLL_INTERVAL_S` seconds."""


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the route `/v1/routes`."""
    return routes_of(get_routes=_Handlers(ask).routes)


class _Serialized(NamedTuple):
    """A response from the node, with its version and serialized body."""

    response: RoutingView
    version: str
    body: bytes


class _Handlers:
    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._cache: dict[GetRouting, _Serialized] = {}

    async def routes(self, request: web.Request, query: Fields) -> web.Response:
        """Responds as soon as the version differs from the client's, or when the wait time has expired."""
        wait_s, routing_request = query["wait"], GetRouting(query["pools"])
        wait_for_change = request.app.get(WAIT_FOR_BATCH, _return_immediately)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + wait_s
        while True:
            polled_at = loop.time()
            response = await self._ask(routing_request)
            if not isinstance(response, RoutingView):
                return await reply(response)
            serialized = self._cache.get(routing_request)
            has_changed = serialized is None or serialized.response is not response
            if serialized is None or has_changed:
                serialized = await self._serialize(routing_request, response)
            if serialized.version != query["after"] or loop.time() >= deadline:
                return web.Response(body=serialized.body, content_type="application/json")
            if has_changed:
                continue  # the state may have changed during serialization
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    await wait_for_change()
                    await asyncio.sleep(polled_at + POLL_INTERVAL_S - loop.time())

    async def _serialize(self, routing_request: GetRouting, response: RoutingView) -> _Serialized:
        """Serializes a response, and caches the result for all clients."""
        # Serialize in a thread, because formatting thousands of ranges would delay other clients.
        serialized = await asyncio.to_thread(_serialize, response)
        if len(self._cache) >= CACHED_RESPONSES_MAX:
            self._cache.clear()
        self._cache[routing_request] = serialized
        return serialized


async def _return_immediately() -> None:
    """Returns immediately. This is the default for `WAIT_FOR_BATCH`, and makes the handler poll the node."""


def _serialize(response: RoutingView) -> _Serialized:
    return _Serialized(response, *add_version(json.dumps(response_document(response), sort_keys=True)))
