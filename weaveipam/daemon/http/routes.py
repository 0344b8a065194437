"""
The HTTP route for programs that keep routes: a long poll for the owners of addresses, and their hosts.

The node answers at once, which is cheap if nothing has changed. This module waits for changes.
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
"""Least seconds between two requests to the node."""
WRITTEN_MAX = 4
"""Answers that are cached as text. The clients on a node rarely ask for different pools."""


Turned: TypeAlias = Callable[[], Awaitable[None]]
"""Returns when the answer may have changed."""
TURNED: web.AppKey[Turned] = web.AppKey("turned")
"""Key in an application. Without it, the node is asked every `LOOK_S` seconds."""


def routes(ask: Ask) -> list[web.RouteDef]:
    """The route `/v1/routes`."""
    return routes_of(get_routes=_Handlers(ask).routes)


class _Written(NamedTuple):
    """An answer and its text."""

    response: RoutingView
    version: str
    body: bytes


class _Handlers:
    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._written: dict[GetRouting, _Written] = {}

    async def routes(self, request: web.Request, query: Fields) -> web.Response:
        """Answers when the version differs from the client's, or the time is over."""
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
                continue  # it may have changed while the text was written
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(until):
                    await turned()
                    await asyncio.sleep(looked_at + LOOK_S - loop.time())

    async def _write(self, wanted: GetRouting, response: RoutingView) -> _Written:
        """Converts an answer to text, once for all clients."""
        # In a thread, because writing thousands of ranges takes long, and other clients wait for the daemon.
        written = await asyncio.to_thread(_write, response)
        if len(self._written) >= WRITTEN_MAX:
            self._written.clear()
        self._written[wanted] = written
        return written


async def _at_any_time() -> None:
    """Never signals a change, for applications without the key above."""


def _write(response: RoutingView) -> _Written:
    return _Written(response, *versioned(json.dumps(response_document(response), sort_keys=True)))
