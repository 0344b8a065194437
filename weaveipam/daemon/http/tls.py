"""
Serves the HTTP API over TLS.

This module accepts connections itself instead of leaving that to asyncio, for three reasons: each connection
gets the latest certificate, unfinished handshakes cannot exhaust the daemon's file descriptors, and a client
that uses plain HTTP gets a readable error.
"""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.daemon.documents import problem
from weaveipam.daemon.http.connections import Limits, LogSink
from weaveipam.errors import ConfigError
from weaveipam.system.tasks import keep_running, start_job

ACCEPT_PAUSE_S = 0.1
"""Seconds to wait after `accept` fails, for example because there are too many open files."""
_HANDSHAKE = b"\x16"
"""The first byte that a TLS client sends, which is the content type of a handshake record."""


class Certificate:
    """
    A certificate and its private key, which are reloaded whenever their files change.

    The constructor raises ConfigError if the files are unusable.
    """

    def __init__(self, certificate: Path, key: Path, report: LogSink) -> None:
        self._paths = certificate, key
        self._report = report
        self._last_error = ""
        self._contents = self._read()
        self._context = self._load()

    def context(self) -> ssl.SSLContext:
        """
        Returns the TLS context for a new connection, after reloading the files if they have changed.

        If the files have become unusable, it logs a warning once and keeps the previous certificate.
        """
        try:
            if (contents := self._read()) != self._contents:
                self._context, self._contents = self._load(), contents
                self._report(Report.info("http-certificate-renewed"))
            self._last_error = ""
        except ConfigError as error:
            if str(error) != self._last_error:
                self._last_error = str(error)
                self._report(Report.warning("http-certificate-unusable", detail=self._last_error))
        return self._context

    def _read(self) -> list[bytes]:
        try:
            return [path.read_bytes() for path in self._paths]
        except OSError as error:
            raise ConfigError(
                f"cannot read {error.filename}: {error.strerror}. Check --http-cert and --http-key"
            ) from None

    def _load(self) -> ssl.SSLContext:
        (certificate, key), context = self._paths, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        try:
            context.load_cert_chain(certificate, key, password="")
        except OSError as error:
            raise ConfigError(
                f"{certificate} and {key} are not a certificate and its key ({error.strerror}). Provide "
                "both in PEM format, without a password"
            ) from None
        return context


class TlsServer:
    """Accepts connections on a listening socket, and attaches a new `protocol` after each TLS handshake."""

    def __init__(
        self,
        listening: socket.socket,
        protocol: Callable[[], asyncio.Protocol],
        certificate: Certificate,
        limits: Limits,
    ) -> None:
        self._protocol = protocol
        self._certificate = certificate
        self._limits = limits
        self._handshakes: dict[asyncio.Task[None], socket.socket] = {}
        """The tasks and sockets of the handshakes in progress, oldest first."""
        listening.settimeout(0)
        self._accepting = keep_running("HTTPS listener", lambda: self._accept(listening))
        self._accepting.add_done_callback(lambda _: listening.close())

    def close(self) -> None:
        """Closes the listening socket, and cancels all handshakes in progress."""
        for task in (self._accepting, *self._handshakes):
            task.cancel()

    async def _accept(self, listening: socket.socket) -> None:
        while True:
            await _wait_readable(listening)
            if len(self._handshakes) >= self._limits.connections_max:
                oldest = next(iter(self._handshakes))
                oldest.cancel()
                await asyncio.wait([oldest])
            try:
                accepted, _ = listening.accept()
            except OSError:
                await asyncio.sleep(ACCEPT_PAUSE_S)
                continue
            task = start_job("TLS handshake", self._handshake(accepted))
            self._handshakes[task] = accepted
            task.add_done_callback(lambda done: self._handshakes.pop(done).close())

    async def _handshake(self, accepted: socket.socket) -> None:
        with suppress(OSError):  # the client reports a failed handshake, so it is not logged here
            accepted.settimeout(0)
            async with asyncio.timeout(self._limits.first_request_s):
                await _wait_readable(accepted)
                if accepted.recv(1, socket.MSG_PEEK) != _HANDSHAKE:
                    await _reject_plain_http(accepted)
                    return
                # From here on, the event loop owns the socket.
                owned = socket.socket(fileno=accepted.detach())
                loop = asyncio.get_running_loop()
                await loop.connect_accepted_socket(self._protocol, owned, ssl=self._certificate.context())


async def _wait_readable(sock: socket.socket) -> None:
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(sock.fileno(), ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(sock.fileno())


async def _reject_plain_http(accepted: socket.socket) -> None:
    detail = "this port needs TLS. Write https:// before the host. If you sent a token, it was not encrypted"
    body = json.dumps(problem(Refusal(Reason.INVALID, detail)))
    headers = f"Content-Type: application/problem+json\r\nContent-Length: {len(body)}\r\nConnection: close"
    accepted.sendall(f"HTTP/1.1 400 Bad Request\r\n{headers}\r\n\r\n{body}".encode())
    accepted.shutdown(socket.SHUT_WR)
    # Drain the request, because closing a socket with unread data would reset the connection before the
    # client has read the response.
    while accepted.recv(1 << 16):
        await _wait_readable(accepted)
