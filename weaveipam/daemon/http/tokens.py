"""The named tokens of one daemon: their file, and the routes that change it."""

from __future__ import annotations

import asyncio
import hashlib
import json
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from aiohttp import web

from weaveipam.client import answers
from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.requests import Ask, Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import NodeRefusalError, answer_of, as_json
from weaveipam.errors import ConfigError
from weaveipam.system import files


class Token(NamedTuple):
    """A token without its secret."""

    name: str
    pools: tuple[str, ...]
    """Empty: it only reads."""
    created: str
    sha256: str
    """Of the secret. That has 256 random bits, so a slow hash would add nothing."""

    def document(self) -> answers.Token:
        """The token in answers."""
        scope = "allocate" if self.pools else "read"
        return {"name": self.name, "scope": scope, "pools": list(self.pools), "created": self.created}


class Tokens:
    """The tokens in a file, which may be missing. Raises ConfigError if it is unusable."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._changing = asyncio.Lock()
        self._requests: dict[Callable[[], None], Token] = {}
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
        """The token with this secret."""
        return self._by_hash.get(_hash(secret))

    @contextmanager
    def using(self, token: Token, end: Callable[[], None]) -> Iterator[None]:
        """Calls `end` if the token is revoked during the `with` block."""
        self._requests[end] = token
        try:
            yield
        finally:
            del self._requests[end]

    async def create(self, name: str, pools: tuple[str, ...]) -> tuple[Token, str]:
        """Stores a new token, and returns it with its secret. Raises NodeRefusalError."""
        secret = f"weaveipam_{secrets.token_urlsafe(32)}"
        token = Token(name, pools, f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}", _hash(secret))
        async with self._changing:
            if any(other.name == name for other in self):
                detail = f"there is a token {name} already. Revoke it, or choose another name"
                raise NodeRefusalError(Refusal(Reason.CONFLICT, detail))
            await self._store([*self, token])
        return token, secret

    async def revoke(self, name: str) -> None:
        """Deletes a token, and ends its running requests. Raises NodeRefusalError."""
        async with self._changing:
            if all(token.name != name for token in self):
                detail = f"this daemon has no token {name}. To list them: weaveipam token list"
                raise NodeRefusalError(Refusal(Reason.NOT_FOUND, detail))
            await self._store([token for token in self if token.name != name])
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
    """The routes below `/v1/tokens`. A change goes on if its client leaves, so that file and memory agree."""

    async def listing(_request: web.Request, _query: Fields) -> web.Response:
        return as_json([token.document() for token in tokens])

    async def create(request: web.Request, _query: Fields) -> web.Response:
        fields = schema.NEW_TOKEN.fields(parse_body(await request.read()))
        name, pools = fields["name"], tuple(dict.fromkeys(fields["pools"]))
        for pool in pools:  # refused if there is no such pool
            await answer_of(ask, GetAllocations(pool, key=name), Allocations)
        token, secret = await asyncio.shield(tokens.create(name, pools))
        return as_json(answers.Token({**token.document(), "token": secret}))

    async def revoke(request: web.Request, query: Fields) -> web.Response:
        await asyncio.shield(tokens.revoke(request.match_info["name"]))
        return await listing(request, query)

    return routes_of(list_tokens=listing, create_token=create, revoke_token=revoke)
