"""The timeouts of the Service election. All times are arguments, in seconds on the monotonic clock."""

from __future__ import annotations

import math

DISCOVERY_S = 5.0
"""Seconds for which a newly started daemon assumes that the nodes it has not heard from are alive."""
DISCOVERY_ALONE_S = 60.0
"""
Replaces `DISCOVERY_S` if the daemon has heard from no other node at all.

Its network link may then not be forwarding packets yet, as can happen just after a reboot.
"""
FIRST_REPORT_TIMEOUT_S = 3.0
"""
Seconds that a newly started daemon waits for a report before it publishes that `weaveipam routes` is down.
"""
REPORT_DELAY_MAX_S = 7.0
"""Seconds that `weaveipam routes` has to report after the election result changes, or it counts as down."""
REPORT_FRESH_S = 8.0
"""Seconds after a report during which an equal report needs no step. Periodic reports are further apart."""
REPORT_TIMEOUT_S = 40.0
"""
Seconds without any report after which `weaveipam routes` counts as down.

That process reports at least every 30 seconds, and the addresses that it adds have a longer lifetime.
"""
UNREADY_GRACE_S = 60.0
"""Seconds for which a node keeps its addresses while its pod is not ready, as during an upgrade."""
UNWATCHED_S = 5.0
"""Seconds without a watch of the Services after which other nodes are told. A reconnection is quicker."""


class ElectionTimeouts:
    """The deadlines of one daemon, which started at `now`. A deadline that does not apply is infinite."""

    def __init__(self, now: float) -> None:
        self.starting_until = now + FIRST_REPORT_TIMEOUT_S
        """Until when the daemon waits for its first report, and for the first profile of another node."""
        self.discovering_until = math.inf
        """Until when the nodes without a profile count as alive."""
        self.recalling_until = now + DISCOVERY_ALONE_S
        """Until when stored hops stand in for missing profiles. It needs no timer, because reports follow."""
        self.holding_until = math.inf
        """Until when the node may keep its addresses, because its pod is not ready."""
        self.watching_until = -math.inf
        """Until when the Services count as current, although they are not being watched."""
        self._reported_at = -math.inf
        self._delivered: str | None = ""
        """The version of the response to the latest report, or None until that response exists."""
        self._report_due_at = math.inf

    @property
    def routes_down_at(self) -> float:
        """When `weaveipam routes` will count as down unless it reports again."""
        return min(self._reported_at + REPORT_TIMEOUT_S, self._report_due_at)

    @property
    def deadlines(self) -> tuple[float, ...]:
        """The times at which the election may change although its inputs do not."""
        periods = self.starting_until, self.discovering_until, self.holding_until, self.watching_until
        return *periods, self.routes_down_at

    def note_members(self, count: int, now: float) -> None:
        """Starts the discovery period once members are known. While they are, it can only get shorter."""
        until = now + (DISCOVERY_S if count > 1 else DISCOVERY_ALONE_S)
        self.discovering_until = min(self.discovering_until, until) if count else math.inf

    def note_readiness(self, now: float, *, is_ready: bool) -> None:
        """Starts or ends the grace period of a pod that is not ready."""
        self.holding_until = math.inf if is_ready else min(self.holding_until, now + UNREADY_GRACE_S)

    def note_watch(self, now: float, *, is_watching: bool) -> None:
        """Starts or ends the grace period of a daemon that receives no changes to Services."""
        self.watching_until = math.inf if is_watching else min(self.watching_until, now + UNWATCHED_S)

    def note_report(self, reported_at: float) -> None:
        """Notes the time of the latest report. If the report is new, the next result is its response."""
        if reported_at != self._reported_at:
            self._reported_at, self._delivered, self._report_due_at = reported_at, None, math.inf

    def note_result(self, version: str, now: float) -> None:
        """Expects a report soon if `weaveipam routes` has not received this version of the result."""
        if self._delivered in {None, version}:
            self._delivered, self._report_due_at = version, math.inf
        else:
            self._report_due_at = min(self._report_due_at, now + REPORT_DELAY_MAX_S)

    def accept_repeated_report(self, version: str, now: float) -> bool:
        """Notes that an equal report got this version as its response. Returns False if it came too late."""
        if now >= min(self._reported_at + REPORT_FRESH_S, self.routes_down_at):
            return False
        self._delivered, self._report_due_at = version, math.inf
        return True
