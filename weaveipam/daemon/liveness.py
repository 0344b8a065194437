"""Gets the daemon restarted by its supervisor when it can no longer serve clients."""

from __future__ import annotations

import asyncio

from weaveipam.system.notify import Notifier


async def feed_watchdog(notifier: Notifier) -> None:
    """Sends three keep-alives per watchdog period until cancelled. Returns if the watchdog is disabled."""
    while notifier.watchdog_s is not None:
        notifier.keep_alive()
        await asyncio.sleep(notifier.watchdog_s / 3)
