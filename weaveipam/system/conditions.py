"""A condition variable for asyncio that needs no lock, so that ordinary functions can notify it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress


class Signal:
    """Wakes the tasks that wait for a condition."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def notify(self) -> None:
        """Makes the waiting tasks test their conditions again."""
        self._event.set()
        self._event.clear()

    async def wait_for(self, condition: Callable[[], object], timeout_s: float | None = None) -> bool:
        """Waits until a condition holds, and returns False if that takes longer than `timeout_s`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    await self._event.wait()
        return bool(condition())
