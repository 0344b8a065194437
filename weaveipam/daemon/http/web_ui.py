"""
Serves the static files of the web UI, and authenticates browsers.

A browser cannot send a token in a header when the user opens a URL. So the user signs in once with a form,
and the browser gets a session cookie. The cookie grants read-only access to the API.
"""

from __future__ import annotations

import functools
import hashlib
import hmac
import html
import re
import secrets
from importlib.resources import files

from aiohttp import web

from weaveipam.daemon.http.replies import problem_reply
from weaveipam.daemon.http.tokens import PER_DAEMON_HINT, UNKNOWN_REASON, Token, Tokens

TOKEN_CHARACTERS_MAX = 1024
"""The maximum length of a token. Longer input is rejected without a comparison."""

HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; "
        "form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
    ),
    "Cache-Control": "no-cache",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}
"""The security headers for all files. The web UI loads nothing from other origins, and cannot be framed."""

_TYPES = {"html": "text/html", "js": "text/javascript", "css": "text/css", "svg": "image/svg+xml"}
_SIGN_IN = "/sign-in"
_PUBLIC_PATHS = (_SIGN_IN, "/ui/sign-in.js", "/ui/base.css", "/ui/icon.svg")
"""The paths that need no authentication, because a browser uses them to sign in."""


class Login:
    """
    Signs browsers in, and validates their session cookies.

    Args:
        token: The secret with which a user signs in.
        hint: Plain text that tells the user where to find the token.
        once: Whether the token can be used only once. Otherwise cookies stay valid until the token changes.
        tokens: Named tokens that are also accepted. Their cookies stay valid until the token is revoked.
    """

    def __init__(self, token: str, hint: str, *, once: bool = False, tokens: Tokens | None = None) -> None:
        self._tokens = tokens
        self._token = token.encode()
        self._hint = hint
        self._once = once
        self._used = False
        self._session = (
            secrets.token_urlsafe(32)
            if once
            else hmac.new(self._token, b"weaveipam page", hashlib.sha256).hexdigest()
        )
        # Browsers send a host's cookies to all its ports. Each daemon therefore needs its own cookie name,
        # because several daemons may be port-forwarded to the same host.
        self._cookie = f"weaveipam-{hashlib.sha256(self._session.encode()).hexdigest()[:12]}"

    def admits(self, request: web.Request) -> bool:
        """Returns whether a request needs no sign-in, or is a read with the main token's session cookie."""
        if request.path in _PUBLIC_PATHS:
            return True
        return self._has_session(request, self._session)

    def token_of(self, request: web.Request) -> Token | None:
        """Returns the named token that the browser signed in with, or None. Only reads are authenticated."""
        if self._tokens is None or self._cookie not in request.cookies:
            return None
        return next(
            (token for token in self._tokens if self._has_session(request, self._session_of(token))), None
        )

    def _session_of(self, token: Token) -> str:
        return hmac.new(self._token, token.sha256.encode(), hashlib.sha256).hexdigest()

    def _has_session(self, request: web.Request, session: str) -> bool:
        cookie = request.cookies.get(self._cookie, "").encode(errors="replace")
        return request.method in {"GET", "HEAD"} and hmac.compare_digest(cookie, session.encode())

    def wants_sign_in_form(self, request: web.Request) -> bool:
        """Returns whether a request is a browser opening the web UI, which should get the sign-in form."""
        return request.path == "/" and "text/html" in request.headers.get("Accept", "")

    def form(self, sentence: str = "") -> web.Response:
        """Returns the sign-in form, with `sentence` as an optional error message."""
        text = _read("sign-in.html").decode()
        for place, plain in (("{hint}", self._hint), ("{sentence}", sentence)):
            text = text.replace(place, re.sub("`([^`]+)`", r"<code>\1</code>", html.escape(plain)))
        return _response("html", text.encode(), status=401)

    async def sign_in(self, request: web.Request) -> web.StreamResponse:
        """Handles the sign-in form. If the token is valid, sets the cookie and redirects to the web UI."""
        form_value = (await request.post()).get("token")
        text = form_value.strip() if isinstance(form_value, str) else ""
        session = self._session
        if self._tokens and (named_token := self._tokens.find(text)):
            session = self._session_of(named_token)
        elif len(text) > TOKEN_CHARACTERS_MAX or not hmac.compare_digest(
            text.encode(errors="replace"), self._token
        ):
            if self._tokens is None:
                return self.form("This token is wrong.")
            self._tokens.note_rejected(request, UNKNOWN_REASON)
            return self.form(f"This token is wrong. {PER_DAEMON_HINT}.")
        if self._used:
            return self.form("This address has been used already. Each works once.")
        self._used = self._once
        # The redirect is relative, because the browser may use a forwarded port.
        response = web.Response(status=303, headers={**HEADERS, "Location": "./"})
        response.set_cookie(
            self._cookie, session, secure=request.secure or None, httponly=True, samesite="Lax", path="/"
        )
        return response


def routes(login: Login) -> list[web.RouteDef]:
    """Returns the routes for the web UI, its static files, and the sign-in form."""
    pages = [web.get("/", _index), web.get("/ui/{name}", _file)]
    return [*pages, web.post(_SIGN_IN, login.sign_in), web.get(_SIGN_IN, _to_index)]


async def _to_index(_request: web.Request) -> web.Response:
    """Redirects a browser that opens the form's target, which its address bar shows after a wrong token."""
    return web.Response(status=303, headers={**HEADERS, "Location": "./"})


async def _index(_request: web.Request) -> web.Response:
    return _response("html", _read("index.html"))


async def _file(request: web.Request) -> web.Response:
    name = request.match_info["name"]
    if name not in _file_names():
        detail = f"the web UI has no file {name}"
        return problem_reply({"type": "not-found", "title": "Not found", "status": 404, "detail": detail})
    return _response(name.rpartition(".")[2], _read(name))


def _response(kind: str, body: bytes, status: int = 200) -> web.Response:
    return web.Response(body=body, status=status, content_type=_TYPES[kind], charset="utf-8", headers=HEADERS)


@functools.cache
def _file_names() -> frozenset[str]:
    """Returns the names of the static files that may be served."""
    entries = files("weaveipam.daemon").joinpath("ui").iterdir()
    return frozenset(file.name for file in entries if file.name.rpartition(".")[2] in _TYPES)


@functools.cache
def _read(name: str) -> bytes:
    return files("weaveipam.daemon").joinpath("ui", name).read_bytes()
