"""Graceful shutdown of asyncio processes on SIGTERM or SIGINT."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress


def on_stop(callback: Callable[[], object]) -> None:
    """Registers a callback for SIGTERM and SIGINT in the running event loop."""
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, callback)


def stop_event() -> asyncio.Event:
    """
    Returns an event that is set on SIGTERM or SIGINT.

    Use it instead of `until_stopped` if a signal must not interrupt startup or cleanup.
    """
    event = asyncio.Event()
    on_stop(event.set)
    return event


async def until_stopped(work: Awaitable[object]) -> None:
    """Awaits `work`, and cancels it on SIGTERM or SIGINT. Pass this coroutine to `asyncio.run`."""
    task = asyncio.current_task()
    assert task is not None, "a coroutine runs in a task"
    on_stop(task.cancel)
    with suppress(asyncio.CancelledError):
        await work
