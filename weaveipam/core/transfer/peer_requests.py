"""
Requests to the owners of addresses, each repeated until it is answered or given up.

Searches, block assembly and node block claims all send their requests here. `Requester.answered` then gets
the answer, or None if there is none.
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
    Need,
    PieceFindings,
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
PeerResponse: TypeAlias = Grant | PieceFindings | SpaceRefusal

REFILL_PATIENCE = 8
"""
A refill waits this many times as long for an answer, as no client waits for it.

A donor that is late still grants. If others were asked meanwhile, all of them would.
"""


class Requester(Protocol):
    """A part of this package that sends requests to owners."""

    def answered(self, request: PeerRequest, response: PeerResponse | None, now: float) -> list[Step]:
        """Handle an answer; None if the owner gave none. A grant is on disk and in the ring already."""


@dataclass(slots=True)
class PeerRequest:
    """A request without an answer yet."""

    requester: Requester
    query: SpaceQuery
    """The query that the request serves."""
    peer: Peer
    message: PeerMessage
    repeats_left: int
    wake_at: float
    """Seconds on the monotonic clock: when to repeat the request, or to give up."""


class PeerRequests:
    """The unanswered requests of this daemon."""

    def __init__(self, membership: MembershipView, rng: Random, local: LocalState) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self._open: dict[int, PeerRequest] = {}
        self.round_trip_s = 0.0
        """Further seconds to wait for each answer, because this daemon is late."""
        self.last_number = 0
        """The number of the request that `ask` has sent last."""

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when `wake` has something to do."""
        return min([request.wake_at for request in self._open.values()]) if self._open else math.inf

    def awaits(self, requester: Requester, query: SpaceQuery) -> bool:
        """Whether a requester still waits for an answer for a query."""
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
        Send a request to an owner. Returns nothing if the owner cannot be reached.

        Args:
            requester: Gets the answer.
            query: The query that the request serves.
            owner: The member to ask.
            message: The request. This method sets its number.
            now: Seconds on the monotonic clock.
            tries: How often to send it at most. None: `donor_tries` of the settings.
        """
        member = as_identity(owner, self._membership)
        if member is None or not member.present:
            return []
        number = self.last_number = self._rng.getrandbits(63)
        message = replace(message, request=number)
        left = (self._local.settings.donor_tries if tries is None else tries) - 1
        late_at = now + self._timeout_s(message)
        self._open[number] = PeerRequest(requester, query, owner, message, left, late_at)
        return [SendMessage(member.endpoint, message)]

    def collect(self, requester: Requester, query: SpaceQuery, block: Range, now: float) -> list[Step] | None:
        """
        Ask for the next piece of a block that this daemon does not own yet, the lowest first.

        Returns:
            The request, nothing if the owner cannot be reached, or None if this daemon owns the whole block.
        """
        pool_slice, me = query.pool_slice, self._local.me
        pieces = pieces_of(self._local.rings[pool_slice.ring], block)
        piece = next((piece for piece in pieces if piece.owner != me), None)
        if piece is None:
            return None
        request = PieceRequest(0, pool_slice.pool, pool_slice.ring, piece.addresses)
        return self.ask(requester, query, piece.owner, request, now)

    def receive(self, sender: Peer, response: PeerResponse, now: float) -> list[Step]:
        """Handle an answer. Late and repeated answers, and those of other members, are ignored."""
        request = self._open.get(response.request)
        if request is None or request.peer != sender:
            return []
        del self._open[response.request]
        return request.requester.answered(request, response, now)

    def wake(self, now: float) -> list[Step]:
        """Repeat the requests that are due. Give up those without repeats left, or whose owner is gone."""
        steps: list[Step] = []
        for number, request in list(self._open.items()):
            if request.wake_at > now or number not in self._open:
                continue
            member = as_identity(request.peer, self._membership)
            if member is None or request.repeats_left <= 0:
                del self._open[number]
                steps += request.requester.answered(request, None, now)
                continue
            request.repeats_left -= 1
            request.wake_at = now + self._timeout_s(request.message)
            steps.append(SendMessage(member.endpoint, request.message))
        return steps

    def _timeout_s(self, message: PeerMessage) -> float:
        """Seconds to wait for an answer."""
        is_refill = isinstance(message, SpaceRequest) and message.need is Need.REFILL
        times = REFILL_PATIENCE if is_refill else 1
        return times * self._local.settings.donor_timeout_s + self.round_trip_s

    def cancel(self, requester: Requester, query: SpaceQuery) -> None:
        """Drop the requests of a requester for a query. Their answers will be ignored."""
        self._open = {
            number: request
            for number, request in self._open.items()
            if request.query != query or request.requester is not requester
        }
