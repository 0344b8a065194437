"""
A clock with timers for asyncio code, and exponential backoff.

Components take a `Clock` as an argument, so that tests can substitute one that they advance manually.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Protocol


class Timer(Protocol):
    """The handle of a scheduled callback."""

    def cancel(self) -> None:
        """Cancels the callback."""


class Clock:
    """The host's real clock."""

    def now(self) -> float:
        """Returns the monotonic time in seconds."""
        return time.monotonic()

    def wall(self) -> datetime:
        """Returns the wall-clock time in UTC, which can jump."""
        return datetime.now(UTC)

    def call_later(self, delay_s: float, callback: Callable[[], object]) -> Timer:
        """Schedules a callback in the running event loop."""
        return asyncio.get_running_loop().call_later(delay_s, callback)

    async def sleep(self, delay_s: float) -> None:
        """Sleeps for `delay_s` seconds on this clock."""
        elapsed = asyncio.Event()
        timer = self.call_later(delay_s, elapsed.set)
        try:
            await elapsed.wait()
        finally:
            timer.cancel()


class Backoff:
    """
    Exponential backoff with jitter.

    The base delay doubles after each attempt, from `first_s` up to `longest_s`. The actual delay is a random
    50 to 100% of the base delay.
    """

    def __init__(self, first_s: float, longest_s: float) -> None:
        self._first_s = self._next_s = min(first_s, longest_s)
        self._longest_s = longest_s

    def next_s(self) -> float:
        """Returns the seconds to wait before the next attempt."""
        wait_s = self._next_s
        self._next_s = min(2 * wait_s, self._longest_s)
        return wait_s * random.uniform(0.5, 1)

    def reset(self) -> None:
        """Resets the delay to its initial value."""
        self._next_s = self._first_s
