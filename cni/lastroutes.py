"""
Keeps on disk which addresses `weaveipam routes` routed when it was last ready.

Pods also start while that process restarts, and before it is ready after a reboot.  The process cannot keep
this itself, because it writes only to `/run`.
"""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from ring.address import parse_cidr
from weaveipam.routing.state import read_state, was_removed
from weaveipam.system import files

NAME = "routed.json"
"""Name of the file, in the data directory."""


class LastRoutes:
    """The last known prefixes. They may be outdated, so they only say which pools to prefer."""

    def __init__(self, socket: Path, data_dir: Path) -> None:
        """`socket` is the path of one of the daemon's sockets."""
        self._socket = str(socket)
        self._path = data_dir / NAME
        self._stored = _load(self._path)
        self.prefixes = self._stored
        """Empty if the process was never ready, or its routes were removed."""

    def refresh(self) -> None:
        """Reads the state of the process, and stores a change. If that fails, the next call tries again."""
        if prefixes := read_state(self._socket).prefixes:
            self.prefixes = prefixes
        elif self.prefixes and was_removed(self._socket):
            self.prefixes = ()
        if self.prefixes != self._stored:
            with suppress(OSError):
                files.replace(self._path, json.dumps(self.prefixes).encode(), 0o600)
                self._stored = self.prefixes


def _load(path: Path) -> tuple[str, ...]:
    """The content of the file; empty if there is none, or it is damaged."""
    try:
        prefixes = tuple(map(str, json.loads(path.read_bytes())))
        for prefix in prefixes:
            parse_cidr(prefix)
    except (OSError, ValueError, TypeError):
        return ()
    return prefixes
