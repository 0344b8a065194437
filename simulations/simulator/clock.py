"""A machine's clocks: a monotonic one, which runs a little too fast or too slow, and a wall clock."""

from __future__ import annotations

from simulations.simulator.timeline import Timeline

WALL_EPOCH_S = 1_700_000_000.0
"""What every wall clock shows at the beginning, in seconds since 1970."""


class Clock:
    """The monotonic and the wall clock of one machine."""

    def __init__(self, timeline: Timeline, offset_s: float = 0.0) -> None:
        self._timeline = timeline
        self._rate = 1.0
        self._since = timeline.now
        self._then = offset_s
        self._wall_offset_s = 0.0

    def read(self) -> float:
        """Seconds on the monotonic clock."""
        return self._then + (self._timeline.now - self._since) * self._rate

    def when(self, local: float) -> float:
        """The virtual time at which the monotonic clock will show `local`, unless it is changed."""
        return self._since + (local - self._then) / self._rate

    def wall(self) -> float:
        """Seconds since 1970 by this machine's wall clock."""
        return WALL_EPOCH_S + self.read() + self._wall_offset_s

    def drift(self, rate: float) -> None:
        """From now on, let the clocks advance by this many seconds per virtual second."""
        self._then, self._since = self.read(), self._timeline.now
        self._rate = rate

    def jump(self, seconds: float) -> None:
        """Let the monotonic clock jump forward, as after the suspension of a virtual machine."""
        self._then += max(0.0, seconds)

    def set_wall(self, seconds: float) -> None:
        """Set the wall clock forward or back."""
        self._wall_offset_s += seconds
