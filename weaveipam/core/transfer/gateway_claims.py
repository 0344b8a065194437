"""
Obtains the gateway addresses of local clients' networks from their owners, and reserves them.

If another daemon owns such a gateway, it may have no client in that network, and so would allocate the
gateway like any other address. `state/gateways.py` therefore records a *claim*, a note that this daemon wants
the address. This module sends the owner an ordinary request for that single address, which daemons of every
version understand.
"""

from __future__ import annotations

import math

from ring.address import Range
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.messages.transfer import Need, RefusalReason, SpaceRefusal, SpaceRequest
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.gateways import GatewayClaim, GatewayReservations
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.transfer.peer_requests import PeerRequest, PeerRequests, PeerResponse
from weaveipam.core.transfer.space_query import SpaceQuery


class GatewayClaims:
    """Repeats the request for each claimed gateway until it is reserved here, or is in use at its owner."""

    def __init__(self, local: LocalState, requests: PeerRequests, reservations: GatewayReservations) -> None:
        self._local = local
        self._requests = requests
        self._reservations = reservations
        self._claims = reservations.claims

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        if not self._claims or not self._local.readiness.admitted:
            return math.inf
        return min([claim.retry.at for claim in self._claims.values() if claim.is_due], default=math.inf)

    def wake(self, now: float) -> list[Step]:
        """Sends the requests that are due."""
        if self.wake_at > now:
            return []
        due = [(at, claim) for at, claim in self._claims.items() if claim.is_due and claim.retry.at <= now]
        return [step for (ring, address), claim in due for step in self._advance(ring, address, claim, now)]

    def handle_response(self, request: PeerRequest, response: PeerResponse | None, now: float) -> list[Step]:
        """Handles an owner's response; see `Requester`."""
        ring, (addresses,) = request.query.pool_slice.ring, request.query.within
        claim = self._claims.get((ring, addresses.start))
        if claim is None:
            return []
        if self._local.rings.owns(ring, addresses):
            return self._advance(ring, addresses.start, claim, now)
        if isinstance(response, SpaceRefusal) and response.reason is RefusalReason.TAKEN:
            claim.is_due = False
            claim.retry.late(now)
        else:
            claim.retry.again(now)
        return []

    def _advance(self, ring: RingId, address: int, claim: GatewayClaim, now: float) -> list[Step]:
        """Reserves a gateway if this daemon now owns it, and otherwise requests it from its owner."""
        pool_slice = self._reservations.slice_of(ring, address)
        run = None if pool_slice is None else self._local.rings[ring].at(address)
        if pool_slice is None or (run is not None and run.owner == self._local.me):
            del self._claims[ring, address]
            reserved = pool_slice and self._reservations.reserve(claim.network, pool_slice, address)
            return [reserved] if reserved else []
        query = SpaceQuery(pool_slice, (Range(address, address + 1),), 1)
        message = SpaceRequest(0, pool_slice.pool, ring, query.within, 1, Need.COOLING)
        steps = [] if run is None else self._requests.ask(self, query, run.owner, message, now)
        if steps:
            claim.retry.stop()  # `handle_response` restarts the timer
        else:
            claim.retry.again(now)
        return steps
