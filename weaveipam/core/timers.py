"""
The interface of the node's components that have timers.

The core has no clock. Instead, each component reports its next deadline, and its owner calls it at that time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

from weaveipam.core.protocol.effects import Step


class Timed(Protocol):
    """A component with a timer. Its owner reads `wake_at`, and calls `wake` when that time has come."""

    @property
    def wake_at(self) -> float:
        """The latest time at which `wake` must be called, in seconds on the monotonic clock."""

    def wake(self, now: float, /) -> Sequence[Step]:
        """Performs the work that is due. Calling it early is harmless."""


class Timer(NamedTuple):
    """An adapter that implements `Timed` with two functions: one for the deadline, and one for the work."""

    due: Callable[[], float]
    action: Callable[[float], Sequence[Step]]

    @property
    def wake_at(self) -> float:
        return self.due()

    def wake(self, now: float, /) -> Sequence[Step]:
        return self.action(now)
