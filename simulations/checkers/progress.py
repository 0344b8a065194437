"""
Checks that a connected quorum keeps making decisions, despite competing proposers and high latency.

Pool changes are decided with Paxos, in which proposers can interrupt each other indefinitely. While changes
are pending, one of them must therefore complete within a fixed number of round trips, which is higher in runs
with tiny pages of name records. Once the creation of a pool has been confirmed, no daemon may reject a
request on the grounds that the pool does not exist.

Both checks apply only during the periods that the simulator announces with a `QuorumReachable` fact.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.checkers.base import PendingRequests
from simulations.simulator.facts import (
    Abandoned,
    Fact,
    KeyRequested,
    Observed,
    PoolChangeConfirmed,
    PoolChangeRequested,
    QuorumReachable,
    Refused,
)

DECISION_S = 5.0
"""The fixed part of the time that a decision may take, in seconds."""
DECISION_TRIPS = 15
"""The number of round trips that a decision may take in addition."""


def decision_s(round_trip_s: float, page_trips: int = 0) -> float:
    """Returns the seconds within which a connected quorum must make its next decision."""
    return DECISION_S + (DECISION_TRIPS + page_trips) * round_trip_s


class Progress:
    """Checks that pool changes complete in time, and that new pools are immediately usable everywhere."""

    name = "progress"

    def __init__(self) -> None:
        self._pending = PendingRequests()
        self._reachable: QuorumReachable | None = None
        """The fact that started the current period with a connected quorum, or None outside such a period."""
        self._changes: dict[int, PoolChangeRequested] = {}
        """The pending pool changes that must succeed, by request number."""
        self._last_progress_at = 0.0
        """When the last change completed, or when the first of the pending changes was requested."""
        self._created: dict[str, float] = {}
        """When the operator received the confirmation for each pool, by pool name."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        request = self._pending.on_fact(fact)
        if self._reachable is not None:
            bound_s = decision_s(self._reachable.round_trip_s, self._reachable.page_trips)
            yield from self._check(fact, request, bound_s)
        if isinstance(fact, QuorumReachable):
            self._reachable = fact if fact.begins else None
            self._changes.clear()
            self._created.clear()

    def _check(self, fact: Fact, request: KeyRequested | None, bound_s: float) -> Iterator[str]:
        if (
            self._changes
            and isinstance(fact, Observed | PoolChangeConfirmed | QuorumReachable)
            and self._last_progress_at + bound_s < fact.when
        ):
            yield (
                f"a quorum is connected, but none of {len(self._changes)} pending changes completed in "
                f"{bound_s:g} s"
            )
            self._changes.clear()
        match fact:
            case PoolChangeRequested(only_adds=True):
                self._last_progress_at = self._last_progress_at if self._changes else fact.when
                self._changes[fact.request_id] = fact
            case PoolChangeConfirmed() if fact.request_id in self._changes:
                self._last_progress_at = self._created[self._changes.pop(fact.request_id).name] = fact.when
            case Refused() if fact.request_id in self._changes:
                name = self._changes.pop(fact.request_id).name
                yield f"a quorum is connected, but the change of pool {name} was rejected: {fact.detail}"
            case Abandoned():
                self._changes.pop(fact.request_id, None)
            case Refused(reason="no-such-pool") if request is not None and request.body is not None:
                for name in (name for want in request.body.wants for name in want.pools):
                    if name in self._created and self._created[name] <= request.when:
                        yield f"pool {name} was created, but {request.machine} then responded: {fact.detail}"
            case _:
                pass
