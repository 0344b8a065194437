"""The client of a daemon for commands and `weaveipam routes`. It needs only the standard library."""

from __future__ import annotations

import http.client
import json
import os
import re
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Self, cast
from urllib.parse import quote, urlencode

from weaveipam.client.documents import Allocation, Document, Status
from weaveipam.client.errors import RefusedError, UnreachableError
from weaveipam.client.previous_release import with_new_fields
from weaveipam.config.options import DEFAULT_SOCKET

TIMEOUT_S = 20.0
"""Seconds for an answer. An allocation waits up to 8 s for addresses, and a host may be busy."""
PORT_MAX = 65535
CHUNK_BYTES = 1 << 16
"""Bytes that are read at a time of a long answer."""
NO_PERMISSION = "permission denied. Run the command as root, or as the user that runs the daemon"

_DECODER = json.JSONDecoder()
_OUTSIDE = re.compile(r"[\s{,]*")
_IN_LIST = re.compile(r"[\s:\[,]*")
"""Characters before the name of a list, and before its next entry."""


@dataclass(frozen=True, slots=True)
class Client:
    """Sends requests to one daemon."""

    path: str
    """The path of the unix socket. With a token, HOST:PORT."""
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

    def status(self) -> Status:
        """The state of the daemon. This and the following methods raise as `ask` does."""
        return cast("Status", self.ask("GET", target_of("status")))

    def config(self) -> Any:
        """The daemon's configuration."""
        return self.ask("GET", target_of("config"))

    def routes(self, pools: str, after: str | None, wait_s: float) -> Any:
        """The routing view of some pools. With `after`, it first waits for another version."""
        target = target_of("routes", pools=pools, after=after, wait_s=wait_s if after else None)
        return with_new_fields(self.ask("GET", target, waits_s=wait_s))

    def announcements(self, after: str | None, wait_s: float) -> Any:
        """The nodes that announce the addresses of Services. `after` is as in `routes`."""
        return self.ask("GET", target_of("announcements", after=after, wait_s=wait_s), waits_s=wait_s)

    def report_abilities(self, report: Document) -> Any:
        """Tells the daemon which addresses this host can announce, and returns `announcements`."""
        return self.ask("POST", target_of("announcements"), report)

    def allocate(self, request: Document, wait_s: float | None = None) -> str:
        """Allocates for the key of a request, unless it has addresses already. Returns the first one."""
        return str(
            self.ask("POST", target_of("allocations", wait_s=wait_s), request)["addresses"][0]["address"]
        )

    def release(self, key: str) -> list[Allocation]:
        """Releases a key at this daemon, and returns what it had."""
        return list(self.ask("DELETE", target_of("allocations", key))["released"])

    def ask(self, method: str, target: str, body: object = None, waits_s: float = 0.0) -> Any:
        """
        Sends a request, and returns the decoded JSON of the answer.

        Args:
            method: Such as `GET`.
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
            parser = ListParser()
            while not parser.is_done:
                yield from parser.feed(response.read(CHUNK_BYTES))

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
                why = NO_PERMISSION
            case TimeoutError():
                why = f"no answer within {timeout_s:g} s. See the daemon's log"
            case _:
                why = f"{type(error).__name__}: {error}"
        return why


class ListParser:
    """Reads a JSON object whose values are lists of objects, piece by piece."""

    def __init__(self) -> None:
        self._rest = ""
        self._name = ""
        """The name of the list that is being read; empty between lists."""
        self.is_done = False

    def feed(self, piece: bytes) -> Iterator[tuple[str, Any]]:
        """
        Yields the entries that the next piece in ASCII completes, each with the name of its list.

        Raises:
            ValueError: the piece is empty, so the object ends too early or has another form.
        """
        if not piece:
            raise ValueError("the answer ends too early")
        text, at = self._rest + piece.decode("ascii"), 0
        while not self.is_done:
            skipped = (_IN_LIST if self._name else _OUTSIDE).match(text, at)
            at = at if skipped is None else skipped.end()
            if text[at : at + 1] == ("]" if self._name else "}"):
                self.is_done, self._name, at = not self._name, "", at + 1
                continue
            try:
                value, at = _DECODER.raw_decode(text, at)
            except json.JSONDecodeError:
                break
            if self._name:
                yield self._name, value
            else:
                self._name = value
        self._rest = text[at:]


def path_of(*parts: str) -> str:
    """Joins parts to a path. Slashes inside a part are quoted."""
    return "".join(f"/{quote(part, safe='', errors='surrogateescape')}" for part in parts)


def query_of(**parameters: str | None) -> str:
    """The query of a URL with its question mark; empty if all values are None."""
    given = {name: value for name, value in parameters.items() if value is not None}
    return "?" + urlencode(given, errors="surrogateescape") if given else ""


def target_of(*path: str, wait_s: float | None = None, **query: object) -> str:
    """The path below `/v1`, with the parameters that are not None."""
    query["wait"] = None if wait_s is None else f"{wait_s:g}"
    texts = {name: str(value) for name, value in query.items() if value is not None}
    return path_of("v1", *path) + query_of(**texts)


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
