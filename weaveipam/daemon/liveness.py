"""Gets the daemon restarted by its supervisor when it can no longer serve clients."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from weaveipam.config.config import Config
from weaveipam.errors import WeaveipamError
from weaveipam.system.notify import Notifier

SOCKETS_S = 5.0
"""Seconds between two checks for deleted sockets."""


class SocketWatch:
    """
    Stops a daemon whose Unix socket was deleted.

    Listening again would not be enough, because the locks and the spool's link are in the same directory, and
    only a restart gives a container or a systemd unit a new mount of that directory.
    """

    def __init__(self, config: Config) -> None:
        self._paths = (config.socket, config.cni_socket)
        self._interval_s = 1.0 if config.preset == "test" else SOCKETS_S
        self._deleted: Path | None = None

    async def run(self, stop: Callable[[], None]) -> None:
        """Waits until a socket is missing, and then calls `stop`."""
        while self._deleted is None:
            await asyncio.sleep(self._interval_s)
            self._deleted = next((path for path in self._paths if not path.is_socket()), None)
        stop()

    def raise_if_deleted(self) -> None:
        """Raises a WeaveipamError if `run` has stopped the daemon, so that the exit counts as a failure."""
        if self._deleted is not None:
            raise WeaveipamError(f"the daemon stopped because {self._deleted} was deleted. Start it again")


async def feed_watchdog(notifier: Notifier) -> None:
    """Sends three keep-alives per watchdog period until cancelled. Returns if the watchdog is disabled."""
    while notifier.watchdog_s is not None:
        notifier.keep_alive()
        await asyncio.sleep(notifier.watchdog_s / 3)
