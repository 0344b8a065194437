"""Logs why a daemon cannot allocate yet, whenever the reason changes and otherwise once a minute."""

from __future__ import annotations

import math
from collections.abc import Callable

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.wording import same_reason
from weaveipam.core.state.readiness import Readiness

REPEAT_S = 60.0
"""Seconds after which an unchanged reason is logged again, so that the tail of the log always shows it."""


class WaitingReasons:
    """
    Logs why the daemon is not ready, and keeps the reason available for clients.

    Args:
        readiness: The object whose `reason` is kept up to date.
        refusal: Returns the error that a client would get at a given time on the monotonic clock.
    """

    def __init__(self, readiness: Readiness, refusal: Callable[[float], Refusal]) -> None:
        self._readiness = readiness
        self._refusal = refusal
        self._last_logged = ""
        self._repeat_at = -math.inf

    def report_if_due(self, now: float) -> list[Report]:
        """Returns the log line that is due, if any. Call it whenever the node wakes."""
        if self._readiness.serving and self._readiness.admitted:
            return []
        why = self._readiness.reason = self._refusal(now).detail
        if now < self._repeat_at and same_reason(why, self._last_logged):
            return []
        self._last_logged, self._repeat_at = why, now + REPEAT_S
        return [Report.info("waiting", detail=why)]
