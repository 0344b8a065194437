"""A client for a daemon's HTTP API. It only imports the standard library."""

from __future__ import annotations

import http.client
import json
import os
import re
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Self
from urllib.parse import quote, urlencode

from weaveipam.client.errors import RefusedError, UnreachableError
from weaveipam.config.options import DEFAULT_SOCKET

TIMEOUT_S = 20.0
"""Seconds for an answer. An allocation waits up to 8 s for addresses, and a host may be busy."""
PORT_MAX = 65535
CHUNK_BYTES = 1 << 16
"""Bytes that are read at a time of a long answer."""

_DECODER = json.JSONDecoder()
_OUTSIDE = re.compile(r"[\s{,]*")
_IN_LIST = re.compile(r"[\s:\[,]*")
"""Characters before the name of a list, and before its next entry."""


@dataclass(frozen=True, slots=True)
class Client:
    """Sends requests to one daemon."""

    path: str
    """Of the unix socket. With a token, HOST:PORT."""
    token: str | None = None

    @classmethod
    def of(cls, path: str | None, environ: Mapping[str, str]) -> Self:
        """A client for a socket. None: the socket in the environment, or else the default."""
        return cls(path or environ.get("WEAVEIPAM_SOCKET") or DEFAULT_SOCKET)

    @classmethod
    def at(cls, endpoint: str, token: str) -> Self:
        """
        A client for `HOST:PORT`, where a daemon has its option `--http`.

        Raises:
            ValueError: this is no endpoint, or a token cannot have these characters.
        """
        found = re.fullmatch(r"(?:\[[0-9A-Fa-f:.]+\]|[^\s:/@\[\]]+):([0-9]{1,5})", endpoint)
        # The system would take a higher port modulo 2^16.
        if found is None or not 0 < int(found[1]) <= PORT_MAX:
            raise ValueError(f"--host takes HOST:PORT, such as node-2:8080 or [fd00::2]:8080, not {endpoint}")
        if not token.isascii() or not token.isprintable():
            raise ValueError("the token is damaged: it has other characters than letters, digits and signs")
        return cls(endpoint, token)

    def ask(self, method: str, target: str, body: object = None, waits_s: float = 0.0) -> Any:
        """
        Sends a request, and returns the decoded JSON of the answer.

        Args:
            method: Of HTTP.
            target: Path and query, quoted.
            body: Sent as JSON, unless it is None.
            waits_s: How long the daemon may wait before it answers, in addition to `TIMEOUT_S`.

        Raises:
            RefusedError: the daemon refused the request.
            UnreachableError: nothing answers, or another program does.
        """
        with self._response(method, target, body, TIMEOUT_S + waits_s) as response:
            return json.loads(response.read())

    def entries(self, target: str) -> Iterator[tuple[str, Any]]:
        """
        The entries of an answer that consists of lists, each with the name of its list.

        They are returned while the answer arrives, so it can be larger than the memory. Raises as `ask` does.
        """
        with self._response("GET", target, None, TIMEOUT_S) as response:
            yield from entries_of(lambda: response.read(CHUNK_BYTES))

    def fetch(self, target: str) -> bytes:
        """Returns the answer to a GET request as it was sent. Raises as `ask` does."""
        with self._response("GET", target, None, TIMEOUT_S) as response:
            return response.read()

    @contextmanager
    def _response(
        self, method: str, target: str, body: object, timeout_s: float
    ) -> Iterator[http.client.HTTPResponse]:
        """Sends a request. Errors while the answer is being read are converted as well."""
        connection = self._connection(timeout_s)
        try:
            payload = None if body is None else json.dumps(body).encode()
            headers = {} if body is None else {"Content-Type": "application/json"}
            if self.token:
                headers["Authorization"] = f"Bearer {self.token}"
            connection.request(method, target, payload, headers)
            response = connection.getresponse()
            if response.status != http.client.OK:
                raise RefusedError.of(_problem(response))
            yield response
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise UnreachableError(self.path, self._advice(error, timeout_s)) from None
        finally:
            connection.close()

    def _connection(self, timeout_s: float) -> http.client.HTTPConnection:
        if self.token is None:
            return _UnixConnection(self.path, timeout_s)
        return http.client.HTTPConnection(self.path, timeout=timeout_s)

    def _advice(self, error: Exception, timeout_s: float) -> str:
        match error:
            case ConnectionRefusedError() if self.token is not None:
                why = "connection refused. Start the daemon there with --http, or correct --host"
            case ConnectionResetError() | http.client.BadStatusLine() if self.token is not None:
                why = "the connection was closed. Use the port of the daemon's option --http"
            case FileNotFoundError() | ConnectionRefusedError():
                why = "start `weaveipam agent`, or name its socket with --socket"
            case PermissionError():
                why = "permission denied. Run the command as root, or as the user that runs the daemon"
            case TimeoutError():
                why = f"no answer within {timeout_s:g} s. See the daemon's log"
            case _:
                why = f"{type(error).__name__}: {error}"
        return why


def entries_of(read: Callable[[], bytes]) -> Iterator[tuple[str, Any]]:
    """
    Reads a JSON object whose values are lists of objects, piece by piece.

    Args:
        read: Returns the next piece in ASCII; an empty one at the end.

    Raises:
        ValueError: the object has another form, or ends too early.
    """
    text, at, name = "", 0, ""
    while True:
        skipped = (_IN_LIST if name else _OUTSIDE).match(text, at)
        at = at if skipped is None else skipped.end()
        if text[at : at + 1] == ("]" if name else "}"):
            if not name:
                return
            name, at = "", at + 1
            continue
        try:
            value, at = _DECODER.raw_decode(text, at)
        except json.JSONDecodeError:
            piece = read()
            if not piece:
                raise ValueError("the answer ends too early") from None
            text, at = text[at:] + piece.decode("ascii"), 0
            continue
        if name:
            yield name, value
        else:
            name = value


def path_of(*parts: str) -> str:
    """Joins parts to a path. Slashes inside a part are quoted."""
    return "".join(f"/{quote(part, safe='', errors='surrogateescape')}" for part in parts)


def query_of(**parameters: str | None) -> str:
    """The query of a URL with its question mark; empty if all values are None."""
    given = {name: value for name, value in parameters.items() if value is not None}
    return "?" + urlencode(given, errors="surrogateescape") if given else ""


def _problem(response: http.client.HTTPResponse) -> dict[str, Any]:
    """The problem document of a refusal."""
    problem = json.loads(response.read())
    if not isinstance(problem, dict):
        raise ValueError(f"HTTP status {response.status} without a problem document")  # noqa: TRY004 - not the type but the answer is wrong
    return problem


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: str, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(os.fsencode(self._path))
