"""Gets the daemon restarted by its supervisor when it can no longer serve clients."""

from __future__ import annotations

import asyncio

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

    async def run(self) -> None:
        """Raises a WeaveipamError as soon as a socket is missing."""
        while True:
            await asyncio.sleep(self._interval_s)
            for path in self._paths:
                if not path.is_socket():
                    raise WeaveipamError(f"the daemon stopped because {path} was deleted. Start it again")


async def feed_watchdog(notifier: Notifier) -> None:
    """Sends three keep-alives per watchdog period until cancelled. Returns if the watchdog is disabled."""
    while notifier.watchdog_s is not None:
        notifier.keep_alive()
        await asyncio.sleep(notifier.watchdog_s / 3)
