"""
Tracks how long each suspect has to refute its suspicion before it is declared dead.

A single accuser may itself be the faulty member, so a suspicion starts with a long timeout. Each additional
accuser shortens the timeout, and the first few shorten it the most. This follows Lifeguard (arXiv
1707.00788), section IV-B.

Operations take amortized logarithmic time in the number of suspicions, except for `postpone`, which is
linear.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush

from weaveipam.core.gossip.settings import GossipSettings

_STALE_MAX = 64
"""The heap is rebuilt when its size exceeds twice the number of suspicions by more than this."""


@dataclass(slots=True)
class _Suspicion:
    """The state of the suspicion against one member."""

    members_count: int
    """The cluster size at the start, including this daemon and the suspect. The timeouts depend on it."""
    since: float
    deadline: float
    accusers: dict[str, None] = field(default_factory=dict)
    """The names of the accusers, as an ordered set. All but the first count as confirmations."""


class Suspicions:
    """
    The active suspicions, by the name of the suspect.

    Args:
        settings: Provides the `suspicion_` settings.
    """

    def __init__(self, settings: GossipSettings) -> None:
        self._settings = settings
        self._active: dict[str, _Suspicion] = {}
        self._deadlines: list[tuple[float, str]] = []
        """A heap of deadlines and names. An entry is stale if its suspicion has ended or was rescheduled."""

    def __len__(self) -> int:
        return len(self._active)

    @property
    def wake_at(self) -> float:
        """The next deadline, in seconds on the monotonic clock, or infinity if there is none."""
        self._drop_outdated()
        return self._deadlines[0][0] if self._deadlines else math.inf

    def begin(self, name: str, accuser: str, members_count: int, now: float) -> None:
        """
        Starts or restarts the timeout for a suspect.

        Args:
            name: The name of the suspect.
            accuser: The name of the first member that accuses it, or empty if that is unknown.
            members_count: The number of members that are alive or suspect, including this daemon and the
                suspect.
            now: The current time, in seconds on the monotonic clock.
        """
        deadline = now + self._settings.suspicion_s(members_count, 0)
        accusers: dict[str, None] = {accuser: None} if accuser else {}
        self._active[name] = _Suspicion(members_count, now, deadline, accusers)
        self._schedule(name, deadline)

    def confirm(self, name: str, accuser: str, now: float) -> bool:
        """
        Counts another accuser, and returns whether the accusation is new and therefore worth spreading.

        It is not new if the same member has accused the suspect before, or if there are enough accusers
        already. The new deadline is never earlier than `now`, because the daemon would mistake a missed
        deadline for a stall.
        """
        suspicion = self._active.get(name)
        if suspicion is None or not accuser or accuser in suspicion.accusers:
            return False
        if len(suspicion.accusers) > self._settings.confirmations(suspicion.members_count):
            return False
        suspicion.accusers[accuser] = None
        self._shorten(name, suspicion, len(suspicion.accusers) - 1, now)
        return True

    def expire_soon(self, name: str, now: float) -> None:
        """Shortens a suspicion to the minimum timeout, as if enough members had confirmed it."""
        suspicion = self._active.get(name)
        if suspicion is not None:
            self._shorten(name, suspicion, self._settings.confirmations(suspicion.members_count), now)

    def end(self, name: str) -> None:
        """Ends the suspicion against a member, if there is one."""
        self._active.pop(name, None)

    def due(self, now: float, *, unhealthy: bool) -> list[str]:
        """
        Removes and returns the suspects whose timeout has expired, in the order of their deadlines.

        Args:
            now: The current time, in seconds on the monotonic clock.
            unhealthy: Whether this daemon is slow, and may have missed refutations. If so, suspects get the
                maximum timeout, and are checked again after a round.
        """
        names = []
        while self.wake_at <= now:
            _, name = heappop(self._deadlines)
            suspicion = self._active[name]
            max_s = self._settings.suspicion_s(suspicion.members_count, 0)
            if unhealthy and now < suspicion.since + max_s:
                suspicion.deadline = now + self._settings.probe_interval_s
                self._schedule(name, suspicion.deadline)
                continue
            del self._active[name]
            names.append(name)
        return names

    def postpone(self, seconds: float, now: float) -> None:
        """Extends each timeout by the length of a stall, or by the part of it since the suspicion began."""
        for suspicion in self._active.values():
            extension_s = min(seconds, now - suspicion.since)
            suspicion.since += extension_s
            suspicion.deadline += extension_s
        self._rebuild_heap()

    def _shorten(self, name: str, suspicion: _Suspicion, confirmations: int, now: float) -> None:
        timeout_s = self._settings.suspicion_s(suspicion.members_count, confirmations)
        deadline = max(now, suspicion.since + timeout_s)
        if deadline < suspicion.deadline:
            suspicion.deadline = deadline
            self._schedule(name, deadline)

    def _schedule(self, name: str, deadline: float) -> None:
        heappush(self._deadlines, (deadline, name))
        if len(self._deadlines) > 2 * len(self._active) + _STALE_MAX:
            self._rebuild_heap()

    def _rebuild_heap(self) -> None:
        self._deadlines = [(suspicion.deadline, name) for name, suspicion in self._active.items()]
        heapify(self._deadlines)

    def _drop_outdated(self) -> None:
        while self._deadlines:
            deadline, name = self._deadlines[0]
            suspicion = self._active.get(name)
            if suspicion is not None and suspicion.deadline == deadline:
                return
            heappop(self._deadlines)
