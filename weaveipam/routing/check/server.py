"""
The socket at which the daemon asks this process for its findings: one line of JSON in each direction.

The socket stays when the process ends. So the daemon can tell a process that has ended from a host that
never had one.
"""

from __future__ import annotations

import json
import os
import socket
import struct
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeAlias

from weaveipam.config.options import ROUTES_SOCKET_NAME

Handler: TypeAlias = Callable[[Any], Mapping[str, object]]
"""Answers a decoded request, in a thread of its own. A bad one: ValueError, KeyError or TypeError."""

_CREDENTIALS = struct.Struct("=iII")
"""`ucred`: process, user, group."""
_REQUEST_BYTES_MAX = 1 << 16
_TIMEOUT_S = 10.0


def serve(api: str, handler: Handler) -> None:
    """
    Answers requests until the process ends. Call it only with the lock of the state file.

    Args:
        api: The path of the daemon's socket. Its owner may ask, and so may this process's own user.
        handler: Answers each request.

    Raises:
        OSError: the socket cannot be created.
    """
    path = Path(api).with_name(ROUTES_SOCKET_NAME)
    path.unlink(missing_ok=True)
    listening = socket.socket(socket.AF_UNIX)
    try:
        listening.bind(os.fsencode(path))
        listening.listen()
        path.chmod(0o666)  # the daemon may run as another user
    except OSError:
        listening.close()
        raise
    threading.Thread(target=_accept, args=(listening, api, handler), name="server", daemon=True).start()


def remove_socket(api: str) -> None:
    """Removes the socket, so that the daemon no longer expects this process."""
    Path(api).with_name(ROUTES_SOCKET_NAME).unlink(missing_ok=True)


def _accept(listening: socket.socket, api: str, handler: Handler) -> None:
    while True:
        connection, _ = listening.accept()
        if _is_allowed(connection, api):
            threading.Thread(target=_answer, args=(connection, handler), name="answer", daemon=True).start()
        else:
            connection.close()


def _is_allowed(connection: socket.socket, api: str) -> bool:
    with suppress(OSError):
        credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        user = _CREDENTIALS.unpack(credentials)[1]
        return bool(user == os.geteuid() or user == Path(api).stat().st_uid)
    return False


def _answer(connection: socket.socket, handler: Handler) -> None:
    """Answers one connection. An unreadable request gets no answer. The daemon reports that."""
    with connection, connection.makefile("rb") as lines, suppress(OSError, ValueError, KeyError, TypeError):
        connection.settimeout(_TIMEOUT_S)
        document = handler(json.loads(lines.readline(_REQUEST_BYTES_MAX)))
        connection.sendall(json.dumps(document).encode() + b"\n")
