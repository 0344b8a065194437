"""
Serves the page that shows the whole cluster, and signs browsers in.

A browser cannot send the token in a header when a person opens an address. So the person signs in once, and
gets a cookie. With the cookie a browser can read everything and change nothing.
"""

from __future__ import annotations

import functools
import hashlib
import hmac
import html
import secrets
from importlib.resources import files

from aiohttp import web

from weaveipam.daemon.http.replies import problem_reply
from weaveipam.daemon.http.tokens import PER_DAEMON, UNKNOWN, Token, Tokens

TOKEN_CHARACTERS_MAX = 1024
"""Longer tokens are refused without a comparison."""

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
"""For all files. The page loads nothing from elsewhere, and no other page can show it in a frame."""

_TYPES = {"html": "text/html", "js": "text/javascript", "css": "text/css", "svg": "image/svg+xml"}
_SIGN_IN = "/sign-in"
_FOR_ALL = (_SIGN_IN, "/ui/sign-in.js", "/ui/base.css", "/ui/icon.svg")
"""Paths that a browser needs before it has signed in."""


class Login:
    """
    Signs browsers in, and recognises them.

    Args:
        token: The secret with which a person signs in.
        hint: Tells a person where the token is, in plain text.
        once: Whether the token works only once. If not, the cookie stays valid until the token changes.
        tokens: These work too. Their cookies stay valid until they are revoked.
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
        # Browsers send a host's cookies to all of its ports. Forwarded ports of several daemons are one host.
        self._cookie = f"weaveipam-{hashlib.sha256(self._session.encode()).hexdigest()[:12]}"

    def admits(self, request: web.Request) -> bool:
        """Whether the request comes from a browser that has signed in, or needs no sign-in."""
        if request.path in _FOR_ALL:
            return True
        return self._has(request, self._session)

    def token_of(self, request: web.Request) -> Token | None:
        """The named token with which the browser has signed in, if the request only reads."""
        if self._tokens is None or self._cookie not in request.cookies:
            return None
        return next((token for token in self._tokens if self._has(request, self._session_of(token))), None)

    def _session_of(self, token: Token) -> str:
        return hmac.new(self._token, token.sha256.encode(), hashlib.sha256).hexdigest()

    def _has(self, request: web.Request, session: str) -> bool:
        given = request.cookies.get(self._cookie, "").encode(errors="replace")
        return request.method in {"GET", "HEAD"} and hmac.compare_digest(given, session.encode())

    def greets(self, request: web.Request) -> bool:
        """Whether a person has opened the page, and should see the form."""
        return request.path == "/" and "text/html" in request.headers.get("Accept", "")

    def form(self, sentence: str = "") -> web.Response:
        """The form where a person signs in."""
        text = _read("sign-in.html").decode()
        text = text.replace("{hint}", html.escape(self._hint)).replace("{sentence}", html.escape(sentence))
        return _response("html", text.encode(), status=401)

    async def sign_in(self, request: web.Request) -> web.StreamResponse:
        """Sets the cookie, and shows the page, if the token is right."""
        given = (await request.post()).get("token")
        text = given.strip() if isinstance(given, str) else ""
        session = self._session
        if self._tokens and (named := self._tokens.find(text)):
            session = self._session_of(named)
        elif len(text) > TOKEN_CHARACTERS_MAX or not hmac.compare_digest(
            text.encode(errors="replace"), self._token
        ):
            if self._tokens is None:
                return self.form("This token is wrong.")
            self._tokens.note_rejected(request, UNKNOWN)
            return self.form(f"This token is wrong. {PER_DAEMON}.")
        if self._used:
            return self.form("This address has been used already. Each works once.")
        self._used = self._once
        # Relative, because the port on the user's side may differ.
        response = web.Response(status=303, headers={**HEADERS, "Location": "./"})
        response.set_cookie(
            self._cookie, session, secure=request.secure or None, httponly=True, samesite="Lax", path="/"
        )
        return response


def routes(login: Login) -> list[web.RouteDef]:
    """The page, its files, and the form."""
    return [web.get("/", _page), web.get("/ui/{name}", _file), web.post(_SIGN_IN, login.sign_in)]


async def _page(_request: web.Request) -> web.Response:
    return _response("html", _read("index.html"))


async def _file(request: web.Request) -> web.Response:
    name = request.match_info["name"]
    if name not in _names():
        detail = f"the page has no file {name}"
        return problem_reply({"type": "not-found", "title": "Not found", "status": 404, "detail": detail})
    return _response(name.rpartition(".")[2], _read(name))


def _response(kind: str, body: bytes, status: int = 200) -> web.Response:
    return web.Response(body=body, status=status, content_type=_TYPES[kind], charset="utf-8", headers=HEADERS)


@functools.cache
def _names() -> frozenset[str]:
    """The files that browsers may read."""
    found = files("weaveipam.daemon").joinpath("ui").iterdir()
    return frozenset(file.name for file in found if file.name.rpartition(".")[2] in _TYPES)


@functools.cache
def _read(name: str) -> bytes:
    return files("weaveipam.daemon").joinpath("ui", name).read_bytes()
