"""Keeps the pauses of Python's garbage collector short."""

from __future__ import annotations

import gc
import time
from collections.abc import Iterator
from contextlib import contextmanager

SLOW_S = 0.01
"""Processor time of a full collection, above which later ones ignore the objects that it has left."""
FREEZES_MAX = 10_000
"""After so many slow collections, one looks at all objects again. So ignored cycles cannot pile up."""
_OLDEST = 2


@contextmanager
def short_collections() -> Iterator[None]:
    """
    In this context, a full collection does not grow with the number of pools, names or allocations.

    Ignored objects are still freed with their last reference.
    """
    began_s, freezes = 0.0, 0

    def note(phase: str, info: dict[str, int]) -> None:
        nonlocal began_s, freezes
        if info["generation"] != _OLDEST:
            return
        if phase == "start":
            began_s = time.thread_time()
        elif time.thread_time() - began_s > SLOW_S:
            freezes += 1
            (gc.freeze if freezes % FREEZES_MAX else gc.unfreeze)()

    gc.callbacks.append(note)
    try:
        yield
    finally:
        gc.callbacks.remove(note)
