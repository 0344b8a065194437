"""
The blocking HTTP transport. `Client` is built on it, and CLI commands use it to get raw responses.

It needs only the standard library and does not import the result types, so that commands start quickly.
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
"""
The default response timeout in seconds.

It allows for an allocation that waits 8 s for addresses from other daemons, plus delays on a busy host.
"""
CHUNK_BYTES = 1 << 16
"""How many bytes of a streamed response are read at a time."""
CLOSED = "the client is closed. Create a new one"
LINE_BYTES_MAX = 8190
"""The longest URL or header that the daemon accepts."""
TOO_LONG = f"the URL or a header has over {LINE_BYTES_MAX} bytes. A key can have at most 512 bytes of UTF-8"
WHOLE_LIST = "$"

_DECODER = json.JSONDecoder()
_BEFORE_NAME = re.compile(r"[\s{,]*")
"""Matches the characters to skip before the name of a list."""
_BEFORE_ENTRY = re.compile(r"[\s:\[,]*")
"""Matches the characters to skip before the next entry of a list."""


class Transport:
    """
    Sends HTTP requests to a daemon, given its `Endpoint` or the path of its Unix socket.

    The transport is thread-safe. It opens a new connection for each request, and never retries.
    """

    def __init__(self, endpoint: Endpoint | str, timeout_s: float = TIMEOUT_S) -> None:
        self.endpoint = Endpoint(endpoint) if isinstance(endpoint, str) else endpoint
        self.is_closed = False
        self._timeout_s = timeout_s
        self._sockets: set[socket.socket] = set()

    def close(self) -> None:
        """Aborts the requests of all threads. Those requests, and all later ones, raise RuntimeError."""
        self.is_closed = True
        for sock in self._sockets.copy():
            with suppress(OSError):  # the request has just finished
                # Call the base class's method, because `SSLSocket.shutdown` would first turn off encryption.
                socket.socket.shutdown(sock, socket.SHUT_RDWR)

    def ask(self, method: str, target: str, body: object = None, waits_s: float = 0.0) -> Any:
        """
        Sends a request and returns the decoded JSON response.

        Args:
            method: The HTTP method, such as `GET`.
            target: The URL-encoded path and query.
            body: The value to send as JSON, or None for no body.
            waits_s: Seconds that the daemon may wait before it responds. They are added to the timeout.

        Raises:
            RefusedError: the daemon rejected the request.
            UnreachableError: there was no response, or it did not come from a weaveipam daemon.
        """
        with self._send(method, target, body, waits_s) as response:
            return json.loads(response.read())

    def entries(self, target: str, waits_s: float = 0.0) -> Generator[tuple[str, Any], None, None]:
        """
        Streams a response whose values are lists, and yields each list's name with each of its entries.

        Entries are yielded as they arrive, so the response does not have to fit in memory. A response that is
        itself a list has the name `WHOLE_LIST`. The errors are the same as for `ask`.
        """
        with self._send("GET", target, None, waits_s) as response:
            parser = ListParser()
            while not parser.is_done:
                yield from parser.feed(response.read(CHUNK_BYTES))

    def fetch(self, target: str) -> bytes:
        """Sends a GET request and returns the undecoded response body. The errors are as for `ask`."""
        with self._send("GET", target, None, 0.0) as response:
            return response.read()

    @contextmanager
    def _send(
        self, method: str, target: str, body: object, waits_s: float
    ) -> Iterator[http.client.HTTPResponse]:
        """Sends a request and yields the response. Errors from reading it are also converted."""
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
            is_not_http = isinstance(error, http.client.BadStatusLine) and self.endpoint.token is not None
            raise self.endpoint.failure(ConnectionResetError() if is_not_http else error, timeout_s) from None

    @contextmanager
    def _connection(self, timeout_s: float) -> Iterator[http.client.HTTPConnection]:
        path, token, _, tls = self.endpoint
        connection_class = _UnixConnection if token is None else http.client.HTTPConnection
        connection = (
            http.client.HTTPSConnection(path, timeout=timeout_s, context=tls)
            if tls
            else connection_class(path, timeout=timeout_s)
        )
        sock = None
        try:
            connection.connect()
            self._sockets.add(sock := connection.sock)
            self._require_open()  # checked after registering, so that `close` misses no socket
            yield connection
        finally:
            self._sockets.discard(sock)
            connection.close()

    def _require_open(self) -> None:
        if self.is_closed:
            raise RuntimeError(CLOSED) from None


class ListParser:
    """An incremental parser for a JSON list of objects, or for an object whose values are such lists."""

    def __init__(self) -> None:
        self._buffer = ""
        self._name = ""
        """The name of the list that is being parsed. Empty between lists."""
        self._is_at_start = True
        self.is_done = False

    def feed(self, piece: bytes) -> Iterator[tuple[str, Any]]:
        """
        Parses the next chunk of ASCII JSON, and yields each completed entry with the name of its list.

        Raises:
            ValueError: the chunk is empty, which means that the input was truncated or malformed.
        """
        if not piece:
            raise ValueError("the response is truncated")
        text, offset = self._buffer + piece.decode("ascii"), 0
        if self._is_at_start and text.startswith("["):
            self._name = WHOLE_LIST
        self._is_at_start = False
        while not self.is_done:
            skipped = (_BEFORE_ENTRY if self._name else _BEFORE_NAME).match(text, offset)
            offset = offset if skipped is None else skipped.end()
            if text[offset : offset + 1] == ("]" if self._name else "}"):
                self.is_done = self._name in {"", WHOLE_LIST}  # the whole response has ended
                self._name = ""
                offset += 1
                continue
            try:
                value, offset = _DECODER.raw_decode(text, offset)
            except json.JSONDecodeError:
                # The value is incomplete, so wait for the next chunk.
                break
            if self._name:
                yield self._name, value
            else:
                self._name = value
        self._buffer = text[offset:]


def path_of(*parts: str) -> str:
    """Joins segments into a URL path. Each segment is percent-encoded, including any slashes in it."""
    return "".join(f"/{quote(part, safe='', errors='surrogateescape')}" for part in parts)


def query_of(**parameters: str | None) -> str:
    """Returns a query string with its leading `?`, omitting None values. Empty if nothing remains."""
    given = {name: value for name, value in parameters.items() if value is not None}
    return "?" + urlencode(given, errors="surrogateescape") if given else ""


def target_of(*path: str, wait_s: float | None = None, **query: object) -> str:
    """Returns the request target for a path under `/v1`. Query parameters that are None are omitted."""
    query["wait"] = None if wait_s is None else f"{wait_s:g}"
    texts = {name: str(value) for name, value in query.items() if value is not None}
    return path_of("v1", *path) + query_of(**texts)


def check_length(target: str) -> None:
    """
    Raises InvalidRequestError if the URL is too long for the daemon.

    The client checks this itself, because the daemon may close the connection before it has received the
    whole request.
    """
    if len(target) > LINE_BYTES_MAX:
        raise InvalidRequestError(Reason.INVALID.value, TOO_LONG)


def refusal_of(status: int, body: bytes) -> RefusedError:
    """Converts an error response to an exception. Raises ValueError if it is not a problem document."""
    problem = json.loads(body)
    if not isinstance(problem, dict):
        raise ValueError(f"HTTP status {status} without a problem document")  # noqa: TRY004 - invalid data, not a programming error
    return RefusedError.of(problem)


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: str, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(os.fsencode(self._path))
