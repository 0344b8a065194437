"""
Stores a daemon's named API tokens, logs their use, and implements the `/v1/tokens` routes.

A named token can read everything, and can allocate and release in the pools that it lists. It is only valid
on the daemon that created it, which stores a hash of the secret instead of the secret itself.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import secrets
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

from aiohttp import web

from weaveipam.client import responses
from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.reports import Report
from weaveipam.core.protocol.requests import Ask, Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json
from weaveipam.daemon.http.scopes import ForbiddenError
from weaveipam.daemon.log import Reporter
from weaveipam.daemon.queries.refusals import NodeRefusalError, expect_response
from weaveipam.errors import ConfigError
from weaveipam.system import files

UNKNOWN_REASON = "this daemon does not know the token"
"""The reason that is logged when a client sends an unknown token."""
PER_DAEMON_HINT = "Tokens are per daemon: each works only at the daemon that created it, until it is revoked"
"""The hint that such a client gets."""


class Token(NamedTuple):
    """A named token as it is stored, without its secret."""

    name: str
    pools: tuple[str, ...]
    """The pools in which the token may allocate and release. If it is empty, the token is read-only."""
    created: str
    sha256: str
    """The hash of the secret. The secret has 256 random bits, so a slow password hash would add nothing."""

    def document(self) -> responses.Token:
        """Converts the token to JSON for API responses."""
        scope = "allocate" if self.pools else "read"
        return {"name": self.name, "scope": scope, "pools": list(self.pools), "created": self.created}


class Tokens:
    """
    The named tokens in one file, and the audit log of their use.

    A missing file means that there are no tokens. The constructor raises ConfigError if the file is invalid.
    """

    def __init__(self, path: Path, reporter: Reporter) -> None:
        self._path = path
        self._reporter = reporter
        self._lock = asyncio.Lock()
        self._requests: dict[Callable[[], None], Token] = {}
        """The token of each request in progress, keyed by the function that aborts the request."""
        try:
            stored = json.loads(path.read_bytes()) if path.exists() else []
            tokens = [
                Token(row["name"], tuple(row["pools"]), row["created"], row["sha256"]) for row in stored
            ]
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise ConfigError(
                f"cannot read the tokens in {path}: {error}. Restore the file, or delete it"
            ) from None
        self._by_hash = {token.sha256: token for token in tokens}

    def __iter__(self) -> Iterator[Token]:
        return iter(sorted(self._by_hash.values()))

    def find(self, secret: str) -> Token | None:
        """Returns the token with this secret, or None."""
        return self._by_hash.get(_hash(secret))

    @contextmanager
    def using(self, token: Token, end: Callable[[], None]) -> Iterator[None]:
        """Calls `end` if the token is revoked during the `with` block."""
        self._requests[end] = token
        try:
            yield
        finally:
            del self._requests[end]

    def note_rejected(self, request: web.Request, why: str, name: str = "") -> None:
        """Logs a rejection. It omits all client-supplied text, which could be a slightly mistyped secret."""
        self._reporter(Report.warning("token-rejected", token=name, client=request.remote or "", why=why))

    async def audit(
        self, name: str, request: web.Request, handling: Awaitable[web.StreamResponse]
    ) -> web.StreamResponse:
        """Awaits the response to a request made with the token `name`, and logs any change or rejection."""
        try:
            response = await handling
        except ForbiddenError:
            self.note_rejected(request, "the request is outside the token's scope", name)
            raise
        except asyncio.CancelledError:  # the client has disconnected, but the change may still happen
            self._note_change(name, request, None)
            raise
        if response.status < HTTPStatus.BAD_REQUEST:
            self._note_change(name, request, response)
        return response

    def _note_change(self, name: str, request: web.Request, response: web.StreamResponse | None) -> None:
        if request.method in {"GET", "HEAD"} or request.query.get("dry_run") == "true":
            return
        fields = {
            "token": name,
            "client": request.remote or "",
            "request": f"{request.method} {request.path_qs}",
        }
        # The path of a POST does not identify what was created, so take that from the response.
        if (
            request.method == "POST"
            and isinstance(response, web.Response)
            and isinstance(response.body, bytes)
        ):
            created = json.loads(response.body)
            if isinstance(created, dict):
                fields |= {field: created[field] for field in ("key", "name") if field in created}
        outcome = "interrupted" if response is None else "done"
        self._reporter.write(Report.info("token-change", **fields, outcome=outcome))

    async def create(self, name: str, pools: tuple[str, ...]) -> tuple[Token, str]:
        """Stores a new token, and returns it with its secret. Raises NodeRefusalError."""
        secret = f"weaveipam_{secrets.token_urlsafe(32)}"
        token = Token(name, pools, f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}", _hash(secret))
        async with self._lock:
            if any(other.name == name for other in self):
                detail = f"there is a token {name} already. Revoke it, or choose another name"
                raise NodeRefusalError(Refusal(Reason.CONFLICT, detail))
            await self._store([*self, token])
        scope = token.document()["scope"]
        self._reporter.write(Report.info("token-created", token=name, scope=scope, pools=",".join(pools)))
        return token, secret

    async def revoke(self, name: str) -> None:
        """Deletes a token, and aborts its requests in progress. Raises NodeRefusalError."""
        async with self._lock:
            if all(token.name != name for token in self):
                detail = (
                    f"this daemon has no token {name}, and tokens are per daemon. "
                    "To list them: weaveipam token list"
                )
                raise NodeRefusalError(Refusal(Reason.NOT_FOUND, detail))
            await self._store([token for token in self if token.name != name])
        self._reporter.write(Report.info("token-revoked", token=name))
        for end in [end for end, token in self._requests.items() if token.name == name]:
            end()

    async def _store(self, tokens: list[Token]) -> None:
        text = json.dumps([token._asdict() for token in tokens], indent=2) + "\n"
        try:
            await asyncio.to_thread(files.replace, self._path, text.encode(), 0o600)
        except OSError as error:
            detail = f"the tokens are unchanged: cannot write {self._path}: {error.strerror}. Check the disk"
            raise NodeRefusalError(Refusal(Reason.NOT_READY, detail)) from None
        self._by_hash = {token.sha256: token for token in tokens}


def _hash(secret: str) -> str:
    return hashlib.sha256(secret.encode(errors="replace")).hexdigest()


def routes(ask: Ask, tokens: Tokens) -> list[web.RouteDef]:
    """
    Returns the routes under `/v1/tokens`.

    A change continues even if its client disconnects, so that the file and the tokens in memory always agree.
    """

    async def listing(_request: web.Request, _query: Fields) -> web.Response:
        return as_json([token.document() for token in tokens])

    async def create(request: web.Request, _query: Fields) -> web.Response:
        fields = schema.NEW_TOKEN.fields(parse_body(await request.read()))
        name, pools = fields["name"], tuple(dict.fromkeys(fields["pools"]))
        for pool in pools:  # this query raises NodeRefusalError for an unknown pool
            await expect_response(ask, GetAllocations(pool, key=name), Allocations)
        token, secret = await asyncio.shield(tokens.create(name, pools))
        return as_json(responses.Token({**token.document(), "token": secret}))

    async def revoke(request: web.Request, query: Fields) -> web.Response:
        await asyncio.shield(tokens.revoke(request.match_info["name"]))
        return await listing(request, query)

    return routes_of(list_tokens=listing, create_token=create, revoke_token=revoke)
