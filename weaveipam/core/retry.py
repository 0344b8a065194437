"""The one way in which a daemon waits before it tries something again."""

from __future__ import annotations

import math
from dataclasses import dataclass


@dataclass(slots=True)
class Retry:
    """A timer whose pause doubles from `first_s` up to `longest_s`. It is stopped at first."""

    first_s: float
    longest_s: float = math.inf
    doublings: int = 0
    """How often the pause has doubled."""
    at: float = math.inf
    """Seconds on the monotonic clock: when the next try is due."""

    @property
    def pause_s(self) -> float:
        """The next pause."""
        return min(math.ldexp(self.first_s, self.doublings), self.longest_s)

    def soon(self, now: float) -> None:
        """Try at once, and begin again with the first pause."""
        self.at, self.doublings = now, 0

    def start(self, now: float) -> None:
        """Try after the first pause."""
        self.doublings = 0
        self.again(now)

    def again(self, now: float, stretch: float = 1.0) -> None:
        """Try after the next pause, and double it. A random `stretch` keeps daemons from trying together."""
        self.at = now + self.pause_s * stretch
        self.slow_down()

    def slow_down(self) -> None:
        """Double the next pause, unless it is the longest."""
        self.doublings += self.pause_s < self.longest_s

    def late(self, now: float) -> None:
        """Try after the longest pause."""
        self.at = now + self.longest_s

    def stop(self) -> None:
        """Do not try again."""
        self.at = math.inf
