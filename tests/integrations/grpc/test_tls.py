"""The TLS port: client authentication, and the renewal of its files."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import grpc
import pytest
from click.testing import CliRunner

from simulations.testbeds.ports import free_port
from support.grpc_calls import Caller, refusal, serving
from support.patience import PATIENCE_S
from support.tls_daemon import certify, tls_daemon
from weaveipam.cli.grpc import grpc as command
from weaveipam.client.endpoint import Endpoint as DaemonEndpoint
from weaveipam.core.protocol.values import Endpoint
from weaveipam.errors import ConfigError
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.main import ServerSettings, running
from weaveipam.integrations.grpc.tls import TlsPort

pytestmark = pytest.mark.slow

HEALTH = schemas.load("health.proto", "grpc.health.v1.Health")


@pytest.fixture
def port(tmp_path: Path) -> TlsPort:
    """A port whose clients do not have to authenticate yet."""
    return TlsPort(Endpoint("127.0.0.1", free_port()), *certify(tmp_path / "server"))


@asynccontextmanager
async def client(
    port: TlsPort, own: tuple[Path, Path] | None = None, bearer: str = ""
) -> AsyncIterator[Caller]:
    """A new connection that trusts the present certificate of the server."""
    pair = [file.read_bytes() for file in reversed(own or ())]
    tls = grpc.ssl_channel_credentials(port.certificate.read_bytes(), *pair)
    async with grpc.aio.secure_channel(str(port.endpoint), tls, [("grpc.enable_http_proxy", 0)]) as channel:
        yield Caller(channel, HEALTH, headers=(("authorization", f"Bearer {bearer}"),) if bearer else ())


async def test_clients_need_a_certificate_of_the_authority(port: TlsPort, tmp_path: Path) -> None:
    """A client with another certificate, or with none, gets no connection."""
    known, other = certify(tmp_path / "known"), certify(tmp_path / "other")
    async with running(
        ServerSettings(daemon=str(tmp_path / "none"), tcp=replace(port, client_ca=known[0])), print
    ):
        async with client(port, known) as health:
            assert (await health("Check")).status == 2
        for own in (other, None):
            async with client(port, own) as health:
                assert (await refusal(health("Check")))[0] == "UNAVAILABLE"


async def test_the_token_and_the_certificate_are_renewed(port: TlsPort, tmp_path: Path) -> None:
    """Every call needs the token. Unusable files change nothing, and usable ones apply without a restart."""
    token, reported = tmp_path / "token", asyncio.Queue[str]()
    token.write_bytes(b"\xef\xbb\xbffirst\r\n")
    settings = ServerSettings(daemon=str(tmp_path / "none"), tcp=replace(port, token=token))

    async def wait_for(event: str) -> None:
        while await asyncio.wait_for(reported.get(), PATIENCE_S) != event:
            pass

    async with running(settings, lambda report: reported.put_nowait(report.event)):
        async with client(port) as health:
            for call in (health("Check"), health.stream("Watch").read()):
                assert (await refusal(call))[:2] == ("UNAUTHENTICATED", "unauthorized")
        port.key.write_text("half written")
        await wait_for("grpc-credentials-unusable")
        async with client(port, bearer="first") as health:
            assert (await health("Check")).status == 2
        certify(tmp_path / "server")
        token.write_text("second")
        await wait_for("grpc-credentials-renewed")
        async with client(port, bearer="second") as health:
            assert (await health("Check")).status == 2
        async with client(port, bearer="first") as health:
            assert (await refusal(health("Check")))[0] == "UNAUTHENTICATED"


async def test_it_does_not_start_with_an_open_or_broken_port(port: TlsPort, tmp_path: Path) -> None:
    """The server does not start with an unprotected or broken port, and names the file or the option."""
    empty = tmp_path / "empty"
    empty.touch()
    good, daemon = replace(port, client_ca=port.certificate), str(tmp_path / "none")
    async with running(ServerSettings(daemon=daemon, tcp=good), print):
        for bad, words in (
            (port, "must authenticate"),
            (replace(port, token=empty), "has no token"),
            (replace(port, client_ca=empty), "has no certificate"),
            (replace(good, key=certify(tmp_path / "other")[1]), "not a certificate and its key"),
            (replace(good, key=tmp_path / "missing"), "cannot read --tls-key"),
            (good, "a port that is free"),
        ):
            with pytest.raises(ConfigError, match=words):
                async with running(ServerSettings(daemon=daemon, tcp=bad), print):
                    pass


@pytest.mark.parametrize(
    ("options", "words"),
    [("--tcp 127.0.0.1:1", "Set --tls-cert"), ("--client-ca x", "Set --tcp"), ("--tcp 9", "HOST:PORT")],
)
def test_options_that_do_not_fit_are_refused(options: str, words: str) -> None:
    """Inconsistent options are rejected with a message that names the missing option."""
    result = CliRunner().invoke(command, options.split())

    assert (result.exit_code, words in result.output) == (2, True), result.output


async def test_the_daemon_can_be_on_another_host(tmp_path: Path) -> None:
    """The server verifies a remote daemon's certificate, and passes on the limits of its token."""
    with tls_daemon(tmp_path) as port:
        token = port.token("gateway", "a")
        async with serving(port.daemon, daemon=port.endpoint(token)) as call:
            await call("Allocate", key="k")
            assert (await refusal(call("Allocate", key="l", pool="b")))[:2] == (
                "PERMISSION_DENIED",
                "forbidden",
            )
        async with serving(port.daemon, daemon=DaemonEndpoint.at(f"https://{port.host}", token)) as call:
            assert "--ca-file" in (await refusal(call("Allocate", key="k")))[2]
