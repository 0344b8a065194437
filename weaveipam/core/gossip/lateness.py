"""
Detects overload by measuring how late this daemon's timers fire.

An overloaded daemon reads replies late. With fixed timeouts, it would retransmit requests and suspect healthy
members, which creates more work for itself and for others, so the overload could outlast its cause. The
daemon therefore sends less and waits longer while its timers are late.

This mechanism is specific to weaveipam. Lifeguard's health score is not enough, because it reacts only after
probes have failed, and slows down only the probes.
"""

from __future__ import annotations

import math

ON_TIME_S = 0.02
"""The delay up to which a timer counts as on time. A commit or a batch of packets can take this long."""
LATE_MAX_S = 1.0
"""The cap on each measurement, which keeps all derived intervals bounded."""
RISE_WEIGHT = 0.5
"""The weight of a measurement that is above the moving average."""
FALL_WEIGHT = 0.15
"""The weight of a measurement that is below the moving average."""

ROUND_TRIP_FACTOR = 8
"""
The factor between the lateness and the longest expected delay of a reply.

The daemon processes its inputs in batches. A timer waits for half a batch on average, whereas a message waits
for one and a half batches at the sender and again at the receiver.
"""
PAUSE_FACTOR = 4
"""The factor between the lateness and the extra pause between two bursts of gossip."""


class Lateness:
    """
    A moving average of how late this daemon's timers fire.

    Args:
        interval_s: Seconds between two measurements while the daemon is late.
    """

    def __init__(self, interval_s: float) -> None:
        self._interval_s = interval_s
        self._last_s = 0.0
        self.seconds = 0.0
        """The average lateness, which is 0 while the daemon is on time."""
        self.wake_at = math.inf
        """When to call `measure` unless another timer fires first. Infinity while the daemon is on time."""

    @property
    def round_trip_s(self) -> float:
        """Seconds to add to the timeout of a request, assuming that other members are equally late."""
        return ROUND_TRIP_FACTOR * self.seconds

    @property
    def pause_s(self) -> float:
        """Seconds to add to the pause between two bursts of gossip."""
        return PAUSE_FACTOR * self.seconds

    def measure(self, due: float, now: float) -> None:
        """
        Records how late a timer has fired. Does nothing if no timer is due yet.

        Lateness counts only if two consecutive timers are late, so a single stall or clock jump has no
        effect.

        Args:
            due: The deadline of another timer, which was in the future when the timer was set.
            now: The current time, in seconds on the monotonic clock.
        """
        due = min(due, self.wake_at)
        if now < due:
            return
        late_s = min(max(0.0, now - due - ON_TIME_S), LATE_MAX_S)
        counted_s, self._last_s = min(late_s, self._last_s), late_s
        self.seconds += (RISE_WEIGHT if counted_s > self.seconds else FALL_WEIGHT) * (
            counted_s - self.seconds
        )
        # Round a negligible average to 0, because it would otherwise decay forever.
        if self.seconds < ON_TIME_S / 4:
            self.seconds = 0.0
        self.wake_at = now + self._interval_s if self.seconds or late_s else math.inf
