"""Lets one thread wait until the loop of another one has done its work once more."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager


class Rounds:
    """Counts the rounds of a loop. `wake` makes the loop begin one soon."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._changed = threading.Condition()
        self._begun = self._ended = 0

    @contextmanager
    def one(self) -> Iterator[None]:
        """Encloses one round of the loop."""
        with self._changed:
            self._begun += 1
        yield
        with self._changed:
            self._ended = self._begun
            self._changed.notify_all()

    def await_next(self, most_s: float) -> bool:
        """Waits for the end of a round that begins after this call. False if the time is over before."""
        with self._changed:
            begun = self._begun
            self._wake()
            return self._changed.wait_for(lambda: self._ended > begun, most_s)
