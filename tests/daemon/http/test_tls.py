"""The TLS port of a real daemon, with both event loops."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from support.tls_daemon import Port, certify, sign, tls_daemon
from weaveipam.client.endpoint import Endpoint
from weaveipam.client.errors import TlsError
from weaveipam.client.sync_transport import Transport
from weaveipam.daemon.http.connections import LIMITS
from weaveipam.daemon.http.tls import Certificate
from weaveipam.errors import ConfigError

pytestmark = pytest.mark.slow


@pytest.fixture(params=["uvloop = true", "uvloop = false"])
def port(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Port]:
    """A running daemon with a TLS port."""
    with tls_daemon(tmp_path, request.param) as running:
        yield running


def test_a_half_renewed_certificate_keeps_the_old_one(port: Port, tmp_path: Path) -> None:
    """The old certificate stays in use until both the renewed certificate and its key are present."""
    token = port.token("reader")
    old, (certificate, key) = Transport(port.endpoint(token)), certify(tmp_path / "new")
    port.certificate.unlink()
    assert old.ask("GET", "/healthz")
    for length in (0, 100, None):
        port.certificate.write_bytes(certificate.read_bytes()[:length])
        assert old.ask("GET", "/healthz")
    with pytest.raises(ConfigError, match="are not a certificate and its key"):
        Certificate(port.certificate, tmp_path / "server.key", print)

    key.replace(tmp_path / "server.key")

    assert Transport(port.endpoint(token)).ask("GET", "/healthz")
    port.daemon.wait(lambda: "http-certificate-unusable" in port.daemon.log.read_text(), "warning")


def test_unfinished_handshakes_are_limited(port: Port) -> None:
    """Unfinished TLS handshakes use a bounded number of file descriptors, and do not lock clients out."""
    client, files = Transport(port.endpoint(port.token("reader"))), Path(f"/proc/{port.daemon.pid}/fd")
    before, (host, number) = len([*files.iterdir()]), port.host.split(":")
    with ExitStack() as stack:
        for index in range(3 * LIMITS.connections_max):
            stack.enter_context(socket.create_connection((host, int(number)))).send(
                (b"", b"\x16", b"G")[index % 3]
            )
        assert client.ask("GET", "/healthz")
        assert len([*files.iterdir()]) < before + LIMITS.connections_max + 10


def test_an_authority_needs_no_optional_extensions(tmp_path: Path) -> None:
    """Every Python version accepts a CA created with OpenSSL's defaults, but only for what it has signed."""
    with tls_daemon(tmp_path) as port:
        token, (authority, _) = port.token("reader"), certify(tmp_path / "ca")
        client = Transport(Endpoint.at(port.host, token, ca_file=str(authority)))
        with pytest.raises(TlsError):
            client.ask("GET", "/healthz")
        sign(tmp_path)

        assert client.ask("GET", "/healthz")
