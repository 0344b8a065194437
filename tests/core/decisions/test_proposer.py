"""A member's proposer, with other members whose replies the test controls."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from support.members import header
from weaveipam.core.decisions.acceptor import Acceptor, AcceptorState, promise_reply
from weaveipam.core.decisions.ballot import DecisionRequest
from weaveipam.core.decisions.candidacies import Candidacies
from weaveipam.core.decisions.name_lists import NameLists
from weaveipam.core.decisions.proposer import CROWD_MIN, Proposer
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.decisions import Ballot, Command, RingRanges, Vote
from weaveipam.core.protocol.effects import Reply, SendMessage, Step
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.messages.voting import Accept, Accepted, Decided, Declined, Objection, Prepare
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, MemberState, Pool, PoolRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.settings import AllocationSettings

ME, B, C, DEAD = Peer("a", 1), Peer("b", 1), Peer("c", 1), Peer("dead", 1)
GONE = Peer("gone", 1)
"""A member that this member does not know, or no longer knows."""
RING = RingId("default", Family.V4)
BIRTH = ClusterGenesis(
    bytes(16),
    (ME, B, C, DEAD),
    (Pool("p", "default", (PoolRange(Family.V4, Range(0, 64), 26),)),),
)
OTHER = Pool("q", "default", (PoolRange(Family.V4, Range(100, 164), 26),))
SETTINGS = AllocationSettings(repeat_s=1.0, member_check_s=100.0, recently_heard_s=5.0)


class Desk:
    """A proposer, and other members that reply when the test lets them. Decisions need all members."""

    def __init__(self) -> None:
        members = self.members = Members(ME, Endpoint("a", 1), 0.0)
        for peer in (B, C, DEAD):
            members.hear(Rumour(peer, Endpoint(peer.name, 1), MemberState.ALIVE, 0), 0.0)
        local = LocalState(ME, SETTINGS)
        local.join_cluster(BIRTH)
        self.acceptor = Acceptor(ME, SETTINGS, local)
        lists = NameLists(self.acceptor, local, members, Random(1))
        self.it = Proposer(
            self.acceptor, SETTINGS, members, Candidacies(self.acceptor, local, members), lists, Random(1)
        )
        self.acceptor.restore(BIRTH, ())
        self.it.housekeeping.schedule_check(0.0)
        self.states = {peer: AcceptorState.new(peer, BIRTH) for peer in (B, C, DEAD)}

    def remove(self, now: float = 0.0, *victims: Peer, forced: bool = False) -> list[Step]:
        """Ask the proposer to remove members."""
        for peer in victims or (DEAD,):
            self.members.hear(Rumour(peer, Endpoint(peer.name, 1), MemberState.DEAD, 0), now)
        return self.it.remove(victims or (DEAD,), None, now, forced=forced)

    def keep(self, after: tuple[AcceptorState, Declined | None]) -> None:
        """Let this member promise or accept as an acceptor."""
        state, declined = after
        assert declined is None
        self.acceptor.save(state, 0.0)

    def promises(self, member: Peer, asked: Prepare, now: float = 0.0) -> list[Step]:
        """One member promises. Returns the steps of the proposer."""
        self.states[member], declined = self.states[member].promise(asked, ())
        if declined is not None:
            return self.it.receive_declined(header(member), declined, now)
        told = promise_reply(self.states[member], self.acceptor.rings, asked, self.acceptor.digest)
        return self.it.receive_promise(header(member), told, now)

    def accepts(self, member: Peer, asked: Accept, now: float = 0.0) -> list[Step]:
        """One member accepts. Returns the steps of the proposer."""
        self.states[member], declined = self.states[member].accept(asked)
        if declined is not None:
            return self.it.receive_declined(header(member), declined, now)
        return self.it.receive_accepted(member, Accepted(asked.number, asked.ballot), now)


def sent(steps: Sequence[Step], kind: type) -> dict[str, object]:
    """The messages of a class, by their receivers."""
    return {
        step.target.host: step.message
        for step in steps
        if isinstance(step, SendMessage) and isinstance(step.message, kind)
    }


def prepare_of(steps: Sequence[Step]) -> Prepare:
    """The request for promises, which is the same for all members."""
    (asked,) = set(sent(steps, Prepare).values())
    assert isinstance(asked, Prepare)
    return asked


def command_of(steps: Sequence[Step], member: Peer) -> Accept:
    """The command that members are asked to accept."""
    asked = sent(steps, Accept)[member.name]
    assert isinstance(asked, Accept)
    return asked


def test_a_decision_takes_two_phases() -> None:
    """All members that are not fenced promise, then accept, and then learn that the decision is complete."""
    desk = Desk()
    steps = desk.remove()
    assert {"b", "c"} == sent(steps, Prepare).keys()
    asked = prepare_of(steps)
    assert [] == desk.promises(B, asked)
    steps = desk.promises(C, asked)
    assert {"b", "c"} == sent(steps, Accept).keys()
    assert [] == desk.accepts(B, command_of(steps, B))
    done = desk.accepts(C, command_of(steps, C))

    assert dict.fromkeys("bc", Decided(1, asked.ballot)) == sent(done, Decided)
    assert desk.it.request is None
    assert 1 == desk.acceptor.state.config.number
    assert DEAD not in {run.owner for run in desk.acceptor.rings[RING]}


def test_a_repeated_request_begins_no_ballot() -> None:
    """A repeated removal request begins no ballot, but a request to remove another member does."""
    desk = Desk()
    first = prepare_of(desk.remove())

    assert [] == desk.remove(1.0)
    more = prepare_of(desk.remove(1.0, C))
    assert (DEAD,) == first.fenced
    assert (C, DEAD) == more.fenced
    assert more.ballot > first.ballot


def test_silent_members_are_asked_again() -> None:
    """Only members that have not replied are asked again, after pauses that double up to a limit."""
    desk = Desk()
    asked = prepare_of(desk.remove())
    desk.promises(B, asked)
    pauses, now = [], 0.0
    for _ in range(6):
        pauses.append(desk.it.wake_at - now)
        now = desk.it.wake_at
        assert {"c": asked} == sent(desk.it.wake(now), Prepare)

    assert [1.0, 2.0, 4.0, 8.0, 8.0, 8.0] == pauses


def test_a_member_that_was_heard_is_not_removed() -> None:
    """The proposer declines to remove a member that it has just heard, but begins when asked again later."""
    desk = Desk()
    desk.acceptor.hear(DEAD, 0.0)
    assert [] == desk.remove(1.0)
    assert "dead is still running" in desk.it.progress.obstacles(desk.it.proposal, 0.0)
    assert not desk.it.busy

    assert {"b", "c"} == sent(desk.remove(20.0), Prepare).keys()
    assert "" == desk.it.progress.obstacles(desk.it.proposal, 0.0)


def test_a_member_that_runs_is_not_removed() -> None:
    """A request to remove a running member is dropped, because it may be a mistake."""
    desk = Desk()
    assert [] == desk.it.remove([DEAD], None, 100.0, forced=False)
    assert "dead is still running" in desk.it.progress.obstacles(desk.it.proposal, 0.0)
    assert not desk.it.busy

    assert {"b", "c"} == sent(desk.remove(100.0), Prepare).keys()


def test_a_removal_can_be_forced() -> None:
    """A removal can be forced, even after an unforced request, and even if the member was just heard."""
    desk = Desk()
    desk.acceptor.hear(DEAD, 0.0)
    desk.remove(1.0)

    assert (DEAD,) == prepare_of(desk.remove(1.0, forced=True)).forced


def test_only_the_named_members_are_forced() -> None:
    """A second removal is not forced because the first one is."""
    desk = Desk()
    desk.remove(forced=True)
    more = prepare_of(desk.remove(1.0, C))

    assert ((C, DEAD), (DEAD,)) == (more.fenced, more.forced)


def test_a_new_ballot_names_all_fenced_members() -> None:
    """After a member objects that it knows more fenced members, the next ballot names all of them."""
    desk = Desk()
    asked = prepare_of(desk.remove())
    objection = Declined(1, asked.ballot, Objection.CLOSED, None, (C, DEAD))
    more = prepare_of(desk.it.receive_declined(header(B), objection, 0.0))

    assert (C, DEAD) == more.fenced
    assert 2 == more.ballot.fenced


def test_an_objection_to_another_ballot_is_ignored() -> None:
    """A late objection to another ballot is ignored."""
    desk = Desk()
    asked = prepare_of(desk.remove())
    late = Declined(1, asked.ballot._replace(round=9), Objection.CLOSED, None, (C,))

    assert [] == desk.it.receive_declined(header(B), late, 0.0)
    assert "" == desk.it.progress.obstacles(desk.it.proposal, 0.0)


def test_the_next_ballot_is_higher_than_all_known_ones() -> None:
    """
    The next ballot is higher than all known ones.

    It begins after a random delay, so that two proposers do not keep blocking each other.
    """
    desk = Desk()
    asked = prepare_of(desk.remove())
    higher = Ballot(1, 7, B)
    assert [] == desk.it.receive_declined(
        header(B), Declined(1, asked.ballot, Objection.BALLOT, higher, (DEAD,)), 0.0
    )
    assert "b is taking part in another ballot" in desk.it.progress.obstacles(desk.it.proposal, 0.0)

    later = desk.it.wake_at
    assert 0.0 < later
    assert prepare_of(desk.it.wake(later)).ballot > higher


def test_an_accepted_command_is_proposed_again() -> None:
    """An accepted command is proposed again in place of this member's request, whoever proposed it."""
    desk = Desk()
    other = Desk()
    asked = prepare_of(other.remove())
    other.promises(B, asked)
    steps = other.promises(C, asked)
    other.accepts(B, command_of(steps, B))
    desk.states = other.states
    first = prepare_of(desk.remove())
    steps = [*desk.promises(B, first), *desk.promises(C, first)]
    while not sent(steps, Accept):  # its ballot was not above the other's
        again = prepare_of(desk.it.wake(desk.it.wake_at))
        steps = [*desk.promises(B, again), *desk.promises(C, again)]

    vote = desk.states[B].vote
    assert vote is not None
    assert vote.command == command_of(steps, C).command


def test_the_first_elector_finishes_an_abandoned_ballot() -> None:
    """The first elector finishes a ballot that it has promised if the proposer is gone."""
    desk = Desk()
    desk.keep(desk.acceptor.state.promise(Prepare(1, Ballot(1, 1, DEAD), (DEAD,), 1, (), 0), ()))
    asked: dict[str, object] = {}
    now = 0.0
    while not asked and now < 10 * SETTINGS.member_check_s:
        now = desk.it.wake_at
        asked = sent(desk.it.wake(now), Prepare)

    assert {"b", "c"} == asked.keys()


def test_housekeeping_is_left_to_a_higher_ballot() -> None:
    """Housekeeping is left to a higher ballot, whereas an operator's request is proposed again."""
    for asked_for in (False, True):
        desk = Desk()
        desk.keep(desk.acceptor.state.promise(Prepare(1, Ballot(1, 1, ME), (DEAD,), 1, (), 0), ()))
        asked = prepare_of(desk.it.wake(desk.it.wake_at))
        if asked_for:
            desk.remove(200.0)
            assert desk.it.proposal is not None
            asked = desk.it.proposal.prepare(desk.acceptor.digest)
        higher = asked.ballot._replace(round=asked.ballot.round + 1, proposer=B)
        desk.it.receive_declined(
            header(B), Declined(1, asked.ballot, Objection.BALLOT, higher, (DEAD,)), 200.0
        )
        assert asked_for == desk.it.busy


def test_housekeeping_begins_again_after_an_admission() -> None:
    """Housekeeping restarts after an admission, since the new member must promise and no other proposes."""
    desk = Desk()
    desk.keep(desk.acceptor.state.promise(Prepare(1, Ballot(1, 1, ME), (DEAD,), 1, (), 0), ()))
    asked = prepare_of(desk.it.wake(desk.it.wake_at))
    desk.it.receive_declined(
        header(B), Declined(1, asked.ballot, Objection.ROSTER_GREW, asked.ballot, (DEAD,)), 200.0
    )

    assert desk.it.busy
    assert prepare_of(desk.it.wake(400.0)).ballot > asked.ballot


def test_housekeeping_is_not_left_to_a_dead_proposer() -> None:
    """Housekeeping is not left to a higher ballot whose proposer is dead, and so cannot finish it."""
    desk = Desk()
    desk.keep(desk.acceptor.state.promise(Prepare(1, Ballot(1, 1, ME), (DEAD,), 1, (), 0), ()))
    desk.members.hear(Rumour(C, Endpoint("c", 1), MemberState.DEAD, 0), 0.0)
    asked = prepare_of(desk.it.wake(desk.it.wake_at))
    higher = asked.ballot._replace(round=9, proposer=C)
    desk.it.receive_declined(header(B), Declined(1, asked.ballot, Objection.BALLOT, higher, (DEAD,)), 200.0)

    assert prepare_of(desk.it.wake(400.0)).ballot > higher


@pytest.mark.parametrize("accepted", [False, True])
def test_a_new_ballot_frees_addresses_of_an_abandoned_one(accepted: bool) -> None:
    """
    A new ballot frees the addresses of an abandoned ballot, and the request is kept.

    Otherwise they would be withheld until all awaited members are back.
    """
    desk = Desk()
    desk.members.hear(Rumour(C, Endpoint("c", 1), MemberState.DEAD, 0), 0.0)
    asked = prepare_of(desk.remove(forced=True))
    desk.promises(B, asked)
    if accepted:
        desk.keep(desk.acceptor.state.accept(Accept(1, asked.ballot, Command((DEAD,), (), (ME, B)), ())))
    overtaking = Prepare(1, Ballot(1, 9, GONE), (DEAD,), 1, (), 0, (), (RingRanges(RING, (Range(0, 8),)),))
    desk.keep(desk.acceptor.state.promise(overtaking, ()))
    while desk.acceptor.state.promised == overtaking.ballot:
        assert desk.it.wake_at < 10 * SETTINGS.member_check_s
        steps = desk.it.wake(desk.it.wake_at)

    assert prepare_of(steps).ballot > overtaking.ballot
    assert () == desk.acceptor.state.withheld
    assert desk.it.request == DecisionRequest(removes=frozenset((DEAD,)), forced=frozenset((DEAD,)))


def test_a_member_that_just_left_is_not_added_to_a_request() -> None:
    """
    A member that has just left is not added to a removal request.

    The proposer heard it a moment ago, so it would decline its own ballot and drop the request.
    """
    desk = Desk()
    desk.promises(B, prepare_of(desk.remove(forced=True)))
    desk.keep(desk.acceptor.state.promise(Prepare(1, Ballot(1, 9, GONE), (DEAD,), 1, (), 0), ()))
    desk.acceptor.save(replace(desk.acceptor.state, roster=desk.acceptor.state.roster | {GONE}), 0.0)
    desk.members.hear(Rumour(GONE, Endpoint("gone", 1), MemberState.LEFT, 0), 0.0)
    while desk.it.wake_at < 3 * SETTINGS.member_check_s:
        desk.acceptor.hear(GONE, desk.it.wake_at)
        desk.it.wake(desk.it.wake_at)

    assert desk.it.request == DecisionRequest(removes=frozenset((DEAD,)), forced=frozenset((DEAD,)))


def test_a_request_outlives_its_ballot() -> None:
    """A request is kept if a late reply arrives after this member has promised another ballot."""
    desk = Desk()
    asked = prepare_of(desk.remove(forced=True))
    desk.promises(B, asked)
    desk.keep(desk.acceptor.state.promise(Prepare(1, Ballot(1, 9, B), (DEAD,), 1, (), 0), ()))
    told = promise_reply(AcceptorState.new(C, BIRTH), {}, asked, desk.acceptor.digest)
    dropping = Vote(Ballot(1, 0, C), Command((DEAD,), (), (ME, B, C), drop=("p",)))  # so all are asked again
    desk.it.receive_promise(header(C), replace(told, vote=dropping), 60.0)

    assert desk.it.request == DecisionRequest(removes=frozenset((DEAD,)), forced=frozenset((DEAD,)))
    assert prepare_of(desk.it.wake(desk.it.wake_at)).ballot.round > 9


def test_a_withdrawn_change_withholds_no_addresses() -> None:
    """A change whose client left while a member was missing withholds no addresses from the next client."""
    desk = Desk()
    (pool,) = BIRTH.pools
    asked = prepare_of(desk.it.change(1, ChangePool("p", pool, None, wait_s=900.0), 0.0))
    assert asked.vacates
    desk.it.change(2, ChangePool("q", None, OTHER, wait_s=900.0), 0.0)
    desk.promises(B, asked)
    again = prepare_of(desk.it.cancel(1, 1.0))

    assert () == again.vacates
    assert () == desk.acceptor.state.withheld
    assert desk.it.changes.first is not None
    assert 2 == desk.it.changes.first.request_id


@pytest.mark.parametrize(
    ("is_heard", "delay_s", "is_counted"), [(True, 2, True), (False, 2, False), (True, 6, False)]
)
def test_a_ballot_waits_for_a_responsive_owner(delay_s: float, *, is_heard: bool, is_counted: bool) -> None:
    """An owner's promise counts for a while after the grace period, unless the owner seems to be down."""
    desk = Desk()
    config = replace(desk.acceptor.state.config, by_majority=True)
    desk.acceptor.save(replace(desk.acceptor.state, config=config), 0.0)
    desk.states = {peer: replace(state, config=config) for peer, state in desk.states.items()}
    first = prepare_of(desk.it.change(1, ChangePool("p", BIRTH.pools[0], None, wait_s=900.0), 0.0))
    withhold = prepare_of([step for peer in desk.states for step in desk.promises(peer, first)])

    if is_heard:
        desk.acceptor.hear(C, 0.0)
    for peer in (B, DEAD):
        desk.promises(peer, withhold)
    desk.it.wake(delay_s)

    assert is_counted == bool(sent(desk.promises(C, withhold, delay_s), Accept))


def test_a_crowd_is_not_asked_again_while_it_responds() -> None:
    """In a large cluster, the proposer retransmits only once the promises have stopped arriving."""
    desk = Desk()
    crowd = frozenset(Peer(f"n{number}", 1) for number in range(CROWD_MIN))
    desk.acceptor.save(replace(desk.acceptor.state, roster=desk.acceptor.state.roster | crowd), 0.0)
    asked = prepare_of(desk.it.change(1, ChangePool("q", None, OTHER, wait_s=900.0), 0.0))

    desk.promises(B, asked, 0.9 * SETTINGS.repeat_s)

    assert not sent(desk.it.wake(1.5 * SETTINGS.repeat_s), Prepare)
    assert C.name in sent(desk.it.wake(2 * SETTINGS.repeat_s), Prepare)


def test_a_late_change_is_withdrawn_before_its_timer() -> None:
    """A change that has timed out is withdrawn even if the next request is handled before its timer fires."""
    desk = Desk()
    (pool,) = BIRTH.pools
    asked = prepare_of(desk.it.change(1, ChangePool("p", pool, None, drain=True, wait_s=5.0), 0.0))
    desk.promises(B, asked)
    steps = desk.it.change(2, ChangePool("p", pool, pool), 6.0)

    assert [(1, Refusal), (2, PoolChanged)] == [
        (step.request_id, type(step.response)) for step in steps if isinstance(step, Reply)
    ]
    assert () == prepare_of(steps).vacates


def test_an_accepted_change_is_not_refused() -> None:
    """
    An accepted change is not rejected.

    Otherwise a second client would be told that the change had failed, and then see it made.
    """
    desk = Desk()
    fresh = ChangePool("q", None, OTHER, wait_s=5.0)
    everybody = (B, C, DEAD)
    asked = prepare_of(desk.it.change(1, fresh, 0.0))
    assert sent([step for peer in everybody for step in desk.promises(peer, asked)], Accept)
    again = prepare_of(desk.it.cancel(1, 1.0))
    assert [] == desk.it.change(2, fresh, 1.0)
    assert not [step for step in desk.it.wake(7.0) if isinstance(step, Reply)]
    steps = [step for peer in everybody for step in desk.promises(peer, again, 8.0)]
    steps = [step for peer in everybody for step in desk.accepts(peer, command_of(steps, peer), 8.0)]

    assert Reply(2, PoolChanged(OTHER)) in steps


def test_a_mistaken_removal_is_dropped_while_a_change_waits() -> None:
    """
    A mistaken removal is dropped even while a change waits.

    Otherwise the daemon could be removed when it restarts a week later.
    """
    desk = Desk()
    desk.it.remove((B,), None, 0.0, forced=False)

    assert () == prepare_of(desk.it.change(1, ChangePool("q", None, OTHER, wait_s=900.0), 0.0)).fenced


def test_a_repeated_removal_shows_that_an_accepted_proposal_needs_survivors() -> None:
    """
    A repeated removal begins no new ballot, which would hide that an accepted proposal needs survivors.

    That proposal makes the removed member the only elector.
    """
    desk = Desk()
    earlier = Prepare(1, Ballot(0, 1, B), (), 1, (), 0)
    desk.keep(desk.acceptor.state.promise(earlier, ()))
    desk.keep(desk.acceptor.state.accept(Accept(1, earlier.ballot, Command((), (), (DEAD,)), ())))
    asked = prepare_of(desk.remove())
    for member in (B, C):
        desk.promises(member, asked)

    assert [] == desk.remove()
    assert desk.it.progress.needs_survivors(desk.it.proposal)
    assert prepare_of(desk.it.remove((DEAD,), frozenset("abc"), 0.0, forced=False)).ballot > asked.ballot


def test_a_removed_member_is_no_survivor() -> None:
    """A removed member is no survivor: a request to it would look like proof that its vote was decided."""
    desk = Desk()
    asked = prepare_of(desk.remove())
    desk.promises(B, asked)
    steps = desk.promises(C, asked)
    desk.accepts(B, command_of(steps, B))
    desk.accepts(C, command_of(steps, C))
    desk.members.hear(Rumour(DEAD, Endpoint("dead", 1), MemberState.ALIVE, 1), 0.0)
    steps = desk.it.remove((C,), frozenset(("b", "dead")), 1.0, forced=True)

    assert {"b"} == sent(steps, Prepare).keys()


def test_an_idle_proposer_only_checks_the_electors() -> None:
    """An idle proposer has no timer apart from the periodic check of the electors."""
    desk = Desk()
    asked = prepare_of(desk.remove())
    desk.promises(B, asked)
    steps = desk.promises(C, asked)
    desk.accepts(B, command_of(steps, B))
    desk.accepts(C, command_of(steps, C))

    assert SETTINGS.member_check_s <= desk.it.wake_at < math.inf
