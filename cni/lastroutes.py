"""
Stores on disk which prefixes `weaveipam routes` was routing when it was last ready.

The CNI plugin prefers pools whose addresses are routed. But pods also start while the routes process is
restarting, or before it is ready after a reboot, and the plugin then relies on this copy of its state. The
process cannot store the copy itself, because it writes only to `/run`, which a reboot empties.
"""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from ring.address import parse_cidr
from weaveipam.routing.state import State, parse_state, read_state, was_removed
from weaveipam.system import files

NAME = "routed.json"
"""The file in the data directory that stores the state."""


class LastRoutes:
    """The last known state of `weaveipam routes`. It may be outdated, so it never rejects an address."""

    def __init__(self, socket: Path, data_dir: Path) -> None:
        """Loads the stored state. `socket` is the path of either of the daemon's sockets."""
        self._socket = str(socket)
        self._path = data_dir / NAME
        self._stored = _load(self._path)
        self.state = self._stored
        """The last known state. None if the process was never ready, or if its routes have been removed."""

    @property
    def prefixes(self) -> tuple[str, ...]:
        """The routed prefixes in `state`."""
        return self.state.prefixes if self.state else ()

    def refresh(self) -> None:
        """Reads the process's state, and stores any change. If the write fails, the next call retries."""
        if (state := read_state(self._socket)).is_decided:
            self.state = state
        elif self.state and was_removed(self._socket):
            self.state = None
        if self.state != self._stored:
            with suppress(OSError):
                files.replace(self._path, json.dumps(self.state and self.state._asdict()).encode(), 0o600)
                self._stored = self.state


def _load(path: Path) -> State | None:
    """Returns the stored state, or None if the file is missing, damaged or mentions no pool."""
    try:
        document = json.loads(path.read_bytes())
        if isinstance(document, list):  # COMPAT(0.3.0, stored)
            document = {"ready": True, "detail": "", "prefixes": document}
        state = parse_state(document)
        for prefix in state.prefixes:
            parse_cidr(prefix)
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return None
    return state if state.is_decided else None
