"""Repeats a check in a thread while a test does something else."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

_PAUSE_S = 0.1


@contextmanager
def repeating(check: Callable[[], object]) -> Iterator[None]:
    """Calls `check` once or more during a `with` block, and raises its first exception after the block."""
    stop = Event()

    def repeat() -> None:
        check()
        while not stop.wait(_PAUSE_S):
            check()

    with ThreadPoolExecutor(1) as thread:
        checking = thread.submit(repeat)
        try:
            yield
        finally:
            stop.set()
    checking.result()
