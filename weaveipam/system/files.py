"""Atomic, durable file writes, and the removal of stale Unix sockets."""

from __future__ import annotations

import errno
import os
import secrets
import socket
from pathlib import Path


def sync(path: Path) -> None:
    """
    Syncs a file's content, or a directory's entries, to stable storage.

    Raises:
        OSError: the sync failed, so the data may not be on stable storage.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def replace(path: Path, content: bytes, mode: int) -> None:
    """
    Replaces a file atomically and durably. Readers see either the old content or the new content.

    The content is written to a temporary file in the same directory, which is synced and then renamed. A
    process that is executing the old file therefore keeps running. Whatever `mode` is, other users cannot
    read the temporary file while it is being written.

    Raises:
        OSError: the file is unchanged, or it has the new content but could lose it in a power failure.
    """
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    try:
        with open(temporary, "xb", opener=_open_private) as file:
            file.write(content)
            os.fchmod(file.fileno(), mode)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
    sync(path.parent)


def put(path: Path, content: bytes, mode: int) -> None:
    """
    Replaces a file atomically and durably, unless it already has this content and mode.

    Raises:
        OSError: the file cannot be read, or `replace` failed.
    """
    if path.is_file() and path.read_bytes() == content and path.stat().st_mode & 0o7777 == mode:
        return
    replace(path, content, mode)


def is_blank(content: bytes) -> bool:
    """Returns whether content is only whitespace or zeros, as in an unsynced file after a power failure."""
    return not content.strip(b" \t\r\n\0")


def _open_private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


def remove_stale_socket(path: Path) -> str:
    """
    Removes the Unix socket at `path` if no process is listening on it.

    Returns:
        An empty string if the path is now free, and otherwise the reason why it is still in use.

    Raises:
        OSError: the socket cannot be probed or removed.
    """
    if not path.is_socket():
        return "it is not a socket. Remove it" if os.path.lexists(path) else ""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        error = probe.connect_ex(str(path))
    if error in {0, errno.EAGAIN}:
        return "another program listens there. Stop it"
    if error != errno.ECONNREFUSED:
        raise OSError(error, os.strerror(error), str(path))
    path.unlink()
    return ""
