"""Starts a gRPC server on a unix socket or a TCP port."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

import grpc

from weaveipam.core.protocol.values import Endpoint
from weaveipam.errors import ConfigError
from weaveipam.system.files import remove_stale_socket

PATH_BYTES_MAX = 107


def listen_unix(server: grpc.aio.Server, path: Path, group: int | None) -> None:
    """
    Adds a socket to a server that has not started yet. The server removes the socket when it stops.

    Args:
        server: The gRPC server.
        path: Its directory is created if it is missing.
        group: Its members may connect. None: only this user and root.

    Raises:
        ConfigError: the path is in use, or cannot be used.
    """
    if len(os.fsencode(path)) > PATH_BYTES_MAX:
        raise _cannot(path, f"the path has more than {PATH_BYTES_MAX} bytes. Set a shorter one with --listen")
    try:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o755)
        with _alone_in(path.parent):
            if why := remove_stale_socket(path):  # grpcio would also remove that of a running server
                raise _cannot(path, f"{why}, or set --listen")
            _bind(server, path)
    except OSError as error:
        raise _cannot(path, f"{error.strerror}. Set another path with --listen") from None
    if group is not None:
        try:
            os.chown(path, -1, group)
        except OSError as error:
            raise _cannot(path, f"{error.strerror} for --group {group}. Run as a member of it") from None
        path.chmod(0o660)


def listen_tcp(server: grpc.aio.Server, endpoint: Endpoint, tls: grpc.ServerCredentials | None) -> None:
    """
    Adds a port to a server that has not started yet. Without `tls` it is not encrypted.

    Raises:
        ConfigError: the port is in use, or the address is not one of this host.
    """
    try:
        if tls is None:
            server.add_insecure_port(str(endpoint))
        else:
            server.add_secure_port(str(endpoint), tls)
    except RuntimeError:
        raise ConfigError(
            f"cannot listen on {endpoint}. Name an address of this host, and a port that is free"
        ) from None


@contextmanager
def _alone_in(directory: Path) -> Iterator[None]:
    """Locks a directory. So if two servers start at once, the second one finds the socket of the first."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _bind(server: grpc.aio.Server, path: Path) -> None:
    before = os.umask(0o177)  # so that the socket is never open to others, not even for a moment
    try:
        server.add_insecure_port(f"unix:{quote(os.fsencode(path))}")
    except RuntimeError:
        raise _cannot(path, "make its directory writable, or set --listen") from None
    finally:
        os.umask(before)


def _cannot(path: Path, why: str) -> ConfigError:
    return ConfigError(f"cannot listen on {path}: {why}")
