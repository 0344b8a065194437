"""Repeats a check in a thread while the caller does something else."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event


@contextmanager
def repeating(check: Callable[[], object], pause_s: float) -> Iterator[None]:
    """Calls `check` after each pause during a `with` block, and raises its first exception afterwards."""
    stop = Event()

    def repeat() -> None:
        while not stop.wait(pause_s):
            check()

    with ThreadPoolExecutor(1) as thread:
        checking = thread.submit(repeat)
        try:
            yield
        finally:
            stop.set()
    checking.result()
