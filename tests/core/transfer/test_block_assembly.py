"""Which owners a block assembly asks, and how it ends."""

from __future__ import annotations

from random import Random

from ring.address import Family, Range
from ring.changes import grant
from ring.ring import EMPTY, Peer, Ring, Run, Token
from support.members import Members
from weaveipam.core.protocol.effects import SendMessage, Step
from weaveipam.core.protocol.messages.transfer import (
    Grant,
    Need,
    PieceAvailability,
    PieceRequest,
    PieceSurvey,
    RefusalReason,
    SpaceRefusal,
)
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.block_assembly import BATCH_PIECES, Assembly, AssemblyOutcome
from weaveipam.core.transfer.peer_requests import PeerRequest, PeerRequests, PeerResponse
from weaveipam.core.transfer.space_query import Search, SpaceQuery

ME, YOU, THEY = (Peer(name, 1) for name in ("me", "you", "they"))
V4 = RingId("default", Family.V4)
BLUE = PoolSlice("blue", V4)
BIRTH = ClusterGenesis(
    bytes(16), (ME, YOU, THEY), (Pool("blue", "default", (PoolRange(Family.V4, Range(0, 48), 26),)),)
)
QUERY = SpaceQuery(BLUE, (), 32)
"""A block of 32 addresses. Each daemon has 16 of them, so neither has the whole block."""
SETTINGS = AllocationSettings()


class World:
    """A daemon that assembles a block, and the messages that it has sent."""

    def __init__(
        self,
        query: SpaceQuery = QUERY,
        *,
        gone: frozenset[Peer] = frozenset(),
        genesis: ClusterGenesis = BIRTH,
        ring: Ring = EMPTY,
    ) -> None:
        self.local = LocalState(ME, SETTINGS)
        self.local.join_cluster(genesis)
        self.local.merge(V4, ring)
        self.search = Search(query, Need.COOLING, failed=True)
        self.requests = PeerRequests(Members(THEY, YOU), Random(1), self.local)
        there = frozenset({ME, YOU, THEY}) - gone
        self.assembly = Assembly(self, self.search, self.requests, self.local, there)
        self.sent: list[SendMessage] = []
        self.hear(self.assembly.advance(0.0))

    def handle_response(self, request: PeerRequest, answer: PeerResponse | None, now: float) -> list[Step]:
        """Implements `Requester.handle_response`."""
        return self.assembly.handle_response(request, answer, now)

    @property
    def collecting(self) -> Range | None:
        """The block that is being collected."""
        return self.local.pools.spaces[BLUE].collecting

    @property
    def last(self) -> SendMessage:
        """The last message."""
        return self.sent[-1]

    def hear(self, steps: list[Step]) -> None:
        """Store the messages among some steps."""
        self.sent += [step for step in steps if isinstance(step, SendMessage)]

    def find(self) -> None:
        """Lets the owner reply that all its pieces are free."""
        survey = self.last.message
        assert isinstance(survey, PieceSurvey)
        self.hear(self.requests.receive(YOU, PieceAvailability(survey.request, survey.pieces), 0.0))

    def refuse(self) -> None:
        """The owner refuses the last request."""
        request = self.last.message
        assert isinstance(request, PieceRequest | PieceSurvey)
        self.hear(self.requests.receive(YOU, SpaceRefusal(request.request, RefusalReason.NONE_FREE), 0.0))

    def give(self) -> None:
        """The owner grants the piece, and the grant is merged."""
        request = self.last.message
        assert isinstance(request, PieceRequest)
        delta = grant(self.local.rings[V4], request.piece, YOU, ME)
        self.local.merge(V4, delta)
        self.hear(self.requests.receive(YOU, Grant(7, request.request, V4, tuple(delta)), 0.0))


def test_free_pieces_are_found_and_then_requested() -> None:
    """Only owners of pieces are asked. The block is marked until the assembly ends."""
    world = World()
    assert [message.target.host for message in world.sent] == ["you"]
    assert world.collecting is None
    world.find()

    request = world.last.message
    assert isinstance(request, PieceRequest)
    assert request.piece == Range(16, 32)
    assert world.collecting == Range(0, 32)
    world.give()
    assert world.assembly.outcome is AssemblyOutcome.FOUND
    assert world.assembly.is_whole
    world.assembly.end()
    assert world.collecting is None
    taken = world.local.pools.take(BLUE, 32, (), cooling=False)
    assert taken is not None
    assert taken.range == Range(0, 32)


def test_a_refused_piece_allows_another_attempt() -> None:
    """A refused piece allows another attempt, as the owner may have used it since reporting it as free."""
    world = World()
    world.find()
    world.refuse()

    assert world.assembly.outcome is AssemblyOutcome.RETRY
    assert world.search.best_candidate == (Range(0, 32), 32)


def test_fails_if_no_candidate_is_free() -> None:
    """If no owner has free pieces and the ring has not changed, there is no such block."""
    world = World()
    world.refuse()

    assert world.assembly.outcome is AssemblyOutcome.NONE_FREE
    assert world.search.best_candidate == (Range(0, 32), 16)


def test_a_silent_owner_is_asked_again_and_reported() -> None:
    """An unresponsive owner is asked again, and the search records that it did not reply."""
    world = World()
    for _ in range(SETTINGS.donor_tries):
        assert world.assembly.outcome is None
        world.hear(world.requests.wake(world.requests.wake_at))

    assert len(world.sent) == SETTINGS.donor_tries
    assert world.search.unresponsive == [YOU]
    assert world.assembly.outcome is AssemblyOutcome.NONE_FREE


def test_removed_owners_are_not_asked() -> None:
    """Blocks with pieces of unreachable owners are no candidates."""
    world = World(gone=frozenset([YOU]))

    assert world.sent == []
    assert world.assembly.outcome is AssemblyOutcome.NONE_FREE


def test_pieces_are_asked_about_in_waves() -> None:
    """The owners are asked about some candidates at a time, and about each one once."""
    owners = (ME, YOU) * (BATCH_PIECES + 2)
    runs = [Run(at, at + 1, Token(9, 9), owner, owner) for at, owner in enumerate(owners)]
    wide = Pool("blue", "default", (PoolRange(Family.V4, Range(0, len(runs)), 20),))
    world = World(
        SpaceQuery(BLUE, (), 2), genesis=ClusterGenesis(bytes(16), (ME, YOU), (wide,)), ring=Ring.of(runs)
    )

    sizes = []
    while surveys := [message.message for message in world.sent if isinstance(message.message, PieceSurvey)]:
        sizes.append(sum(len(survey.pieces) for survey in surveys))
        world.sent.clear()
        for survey in surveys:
            world.hear(
                world.requests.receive(YOU, SpaceRefusal(survey.request, RefusalReason.NONE_FREE), 0.0)
            )
    assert sizes == [BATCH_PIECES, 2]
