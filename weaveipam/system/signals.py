"""Ends a process in order when it gets SIGTERM or SIGINT."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress


def on_stop(callback: Callable[[], object]) -> None:
    """Makes both signals call a function in the running event loop."""
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, callback)


def stop_event() -> asyncio.Event:
    """An event that both signals set. Use it if they must not interrupt the start or the end of the work."""
    event = asyncio.Event()
    on_stop(event.set)
    return event


async def until_stopped(work: Awaitable[object]) -> None:
    """Awaits some work, which a signal cancels. Pass this to `asyncio.run`."""
    task = asyncio.ensure_future(work)
    on_stop(task.cancel)
    with suppress(asyncio.CancelledError):
        await task
