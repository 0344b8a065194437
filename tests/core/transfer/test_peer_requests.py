"""Requests to owners are repeated until they get a reply, are cancelled or are given up."""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from support.members import Member, Members
from weaveipam.core.protocol.effects import SendMessage, Step
from weaveipam.core.protocol.messages.transfer import (
    Need,
    PieceRequest,
    RefusalReason,
    SpaceRefusal,
    SpaceRequest,
)
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.peer_requests import (
    REFILL_TIMEOUT_FACTOR,
    PeerRequest,
    PeerRequests,
    PeerResponse,
)
from weaveipam.core.transfer.space_query import SpaceQuery

ME, YOU, THEY = Peer("me", 1), Peer("you", 1), Peer("they", 1)
V4 = RingId("default", Family.V4)
QUERY, OTHER = SpaceQuery(PoolSlice("blue", V4), (), 32), SpaceQuery(PoolSlice("red", V4), (), 32)
SETTINGS = AllocationSettings()
REQUEST = PieceRequest(0, "blue", V4, Range(0, 4))
BIRTH = ClusterGenesis(
    bytes(16), (ME, YOU), (Pool("blue", "default", (PoolRange(Family.V4, Range(0, 64), 26),)),)
)
"""The other member owns the second half."""


@dataclass
class Feature:
    """A requester, and the replies that it got."""

    told: list[tuple[SpaceQuery, PeerResponse | None]] = field(default_factory=list)

    def handle_response(self, request: PeerRequest, answer: PeerResponse | None, _now: float) -> list[Step]:
        """Implements `Requester.handle_response`."""
        self.told.append((request.query, answer))
        return []


@pytest.fixture
def members() -> Members:
    """One other member is reachable."""
    return Members(YOU)


@pytest.fixture
def requests(members: Members) -> PeerRequests:
    """No owner was asked yet."""
    local = LocalState(ME, SETTINGS)
    local.join_cluster(BIRTH)
    return PeerRequests(members, Random(1), local)


def number_of(steps: list[Step]) -> int:
    """The number of a request."""
    (told,) = steps
    assert isinstance(told, SendMessage)
    assert isinstance(told.message, PieceRequest)
    return told.message.request


def test_an_answer_ends_a_request(requests: PeerRequests) -> None:
    """The requester gets a reply once, and only from the owner that was asked."""
    feature, other = Feature(), Feature()
    number = number_of(requests.ask(feature, QUERY, YOU, REQUEST, 1.0))
    assert requests.awaits(feature, QUERY)
    assert not requests.awaits(feature, OTHER)
    assert not requests.awaits(other, QUERY)
    answer = SpaceRefusal(number, RefusalReason.TAKEN)
    for sender, refusal in (
        (THEY, answer),
        (YOU, replace(answer, request=number + 1)),
        (YOU, answer),
        (YOU, answer),
    ):
        requests.receive(sender, refusal, 1.1)

    assert feature.told == [(QUERY, answer)]
    assert not requests.awaits(feature, QUERY)
    assert math.inf == requests.wake_at


def test_unreachable_owners_are_not_asked(requests: PeerRequests, members: Members) -> None:
    """Unreachable owners, unknown owners and earlier identities are not asked."""
    members.present["they"] = Member(THEY, present=False)
    feature = Feature()
    for peer in (Peer("nobody", 1), THEY, Peer("you", 2)):
        assert requests.ask(feature, QUERY, peer, REQUEST, 1.0) == []
    assert not requests.awaits(feature, QUERY)


def test_a_request_is_repeated_and_then_given_up(requests: PeerRequests) -> None:
    """A request is repeated unchanged and then given up, after which a reply is ignored."""
    feature = Feature()
    first = requests.ask(feature, QUERY, YOU, REQUEST, 1.0)
    for _ in range(SETTINGS.donor_tries - 1):
        assert requests.wake(requests.wake_at) == first
    assert not feature.told
    assert requests.wake(requests.wake_at) == []

    assert feature.told == [(QUERY, None)]
    assert requests.receive(YOU, SpaceRefusal(number_of(first), RefusalReason.TAKEN), 9.0) == []
    assert len(feature.told) == 1


def test_a_request_to_an_owner_that_is_gone_ends_at_once(requests: PeerRequests, members: Members) -> None:
    """A request to an owner that has become unreachable ends immediately, and is not repeated."""
    feature = Feature()
    requests.ask(feature, QUERY, YOU, REQUEST, 1.0)
    members.present.clear()

    assert requests.wake(requests.wake_at) == []
    assert feature.told == [(QUERY, None)]


def test_answers_to_cancelled_requests_are_ignored(requests: PeerRequests) -> None:
    """Cancelling ends only the requests of one requester for one query."""
    feature = Feature()
    number = number_of(requests.ask(feature, QUERY, YOU, REQUEST, 1.0))
    requests.ask(feature, OTHER, YOU, REQUEST, 1.0)
    requests.cancel(feature, QUERY)
    requests.receive(YOU, SpaceRefusal(number, RefusalReason.TAKEN), 1.1)

    assert feature.told == []
    assert not requests.awaits(feature, QUERY)
    assert requests.awaits(feature, OTHER)


def test_a_block_is_collected_piece_by_piece(requests: PeerRequests) -> None:
    """A block is collected piece by piece, and only the pieces of other owners are requested."""
    (told,) = requests.collect(Feature(), QUERY, Range(16, 48), 1.0) or []
    assert isinstance(told, SendMessage)
    assert isinstance(told.message, PieceRequest)
    assert told.message.piece == Range(32, 48)
    assert requests.collect(Feature(), QUERY, Range(0, 32), 1.0) is None


@pytest.mark.parametrize(("need", "times"), [(Need.FREE, 1), (Need.REFILL, REFILL_TIMEOUT_FACTOR)])
def test_refills_and_late_daemons_wait_longer(requests: PeerRequests, need: Need, times: int) -> None:
    """Refills and late daemons wait longer before they ask the next donor, as a late donor still grants."""
    requests.round_trip_s = 2.0
    requests.ask(Feature(), QUERY, YOU, SpaceRequest(0, "blue", V4, (), 1, need), 1.0)

    assert requests.wake_at == 1.0 + times * SETTINGS.donor_timeout_s + 2.0
