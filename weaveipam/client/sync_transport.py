"""
The blocking transport: below `Client`, and for commands, which print whole answers.

It needs only the standard library, and loads no types of results, so that commands start quickly.
"""

from __future__ import annotations

import http.client
import json
import os
import re
import socket
from collections.abc import Generator, Iterator
from contextlib import contextmanager, suppress
from typing import Any
from urllib.parse import quote, urlencode

from weaveipam.client.endpoint import Endpoint
from weaveipam.client.errors import InvalidRequestError, RefusedError
from weaveipam.core.protocol.refusals import Reason

TIMEOUT_S = 20.0
"""Seconds for an answer. An allocation waits up to 8 s for addresses, and a host may be busy."""
CHUNK_BYTES = 1 << 16
"""Bytes that are read at a time of a long answer."""
CLOSED = "the client is closed. Create a new one"
LINE_BYTES_MAX = 8190
"""The daemon reads no longer URL or header."""
TOO_LONG = f"the URL or a header has over {LINE_BYTES_MAX} bytes. A key can have at most 512 bytes of UTF-8"

_DECODER = json.JSONDecoder()
_OUTSIDE = re.compile(r"[\s{,]*")
_IN_LIST = re.compile(r"[\s:\[,]*")
"""Characters before the name of a list, and before its next entry."""


class Transport:
    """Sends requests to an endpoint or unix socket, each once and on its own connection, from any thread."""

    def __init__(self, endpoint: Endpoint | str, timeout_s: float = TIMEOUT_S) -> None:
        self.endpoint = Endpoint(endpoint) if isinstance(endpoint, str) else endpoint
        self.is_closed = False
        self._timeout_s = timeout_s
        self._sockets: set[socket.socket] = set()

    def close(self) -> None:
        """Ends the requests of all threads. They and later ones raise RuntimeError."""
        self.is_closed = True
        for connected in self._sockets.copy():
            with suppress(OSError):  # its request has just ended
                socket.socket.shutdown(connected, socket.SHUT_RDWR)  # that of TLS would first end encryption

    def ask(self, method: str, target: str, body: object = None, waits_s: float = 0.0) -> Any:
        """
        Sends a request, and returns the decoded JSON of the answer.

        Args:
            method: Such as `GET`.
            target: Path and query, quoted.
            body: Sent as JSON, unless it is None.
            waits_s: How long the daemon may wait before it answers, in addition to the timeout.

        Raises:
            RefusedError: the daemon refused the request.
            UnreachableError: nothing answers, or another program does.
        """
        with self._response(method, target, body, waits_s) as response:
            return json.loads(response.read())

    def entries(self, target: str, waits_s: float = 0.0) -> Generator[tuple[str, Any], None, None]:
        """
        The entries of an answer that consists of lists, each with the name of its list.

        They are returned while the answer arrives, so it can be larger than the memory. Raises as `ask` does.
        """
        with self._response("GET", target, None, waits_s) as response:
            parser = ListParser()
            while not parser.is_done:
                yield from parser.feed(response.read(CHUNK_BYTES))

    def fetch(self, target: str) -> bytes:
        """Returns the answer to a GET request as it was sent. Raises as `ask` does."""
        with self._response("GET", target, None, 0.0) as response:
            return response.read()

    @contextmanager
    def _response(
        self, method: str, target: str, body: object, waits_s: float
    ) -> Iterator[http.client.HTTPResponse]:
        """Sends a request. Errors while the answer is being read are converted as well."""
        check_length(target)
        payload = None if body is None else json.dumps(body).encode()
        headers = self.endpoint.headers | ({} if body is None else {"Content-Type": "application/json"})
        timeout_s = self._timeout_s + waits_s
        try:
            with self._connection(timeout_s) as connection:
                connection.request(method, target, payload, headers)
                with connection.getresponse() as response:
                    if response.status != http.client.OK:
                        raise refusal_of(response.status, response.read())
                    yield response
        except (OSError, http.client.HTTPException, ValueError) as error:
            self._require_open()
            is_no_http = isinstance(error, http.client.BadStatusLine) and self.endpoint.token is not None
            raise self.endpoint.failure(ConnectionResetError() if is_no_http else error, timeout_s) from None

    @contextmanager
    def _connection(self, timeout_s: float) -> Iterator[http.client.HTTPConnection]:
        path, token, _, tls = self.endpoint
        plain = _UnixConnection if token is None else http.client.HTTPConnection
        connection = (
            http.client.HTTPSConnection(path, timeout=timeout_s, context=tls)
            if tls
            else plain(path, timeout=timeout_s)
        )
        connected = None
        try:
            connection.connect()
            self._sockets.add(connected := connection.sock)
            self._require_open()  # only now, so that `close` misses no socket
            yield connection
        finally:
            self._sockets.discard(connected)
            connection.close()

    def _require_open(self) -> None:
        if self.is_closed:
            raise RuntimeError(CLOSED) from None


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


def check_length(target: str) -> None:
    """Raises the daemon's refusal of a long URL. The daemon may hang up before such a request is sent."""
    if len(target) > LINE_BYTES_MAX:
        raise InvalidRequestError(Reason.INVALID.value, TOO_LONG)


def refusal_of(status: int, body: bytes) -> RefusedError:
    """The error for an answer that is no success. Raises ValueError if it has no problem document."""
    problem = json.loads(body)
    if not isinstance(problem, dict):
        raise ValueError(f"HTTP status {status} without a problem document")  # noqa: TRY004 - not the type but the answer is wrong
    return RefusedError.of(problem)


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: str, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(os.fsencode(self._path))
