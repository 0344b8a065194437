"""Which members can take part in a decision, as one of them sees it."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.decisions.acceptor import Acceptor
from weaveipam.core.decisions.attendance import UNCONFIRMED_PAUSE_MAX, Attendance
from weaveipam.core.decisions.ballot import DecisionRequest, Proposal
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.decisions import Ballot, Command, Removal, RingRanges, Vote
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, MemberState, Pool, PoolRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.settings import AllocationSettings

A, B, C, D, E = (Peer(name, 1) for name in "abcde")
RING = RingId("default", Family.V4)
BIRTH = ClusterGenesis(
    bytes(16), (A, B, C, D), (Pool("p", "default", (PoolRange(Family.V4, Range(0, 64), 26),)),)
)
"""Each seed owns 16 addresses."""
SETTINGS = AllocationSettings(repeat_s=1.0, recently_heard_s=5.0)


def span(start: int, stop: int) -> tuple[RingRanges, ...]:
    """One range of the ring."""
    return (RingRanges(RING, (Range(start, stop),)),)


def taking(start: int, stop: int) -> DecisionRequest:
    """A change that takes a range from the pool."""
    return DecisionRequest(drop=("p",), vacates=span(start, stop))


class Desk:
    """The view of A of a cluster in which a majority decides."""

    def __init__(self, *present: Peer) -> None:
        self.members = Members(A, Endpoint("a", 1), 0.0)
        for peer in present:
            self.sees(peer)
        local = LocalState(A, SETTINGS)
        local.join_cluster(BIRTH)
        self.acceptor = Acceptor(A, SETTINGS, local)
        self.acceptor.restore(BIRTH, ())
        self.configure(by_majority=True)
        self.it = Attendance(self.acceptor, SETTINGS, self.members)

    def sees(self, peer: Peer, state: MemberState = MemberState.ALIVE) -> None:
        """Records a rumour about another member."""
        self.members.hear(Rumour(peer, Endpoint(peer.name, 1), state, 0), 0.0)

    def configure(self, **fields: Any) -> None:
        """Change the configuration of the cluster."""
        state = self.acceptor.state
        self.acceptor.save(replace(state, config=replace(state.config, **fields)), 0.0)

    def ballot(self, *promised: Peer, request: DecisionRequest | None = None) -> Proposal:
        """A ballot that A and some other members have promised."""
        begun = Proposal.begin(self.acceptor.state, self.acceptor.rings, request or DecisionRequest(), 1)
        return replace(begun, promised=frozenset((A, *promised)))


def test_suspected_members_are_present() -> None:
    """Suspected members count as present. Dead members, unknown members and earlier identities are absent."""
    desk = Desk(B, C, Peer("d", 2))
    desk.sees(B, MemberState.SUSPECT)
    desk.sees(C, MemberState.DEAD)

    assert [True, True, False, False, False] == [desk.it.is_present(peer) for peer in (A, B, C, D, E)]
    assert {A, B, Peer("d", 2)} == desk.it.present()
    assert {C, D} == desk.it.absent()


def test_former_members_are_not_absent() -> None:
    """No decision waits for fenced, closed or removed members."""
    desk = Desk()
    desk.configure(closed=(B,), removed=(Removal(1, C),))
    assert {D} == desk.it.absent()
    desk.acceptor.save(replace(desk.acceptor.state, fenced=frozenset((D,))), 0.0)

    assert not desk.it.absent()


def test_a_ballot_shows_further_members() -> None:
    """A ballot can reveal an absent member that owns nothing and that only other electors knew."""
    desk = Desk(B, C, D)
    desk.it.note(desk.ballot(B, C, D).with_survivors((E,)), 0.0)

    assert {E} == desk.it.absent()


def test_a_silent_member_is_not_expected_for_a_while() -> None:
    """An unresponsive member is not expected to take part for a while, or until a packet arrives from it."""
    desk = Desk(B, C, D)
    desk.it.note(desk.ballot(B), 10.0)
    assert [True, False, False] == [desk.it.is_expected(peer, 11.0) for peer in (B, C, D)]
    desk.acceptor.hear(C, 12.0)

    assert [True, False] == [desk.it.is_expected(peer, 13.0) for peer in (C, D)]
    assert desk.it.is_expected(D, 10.0 + SETTINGS.recently_heard_s)


def test_electors_are_missing_if_the_others_are_no_majority() -> None:
    """Electors count as missing only if the others are no majority. Half suffices with the first elector."""
    assert not Desk(B).it.missing_electors()
    assert {B, C, D} == Desk().it.missing_electors()


def test_a_change_waits_only_for_owners_of_its_addresses() -> None:
    """A change waits only for the owners of its addresses, each listed with the addresses that it loses."""
    desk = Desk(B)

    assert {} == desk.it.awaited_owners([taking(0, 32), DecisionRequest(open=("red",))], 0.0)
    assert {C: span(32, 44), D: span(60, 64)} == desk.it.awaited_owners(
        [taking(0, 40), taking(40, 44), taking(60, 64)], 0.0
    )


def test_addresses_of_a_closed_member_need_all_absent_members() -> None:
    """Taking a closed member's addresses needs all absent members, since any may have received them."""
    desk = Desk(B)
    desk.configure(closed=(C,))
    assert {D: span(32, 40)} == desk.it.awaited_owners([taking(0, 40)], 0.0)
    desk.sees(D)

    assert {} == desk.it.awaited_owners([taking(0, 40)], 0.0)


def test_some_changes_wait_within_their_ballot() -> None:
    """A change that this member has accepted waits within its ballot, so no owners are awaited for it."""
    desk = Desk(B)
    vote = Vote(Ballot(0, 1, A), Command((), (), (A,), drop=("p",)))
    desk.acceptor.save(replace(desk.acceptor.state, vote=vote), 0.0)
    assert {} == desk.it.awaited_owners([taking(0, 64)], 0.0)


def test_unconfirmed_addresses_wait_longer_each_time() -> None:
    """
    Unconfirmed addresses wait longer each time, because the member that did not promise may own them.

    The pause ends when that member returns.
    """
    desk, request = Desk(B, C), taking(8, 24)
    lacking = replace(desk.ballot(B, C, request=request), owned=frozenset({(A, span(8, 16)[0])}))
    now, pauses = 0, []
    for _ in range(10):
        desk.it.note_unconfirmed(lacking, now)
        assert {D: span(16, 24)} == desk.it.awaited_owners([request], now)
        assert {} == desk.it.awaited_owners([taking(0, 16)], now)
        pauses.append(next(s for s in range(1000) if not desk.it.awaited_owners([request], now + s)))
        now += pauses[-1]
    assert [min(2**doublings, UNCONFIRMED_PAUSE_MAX) for doublings in range(10)] == pauses
    desk.sees(D)

    assert {} == desk.it.awaited_owners([request], now - 1)
