"""
Checks that a running daemon responds to every request in time.

Once the cluster has settled, a daemon may also reject a request only for a legitimate reason, such as a full
pool.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from simulations.checkers.base import CLIENT_ERRORS, PendingRequests
from simulations.simulator.facts import Fact, Observed, RecordsLost, Refused

RESPONSE_S = 30.0
"""
Seconds within which a daemon that runs without interruption must respond to a request.

This covers the timeout that clients set on their requests, and at least as much again for slow disks and slow
machines.
"""
VALID_REFUSALS = CLIENT_ERRORS | {"exhausted"}
"""The reasons for which a request may still be rejected after the cluster has settled."""


class Liveness:
    """Checks for overdue responses, and for unjustified refusals in a settled cluster."""

    name = "liveness"

    def __init__(self) -> None:
        self._pending = PendingRequests()
        self._settled_at = math.inf
        self._overdue: set[int] = set()
        """The numbers of the requests that have already been reported as overdue."""
        self._paused_at: dict[str, float] = {}
        """For each machine, when its daemon was last seen paused."""
        self._has_absent_owners = False
        """Whether a daemon or its disk was lost. Requests for its sticky names fail until it is removed."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        request = self._pending.on_fact(fact)
        match fact:
            case Observed():
                yield from self._check_overdue(fact)
                self._has_absent_owners |= bool(fact.gone)
                if fact.settled:
                    self._settled_at = min(self._settled_at, fact.when)
            case RecordsLost():
                self._has_absent_owners = True
            case Refused() if request is not None and request.when >= self._settled_at:
                is_named = request.body is not None and request.body.sticky
                owner_may_be_down = self._has_absent_owners and is_named and fact.reason == "not-ready"
                if fact.reason not in VALID_REFUSALS and not owner_may_be_down:
                    yield (
                        f"the cluster has converged, but {request.machine} rejected {request.key}: "
                        f"{fact.detail}"
                    )
            case _:
                pass

    def _check_overdue(self, observed: Observed) -> Iterator[str]:
        self._paused_at.update(dict.fromkeys(observed.paused, observed.when))
        for request in self._pending:
            if request.when + RESPONSE_S >= observed.when:
                break  # all later requests are in time as well
            if self._paused_at.get(request.machine, -math.inf) + RESPONSE_S >= observed.when:
                continue
            view = observed.views.get(request.machine)
            if (
                request.request_id not in self._overdue
                and view is not None
                and view.identity == request.identity
            ):
                self._overdue.add(request.request_id)
                waited_s = observed.when - request.when
                yield f"{request.machine} has not responded to {request.key} for {waited_s:.1f} s"
