"""The decisions that members propose on their own, and which member proposes each."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.decisions.acceptor import Acceptor
from weaveipam.core.decisions.attendance import Attendance
from weaveipam.core.decisions.ballot import DecisionRequest
from weaveipam.core.decisions.candidacies import Candidacies
from weaveipam.core.decisions.housekeeping import CHECKS_FOR_FIRST_ELECTOR, CHECKS_FOR_OTHERS, Housekeeping
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.decisions import Ballot, Removal
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.messages.voting import Prepare
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, MemberState, Pool, PoolRange
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.settings import AllocationSettings

A, B, C, D, DEAD = (Peer(name, 5) for name in ("a", "b", "c", "d", "dead"))
BIRTH = ClusterGenesis(
    bytes(16), (A, B, C, DEAD), (Pool("p", "default", (PoolRange(Family.V4, Range(0, 64), 26),)),)
)


class Desk:
    """A member that sees some others. `D` is no elector. Without `by_majority` decisions need all members."""

    def __init__(self, me: Peer, *there: Peer, by_majority: bool = True) -> None:
        self.members = Members(me, Endpoint(me.name, 1), 0.0)
        for peer in there:
            self.sees(peer)
        local = LocalState(me, AllocationSettings())
        local.join_cluster(BIRTH)
        self.acceptor = Acceptor(me, AllocationSettings(), local)
        self.acceptor.restore(BIRTH, ())
        electors = replace(self.acceptor.state.config, electors=(A, B, C), by_majority=by_majority)
        self.acceptor.save(replace(self.acceptor.state, config=electors, admitted=True), 0.0)
        attendance = Attendance(self.acceptor, AllocationSettings(), self.members)
        candidacies = Candidacies(self.acceptor, local, self.members)
        self.it = Housekeeping(
            self.acceptor, AllocationSettings(), self.members, attendance, candidacies, Random(1)
        )

    def sees(self, one: Peer, state: MemberState = MemberState.ALIVE) -> None:
        """Records a rumour about another member."""
        self.members.hear(Rumour(one, Endpoint(one.name, 1), state, 0), 0.0)

    def promises(self, proposer: Peer, ballot_round: int = 1) -> None:
        """Take part in a removal that another member proposes."""
        asked = Prepare(1, Ballot(1, ballot_round, proposer), (DEAD,), 1, (), 0)
        acceptor_state, declined = self.acceptor.state.promise(asked, ())
        assert declined is None
        self.acceptor.save(acceptor_state, 0.0)

    def looks(self, most: int = 20) -> int:
        """Returns the number of checks until the member proposes a ballot, or 0 if it never does."""
        for number in range(1, most + 1):
            wanted = self.it.run_check(0.0, busy=False)
            if wanted is not None:
                assert DecisionRequest() == wanted
                return number
        return 0


def test_a_proposer_continues_after_a_restart() -> None:
    """A restarted proposer begins another ballot, whichever members are reachable."""
    desk = Desk(D)
    desk.promises(D)

    assert 1 == desk.looks()


@pytest.mark.parametrize(
    ("me", "proposer", "looks"),
    [
        (A, C, CHECKS_FOR_FIRST_ELECTOR),
        (B, C, CHECKS_FOR_OTHERS),
        (D, C, CHECKS_FOR_OTHERS),
        (D, DEAD, CHECKS_FOR_FIRST_ELECTOR),
    ],
)
def test_others_finish_an_abandoned_ballot(me: Peer, proposer: Peer, looks: int) -> None:
    """
    The first elector soon finishes an abandoned ballot.

    Other members do so if the proposer is gone, or if nothing happens for a long time.
    """
    desk = Desk(me, *{A, B, C} - {me})
    desk.promises(proposer)

    assert looks == desk.looks()


def test_an_active_ballot_is_left_alone() -> None:
    """An active ballot is left alone: each new ballot or complete decision restarts the idle count."""
    desk = Desk(A, B, C)
    for ballot_round in range(1, 4):
        desk.promises(C, ballot_round)
        assert 0 == desk.looks(CHECKS_FOR_FIRST_ELECTOR - 1)
    desk.acceptor.save(replace(desk.acceptor.state, promised=None, fenced=frozenset()), 0.0)
    desk.sees(DEAD)  # otherwise a ballot would mark it as absent
    assert 0 == desk.looks()


@pytest.mark.parametrize("me", [A, D])
def test_nothing_is_proposed_while_an_owner_is_away(me: Peer) -> None:
    """
    With a stored 0.1.0 configuration, nothing is proposed while an owner is down.

    The ballot would wait for that owner, and delay new members.
    """
    desk = Desk(me, *{A, B} - {me}, by_majority=False)
    desk.promises(DEAD)
    assert 0 == desk.looks()
    desk.sees(C)
    assert 1 == desk.looks()


def test_only_idle_admitted_members_propose() -> None:
    """Only idle, admitted members propose. A member with a proposal in progress finishes that first."""
    desk = Desk(D, A, B, C)
    desk.promises(D)
    assert desk.it.run_check(0.0, busy=True) is None
    desk.acceptor.save(replace(desk.acceptor.state, admitted=False), 0.0)
    assert 0 == desk.looks()


def test_the_first_elector_removes_members_that_left() -> None:
    """Only the first elector removes members that have left, even if they still own addresses."""
    gone = Peer("x", 5)
    for me in (A, B):
        desk = Desk(me, *{A, B, C, DEAD} - {me})
        desk.acceptor.save(replace(desk.acceptor.state, roster=desk.acceptor.state.roster | {gone}), 0.0)
        desk.sees(gone)
        desk.sees(gone, MemberState.LEFT)
        wanted = desk.it.run_check(0.0, busy=False)
        assert (DecisionRequest(removes=frozenset((gone,))) if me == A else None) == wanted
    desk = Desk(A, B, C)
    desk.sees(DEAD)
    desk.sees(DEAD, MemberState.LEFT)
    assert DecisionRequest(removes=frozenset((DEAD,))) == desk.it.run_check(0.0, busy=False)


def test_a_new_identity_removes_its_earlier_one() -> None:
    """A new identity removes its earlier identity if that has left and is not yet removed."""
    desk = Desk(D, A, B, C, DEAD)
    desk.it.previous_identity = Peer("d", 1)
    assert DecisionRequest(removes=frozenset((Peer("d", 1),))) == desk.it.run_check(0.0, busy=False)
    decided = replace(desk.acceptor.state.config, number=1, removed=(Removal(1, Peer("d", 1)),))
    desk.acceptor.save(replace(desk.acceptor.state, config=decided), 0.0)
    assert 0 == desk.looks()
    desk.it.previous_identity = DEAD
    assert DecisionRequest(removes=frozenset((DEAD,))) == desk.it.run_check(0.0, busy=False)


def test_missing_electors_are_chosen() -> None:
    """The first elector proposes additional electors after it has asked the members for their zones."""
    desk = Desk(A, B, C, DEAD)
    more = [Peer(name, 5) for name in "xyz"]
    for peer in more:
        desk.sees(peer)
    desk.acceptor.save(replace(desk.acceptor.state, roster=desk.acceptor.state.roster.union(more)), 0.0)

    assert 0 == desk.looks()
    assert ["b", "c", "dead", "x", "y", "z"] == [
        tell.target.host for tell in desk.it.ask_for_candidacies(0.0)
    ]
    assert 1 == desk.looks()
