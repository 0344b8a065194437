"""
Loads the TLS certificates and the bearer token for the gRPC server's TCP port.

The files are polled, so they can be replaced while the server is running.
"""

from __future__ import annotations

import asyncio
import hmac
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import grpc

from weaveipam.client.errors import RefusedError
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.text import decode_text
from weaveipam.core.protocol.values import Endpoint
from weaveipam.errors import ConfigError
from weaveipam.integrations.grpc.status import UNAUTHORIZED

CHECK_INTERVAL_S = 1.0
"""Seconds between checks of the files for changes."""


@dataclass(frozen=True, slots=True)
class TlsPort:
    """
    The settings of a TLS port.

    At least one of `client_ca` and `token` is required. If both are set, a client must pass both checks.
    """

    endpoint: Endpoint
    certificate: Path
    key: Path
    client_ca: Path | None = None
    token: Path | None = None


class _Contents(NamedTuple):
    certificate: bytes
    key: bytes
    client_ca: bytes | None
    token: bytes | None


class Credentials:
    """The most recent valid contents of a TLS port's certificate, key and token files."""

    def __init__(self, port: TlsPort) -> None:
        """
        Reads and validates the files.

        Raises:
            ConfigError: a file is missing or invalid, or the port has no form of client authentication.
        """
        if port.client_ca is None and port.token is None:
            raise ConfigError("clients of --tcp must authenticate. Set --client-ca or --client-token")
        self._port = port
        self._contents = self._read()
        self._check(self._contents)
        self._offered = self._contents

    def for_server(self) -> grpc.ServerCredentials:
        """Returns server credentials that use the latest certificates for each new connection."""
        return grpc.dynamic_ssl_server_credentials(
            _configuration(self._contents),
            self._fetch_new_configuration,  # type: ignore[arg-type]  # the stubs lack the documented None
            self._port.client_ca is not None,
        )

    def authenticate(self, authorization: str) -> None:
        """Raises `RefusedError` if the port requires a token that the `authorization` header lacks."""
        token = self._contents.token
        if token is not None and not hmac.compare_digest(authorization.encode(), b"Bearer " + token):
            detail = "send the header Authorization: Bearer TOKEN, or use the unix socket, which needs none"
            raise RefusedError(UNAUTHORIZED, detail)

    async def follow(self, report: Callable[[Report], None]) -> None:
        """Reloads changed files until cancelled. Invalid files are logged once and ignored."""
        last_error = ""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            try:
                contents = self._read()
                if contents != self._contents:
                    self._check(contents)
                    self._contents = contents
                    report(Report.info("grpc-credentials-renewed"))
                last_error = ""
            except ConfigError as error:
                if str(error) != last_error:
                    last_error = str(error)
                    report(Report.warning("grpc-credentials-unusable", detail=last_error))

    def _fetch_new_configuration(self) -> grpc.ServerCertificateConfiguration | None:
        """
        Returns the new certificate configuration, or None if it is unchanged.

        gRPC calls this method from one of its own threads before each handshake.
        """
        before, self._offered = self._offered, self._contents
        return None if before is self._offered else _configuration(self._offered)

    def _read(self) -> _Contents:
        port = self._port
        return _Contents(
            _read_file(port.certificate, "--tls-cert"),
            _read_file(port.key, "--tls-key"),
            None if port.client_ca is None else _read_file(port.client_ca, "--client-ca"),
            None if port.token is None else _read_token(port.token),
        )

    def _check(self, contents: _Contents) -> None:
        """Raises ConfigError for invalid files, with which gRPC would just fail to listen or to handshake."""
        port, context = self._port, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        try:
            context.load_cert_chain(port.certificate, port.key, password="")
        except OSError as error:
            raise ConfigError(
                f"{port.certificate} and {port.key} are not a certificate and its key ({error.strerror}). "
                "Provide both in PEM format, without a password"
            ) from None
        if port.client_ca is not None:
            try:
                context.load_verify_locations(port.client_ca)
            except OSError:
                raise ConfigError(
                    f"--client-ca {port.client_ca} has no certificate. Provide it in PEM format"
                ) from None
        # The ssl module has read the files from disk, so make sure that it validated the same contents.
        if self._read() != contents:
            raise ConfigError("the files of --tcp changed while they were read. Try again")


def _configuration(contents: _Contents) -> grpc.ServerCertificateConfiguration:
    pair = (contents.key, contents.certificate)
    return grpc.ssl_server_certificate_configuration([pair], contents.client_ca)


def _read_file(path: Path, flag: str) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise ConfigError(f"cannot read {flag} {path}: {error.strerror}") from None


def _read_token(path: Path) -> bytes:
    try:
        token = decode_text(_read_file(path, "--client-token")).strip()
    except ValueError:
        token = ""
    if not (token and token.isascii() and token.isprintable()):
        raise ConfigError(f"--client-token {path} has no token. Write one line of ASCII characters into it")
    return token.encode()
