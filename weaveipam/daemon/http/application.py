"""
The HTTP API as an aiohttp application, which passes requests to the node and returns its responses as JSON.

Every error is returned as a problem document (RFC 9457). If a client closes its connection, its request is
cancelled.
"""

from __future__ import annotations

import asyncio
import hmac
import logging
import socket
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from importlib.resources import files
from typing import Any, TypeAlias, TypeVar

from aiohttp import web
from aiohttp.http_exceptions import BadHttpMessage
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from ring.address import Family
from weaveipam.client import responses
from weaveipam.config.file_formats import parse_body
from weaveipam.config.loopback import is_loopback
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.requests import Ask, Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.conflicts import GetCheck, GetConflicts
from weaveipam.core.protocol.requests.membership import GetDecisionProgress, GetLeaveProgress, Leave, Stay
from weaveipam.core.protocol.requests.pools import ChangeNetwork, GetNetworks, GetPools, PoolList
from weaveipam.core.protocol.requests.settings import ConfirmDisk, GetKeyring, Join
from weaveipam.core.protocol.requests.status import GetMembers, GetRing, GetStatus, Status
from weaveipam.core.protocol.values import RingId
from weaveipam.daemon.check.findings import Findings
from weaveipam.daemon.documents import problem, response_document
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.announcements import routes as announcement_routes
from weaveipam.daemon.http.backup import routes as backup_routes
from weaveipam.daemon.http.changes import routes as change_routes
from weaveipam.daemon.http.check import routes as check_routes
from weaveipam.daemon.http.cluster import routes as cluster_routes
from weaveipam.daemon.http.config import routes as config_routes
from weaveipam.daemon.http.connections import (
    LIMITS,
    Connection,
    ConnectionLimit,
    Limits,
    LogSink,
    track_activity,
)
from weaveipam.daemon.http.events import routes as event_routes
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import OPERATIONS, Handler, routes_of
from weaveipam.daemon.http.pledges import routes as pledge_routes
from weaveipam.daemon.http.pods import routes as pod_routes
from weaveipam.daemon.http.pool_guard import enforce_scope
from weaveipam.daemon.http.pools import routes as pool_routes
from weaveipam.daemon.http.release import routes as release_routes
from weaveipam.daemon.http.replies import as_json, problem_reply, reply, stream_list
from weaveipam.daemon.http.routes import routes as routing_routes
from weaveipam.daemon.http.scopes import SCOPE, ForbiddenError, Scope
from weaveipam.daemon.http.sources import FINDINGS, RELOADER
from weaveipam.daemon.http.tls import Certificate, TlsServer
from weaveipam.daemon.http.tokens import PER_DAEMON_HINT, UNKNOWN_REASON, Tokens
from weaveipam.daemon.http.tokens import routes as token_routes
from weaveipam.daemon.http.web_ui import Login
from weaveipam.daemon.http.web_ui import routes as page_routes
from weaveipam.daemon.keyring import KeyringEditor
from weaveipam.daemon.queries.members import PAGE
from weaveipam.daemon.queries.refusals import NodeRefusalError, expect_response
from weaveipam.daemon.reload import Reloader
from weaveipam.errors import RequestError

T = TypeVar("T")

Metrics: TypeAlias = Callable[[], Awaitable[bytes]]
"""A function that returns all metrics in the Prometheus text format."""

BODY_BYTES_MAX = 1 << 20
"""
The maximum size of a request body. The largest allocation request, with all labels, needs a tenth of it.
"""
BACKLOG = 128
"""The listen backlog, which is the number of connections that can wait in the kernel to be accepted."""
SHUTDOWN_S = 2.0
"""Seconds that requests in progress may take to finish when the daemon stops."""

TOKEN_HINT = "Use a token of `weaveipam token create`, or the file http.token in the daemon's data directory."  # noqa: S105 - not a secret
"""The hint that the web UI's sign-in form shows."""

_PUBLIC = tuple(operation.path for operation in OPERATIONS.values() if operation.is_public)
_QUERIES: Mapping[str, Request] = {
    "get_status": GetStatus(),
    "list_members": GetMembers(),
    "list_networks": GetNetworks(),
    "list_keys": GetKeyring(),
    "get_decisions": GetDecisionProgress(),
    "list_conflicts": GetConflicts(),
    "get_departure": GetLeaveProgress(),
}
QUERIES_BY_PATH: Mapping[str, Request] = {
    OPERATIONS[name].path: question
    for name, question in {**_QUERIES, "list_pools": GetPools(), "check": GetCheck()}.items()
}
"""The node request that each parameterless GET route makes, by URL path."""


def application(
    ask: Ask,
    metrics: Metrics,
    editor: KeyringEditor | None = None,
    reloader: Reloader | None = None,
    *,
    token: str | None = None,
    tokens: Tokens | None = None,
    public: Callable[[], bool] = lambda: False,
) -> web.Application:
    """
    Creates the API application. Use `serve` to start it.

    Args:
        ask: Sends requests to the node.
        metrics: Returns the body for `GET /metrics`.
        editor: Changes the encryption keys. If it is None, the routes that change keys are omitted, because
            keys must not cross a network unencrypted.
        reloader: Holds the configuration. If it is None, the configuration routes are omitted.
        token: The token that each request must send as `Authorization: Bearer TOKEN`, or that a browser
            enters once in the sign-in form. If it is None, there is no authentication and no web UI.
        tokens: The named tokens. If `token` is set, they are also accepted, within their scopes. Otherwise
            the application gets the routes that manage them.
        public: Returns whether the health and metrics routes can be used without a token.
    """
    ask = ask if token is None else enforce_scope(ask)
    login = None if token is None else Login(token, TOKEN_HINT, tokens=tokens)
    needs_tls = token is not None and not (reloader and reloader.running.http_cleartext)
    guards = [_requiring_tls(public)] if needs_tls else []
    api = web.Application(
        middlewares=[track_activity, convert_errors, *guards, _authorization(token, tokens, public, login)],
        client_max_size=BODY_BYTES_MAX,
    )
    api[FINDINGS] = Findings()
    api[RELOADER] = reloader
    api.add_routes(_common_routes(ask, metrics))
    if login is not None:
        api.add_routes(page_routes(login))
    elif tokens is not None:
        api.add_routes(token_routes(ask, tokens))
    if reloader is not None:
        api.add_routes(config_routes(reloader))
    if editor is not None:
        api.add_routes(_keyring_routes(editor))
    return api


def _common_routes(ask: Ask, metrics: Metrics) -> list[web.RouteDef]:
    handlers = _Handlers(ask, metrics)
    query_handlers = {name: _simple_handler(partial(ask, query)) for name, query in _QUERIES.items()}
    return [
        *routes_of(
            **query_handlers,
            list_runs=handlers.ring,
            list_pools=handlers.pools,
            list_allocations=handlers.allocations,
            allocate=handlers.allocate,
            look_up=handlers.lookup,
            create_network=handlers.create_network,
            delete_network=handlers.delete_network,
            remove_member=handlers.remove_peer,
            replace_electors=_body_handler(schema.electors_request, ask),
            leave=_simple_handler(partial(ask, Leave())),
            cancel_leave=_simple_handler(partial(ask, Stay())),
            join=_simple_handler(partial(ask, Join())),
            confirm_disk=_simple_handler(partial(ask, ConfirmDisk())),
            get_health=handlers.healthz,
            get_readiness=handlers.readyz,
            get_metrics=handlers.metrics,
            get_openapi=_openapi,
        ),
        *pool_routes(ask),
        *check_routes(ask),
        *cluster_routes(ask),
        *release_routes(ask),
        *backup_routes(ask),
        *pledge_routes(ask),
        *pod_routes(),
        *routing_routes(ask),
        *event_routes(),
        *change_routes(ask),
        *announcement_routes(),
    ]


async def _openapi(_request: web.Request, _query: Fields) -> web.Response:
    """Serves the OpenAPI document that `make generate` writes. It is read on demand to save memory."""
    content = await asyncio.to_thread(files("weaveipam.daemon.http").joinpath("openapi.json").read_bytes)
    return web.Response(body=content, content_type="application/json")


def _keyring_routes(editor: KeyringEditor) -> list[web.RouteDef]:
    async def remove(request: web.Request, _query: Fields) -> web.Response:
        return await reply(await editor.remove(request.match_info["id"]))

    return routes_of(
        add_key=_body_handler(schema.key_line, editor.add),
        use_key=_body_handler(schema.key_id, editor.use),
        remove_key=remove,
        reload_keys=_simple_handler(editor.reload),
    )


async def serve(
    api: web.Application,
    sockets: Iterable[socket.socket],
    report: LogSink = lambda _: None,
    limits: Limits = LIMITS,
    certificate: Certificate | None = None,
) -> RunningServer:
    """
    Serves the API on bound sockets, with TLS if there is a certificate.

    Raises:
        OSError: a socket cannot listen.
    """
    # handler_cancellation: otherwise the request of a closed connection would still wait for addresses.
    runner = web.AppRunner(api, handler_cancellation=True, shutdown_timeout=SHUTDOWN_S)
    await runner.setup()
    assert runner.server is not None, "it is set up"
    connection = partial(Connection, runner.server, ConnectionLimit(limits, report), _logger())
    loop = asyncio.get_running_loop()
    servers: list[asyncio.Server | TlsServer] = []
    for sock in sockets:
        if certificate is None:
            servers.append(await loop.create_server(connection, sock=sock, backlog=BACKLOG))
        else:
            sock.listen(BACKLOG)
            servers.append(TlsServer(sock, connection, certificate, limits))
    return RunningServer(runner, servers)


@dataclass(frozen=True, slots=True)
class RunningServer:
    """A running API server."""

    runner: web.AppRunner
    servers: Sequence[asyncio.Server | TlsServer]

    async def cleanup(self) -> None:
        """Stops listening, waits briefly for requests in progress, and closes all connections."""
        for server in self.servers:
            server.close()
        await self.runner.cleanup()


class _LogForwarder(logging.Handler):
    """Forwards aiohttp's log messages to the daemon's log, except for client errors that got a response."""

    def emit(self, record: logging.LogRecord) -> None:
        error = record.exc_info[1] if record.exc_info else None
        if not isinstance(error, BadHttpMessage | web.RequestPayloadError):
            context = {"message": record.getMessage(), "exception": error}
            asyncio.get_running_loop().call_exception_handler(context)


def _logger() -> logging.Logger:
    """Returns a private logger for aiohttp. The global one would mix raw stack traces into the log."""
    logger = logging.Logger("weaveipam.http", logging.WARNING)  # noqa: LOG001 - must not be registered globally
    logger.addHandler(_LogForwarder())
    return logger


def _simple_handler(ask: Callable[[], Awaitable[Response]]) -> Handler:
    """Returns a handler for a route that has neither parameters nor a body."""

    async def handle(_request: web.Request, _query: Fields) -> web.Response:
        return await reply(await ask())

    return handle


def _body_handler(read: Callable[[dict[str, Any]], T], ask: Callable[[T], Awaitable[Response]]) -> Handler:
    """Returns a handler for a route with a JSON body, which `read` converts to the argument of `ask`."""

    async def handle(request: web.Request, _query: Fields) -> web.Response:
        return await reply(await ask(read(parse_body(await request.read()))))

    return handle


@dataclass(frozen=True, slots=True)
class _Handlers:
    """The handlers for the routes that need custom logic but have no module of their own."""

    ask: Ask
    exposition: Metrics

    async def ring(self, _request: web.Request, query: Fields) -> web.Response:
        """Responds with the owner of every range, optionally filtered by network and family."""
        family, network = query["family"], query["network"]
        pools = await self.ask(GetPools())
        if not isinstance(pools, PoolList):
            return await reply(pools)
        rings = {
            RingId(use.pool.network, part.family)
            for use in pools.pools
            if not is_name_pool(use.pool)
            for part in use.pool.ranges
            if network in {None, use.pool.network} and family in {None, part.family}
        }
        if network is not None and not rings:
            # The network has no matching pool. Query it anyway, so that the node explains the problem.
            rings = {RingId(network, family or Family.V4)}
        runs: list[object] = []
        for ring in sorted(rings):
            response = await self.ask(GetRing(ring))
            if isinstance(response, Refusal):
                return await reply(response)
            runs += response_document(response)
        return as_json(runs)

    async def pools(self, _request: web.Request, query: Fields) -> web.Response:
        name, prefix, limit = query["name"], query["prefix"], query["limit"]
        if name:
            listing = GetPools((name,) if name.startswith(prefix or "") else ())
        elif prefix or limit:
            listing = GetPools((), starting_with=(prefix or "", limit or sys.maxsize))
        else:
            listing = GetPools()
        return await reply(await self.ask(listing))

    async def allocations(self, request: web.Request, query: Fields) -> web.StreamResponse:
        """Streams this daemon's allocations to the client while it fetches them page by page."""
        listing = replace(schema.list_request(query.values), prefix=query["prefix"] or "")
        pages = self._allocation_pages(listing, query["limit"] or sys.maxsize)
        return await stream_list(request, pages)

    async def _allocation_pages(self, query: GetAllocations, count: int) -> AsyncIterator[Any]:
        """Yields the first `count` allocations of a query. Raises NodeRefusalError."""
        while True:
            page = await expect_response(self.ask, replace(query, limit=min(count, PAGE)), Allocations)
            yield response_document(page)
            count -= len(page.allocations)
            if not (page.more and count):
                return
            query = replace(query, after=page.cursor)

    async def allocate(self, request: web.Request, query: Fields) -> web.Response:
        wait_s, dry_run = query["wait"], query["dry_run"]
        document = parse_body(await request.read())
        allocation = schema.allocate_request(document, wait_s=wait_s, dry_run=dry_run, at=int(time.time()))
        return await reply(await self.ask(allocation))

    async def lookup(self, request: web.Request, query: Fields) -> web.Response:
        network = query.get("network")
        return await reply(await self.ask(schema.lookup_request(request.match_info["subject"], network)))

    async def remove_peer(self, request: web.Request, _query: Fields) -> web.Response:
        """Starts the removal of a member, or reports the progress of that removal."""
        body = await request.read()
        document = parse_body(body) if body else {}
        return await reply(await self.ask(schema.remove_request(request.match_info["name"], document)))

    async def create_network(self, request: web.Request, query: Fields) -> web.Response:
        """Creates a network. It also succeeds if the network already exists."""
        wait_s = query["wait"]
        name = schema.new_network(parse_body(await request.read()))
        return await reply(await self.ask(ChangeNetwork(name, exists=True, wait_s=wait_s)))

    async def delete_network(self, request: web.Request, query: Fields) -> web.Response:
        """Deletes a network. It also succeeds if the network does not exist."""
        wait_s = query["wait"]
        name = request.match_info["name"]
        return await reply(await self.ask(ChangeNetwork(name, exists=False, wait_s=wait_s)))

    async def healthz(self, _request: web.Request, _query: Fields) -> web.Response:
        """
        Reports the daemon as healthy once a status request returns, which shows that the driver is not stuck.

        The response itself is ignored, so a daemon that is not ready, or that rejects the request, is healthy
        too.
        """
        await self.ask(GetStatus(only_pools=()))
        return as_json(responses.Health(status="ok"))

    async def readyz(self, _request: web.Request, _query: Fields) -> web.Response:
        status = await self.ask(GetStatus(only_pools=()))
        if not isinstance(status, Status):
            return await reply(status)  # the daemon is stopping
        if status.ready:
            return as_json(responses.Readiness(ready=True, state=status.state))
        return await reply(Refusal(Reason.NOT_READY, f"{status.state}: {status.why_not_ready}"))

    async def metrics(self, _request: web.Request, _query: Fields) -> web.Response:
        return web.Response(body=await self.exposition(), headers={"Content-Type": CONTENT_TYPE_LATEST})


@web.middleware
async def convert_errors(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Converts every error to a problem document, or aborts the connection if the response has started."""
    response = await _handle_or_convert_error(request, handler)
    if request.writer.output_size and not response.prepared and request.transport is not None:
        request.transport.abort()  # otherwise the client would wait for the rest of the body
    return response


async def _handle_or_convert_error(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    try:
        return await handler(request)
    except RequestError as error:
        return problem_reply(problem(Refusal(Reason.INVALID, str(error))))
    except ForbiddenError as error:
        return problem_reply({"type": "forbidden", "title": "Forbidden", "status": 403, "detail": str(error)})
    except NodeRefusalError as error:
        return await reply(error.refusal)
    except web.RequestPayloadError as error:
        return problem_reply(problem(Refusal(Reason.INVALID, f"cannot read the body: {error}")))
    except web.HTTPException as error:
        return problem_reply(_http_error_problem(request, error), _allow_header(error))
    except Exception as error:  # noqa: BLE001 - a bug: log the details, and keep the response short
        context = {"message": f"{request.method} {request.path} failed", "exception": error}
        asyncio.get_running_loop().call_exception_handler(context)
        detail = "the daemon failed to handle the request. See its log."
        return problem_reply({"type": "internal", "title": "Internal error", "status": 500, "detail": detail})


def _http_error_problem(request: web.Request, error: web.HTTPException) -> responses.Refusal:
    """Returns the problem document for an HTTP error that aiohttp has raised."""
    details = {
        404: (Reason.NOT_FOUND, f"there is no route {request.path}"),
        405: (Reason.INVALID, f"{request.path} does not take {request.method}"),
        413: (
            Reason.INVALID,
            f"the body is longer than {BODY_BYTES_MAX} bytes. Configure larger pools in the file.",
        ),
    }
    reason, detail = details.get(error.status, (Reason.INVALID, error.reason))
    return {"type": reason.value, "title": error.reason, "status": error.status, "detail": detail}


def _allow_header(error: web.HTTPException) -> dict[str, str]:
    return {"Allow": error.headers["Allow"]} if "Allow" in error.headers else {}


def _requiring_tls(public: Callable[[], bool]) -> Callable[..., Awaitable[web.StreamResponse]]:
    """Returns the middleware that serves other hosts only the public routes, unless they use TLS."""

    @web.middleware
    async def check(
        request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        client, own = request.remote or "", request.get_extra_info("sockname", ("",))[0]
        is_private = request.secure or client == own or is_loopback(client)
        if is_private or (public() and request.path in _PUBLIC):
            return await handler(request)
        raise ForbiddenError(
            "this daemon accepts no token from another host without TLS. Start it with --http-cert and "
            "--http-key, or with --http-cleartext. If you have sent a token, it was not encrypted"
        )

    return check


def _authorization(
    token: str | None, tokens: Tokens | None, public: Callable[[], bool], login: Login | None
) -> Callable[..., Awaitable[web.StreamResponse]]:
    """Returns the middleware that authenticates each request, sets its `SCOPE`, and audits token use."""
    expected = f"Bearer {token}".encode()

    @web.middleware
    async def check(
        request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        header = request.headers.get("Authorization", "")
        if login is None or hmac.compare_digest(header.encode(errors="surrogateescape"), expected):
            # The Unix socket and the main token are unrestricted.
            SCOPE.set(None)
            if login is None or tokens is None:
                return await handler(request)
            return await tokens.audit("http.token", request, handler(request))
        scheme, _, secret = header.partition(" ")
        bearer = tokens.find(secret) if tokens and scheme == "Bearer" else None
        # Everyone else may only read, unless a named token in the header lists pools.
        SCOPE.set(Scope(bearer.pools if bearer else ()))
        if tokens and (named_token := bearer or login.token_of(request)):
            assert isinstance(request.protocol, Connection), "`serve` makes no other connections"
            with tokens.using(named_token, request.protocol.end):
                return await tokens.audit(named_token.name, request, handler(request))
        if (public() and request.path in _PUBLIC) or login.admits(request):
            return await handler(request)
        if login.wants_sign_in_form(request):
            return login.form()
        detail = "send the header Authorization: Bearer TOKEN, or use the unix socket, which needs none"
        if header:
            detail = f"the token is wrong or revoked. {PER_DAEMON_HINT}; {detail}"
            if tokens is not None:
                tokens.note_rejected(request, UNKNOWN_REASON)
        document = responses.Refusal(type="unauthorized", title="Unauthorized", status=401, detail=detail)
        return problem_reply(document, {"WWW-Authenticate": "Bearer"})

    return check
