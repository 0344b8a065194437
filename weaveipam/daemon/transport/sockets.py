"""Helpers that bind the daemon's sockets."""

from __future__ import annotations

import contextlib
import os
import socket
from pathlib import Path
from typing import Any, NamedTuple

from weaveipam.core.protocol.values import Endpoint
from weaveipam.errors import ConfigError
from weaveipam.system.files import remove_stale_socket

_FREEBIND = {socket.AF_INET: (socket.IPPROTO_IP, 15), socket.AF_INET6: (socket.IPPROTO_IPV6, 78)}
"""The socket options for binding an address that the host does not have yet (linux/in.h, linux/in6.h)."""


class UnixListener(NamedTuple):
    """A bound Unix socket, and the inode number of its file."""

    socket: socket.socket
    inode: int


def listen_unix(path: Path) -> UnixListener:
    """
    Binds a Unix socket that only its owner can use (mode 0600), and creates its directory if necessary.

    A stale socket from an earlier daemon is removed.

    Raises:
        ConfigError: another process is listening on the path, the path is not a socket, or a system call
            fails.
    """
    try:
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        if why := remove_stale_socket(path):
            raise ConfigError(f"cannot listen on {path}: {why}, or set --socket")
        with contextlib.ExitStack() as cleanup:
            listening = cleanup.enter_context(socket.socket(socket.AF_UNIX))
            # Linux creates the file with the socket's mode, so there is no moment at which other users can
            # connect.
            os.fchmod(listening.fileno(), 0o600)
            listening.bind(str(path))
            path.chmod(0o600)
            inode = path.stat().st_ino
            cleanup.pop_all()
            return UnixListener(listening, inode)
    except OSError as error:
        raise ConfigError(f"cannot listen on {path}: {error.strerror}") from error


def unlink_unix(path: Path, inode: int) -> None:
    """Deletes the file of a Unix socket, unless another process has replaced it."""
    with contextlib.suppress(OSError):
        if path.stat().st_ino == inode:
            path.unlink()


def bind(
    family: socket.AddressFamily,
    kind: socket.SocketKind,
    address: tuple[Any, ...],
    *,
    allow_unassigned: bool = False,
) -> socket.socket:
    """
    Creates and binds a socket. An IPv6 socket does not accept IPv4 packets.

    Args:
        family: AF_INET or AF_INET6.
        kind: SOCK_STREAM or SOCK_DGRAM.
        address: The address to bind to.
        allow_unassigned: Whether to allow an address that the host does not have yet.

    Raises:
        OSError, OverflowError: the address is in use or invalid, or the host does not have it.
    """
    with contextlib.ExitStack() as cleanup:
        sock = cleanup.enter_context(socket.socket(family, kind))
        if kind == socket.SOCK_STREAM:
            # Lingering connections must not delay a restart. On a UDP socket, this option would let two
            # daemons share the port, and each would miss the packets that the other receives.
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if allow_unassigned:
            level, option = _FREEBIND[family]
            sock.setsockopt(level, option, 1)
        sock.bind(address)
        cleanup.pop_all()
        return sock


def listen_tcp(endpoint: Endpoint, *, allow_unassigned: bool = False) -> socket.socket:
    """
    Opens a listening TCP socket for the HTTP API.

    Args:
        endpoint: The host and port to listen on.
        allow_unassigned: Whether to allow an address that the host does not have yet.

    Raises:
        ConfigError: the address is in use, or the host does not have it.
    """
    try:
        family, kind, _, _, address = socket.getaddrinfo(
            endpoint.host, endpoint.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        with contextlib.ExitStack() as cleanup:
            listening = cleanup.enter_context(bind(family, kind, address, allow_unassigned=allow_unassigned))
            listening.listen()
            cleanup.pop_all()
            return listening
    except (OSError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) else error
        raise ConfigError(f"cannot serve HTTP on {endpoint}: {why}") from error
