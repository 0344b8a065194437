"""
Virtual time, implemented as one heap of all scheduled events.

Events that are due at the same time run in the order in which they were scheduled.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from itertools import count
from typing import Any


class Timeline:
    """The event queue. Time jumps to the next event as soon as the current event has finished."""

    def __init__(self) -> None:
        self.now = 0.0
        """Virtual seconds since the start of the run."""
        self.events_count = 0
        """The number of events that have run so far."""
        self._heap: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        """The scheduled events as (time, sequence number, function, arguments)."""
        self._numbers = count()

    def at(self, when: float, act: Callable[..., None], *args: Any) -> None:
        """Schedules `act(*args)` for the time `when`, or for the current time if `when` has passed."""
        heapq.heappush(self._heap, (max(when, self.now), next(self._numbers), act, args))

    def after(self, delay_s: float, act: Callable[..., None], *args: Any) -> None:
        """Schedules `act(*args)` to run after a delay."""
        self.at(self.now + delay_s, act, *args)

    def run(self, until: float) -> None:
        """Runs all events that are due up to and including `until`, and then advances the time to `until`."""
        heap = self._heap
        while heap and heap[0][0] <= until:
            self.now, _, act, args = heapq.heappop(heap)
            self.events_count += 1
            act(*args)
        self.now = max(self.now, until)
