"""
Keeps the pauses of Python's garbage collector short.

A full collection visits every tracked object and blocks the event loop meanwhile. So after a slow collection,
the surviving objects are frozen with `gc.freeze`, which makes later collections skip them.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Iterator
from contextlib import contextmanager

SLOW_S = 0.01
"""The CPU time in seconds above which a full collection is slow, and its survivors are frozen."""
FREEZES_MAX = 10_000
"""After this many slow collections, all objects are unfrozen, so that frozen cycles cannot accumulate."""
_OLDEST_GENERATION = 2


@contextmanager
def short_collections() -> Iterator[None]:
    """
    Keeps the duration of full collections independent of the number of pools, names and allocations.

    Frozen objects are still freed by reference counting.
    """
    began_s, freezes = 0.0, 0

    def on_collection(phase: str, info: dict[str, int]) -> None:
        nonlocal began_s, freezes
        if info["generation"] != _OLDEST_GENERATION:
            return
        if phase == "start":
            began_s = time.thread_time()
        elif time.thread_time() - began_s > SLOW_S:
            freezes += 1
            if freezes % FREEZES_MAX:
                gc.freeze()
            else:
                gc.unfreeze()

    gc.callbacks.append(on_collection)
    try:
        yield
    finally:
        gc.callbacks.remove(on_collection)
