"""Opens the sockets for clients, and finds the address at which peers reach this host."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import socket
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.resolve import numeric_family
from weaveipam.errors import ConfigError
from weaveipam.system.files import remove_stale_socket

_FREEBIND = {socket.AF_INET: (socket.IPPROTO_IP, 15), socket.AF_INET6: (socket.IPPROTO_IPV6, 78)}
"""Options to bind an address that the host does not have yet (linux/in.h, linux/in6.h)."""

_ELSEWHERE = ("192.0.2.1", "2001:db8::1")
"""
Addresses for documentation (RFC 5737, RFC 3849).

The kernel chooses a source address for them, and nothing is sent.
"""


class UnixListener(NamedTuple):
    """A bound unix socket, and the inode of its file."""

    socket: socket.socket
    inode: int


def listen_unix(path: Path) -> UnixListener:
    """
    Opens a unix socket that only its owner may use (mode 0600). Creates its directory.

    A socket that an earlier daemon has left is removed.

    Raises:
        ConfigError: another program listens there, the path is another kind of file, or the host refuses.
    """
    try:
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        if why := remove_stale_socket(path):
            raise ConfigError(f"cannot listen on {path}: {why}, or set --socket")
        with contextlib.ExitStack() as unless_bound:
            listening = unless_bound.enter_context(socket.socket(socket.AF_UNIX))
            # Linux gives the file the mode of the socket, so other users cannot connect at any moment.
            os.fchmod(listening.fileno(), 0o600)
            listening.bind(str(path))
            path.chmod(0o600)
            inode = path.stat().st_ino
            unless_bound.pop_all()
            return UnixListener(listening, inode)
    except OSError as error:
        raise ConfigError(f"cannot listen on {path}: {error.strerror}") from error


def unlink_unix(path: Path, inode: int) -> None:
    """Deletes the file of a unix socket, unless another program has replaced it."""
    with contextlib.suppress(OSError):
        if path.stat().st_ino == inode:
            path.unlink()


def bind(
    family: socket.AddressFamily, kind: socket.SocketKind, address: tuple[Any, ...], *, missing: bool = False
) -> socket.socket:
    """
    Opens a bound socket. One for IPv6 accepts no IPv4 packets.

    Args:
        family: AF_INET or AF_INET6.
        kind: SOCK_STREAM or SOCK_DGRAM.
        address: Where to bind it.
        missing: Whether the host may get the address later.

    Raises:
        OSError, OverflowError: the address is in use or invalid, or the host does not have it.
    """
    with contextlib.ExitStack() as unless_bound:
        sock = unless_bound.enter_context(socket.socket(family, kind))
        if kind == socket.SOCK_STREAM:
            # Old connections must not delay a restart. With UDP two daemons could share the port, and each
            # would miss the packets that the other gets.
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if missing:
            level, option = _FREEBIND[family]
            sock.setsockopt(level, option, 1)
        sock.bind(address)
        unless_bound.pop_all()
        return sock


def listen_tcp(endpoint: Endpoint, *, missing: bool = False) -> socket.socket:
    """
    Opens a bound TCP socket.

    Args:
        endpoint: Its host and port.
        missing: Whether the host may get the address later.

    Raises:
        ConfigError: the address is in use, or the host does not have it.
    """
    try:
        family, kind, _, _, address = socket.getaddrinfo(
            endpoint.host, endpoint.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        with contextlib.ExitStack() as unless_listening:
            listening = unless_listening.enter_context(bind(family, kind, address, missing=missing))
            listening.listen()
            unless_listening.pop_all()
            return listening
    except (OSError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) else error
        raise ConfigError(f"cannot serve HTTP on {endpoint}: {why}") from error


def reachable(bound: Endpoint, join: Iterable[Endpoint]) -> Endpoint:
    """
    The endpoint at which peers reach a daemon that listens on `bound`.

    If that is a wildcard, the address is the one from which this host sends to the first numeric address in
    `join` that has a route, or else to any other host.

    Raises:
        ConfigError: the host has no such route.
    """
    wildcard = ipaddress.ip_address(bound.host)
    if not wildcard.is_unspecified:
        return bound
    family = socket.AF_INET if isinstance(wildcard, ipaddress.IPv4Address) else socket.AF_INET6
    targets = [peer.host for peer in join if numeric_family(peer.host) == family]
    why = ""
    for target in (*targets, _ELSEWHERE[family == socket.AF_INET6]):
        with socket.socket(family, socket.SOCK_DGRAM) as asking:
            try:
                # Sends nothing, as this is UDP: the kernel only chooses a source.
                asking.connect((target, bound.port))
            except OSError as error:
                why = error.strerror or str(error)
            else:
                return Endpoint(asking.getsockname()[0], bound.port)
    raise ConfigError(
        f"cannot find the address at which peers reach this host ({why}). Set it with --advertise HOST:PORT"
    )
