"""
The Unix socket on which the daemon requests this process's findings, with one line of JSON each way.

The socket file remains when the process exits, so the daemon can distinguish a stopped routes process from a
host that never had one.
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
"""
Returns the response to a decoded request. Each call runs in its own thread.

It raises ValueError, KeyError or TypeError for a malformed request.
"""

_CREDENTIALS = struct.Struct("=iII")
"""`struct ucred`: process ID, user ID and group ID."""
_REQUEST_BYTES_MAX = 1 << 16
_TIMEOUT_S = 10.0


def serve(api: str, handler: Handler) -> None:
    """
    Starts a thread that serves requests until the process exits. The caller must hold the state file's lock.

    Args:
        api: The path of the daemon's socket. Only the owner of that socket and this process's own user may
            connect.
        handler: Responds to each request.

    Raises:
        OSError: the socket cannot be created.
    """
    path = Path(api).with_name(ROUTES_SOCKET_NAME)
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX)
    try:
        listener.bind(os.fsencode(path))
        listener.listen()
        path.chmod(0o666)  # the daemon may run as another user
    except OSError:
        listener.close()
        raise
    threading.Thread(target=_accept, args=(listener, api, handler), name="server", daemon=True).start()


def remove_socket(api: str) -> None:
    """Removes the socket, so that the daemon no longer expects this process."""
    Path(api).with_name(ROUTES_SOCKET_NAME).unlink(missing_ok=True)


def _accept(listener: socket.socket, api: str, handler: Handler) -> None:
    while True:
        connection, _ = listener.accept()
        if _is_allowed(connection, api):
            threading.Thread(target=_handle, args=(connection, handler), name="answer", daemon=True).start()
        else:
            connection.close()


def _is_allowed(connection: socket.socket, api: str) -> bool:
    with suppress(OSError):
        credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        user = _CREDENTIALS.unpack(credentials)[1]
        return bool(user == os.geteuid() or user == Path(api).stat().st_uid)
    return False


def _handle(connection: socket.socket, handler: Handler) -> None:
    """Serves one connection. A malformed request gets no response, which the daemon reports as a finding."""
    with connection, connection.makefile("rb") as lines, suppress(OSError, ValueError, KeyError, TypeError):
        connection.settimeout(_TIMEOUT_S)
        document = handler(json.loads(lines.readline(_REQUEST_BYTES_MAX)))
        connection.sendall(json.dumps(document).encode() + b"\n")
