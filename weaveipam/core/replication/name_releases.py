"""
Delays the response to the release of a sticky name until a quorum has stored the name's tombstone.

The electors store a record of each sticky name. If this daemon were lost before they had
learned of the release, they would restore the name with its old addresses.

A sticky name that no container uses is *idle*, and its addresses are allocated to an internal key that
consists of the prefix `IDLE_NAME_PREFIX` and the name. A client releases the name by releasing that key or
its address.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

from weaveipam.core.protocol.effects import Reply, Step
from weaveipam.core.protocol.keys import IDLE_NAME_PREFIX
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Release, Released
from weaveipam.core.replication.name_claims import NameClaims
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.sticky_names import released_name, released_name_place

TIMEOUT_FACTOR = 8
"""How long a response waits for the electors, in multiples of `donor_timeout_s`."""


class _Delayed(NamedTuple):
    """The response to a release, which is waiting for the electors."""

    name: str
    place: Place
    """The hidden address that represents the name, with its ring."""
    response: Step
    refuse: Callable[[Refusal], Step]
    deadline: float


class NameReleases:
    """The queue of release responses that are waiting for the electors."""

    def __init__(self, local: LocalState, claims: NameClaims) -> None:
        self._local = local
        self._claims = claims
        self._delayed: list[_Delayed] = []

    def respond(
        self,
        request: Release,
        released: Released,
        response: Step,
        refuse: Callable[[Refusal], Step],
        now: float,
    ) -> list[Step]:
        """
        Returns the response to a release, or queues it and returns nothing if it must wait for the electors.

        Args:
            request: The release request.
            released: The result of the release at this daemon.
            response: The step that reports this result.
            refuse: Builds the step to use instead if the electors do not reply in time.
            now: The current time, in seconds on the monotonic clock.
        """
        place = released_name_place(request, released.allocations)
        if place is None or not self._claims.is_ending(place):
            return [response]
        name = released_name(request, released.allocations)
        deadline = now + TIMEOUT_FACTOR * self._local.settings.donor_timeout_s
        self._delayed.append(_Delayed(name, place, response, refuse, deadline))
        return []

    def cancel(self, request_id: int) -> None:
        """Drops the queued response for a client that has disconnected."""
        self._delayed = [
            delayed
            for delayed in self._delayed
            if not (isinstance(delayed.response, Reply) and delayed.response.request_id == request_id)
        ]

    @property
    def wake_at(self) -> float:
        """The earliest deadline of a queued response, in seconds on the monotonic clock."""
        return self._delayed[0].deadline if self._delayed else math.inf

    def wake(self, now: float) -> list[Step]:
        """Returns the responses that are ready, and rejections for those that have passed their deadline."""
        steps = self.take_ready_responses()
        while self._delayed and self._delayed[0].deadline <= now:
            delayed = self._delayed.pop(0)
            steps.append(delayed.refuse(self._why_late(delayed)))
        return steps

    def take_ready_responses(self) -> list[Step]:
        """Removes and returns the responses for the names whose tombstone a quorum has stored."""
        if not self._delayed:
            return []
        steps = [delayed.response for delayed in self._delayed if not self._claims.is_ending(delayed.place)]
        self._delayed = [delayed for delayed in self._delayed if self._claims.is_ending(delayed.place)]
        return steps

    def _why_late(self, delayed: _Delayed) -> Refusal:
        why = self._claims.why_waiting(delayed.place) or "needs a majority of the electors. Wait a moment"
        detail = (
            f"the release of name {delayed.name} {why}. Then release key {IDLE_NAME_PREFIX}{delayed.name} "
            f"again. Until then, the name can get its addresses back if {self._local.me.name} is removed."
        )
        return Refusal(Reason.NOT_READY, detail)
