"""A real daemon whose port has TLS."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.ports import free_port
from support.lone_daemon import lone_daemon
from weaveipam.client.endpoint import Endpoint


def certify(path: Path) -> tuple[Path, Path]:
    """Writes a certificate that is its own authority, and its key."""
    certificate, key = path.with_suffix(".crt"), path.with_suffix(".key")
    options = (
        "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -addext subjectAltName=IP:127.0.0.1"
    )
    files = ["-subj", f"/CN={path.name}", "-out", str(certificate), "-keyout", str(key)]
    subprocess.run(["openssl", *options.split(), *files], check=True, capture_output=True)
    return certificate, key


def sign(folder: Path) -> None:
    """Lets the authority `ca` sign the certificate `server`, with the defaults of OpenSSL."""
    signing = "openssl req -x509 -key server.key -subj /CN=n -CA ca.crt -CAkey ca.key -out server.crt"
    names = ["-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run([*signing.split(), *names], cwd=folder, check=True, capture_output=True)


class Port(NamedTuple):
    """A daemon, its port, and its certificate."""

    daemon: Daemon
    host: str
    certificate: Path

    def token(self, name: str, *pools: str) -> str:
        """Creates a token."""
        return str(self.daemon.ask("POST", "/v1/tokens", {"name": name, "pools": pools})["token"])

    def endpoint(self, token: str) -> Endpoint:
        """Returns the endpoint for a client that trusts the current certificate."""
        return Endpoint.at(self.host, token, ca_file=str(self.certificate))


@contextmanager
def tls_daemon(directory: Path, settings: str = "") -> Iterator[Port]:
    """Runs a TLS daemon with the pools `a` and `b`, and the files `server.crt` and `server.key`."""
    host, config = f"127.0.0.1:{free_port()}", directory / "config.toml"
    certificate, key = certify(directory / "server")
    config.write_text(f'http = "{host}"\nhttp_cert = "{certificate}"\nhttp_key = "{key}"\n{settings}')
    with lone_daemon(directory, "a=10.1.0.0/24", "b=10.2.0.0/24", config=config) as daemon:
        yield Port(daemon, host, certificate)
        assert daemon.terminate() == 0
        assert "internal-error" not in daemon.log.read_text()
