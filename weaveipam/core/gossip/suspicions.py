"""
How long each suspect has to refute, which depends on how many members accuse it.

Source: Lifeguard (arXiv 1707.00788), section IV-B. A single accuser may be the faulty one, so a suspicion
begins with a long time-out. Each further accuser shortens it, the first ones most.

Cost: logarithmic in the number of suspicions, amortised; `postpone` is linear.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush

from weaveipam.core.gossip.settings import GossipSettings

_STALE_MAX = 64
"""Outdated deadlines that may be stored, besides twice the number of suspicions."""


@dataclass(slots=True)
class _Suspicion:
    """The suspicion of one member."""

    members_count: int
    """Members when it began, this daemon and the suspect included. The time-outs depend on it."""
    since: float
    deadline: float
    accusers: dict[str, None] = field(default_factory=dict)
    """Names. The first one is no confirmation."""


class Suspicions:
    """
    The suspicions under way, by the names of the suspects.

    Args:
        settings: Uses the `suspicion_` settings.
    """

    def __init__(self, settings: GossipSettings) -> None:
        self._settings = settings
        self._running: dict[str, _Suspicion] = {}
        self._deadlines: list[tuple[float, str]] = []
        """A heap. Entries are outdated if the suspicion has another deadline by now."""

    def __len__(self) -> int:
        return len(self._running)

    @property
    def wake_at(self) -> float:
        """The next deadline, in seconds on the monotonic clock; infinity if there is none."""
        self._drop_outdated()
        return self._deadlines[0][0] if self._deadlines else math.inf

    def begin(self, name: str, accuser: str, members_count: int, now: float) -> None:
        """
        Start the time-out of a suspect, or start it anew.

        Args:
            name: The suspect.
            accuser: The first member that accuses it. Empty: not told.
            members_count: Members that are alive or suspect, this daemon and the suspect included.
            now: Seconds on the monotonic clock.
        """
        deadline = now + self._settings.suspicion_s(members_count, 0)
        accusers: dict[str, None] = {accuser: None} if accuser else {}
        self._running[name] = _Suspicion(members_count, now, deadline, accusers)
        self._enter(name, deadline)

    def confirm(self, name: str, accuser: str, now: float) -> bool:
        """
        Count another accuser. Returns whether that is new, and so worth spreading.

        It is not new if this member has accused the suspect before, or if enough others have. The suspect's
        time may end at once, but not before `now`: an earlier deadline would count as missed.
        """
        suspicion = self._running.get(name)
        if suspicion is None or not accuser or accuser in suspicion.accusers:
            return False
        if len(suspicion.accusers) > self._settings.confirmations(suspicion.members_count):
            return False
        suspicion.accusers[accuser] = None
        self._shorten(name, suspicion, len(suspicion.accusers) - 1, now)
        return True

    def expire_soon(self, name: str, now: float) -> None:
        """Shorten a suspicion to the least time, as if enough members had confirmed it."""
        suspicion = self._running.get(name)
        if suspicion is not None:
            self._shorten(name, suspicion, self._settings.confirmations(suspicion.members_count), now)

    def end(self, name: str) -> None:
        """Drop a suspicion, if there is one."""
        self._running.pop(name, None)

    def due(self, now: float, *, ill: bool) -> list[str]:
        """
        Remove and return the suspects whose time is over, in the order of their deadlines.

        Args:
            now: Seconds on the monotonic clock.
            ill: Whether this daemon may have missed refutations. Suspects then have the longest time-out, and
                are checked again after a round.
        """
        names = []
        while self.wake_at <= now:
            _, name = heappop(self._deadlines)
            suspicion = self._running[name]
            most_s = self._settings.suspicion_s(suspicion.members_count, 0)
            if ill and now < suspicion.since + most_s:
                suspicion.deadline = now + self._settings.probe_interval_s
                self._enter(name, suspicion.deadline)
                continue
            del self._running[name]
            names.append(name)
        return names

    def postpone(self, seconds: float, now: float) -> None:
        """Extend all time-outs by a stall of this daemon, or by the part of it that a suspicion existed."""
        for suspicion in self._running.values():
            longer_s = min(seconds, now - suspicion.since)
            suspicion.since += longer_s
            suspicion.deadline += longer_s
        self._sweep()

    def _shorten(self, name: str, suspicion: _Suspicion, confirmations: int, now: float) -> None:
        time_out_s = self._settings.suspicion_s(suspicion.members_count, confirmations)
        deadline = max(now, suspicion.since + time_out_s)
        if deadline < suspicion.deadline:
            suspicion.deadline = deadline
            self._enter(name, deadline)

    def _enter(self, name: str, deadline: float) -> None:
        heappush(self._deadlines, (deadline, name))
        if len(self._deadlines) > 2 * len(self._running) + _STALE_MAX:
            self._sweep()

    def _sweep(self) -> None:
        self._deadlines = [(suspicion.deadline, name) for name, suspicion in self._running.items()]
        heapify(self._deadlines)

    def _drop_outdated(self) -> None:
        while self._deadlines:
            deadline, name = self._deadlines[0]
            suspicion = self._running.get(name)
            if suspicion is not None and suspicion.deadline == deadline:
                return
            heappop(self._deadlines)
