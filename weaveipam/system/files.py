"""Writes files that survive a power cut, and are never seen half written. Removes stale sockets."""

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
        OSError: they may not be there.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def replace(path: Path, content: bytes, mode: int) -> None:
    """
    Writes a file to stable storage. Readers see either the old content or the new one.

    A running program keeps its old file.  Other users cannot read the draft, whatever `mode` is.

    The draft is in the same directory, and is synced before it takes the name.

    Raises:
        OSError: the file is unchanged, or it has the new content but may lose it in a power cut.
    """
    draft = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    try:
        with open(draft, "xb", opener=_private) as file:
            file.write(content)
            os.fchmod(file.fileno(), mode)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)
    sync(path.parent)


def put(path: Path, content: bytes, mode: int) -> None:
    """
    Calls `replace` unless the file has this content and mode already.

    Raises:
        OSError: as `replace`.
    """
    if path.is_file() and path.read_bytes() == content and path.stat().st_mode & 0o7777 == mode:
        return
    replace(path, content, mode)


def is_blank(content: bytes) -> bool:
    """Whether a file is empty, or only has the zeros that a power cut leaves of an unsynced file."""
    return not content.strip(b" \t\r\n\0")


def _private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


def remove_stale_socket(path: Path) -> str:
    """
    Removes a unix socket on which no program listens. Returns why the path stays in use; empty if it is free.

    Raises:
        OSError: the host refuses.
    """
    if not path.is_socket():
        return "it is not a socket. Remove it" if os.path.lexists(path) else ""
    with socket.socket(socket.AF_UNIX) as asking:
        asking.setblocking(False)
        error = asking.connect_ex(str(path))
    if error in {0, errno.EAGAIN}:
        return "another program listens there. Stop it"
    if error != errno.ECONNREFUSED:
        raise OSError(error, os.strerror(error), str(path))
    path.unlink()
    return ""
