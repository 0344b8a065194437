"""Time and timers for asyncio. Tests pass a clock that they can advance."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Protocol


class Timer(Protocol):
    """A call in the future."""

    def cancel(self) -> None:
        """Prevents the call."""


class Clock:
    """The time of this host."""

    def now(self) -> float:
        """Seconds since some moment. They never go back."""
        return time.monotonic()

    def wall(self) -> datetime:
        """The date and time, which can jump."""
        return datetime.now(UTC)

    def call_later(self, delay_s: float, callback: Callable[[], object]) -> Timer:
        """Calls a function in the running event loop."""
        return asyncio.get_running_loop().call_later(delay_s, callback)

    async def sleep(self, delay_s: float) -> None:
        """Returns after some seconds."""
        is_over = asyncio.Event()
        timer = self.call_later(delay_s, is_over.set)
        try:
            await is_over.wait()
        finally:
            timer.cancel()


class Backoff:
    """Waits between attempts. Each is up to twice as long as the one before, and shortened at random."""

    def __init__(self, first_s: float, longest_s: float) -> None:
        self._first_s = self._next_s = min(first_s, longest_s)
        self._longest_s = longest_s

    def next_s(self) -> float:
        """Seconds to wait now."""
        wait_s = self._next_s
        self._next_s = min(2 * wait_s, self._longest_s)
        return wait_s * random.uniform(0.5, 1)

    def reset(self) -> None:
        """Starts at the shortest wait again."""
        self._next_s = self._first_s
