"""
Sends requests to the owners of addresses, and retransmits each until it gets a response or times out.

Searches, block assembly, node block claims and gateway claims all send their requests through `PeerRequests`.
The outcome is passed to `Requester.handle_response`: the response, or None after a timeout.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from random import Random
from typing import Protocol, TypeAlias

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.effects import SendMessage, Step
from weaveipam.core.protocol.messages.transfer import (
    Grant,
    PieceAvailability,
    PieceRequest,
    PieceSurvey,
    SpaceRefusal,
    SpaceRequest,
)
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, as_identity
from weaveipam.core.transfer.block_candidates import pieces_of
from weaveipam.core.transfer.space_query import SpaceQuery

PeerMessage: TypeAlias = PieceSurvey | PieceRequest | SpaceRequest
PeerResponse: TypeAlias = Grant | PieceAvailability | SpaceRefusal

REFILL_TIMEOUT_FACTOR = 8
"""
The factor by which the timeout is longer for a refill, which only prefetches addresses.

No client is waiting for a refill, and giving up early is wasteful. A slow donor still sends its grant, so
this daemon would get addresses from every donor that it had asked in the meantime.
"""


class Requester(Protocol):
    """A component that sends requests to owners through `PeerRequests`."""

    def handle_response(self, request: PeerRequest, response: PeerResponse | None, now: float) -> list[Step]:
        """
        Handles an owner's response, or a timeout if `response` is None.

        If the response is a grant, it has already been stored and merged into the ring.
        """


@dataclass(slots=True)
class PeerRequest:
    """A request that has no response yet."""

    requester: Requester
    query: SpaceQuery
    """The query that the request serves."""
    peer: Peer
    message: PeerMessage
    repeats_left: int
    wake_at: float
    """When to retransmit the request or give up, in seconds on the monotonic clock."""


class PeerRequests:
    """This daemon's outstanding requests to owners."""

    def __init__(self, membership: MembershipView, rng: Random, local: LocalState) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self._open: dict[int, PeerRequest] = {}
        """The outstanding requests by request number."""
        self.round_trip_s = 0.0
        """
        Extra seconds to wait for each response, while this daemon is overloaded and handles packets late.
        """
        self.last_number = 0
        """The number of the request that `ask` sent most recently."""

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        return min([request.wake_at for request in self._open.values()]) if self._open else math.inf

    def awaits(self, requester: Requester, query: SpaceQuery) -> bool:
        """Returns whether a requester has an outstanding request for a query."""
        return any(
            request.query == query and request.requester is requester for request in self._open.values()
        )

    def ask(
        self,
        requester: Requester,
        query: SpaceQuery,
        owner: Peer,
        message: PeerMessage,
        now: float,
        tries: int | None = None,
    ) -> list[Step]:
        """
        Sends a request to an owner. Returns no steps if the owner is unreachable.

        Args:
            requester: Receives the response.
            query: The query that the request serves.
            owner: The member to ask.
            message: The request. This method replaces its request number with a random one.
            now: Seconds on the monotonic clock.
            tries: How many times to send the request at most. Defaults to the `donor_tries` setting.
        """
        member = as_identity(owner, self._membership)
        if member is None or not member.present:
            return []
        number = self.last_number = self._rng.getrandbits(63)
        message = replace(message, request=number)
        repeats = (self._local.settings.donor_tries if tries is None else tries) - 1
        timeout_at = now + self._timeout_s(message)
        self._open[number] = PeerRequest(requester, query, owner, message, repeats, timeout_at)
        return [SendMessage(member.endpoint, message)]

    def collect(self, requester: Requester, query: SpaceQuery, block: Range, now: float) -> list[Step] | None:
        """
        Requests the lowest piece of a block that this daemon does not own yet.

        Returns:
            The step that sends the request, an empty list if the piece's owner is unreachable, or None if
            this daemon owns the whole block.
        """
        pool_slice, me = query.pool_slice, self._local.me
        pieces = pieces_of(self._local.rings[pool_slice.ring], block)
        piece = next((piece for piece in pieces if piece.owner != me), None)
        if piece is None:
            return None
        request = PieceRequest(0, pool_slice.pool, pool_slice.ring, piece.addresses)
        return self.ask(requester, query, piece.owner, request, now)

    def receive(self, sender: Peer, response: PeerResponse, now: float) -> list[Step]:
        """Passes a response to its requester, unless it is late, a duplicate, or from the wrong member."""
        request = self._open.get(response.request)
        if request is None or request.peer != sender:
            return []
        del self._open[response.request]
        return request.requester.handle_response(request, response, now)

    def wake(self, now: float) -> list[Step]:
        """Retransmits the requests that are due, or gives up if no tries are left or the owner is gone."""
        steps: list[Step] = []
        for number, request in list(self._open.items()):
            if request.wake_at > now or number not in self._open:
                continue
            member = as_identity(request.peer, self._membership)
            if member is None or request.repeats_left <= 0:
                del self._open[number]
                steps += request.requester.handle_response(request, None, now)
                continue
            request.repeats_left -= 1
            request.wake_at = now + self._timeout_s(request.message)
            steps.append(SendMessage(member.endpoint, request.message))
        return steps

    def _timeout_s(self, message: PeerMessage) -> float:
        """Returns the seconds to wait for a response."""
        is_refill = isinstance(message, SpaceRequest) and message.need.is_prefetch
        factor = REFILL_TIMEOUT_FACTOR if is_refill else 1
        return factor * self._local.settings.donor_timeout_s + self.round_trip_s

    def cancel(self, requester: Requester, query: SpaceQuery) -> None:
        """Cancels a requester's requests for a query. Any responses to them will be ignored."""
        self._open = {
            number: request
            for number, request in self._open.items()
            if request.query != query or request.requester is not requester
        }
