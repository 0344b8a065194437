"""The clocks of a simulated machine: a monotonic clock that can drift or jump, and a wall clock."""

from __future__ import annotations

from simulations.simulator.world.timeline import Timeline

WALL_EPOCH_S = 1_700_000_000.0
"""The Unix time at the start of a run, before each machine's offset is added."""


class Clock:
    """The monotonic clock and the wall clock of one machine."""

    def __init__(self, timeline: Timeline, offset_s: float = 0.0) -> None:
        self._timeline = timeline
        self._rate = 1.0
        self._base_virtual = timeline.now
        self._base_local = offset_s
        self._wall_offset_s = 0.0

    def read(self) -> float:
        """Returns the time on the monotonic clock, in seconds."""
        return self._base_local + (self._timeline.now - self._base_virtual) * self._rate

    def when(self, local: float) -> float:
        """Returns the virtual time at which the monotonic clock will read `local`, unless it is adjusted."""
        return self._base_virtual + (local - self._base_local) / self._rate

    def wall(self) -> float:
        """Returns the Unix time according to this machine's wall clock."""
        return WALL_EPOCH_S + self.read() + self._wall_offset_s

    def drift(self, rate: float) -> None:
        """Makes both clocks advance by `rate` seconds per virtual second from now on."""
        self._base_local, self._base_virtual = self.read(), self._timeline.now
        self._rate = rate

    def jump(self, seconds: float) -> None:
        """Moves both clocks forward, as when a suspended virtual machine resumes."""
        self._base_local += max(0.0, seconds)

    def revert(self, local: float) -> None:
        """Sets both clocks back to when the monotonic clock read `local`, as a snapshot with memory does."""
        self._base_local, self._base_virtual = local, self._timeline.now

    def set_wall(self, seconds: float) -> None:
        """Shifts only the wall clock, forward or backward, by a number of seconds."""
        self._wall_offset_s += seconds
