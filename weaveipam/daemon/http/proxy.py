"""
Serves the page for one person on this host, and passes its requests on to the daemon.

Only GET requests pass. Requests for another host are refused, because a foreign page could have its own name
point here.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable
from http import HTTPStatus

import aiohttp
from aiohttp import web
from yarl import URL

from weaveipam.client.async_transport import session_for
from weaveipam.client.endpoint import Endpoint
from weaveipam.daemon.http.application import problems
from weaveipam.daemon.http.connections import attended
from weaveipam.daemon.http.replies import problem_reply
from weaveipam.daemon.http.scopes import WRITING_PARAMETER
from weaveipam.daemon.http.web_ui import Login, routes

ANSWER_S = 60.0
"""Seconds until the daemon begins to answer. A request can say how long other members have."""
HELD_BYTES = 1 << 20
"""This much of an answer is held back. If the daemon stops meanwhile, the browser can still be told so."""
_HERE = re.compile(r"(localhost|127\.0\.0\.1|\[::1\])(:[0-9]{1,5})?", re.IGNORECASE)
"""The `Host` of this server. The port may be another one, which is forwarded."""
_ENDPOINT: web.AppKey[Endpoint] = web.AppKey("endpoint")
_DAEMON: web.AppKey[aiohttp.ClientSession] = web.AppKey("daemon")

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def application(endpoint: Endpoint, login: Login) -> web.Application:
    """
    Creates the server of the page.

    Args:
        endpoint: Where the daemon listens.
        login: Signs the browser in.
    """

    @web.middleware
    async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
        if not _HERE.fullmatch(request.headers.get("Host", "")):
            return _refusal(403, "forbidden", "open this page as http://localhost or http://127.0.0.1")
        if WRITING_PARAMETER in request.query:
            return _refusal(403, "forbidden", f"the page only reads. Leave out {WRITING_PARAMETER}")
        if login.admits(request):
            return await handler(request)
        if login.greets(request):
            return login.form()
        return _refusal(401, "unauthorized", "open the address that `weaveipam ui` has printed")

    async def connected(api: web.Application) -> AsyncIterator[None]:
        async with session_for(endpoint) as daemon:
            api[_DAEMON] = daemon
            yield

    api = web.Application(middlewares=[attended, problems, guard])
    api[_ENDPOINT] = endpoint
    api.cleanup_ctx.append(connected)
    api.add_routes([*routes(login), web.get("/v1/{path:.+}", _pass_on)])
    return api


async def _pass_on(request: web.Request) -> web.StreamResponse:
    """The daemon's answer. A long one is passed on while it arrives, and is cut off if the daemon stops."""
    endpoint = request.app[_ENDPOINT]
    timeout = aiohttp.ClientTimeout(sock_connect=ANSWER_S, sock_read=ANSWER_S)
    # Encoded as it came: keys of allocations can contain slashes.
    address = URL(f"{endpoint.url}{request.rel_url.raw_path_qs}", encoded=True)
    try:
        async with request.app[_DAEMON].get(address, timeout=timeout, allow_redirects=False) as answer:
            start = bytearray()
            while len(start) < HELD_BYTES and (part := await answer.content.readany()):
                start += part
            response = web.StreamResponse(status=answer.status)
            response.headers["Content-Type"] = answer.headers.get("Content-Type", "application/json")
            await response.prepare(request)
            await response.write(start)
            async for part in answer.content.iter_any():
                await response.write(part)
            await response.write_eof()
    except aiohttp.ClientConnectorCertificateError as error:
        why = str(error.certificate_error)
    except aiohttp.ClientConnectorError as error:
        why = error.os_error.strerror or str(error)
    except TimeoutError:
        why = f"no answer within {ANSWER_S:g} s"
    except (aiohttp.ClientError, OSError) as error:  # also if the browser has left. Then nobody reads this
        why = f"the connection broke ({getattr(error, 'strerror', None) or type(error).__name__})"
    else:
        return response
    detail = f"Cannot connect to {endpoint.path}: {why}. Check the daemon's log."
    return _refusal(502, "unreachable", detail)


def _refusal(status: int, kind: str, detail: str) -> web.Response:
    title = HTTPStatus(status).phrase
    return problem_reply({"type": kind, "title": title, "status": status, "detail": detail})
