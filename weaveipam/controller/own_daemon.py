"""Lets another controller lead if the daemon of this one is of no use."""

from __future__ import annotations

import asyncio
import time

from weaveipam.client.blocking import Client as Daemon
from weaveipam.client.blocking import RefusedError, UnreachableError
from weaveipam.controller.log import Log

LOOK_S = 5.0
"""Seconds between two checks."""
RESIGN_S = 30.0
"""Seconds for which the daemon is not ready until another controller leads."""


async def until_useless(daemon: Daemon, log: Log, resign_s: float = RESIGN_S) -> None:
    """Returns when the daemon was not ready for `resign_s`."""
    ready_at = time.monotonic()
    while time.monotonic() < ready_at + resign_s:
        try:
            await asyncio.to_thread(daemon.ask, "GET", "/readyz", None, LOOK_S)
            ready_at = time.monotonic()
        except (RefusedError, UnreachableError) as error:
            log.daemon_failed(error)
        await asyncio.sleep(min(LOOK_S, resign_s))
