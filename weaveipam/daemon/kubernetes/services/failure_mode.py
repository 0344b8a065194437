"""
Decides what a node announces while its election fails because of a bug.

Without a result, `weaveipam routes` lets the addresses expire, as it does while the daemon is down, and other
nodes take them over. If the same bug has hit all nodes, that would end every announcement, so they keep their
last results instead. This module performs no I/O.
"""

from __future__ import annotations

from enum import Enum, auto

from weaveipam.daemon.kubernetes.services.announcement_table import AnnouncementTable, Summary

FAILED = "the election on this node has failed because of a bug"
SAME_BUG_S = 10.0
"""Seconds within which gossip shows that the bug in this node's election has hit the other nodes too."""


class State(Enum):
    """The state of a node's election. A successful step leads from every state to `WORKING`."""

    WORKING = auto()
    """The latest step has succeeded."""
    YIELDING = auto()
    """Another node seems able to take over, so nothing is announced. That node may yet fail too."""
    HOLDING = auto()
    """No other node can take over, so the last result stays in effect."""
    YIELDED = auto()
    """Another node may have acted on a newer result, so the last one never takes effect again."""


class FailureMode:
    """Tracks the `State` of the election on the node `name`. Times are seconds on the monotonic clock."""

    def __init__(self, name: str) -> None:
        self.state = State.WORKING
        self._unknown = AnnouncementTable(Summary(name, known=False, why=FAILED))
        self._last_result = self._unknown
        self._failing_since = 0.0

    @property
    def is_failing(self) -> bool:
        """Whether the latest step has failed."""
        return self.state is not State.WORKING

    def table(self, current: AnnouncementTable) -> AnnouncementTable:
        """Returns the table to serve, given the one that the election currently has."""
        if self.state is State.WORKING:
            return current
        return self._last_result if self.state is State.HOLDING else self._unknown

    def succeed(self, result: AnnouncementTable) -> None:
        """Records a successful step and its result."""
        self.state = State.WORKING
        if result.is_known:
            self._last_result = result

    def fail(self, now: float, *, has_successor: bool) -> None:
        """Records a failed step. `has_successor` is whether the election of another node still runs."""
        if self.state is State.WORKING:
            self._failing_since = now
        if self.state is State.YIELDED or (has_successor and now > self._failing_since + SAME_BUG_S):
            self.state, self._last_result = State.YIELDED, self._unknown
        else:
            self.state = State.YIELDING if has_successor else State.HOLDING
