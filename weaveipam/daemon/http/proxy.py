"""
The local server of `weaveipam ui`, which serves the web UI and proxies its API requests to a daemon.

Only GET requests are forwarded. Requests whose `Host` is not localhost are rejected, to prevent DNS rebinding
attacks from other websites.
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
from weaveipam.daemon.http.application import convert_errors
from weaveipam.daemon.http.connections import track_activity
from weaveipam.daemon.http.replies import problem_reply
from weaveipam.daemon.http.web_ui import Login, routes

RESPONSE_TIMEOUT_S = 60.0
"""Seconds to wait for the daemon to respond. This includes any time that it waits for other members."""
BUFFER_BYTES = 1 << 20
"""How much of a response is buffered, so that the browser gets an error if the daemon stops within it."""
_LOCAL_HOST = re.compile(r"(localhost|127\.0\.0\.1|\[::1\])(:[0-9]{1,5})?", re.IGNORECASE)
"""The accepted `Host` headers. Any port is allowed, because the browser may use a forwarded port."""
_ENDPOINT: web.AppKey[Endpoint] = web.AppKey("endpoint")
_DAEMON: web.AppKey[aiohttp.ClientSession] = web.AppKey("daemon")

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def application(endpoint: Endpoint, login: Login) -> web.Application:
    """
    Creates the application that serves the web UI and the proxy.

    Args:
        endpoint: The address of the daemon's API.
        login: Authenticates the browser.
    """

    @web.middleware
    async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
        if not _LOCAL_HOST.fullmatch(request.headers.get("Host", "")):
            return _refusal(403, "forbidden", "open the web UI at http://localhost or http://127.0.0.1")
        if login.admits(request):
            return await handler(request)
        if login.wants_sign_in_form(request):
            return login.form()
        return _refusal(401, "unauthorized", "open the address that `weaveipam ui` has printed")

    async def daemon_session(api: web.Application) -> AsyncIterator[None]:
        async with session_for(endpoint) as daemon:
            api[_DAEMON] = daemon
            yield

    api = web.Application(middlewares=[track_activity, convert_errors, guard])
    api[_ENDPOINT] = endpoint
    api.cleanup_ctx.append(daemon_session)
    api.add_routes([*routes(login), web.get("/v1/{path:.+}", _forward)])
    return api


async def _forward(request: web.Request) -> web.StreamResponse:
    """Forwards a request to the daemon. A long response is streamed, and truncated if the daemon stops."""
    endpoint = request.app[_ENDPOINT]
    timeout = aiohttp.ClientTimeout(sock_connect=RESPONSE_TIMEOUT_S, sock_read=RESPONSE_TIMEOUT_S)
    # Keep the original percent-encoding, because allocation keys can contain slashes.
    address = URL(f"{endpoint.url}{request.rel_url.raw_path_qs}", encoded=True)
    try:
        async with request.app[_DAEMON].get(address, timeout=timeout, allow_redirects=False) as upstream:
            buffered = bytearray()
            while len(buffered) < BUFFER_BYTES and (part := await upstream.content.readany()):
                buffered += part
            response = web.StreamResponse(status=upstream.status)
            response.headers["Content-Type"] = upstream.headers.get("Content-Type", "application/json")
            await response.prepare(request)
            await response.write(buffered)
            async for part in upstream.content.iter_any():
                await response.write(part)
            await response.write_eof()
    except aiohttp.ClientConnectorCertificateError as error:
        why = str(error.certificate_error)
    except aiohttp.ClientConnectorError as error:
        why = error.os_error.strerror or str(error)
    except TimeoutError:
        why = f"no response within {RESPONSE_TIMEOUT_S:g} s"
    except (aiohttp.ClientError, OSError) as error:  # also raised if the browser has disconnected
        why = f"the connection broke ({getattr(error, 'strerror', None) or type(error).__name__})"
    else:
        return response
    detail = f"Cannot connect to {endpoint.path}: {why}. Check the daemon's log."
    return _refusal(502, "unreachable", detail)


def _refusal(status: int, kind: str, detail: str) -> web.Response:
    title = HTTPStatus(status).phrase
    return problem_reply({"type": kind, "title": title, "status": status, "detail": detail})
