"""
Virtual time: one heap of all planned events.

Events at the same moment happen in the order in which they were planned.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from itertools import count
from typing import Any


class Timeline:
    """Virtual time, which advances to the next event as soon as the present one is done."""

    def __init__(self) -> None:
        self.now = 0.0
        """Virtual seconds since the beginning."""
        self.events_count = 0
        """Number of events so far."""
        self._heap: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._numbers = count()

    def at(self, when: float, act: Callable[..., None], *args: Any) -> None:
        """Call `act(*args)` at that time, or now if it has passed."""
        heapq.heappush(self._heap, (max(when, self.now), next(self._numbers), act, args))

    def after(self, delay_s: float, act: Callable[..., None], *args: Any) -> None:
        """Call `act(*args)` after this many seconds."""
        self.at(self.now + delay_s, act, *args)

    def run(self, until: float) -> None:
        """Let all events happen that are due until then, inclusive; then set the time to `until`."""
        heap = self._heap
        while heap and heap[0][0] <= until:
            self.now, _, act, args = heapq.heappop(heap)
            self.events_count += 1
            act(*args)
        self.now = max(self.now, until)
