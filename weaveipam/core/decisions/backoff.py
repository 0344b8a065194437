"""
Randomized backoff for a Paxos proposer whose ballot was preempted by a higher one.

If two proposers retried immediately, they could keep preempting each other. A random delay lets one of them
finish.
"""

from __future__ import annotations

from random import Random

from weaveipam.core.retry import Retry
from weaveipam.core.state.settings import AllocationSettings

ROUND_TRIPS = 3
"""The number of round trips that the winning proposer needs to finish its ballot."""
SPREAD = 8
"""
The ratio between the longest and the shortest random delay, so that the losers do not all retry together.
"""


class Backoff:
    """
    Chooses the delay before the next ballot. It grows with the round-trip time, and with each lost ballot.

    The proposer stops waiting as soon as it learns of a decision. A long delay therefore affects a request
    only if the competing proposer fails to finish.
    """

    def __init__(self, settings: AllocationSettings, rng: Random) -> None:
        self._settings = settings
        self._rng = rng
        self._started_at: float | None = None
        """When the last ballot started; None once a member has responded."""
        self._min_delay = Retry(settings.repeat_s, settings.member_check_s)

    def note_start(self, now: float) -> None:
        """Records the start of a ballot."""
        self._started_at = now

    def note_response(self, now: float) -> None:
        """
        Records a response to the ballot, and measures the round-trip time if it is the first response.

        A very late response is not measured, because it indicates a network partition rather than latency.
        """
        if self._started_at is not None and now < self._started_at + self._settings.recently_heard_s / 2:
            self._min_delay.first_s = self._settings.repeat_s + ROUND_TRIPS * (now - self._started_at)
        self._started_at = None

    def next_pause_s(self) -> float:
        """Returns the seconds to wait after a lost ballot, which are at most `2 * member_check_s`."""
        min_s = self._min_delay.pause_s
        self._min_delay.slow_down()
        return self._rng.uniform(min_s, min(SPREAD * min_s, 2 * self._min_delay.longest_s))

    def reset(self) -> None:
        """Returns to the shortest delay. Call it after each decision."""
        self._min_delay.doublings = 0
