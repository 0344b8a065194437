"""The sockets on which daemons listen."""

from __future__ import annotations

import re
import socket
from pathlib import Path

import pytest

from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.sockets import bind, listen_tcp, listen_unix, unlink_unix
from weaveipam.errors import ConfigError


def test_a_unix_socket_is_made_with_its_directory(tmp_path: Path) -> None:
    """A Unix socket is created together with its directory, and only the owner can use it."""
    path = tmp_path / "a" / "b" / "api.sock"
    made = listen_unix(path)
    made.socket.close()

    assert path.is_socket()
    assert 0o600 == path.stat().st_mode & 0o777


def test_a_stale_socket_is_replaced_and_a_live_one_is_not(tmp_path: Path) -> None:
    """A socket without a listening process is replaced. A socket in use is refused and stays."""
    path = tmp_path / "api.sock"
    listen_unix(path).socket.close()

    with listen_unix(path).socket as live:
        live.listen()
        with pytest.raises(ConfigError, match="another program listens there"):
            listen_unix(path)
        assert path.is_socket()


@pytest.mark.parametrize("kind", ["file", "directory", "dangling link"])
def test_what_is_no_socket_is_left_alone(kind: str, tmp_path: Path) -> None:
    """A file, directory or link at the path stays, and the error names it."""
    path = tmp_path / "api.sock"
    if kind == "file":
        path.write_text("precious")
    elif kind == "directory":
        path.mkdir()
    else:
        path.symlink_to(tmp_path / "nowhere")

    with pytest.raises(ConfigError, match="it is not a socket"):
        listen_unix(path)

    assert path.exists() or path.is_symlink()


def test_only_the_own_socket_is_removed(tmp_path: Path) -> None:
    """If another daemon has replaced the socket, its socket stays."""
    path = tmp_path / "api.sock"
    ours = listen_unix(path)
    unlink_unix(path, ours.inode + 1)
    assert path.exists()

    unlink_unix(path, ours.inode)
    unlink_unix(path, ours.inode)
    ours.socket.close()
    assert not path.exists()


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_tcp_is_bound_or_refused(host: str) -> None:
    """
    A free port is bound.

    The error for a port in use, or for an address of another host, names the endpoint.
    """
    with listen_tcp(Endpoint(host, 0)) as bound:
        port = bound.getsockname()[1]
        said = re.escape(f"cannot serve HTTP on {host}:{port}: Address already in use") + "$"
        with pytest.raises(ConfigError, match=said):
            listen_tcp(Endpoint(host, port))
    with pytest.raises(ConfigError, match="cannot serve HTTP"):
        listen_tcp(Endpoint("192.0.2.1", 1))


@pytest.mark.parametrize(
    ("family", "elsewhere"), [(socket.AF_INET, "198.51.100.7"), (socket.AF_INET6, "2001:db8:7::7")]
)
def test_a_socket_can_wait_for_its_address(family: socket.AddressFamily, elsewhere: str) -> None:
    """An address that the host does not have is refused, unless it may come later."""
    with pytest.raises(OSError, match="assign"):
        bind(family, socket.SOCK_DGRAM, (elsewhere, 0))
    with bind(family, socket.SOCK_DGRAM, (elsewhere, 0), allow_unassigned=True) as waiting:
        assert elsewhere == waiting.getsockname()[0]
