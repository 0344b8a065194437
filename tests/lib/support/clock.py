"""A clock that runs as the real one does, and that a test can advance."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta

from weaveipam.system.clock import Clock, Timer


class AdvancingClock(Clock):
    """The time of this host, plus all that `advance` has added."""

    def __init__(self) -> None:
        self._ahead_s = 0.0
        self._stopped_at: float | None = None
        self._timers: set[_Timer] = set()

    @property
    def timers(self) -> int:
        """How many timers wait."""
        return len(self._timers)

    def now(self) -> float:
        """Returns the monotonic time, including all advances."""
        return super().now() + self._ahead_s if self._stopped_at is None else self._stopped_at

    def wall(self) -> datetime:
        """Returns the wall-clock time, including all advances."""
        return super().wall() + timedelta(seconds=self._ahead_s)

    def call_later(self, delay_s: float, callback: Callable[[], object]) -> Timer:
        """Schedules a callback, which `advance` can make due early."""
        timer = _Timer(self.now() + delay_s, callback, self._timers)
        self._start(timer)
        return timer

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """While the context is open, only `advance` lets time pass, however busy the machine is."""
        self._stopped_at = self.now()
        self.advance(0)
        try:
            yield
        finally:
            stopped_at, self._stopped_at = self._stopped_at, None
            self.advance(stopped_at - self.now())

    def advance(self, seconds: float) -> None:
        """Advances the time immediately. The timers that are then due fire in order."""
        self._ahead_s += seconds
        if self._stopped_at is not None:
            self._stopped_at += seconds
        now = self.now()
        for timer in sorted(self._timers, key=lambda timer: timer.at):
            timer.cancel()
            if timer.at <= now:
                timer.callback()
            else:
                self._start(timer)

    def _start(self, timer: _Timer) -> None:
        timer.start(timer.at - self.now() if self._stopped_at is None else math.inf)


class _Timer:
    def __init__(self, at: float, callback: Callable[[], object], pending: set[_Timer]) -> None:
        self.at = at
        self.callback = callback
        self._pending = pending

    def start(self, delay_s: float) -> None:
        self._handle = asyncio.get_running_loop().call_later(delay_s, self._fire)
        self._pending.add(self)

    def cancel(self) -> None:
        self._handle.cancel()
        self._pending.discard(self)

    def _fire(self) -> None:
        self._pending.discard(self)
        self.callback()
