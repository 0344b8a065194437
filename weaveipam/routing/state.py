"""
The state file, through which other programs on the host learn the state of the routes process.

The process locks the file for as long as it runs. So a readiness probe needs no port, and only one process at
a time changes the kernel.
"""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, NamedTuple

from weaveipam.config.options import ROUTES_SOCKET_NAME

NAME = "routes.json"
"""The name of the state file, in the directory of the daemon's socket."""
HEARTBEAT_NAME = "routes.alive"
"""The name of a file beside it that the main loop keeps creating, so that a liveness probe can delete it."""
_REMOVED = json.dumps({"ready": False, "detail": "the routes were removed"}).encode()


class State(NamedTuple):
    """The state of the routes process."""

    ready: bool
    """Whether all routes are installed."""
    detail: str
    """A human-readable summary, such as what the process is waiting for."""
    prefixes: tuple[str, ...] = ()
    """The prefixes of all routed pools. Empty unless the process is ready."""
    unrouted: Mapping[str, str] = {}
    """The reason why a pool or one of its ranges is not routed, by pool name."""
    pools: tuple[str, ...] = ()
    """The `routes.pools` setting, which determines whether a new pool will be routed. Empty unless ready."""

    @property
    def is_decided(self) -> bool:
        """Whether the state says which pools are routed. If the process refuses all, it is not ready."""
        return bool(self.prefixes or self.unrouted)


class StateFile:
    """The state file, as the routes process locks and writes it."""

    def __init__(self, socket: str) -> None:
        """Takes the path of the daemon's socket, whose directory contains the state file."""
        self._path = Path(socket).with_name(NAME)
        self._file: IO[str] | None = None
        self._written: State | None = None

    def lock(self) -> bool:
        """
        Tries to lock the file until this process exits. Returns False if another process holds the lock.

        Raises:
            OSError: the file cannot be written.
        """
        if self._file is None:
            self._file = os.fdopen(os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644), "r+")
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        self._file.truncate(0)  # discard the state of an earlier process, which may have been ready
        return True

    def publish(self, state: State) -> None:
        """Writes the state if it has changed."""
        if self._file is None or state == self._written:
            return
        self._written = state
        self._file.seek(0)
        self._file.truncate()
        json.dump(state._asdict(), self._file)
        self._file.flush()

    def beat(self, keep_alive: Callable[[], None]) -> None:
        """Calls `keep_alive` and creates the heartbeat file, unless a deleted file requires a restart."""
        with suppress(OSError):
            if self._path.exists() and self._path.with_name(ROUTES_SOCKET_NAME).exists():
                keep_alive()
                self._path.with_name(HEARTBEAT_NAME).touch()

    def close(self) -> None:
        """Releases the lock, which also happens when the process exits."""
        if self._file is not None:
            self._file.close()
            self._file = None


def mark_removed(socket: str) -> None:
    """Records that the routes were removed deliberately. The record lasts until the file is locked again."""
    with suppress(FileNotFoundError):
        Path(socket).with_name(NAME).write_bytes(_REMOVED)


def was_removed(socket: str) -> bool:
    """Returns whether the state file contains the record that `mark_removed` writes."""
    try:
        return Path(socket).with_name(NAME).read_bytes() == _REMOVED
    except OSError:
        return False


def parse_state(document: Any) -> State:
    """Converts decoded JSON to a `State`. Raises KeyError, TypeError or AttributeError if it is malformed."""
    prefixes, pools = (tuple(map(str, document.get(key, ()))) for key in ("prefixes", "pools"))
    unrouted = {str(pool): str(why) for pool, why in document.get("unrouted", {}).items()}
    return State(bool(document["ready"]), str(document["detail"]), prefixes, unrouted, pools)


def read_state(socket: str) -> State:
    """Returns the state of this host's routes process, which is not ready if no such process is running."""
    missing = State(ready=False, detail="weaveipam routes does not run on this host")
    try:
        with Path(socket).with_name(NAME).open() as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                # The routes process holds the lock, so it is running.
                return parse_state(json.load(file))
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return missing
    return missing
