"""Lets one thread trigger an iteration of another thread's loop, and wait for it to finish."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager


class Rounds:
    """A counter of a loop's rounds (iterations). `wake` must make the loop start a round soon."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._changed = threading.Condition()
        self._begun = self._ended = 0

    @contextmanager
    def track_round(self) -> Iterator[None]:
        """Marks the start and the end of one round. The loop wraps its body in this context manager."""
        with self._changed:
            self._begun += 1
        yield
        with self._changed:
            self._ended = self._begun
            self._changed.notify_all()

    def await_next(self, timeout_s: float) -> bool:
        """Waits up to `timeout_s` seconds for a newly started round. Returns whether it finished in time."""
        with self._changed:
            begun = self._begun
            self._wake()
            return self._changed.wait_for(lambda: self._ended > begun, timeout_s)
