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
YOUNG_OBJECTS_MAX = 5000
"""
The number of new objects that starts a collection.

A batch of requests exceeds Python's default of 700, so the collector would visit objects that are about to be
freed anyway.
"""
_YOUNG_COLLECTIONS_MAX = 1
"""The threshold of the middle generation, which then holds about as many objects as by default."""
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

    thresholds = gc.get_threshold()
    gc.set_threshold(YOUNG_OBJECTS_MAX, _YOUNG_COLLECTIONS_MAX)
    gc.callbacks.append(on_collection)
    try:
        yield
    finally:
        gc.callbacks.remove(on_collection)
        gc.set_threshold(*thresholds)
