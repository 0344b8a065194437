"""Binds a gRPC server to a Unix socket or a TCP port."""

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
"""The longest path of a Unix socket on Linux."""


def listen_unix(server: grpc.aio.Server, path: Path, group: int | None) -> None:
    """
    Adds a Unix socket to a server that has not started yet. The server removes it when it stops.

    Args:
        server: The gRPC server.
        path: The socket's path. Its directory is created if necessary.
        group: The ID of a group whose members may connect. If None, only this user and root may connect.

    Raises:
        ConfigError: the path is in use, or cannot be used.
    """
    if len(os.fsencode(path)) > PATH_BYTES_MAX:
        raise _listen_error(
            path, f"the path has more than {PATH_BYTES_MAX} bytes. Set a shorter one with --listen"
        )
    try:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o755)
        with _lock_directory(path.parent):
            if why := remove_stale_socket(path):  # grpcio would also remove a running server's socket
                raise _listen_error(path, f"{why}, or set --listen")
            _bind(server, path)
    except OSError as error:
        raise _listen_error(path, f"{error.strerror}. Set another path with --listen") from None
    if group is not None:
        try:
            os.chown(path, -1, group)
        except OSError as error:
            raise _listen_error(
                path, f"{error.strerror} for --group {group}. Run as a member of it"
            ) from None
        path.chmod(0o660)


def listen_tcp(server: grpc.aio.Server, endpoint: Endpoint, tls: grpc.ServerCredentials | None) -> None:
    """
    Adds a TCP port to a server that has not started yet. If `tls` is None, the port is unencrypted.

    Raises:
        ConfigError: the port is in use, or the address does not belong to this host.
    """
    try:
        if tls is None:
            server.add_insecure_port(str(endpoint))
        else:
            server.add_secure_port(str(endpoint), tls)
    except RuntimeError:
        raise ConfigError(
            f"cannot listen on {endpoint}. Specify an address of this host, and a port that is free"
        ) from None


@contextmanager
def _lock_directory(directory: Path) -> Iterator[None]:
    """Locks a directory, so that if two servers start concurrently, the second finds the first's socket."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _bind(server: grpc.aio.Server, path: Path) -> None:
    old_umask = os.umask(0o177)  # the socket must never be accessible to other users, even briefly
    try:
        server.add_insecure_port(f"unix:{quote(os.fsencode(path))}")
    except RuntimeError:
        raise _listen_error(path, "make its directory writable, or set --listen") from None
    finally:
        os.umask(old_umask)


def _listen_error(path: Path, why: str) -> ConfigError:
    return ConfigError(f"cannot listen on {path}: {why}")
