"""The timer with exponential backoff that the core uses for all retries."""

from __future__ import annotations

import math
from dataclasses import dataclass


@dataclass(slots=True)
class Retry:
    """A retry timer whose delay doubles from `first_s` up to `longest_s` seconds. It is initially stopped."""

    first_s: float
    longest_s: float = math.inf
    doublings: int = 0
    """The number of times that the delay has doubled."""
    at: float = math.inf
    """When the next attempt is due, in seconds on the monotonic clock; `math.inf` if the timer is stopped."""

    @property
    def pause_s(self) -> float:
        """The next delay, in seconds."""
        return min(math.ldexp(self.first_s, self.doublings), self.longest_s)

    def soon(self, now: float) -> None:
        """Schedules an immediate attempt, and resets the delay to `first_s`."""
        self.at, self.doublings = now, 0

    def start(self, now: float) -> None:
        """Resets the delay to `first_s`, and schedules an attempt after that delay."""
        self.doublings = 0
        self.again(now)

    def again(self, now: float, stretch: float = 1.0) -> None:
        """
        Schedules an attempt after the current delay, and doubles the delay.

        The delay of this attempt is multiplied by `stretch`. Pass a random value to add jitter, so that
        daemons do not retry at the same time.
        """
        self.at = now + self.pause_s * stretch
        self.slow_down()

    def slow_down(self) -> None:
        """Doubles the next delay, unless it has reached `longest_s`."""
        if self.pause_s < self.longest_s:
            self.doublings += 1

    def late(self, now: float) -> None:
        """Schedules an attempt after the longest delay."""
        self.at = now + self.longest_s

    def stop(self) -> None:
        """Cancels the scheduled attempt."""
        self.at = math.inf
