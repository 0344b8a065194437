"""
Delays the answer to the release of a sticky name until a majority of the electors has stored its end.

Otherwise the name would have its addresses again if this daemon were lost and removed.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from ring.address import Family
from weaveipam.core.protocol.effects import Reply, Step
from weaveipam.core.protocol.keys import KEPT
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Release, Released
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.requests.name_claims import NameClaims
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.sticky_names import name_address

PATIENCE = 8
"""Times `donor_timeout_s`: how long an answer waits for the electors."""


class _Delayed(NamedTuple):
    name: str
    place: Place
    response: Step
    refuse: Callable[[Refusal], Step]
    deadline: float


class NameReleases:
    """The answers that wait for the electors."""

    def __init__(self, local: LocalState, claims: NameClaims) -> None:
        self._local = local
        self._claims = claims
        self._delayed: list[_Delayed] = []

    def answer(
        self,
        request: Release,
        released: Released,
        response: Step,
        refuse: Callable[[Refusal], Step],
        now: float,
    ) -> list[Step]:
        """
        The step that answers a release; nothing if it has to wait for the electors.

        Args:
            request: The release.
            released: Its result at this daemon.
            response: The step that reports this result.
            refuse: Makes the step that replaces it, if the electors do not answer in time.
            now: Seconds on the monotonic clock.
        """
        place = released_place(request, released.allocations)
        if place is None or not self._claims.is_ending(place):
            return [response]
        name = _released_name(request, released.allocations)
        deadline = now + PATIENCE * self._local.settings.donor_timeout_s
        self._delayed.append(_Delayed(name, place, response, refuse, deadline))
        return []

    def cancel(self, request_id: int) -> None:
        """Drop the answer to a client that has gone."""
        self._delayed = [
            delayed
            for delayed in self._delayed
            if not (isinstance(delayed.response, Reply) and delayed.response.request_id == request_id)
        ]

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: the first deadline."""
        return self._delayed[0].deadline if self._delayed else math.inf

    def wake(self, now: float) -> list[Step]:
        """The answers of `take_stored`, and refusals for the names whose time is over."""
        steps = self.take_stored()
        while self._delayed and self._delayed[0].deadline <= now:
            delayed = self._delayed.pop(0)
            steps.append(delayed.refuse(self._why_late(delayed)))
        return steps

    def take_stored(self) -> list[Step]:
        """The answers for the names whose end the electors have stored."""
        if not self._delayed:
            return []
        steps = [delayed.response for delayed in self._delayed if not self._claims.is_ending(delayed.place)]
        self._delayed = [delayed for delayed in self._delayed if self._claims.is_ending(delayed.place)]
        return steps

    def _why_late(self, delayed: _Delayed) -> Refusal:
        why = self._claims.why_waiting(delayed.place) or "needs a majority of the electors. Wait a moment"
        detail = (
            f"the release of name {delayed.name} {why}. Then release key {KEPT}{delayed.name} again. Until "
            f"then, the name can get its addresses back if {self._local.me.name} is removed."
        )
        return Refusal(Reason.NOT_READY, detail)


def released_place(request: Release, released: Sequence[Allocation]) -> Place | None:
    """The address of the sticky name that a release ends, also if it has found nothing; otherwise None."""
    name = _released_name(request, released)
    return (RingId(request.network, Family.V6), name_address(name)) if name else None


def _released_name(request: Release, released: Sequence[Allocation]) -> str:
    if released:
        return released[0].name if released[0].waits else ""
    return request.key.removeprefix(KEPT) if request.key and request.key.startswith(KEPT) else ""
