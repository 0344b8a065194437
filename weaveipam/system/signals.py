"""Ends a process in order when it gets SIGTERM or SIGINT."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable
from contextlib import suppress


async def until_stopped(work: Awaitable[object]) -> None:
    """Awaits some work, which a signal cancels. Pass this to `asyncio.run`."""
    task = asyncio.ensure_future(work)
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, task.cancel)
    with suppress(asyncio.CancelledError):
        await task
