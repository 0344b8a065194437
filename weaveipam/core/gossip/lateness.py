"""
Measures how late this daemon does its work, so that it sends less and waits longer while it is overloaded.

An overloaded daemon reads answers late. With fixed time-outs it would repeat requests and suspect members,
and all that makes more work for it and for others. The load could then outlast its cause.

Source: our own. Lifeguard's health score reacts only after probes have failed, and slows only probes.
"""

from __future__ import annotations

import math

ON_TIME_S = 0.02
"""A timer that is at most this late is on time: a commit or a batch of packets takes as long."""
LATE_MAX_S = 1.0
"""No timer counts as later than this, so that every interval has a limit."""
RISE = 0.5
FALL = 0.15
"""The weight of a measurement that is above the average, and of one that is below it."""

ROUND_TRIP_TIMES = 8
"""
An answer takes up to this many times the lateness.

A timer waits for half a batch on average. A message waits for a batch and a half at each end.
"""
PAUSE_TIMES = 4
"""This many times the lateness is added to the pause between two bursts of news."""


class Lateness:
    """
    The average time by which the timers of this daemon are late.

    Args:
        interval_s: Seconds between two measurements while the daemon is late.
    """

    def __init__(self, interval_s: float) -> None:
        self._interval_s = interval_s
        self._last_s = 0.0
        self.seconds = 0.0
        """The average. 0: the daemon is on time."""
        self.wake_at = math.inf
        """When to call `measure`, if no other timer is due before. Infinity while the daemon is on time."""

    @property
    def round_trip_s(self) -> float:
        """Seconds to add to the time-out of a request. Other members may be as late as this one."""
        return ROUND_TRIP_TIMES * self.seconds

    @property
    def pause_s(self) -> float:
        """Seconds to add to the pause between two bursts of news."""
        return PAUSE_TIMES * self.seconds

    def measure(self, due: float, now: float) -> None:
        """
        Note when a timer ran. Nothing happens if no timer is due yet.

        Only two late timers in a row count. So one stall, or a jump of the clock, changes nothing.

        Args:
            due: The deadline of another timer, which was in the future when it was set.
            now: Seconds on the monotonic clock.
        """
        due = min(due, self.wake_at)
        if now < due:
            return
        late_s = min(max(0.0, now - due - ON_TIME_S), LATE_MAX_S)
        counted_s, self._last_s = min(late_s, self._last_s), late_s
        self.seconds += (RISE if counted_s > self.seconds else FALL) * (counted_s - self.seconds)
        if self.seconds < ON_TIME_S / 4:
            self.seconds = 0.0
        self.wake_at = now + self._interval_s if self.seconds or late_s else math.inf
