"""
The long polls under `/v1/routes`, which tell routing software which member and host owns each address.

The node always responds immediately, which is cheap if nothing has changed. So this module implements the
waiting, by querying the node again whenever its state may have changed.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
from dataclasses import replace
from typing import NamedTuple, Protocol

from aiohttp import web

from weaveipam.client import responses
from weaveipam.core.protocol.requests import Ask, Response
from weaveipam.core.protocol.requests.routing import GetRouting, RoutingView
from weaveipam.daemon.documents import member_addresses_document, response_document
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import add_version, as_json, reply

POLL_INTERVAL_S = 0.1
"""The minimum interval in seconds between two queries to the node during a long poll."""
CACHED_RESPONSES_MAX = 4
"""The most serialized responses that are cached. The clients on a node rarely ask for different pools."""
POSITIONS_MAX = 8
"""The most views that are remembered for `/v1/routes/changes`. They share their unchanged members."""


class WaitForChange(Protocol):
    """A function that waits until the node's state may have changed. See `Driver.wait_for_change`."""

    async def __call__(self, *watched: tuple[GetRouting, Response]) -> None: ...


CHANGE_WAITER: web.AppKey[WaitForChange] = web.AppKey("turned")
"""The application key for that function. Without it, the node is polled every `POLL_INTERVAL_S` seconds."""


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the routes `/v1/routes` and `/v1/routes/changes`."""
    handlers = _Handlers(ask)
    return routes_of(get_routes=handlers.routes, follow_routes=handlers.changes)


class _Serialized(NamedTuple):
    """A response from the node, with its version and serialized body."""

    response: RoutingView
    version: str
    body: bytes


class _Handlers:
    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._cache: dict[GetRouting, _Serialized] = {}
        self._sent: dict[str, RoutingView] = {}
        """The views that `changes` has most recently reported, by position, oldest first."""

    async def routes(self, request: web.Request, query: Fields) -> web.Response:
        """Responds as soon as the version differs from the client's, or when the wait time has expired."""
        routing_request = GetRouting(query["pools"])
        deadline = asyncio.get_running_loop().time() + query["wait"]
        seen = None
        while True:
            response = await self._await_change(request, routing_request, seen, deadline)
            if not isinstance(response, RoutingView):
                return await reply(response)
            serialized = await self._serialize(routing_request, response)
            if serialized.version != query["after"] or asyncio.get_running_loop().time() >= deadline:
                return web.Response(body=serialized.body, content_type="application/json")
            seen = response

    async def changes(self, request: web.Request, query: Fields) -> web.Response:
        """Responds with the members that differ from the view at the client's position, or with all."""
        routing_request, seen = GetRouting(query["pools"]), self._sent.get(query["after"])
        deadline = asyncio.get_running_loop().time() + query["wait"]
        view = await self._await_change(request, routing_request, seen, deadline)
        if not isinstance(view, RoutingView):
            return await reply(view)
        document = responses.RoutingChanges(last=self._remember(view), view=None, removed=[], added=[])
        if seen is None or replace(seen, members=()) != replace(view, members=()):
            whole = (await self._serialize(routing_request, view)).body
            body = json.dumps(document).encode().replace(b'"view": null', b'"view": ' + whole)
            return web.Response(body=body, content_type="application/json")
        document["removed"], document["added"] = member_changes(seen, view)
        return as_json(document)

    def _remember(self, view: RoutingView) -> str:
        """Returns the position of a view. It is random, so that no position is valid after a restart."""
        position = next((key for key, sent in self._sent.items() if sent is view), secrets.token_hex(8))
        self._sent[position] = self._sent.pop(position, view)
        if len(self._sent) > POSITIONS_MAX:
            del self._sent[next(iter(self._sent))]
        return position

    async def _await_change(
        self, request: web.Request, routing_request: GetRouting, seen: RoutingView | None, deadline: float
    ) -> Response:
        """Returns the node's response as soon as it differs from `seen`, or at `deadline` (loop time)."""
        wait_for_change = request.app.get(CHANGE_WAITER, _return_immediately)
        loop = asyncio.get_running_loop()
        while True:
            polled_at = loop.time()
            response = await self._ask(routing_request)
            if response != seen or loop.time() >= deadline:
                return response
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    await wait_for_change((routing_request, response))
                    await asyncio.sleep(polled_at + POLL_INTERVAL_S - loop.time())

    async def _serialize(self, routing_request: GetRouting, response: RoutingView) -> _Serialized:
        """Serializes a response, and caches the result for all clients."""
        cached = self._cache.get(routing_request)
        if cached is not None and cached.response is response:
            return cached
        # Serialize in a thread, because formatting thousands of ranges would delay other clients.
        serialized = await asyncio.to_thread(_serialize, response)
        if len(self._cache) >= CACHED_RESPONSES_MAX:
            self._cache.clear()
        self._cache[routing_request] = serialized
        return serialized


async def _return_immediately(*_watched: tuple[GetRouting, Response]) -> None:
    """Returns immediately. As the default for `CHANGE_WAITER`, it makes the handler poll the node."""


def member_changes(
    before: RoutingView, after: RoutingView
) -> tuple[list[responses.MemberAddresses], list[responses.MemberAddresses]]:
    """Returns the entries of `members` that only `before` has, and those that only `after` has."""
    # The node reuses unchanged entries, so comparing identities is enough, and much faster.
    old, new = (dict(zip(map(id, view.members), view.members, strict=True)) for view in (before, after))
    removed = [member_addresses_document(old[key]) for key in old.keys() - new.keys()]
    return removed, [member_addresses_document(new[key]) for key in new.keys() - old.keys()]


def _serialize(response: RoutingView) -> _Serialized:
    return _Serialized(response, *add_version(json.dumps(response_document(response), sort_keys=True)))
