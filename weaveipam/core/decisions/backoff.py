"""How long a proposer pauses after another one has overtaken its ballot, so that one of them wins."""

from __future__ import annotations

from random import Random

from weaveipam.core.retry import Retry
from weaveipam.core.state.settings import AllocationSettings

ROUND_TRIPS = 3
"""The round trips that the winner needs to finish its ballot."""
SPREAD = 8
"""A pause is up to this many times the shortest one. So the losers do not all begin again at once."""


class Backoff:
    """
    The pause grows with the round trip, and with each lost ballot.

    A decision ends the pause. So a long one delays a request only if the winner does not finish.
    """

    def __init__(self, settings: AllocationSettings, rng: Random) -> None:
        self._settings = settings
        self._rng = rng
        self._asked_at: float | None = None
        """When the last ballot began; None once a member has answered."""
        self._shortest = Retry(settings.repeat_s, settings.member_check_s)

    def ask(self, now: float) -> None:
        """Note the beginning of a ballot."""
        self._asked_at = now

    def hear(self, now: float) -> None:
        """Note an answer to that ballot. A very late one tells of a partition, and not of the round trip."""
        if self._asked_at is not None and now < self._asked_at + self._settings.recently_heard_s / 2:
            self._shortest.first_s = self._settings.repeat_s + ROUND_TRIPS * (now - self._asked_at)
        self._asked_at = None

    def next_pause_s(self) -> float:
        """Seconds until the next ballot, after a lost one. The longest is `2 * member_check_s`."""
        least_s = self._shortest.pause_s
        self._shortest.slow_down()
        return self._rng.uniform(least_s, min(SPREAD * least_s, 2 * self._shortest.longest_s))

    def reset(self) -> None:
        """Begin with short pauses again. Call it after each decision."""
        self._shortest.doublings = 0
