"""Logs why a daemon cannot allocate yet: when the reason changes, and again every minute."""

from __future__ import annotations

import math
from collections.abc import Callable

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.wording import same_reason
from weaveipam.core.state.readiness import Readiness

REPEAT_S = 60.0
"""Seconds between two lines with the same reason, so that the end of a log has one."""


class WaitingReasons:
    """
    Writes the log lines, and keeps the reason for clients.

    Args:
        readiness: Its `reason` is kept up to date.
        refusal: Returns the answer to a client that asks now, at a time on the monotonic clock.
    """

    def __init__(self, readiness: Readiness, refusal: Callable[[float], Refusal]) -> None:
        self._readiness = readiness
        self._refusal = refusal
        self._said = ""
        self._repeat_at = -math.inf

    def say(self, now: float) -> list[Report]:
        """The line to write now, if there is one.  Call it whenever the node wakes."""
        if self._readiness.serving and self._readiness.admitted:
            return []
        why = self._readiness.reason = self._refusal(now).detail
        if now < self._repeat_at and same_reason(why, self._said):
            return []
        self._said, self._repeat_at = why, now + REPEAT_S
        return [Report.info("waiting", detail=why)]
