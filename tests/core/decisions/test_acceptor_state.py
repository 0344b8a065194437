"""The stored state of an acceptor, and its changes by promises, votes and decisions."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.decisions.acceptor import AcceptorState, statements_about
from weaveipam.core.protocol.decisions import Ballot, Command, RingRanges, Vote
from weaveipam.core.protocol.messages.voting import Accept, Declined, Objection, Prepare
from weaveipam.core.protocol.records import Record, RecordKey
from weaveipam.core.protocol.values import ClusterGenesis, RingId, RingRuns

A, B, C, D, X = (Peer(name, 1) for name in "abcdx")
BIRTH = ClusterGenesis(bytes(16), (A, B, C, X), ())
LOW, HIGH = Ballot(1, 1, A), Ballot(1, 2, A)
COMMAND = Command((X,), (), (A, B, C))
ME = AcceptorState.new(B, BIRTH)
NEWCOMER = AcceptorState.new(D, BIRTH)


def prepare(ballot: Ballot, *fenced: Peer, number: int = 1) -> Prepare:
    """A request for a promise."""
    return Prepare(number, ballot, fenced, 1, (), 0)


def accept(ballot: Ballot, *roster: Peer, number: int = 1) -> Accept:
    """A request to accept a command."""
    return Accept(number, ballot, COMMAND, roster)


def promised(acceptor_state: AcceptorState, ballot: Ballot = LOW, *fenced: Peer) -> AcceptorState:
    """The state after a promise."""
    after, declined = acceptor_state.promise(prepare(ballot, *(fenced or (X,))), ())
    assert declined is None
    return after


def accepted(acceptor_state: AcceptorState, *roster: Peer) -> AcceptorState:
    """The state after a promise and an acceptance."""
    after, declined = promised(acceptor_state).accept(accept(LOW, *roster))
    assert declined is None
    return after


def why(answer: tuple[AcceptorState, Declined | None], before: AcceptorState) -> Objection | None:
    """Returns the objection, or None, and checks that an objection has left the state unchanged."""
    after, declined = answer
    if declined is None:
        return None
    assert before is after
    return declined.why


def test_the_seeds_are_the_first_electors() -> None:
    """The daemons that formed the cluster are electors, on the roster, and admitted. Others are not."""
    assert ME.admitted
    assert {A, B, C, X} == ME.electors
    assert {A, B, C, X} == ME.roster
    assert not NEWCOMER.admitted


# Paxos


def test_of_two_ballots_the_higher_is_promised() -> None:
    """A lower ballot is declined. The same ballot is promised again, because replies can be lost."""
    one = promised(ME, HIGH)
    after, declined = one.promise(prepare(LOW, X), ())

    assert one is after
    assert declined == Declined(1, LOW, Objection.BALLOT, HIGH, (X,))
    assert one == promised(one, HIGH)


def test_addresses_stay_withheld_during_a_ballot() -> None:
    """A late request of the same ballot releases no withheld addresses, but a higher ballot does."""
    some, others = (RingRanges(RingId("default", Family.V4), (Range(at, at + 4),)) for at in (0, 4))
    one = promised(ME, HIGH)
    for call in (replace(prepare(HIGH, X), vacates=(some,)), prepare(HIGH, X)):
        one, declined = one.promise(call, ())
        assert declined is None
        assert (some,) == one.withheld
    more, _ = one.promise(replace(prepare(HIGH, X), vacates=(others,)), ())
    assert (RingRanges(some.ring, (Range(0, 8),)),) == more.withheld
    after, _ = more.promise(replace(prepare(Ballot(1, 3, A), X), vacates=(others,)), ())
    assert (others,) == after.withheld


def test_fenced_members_stay_fenced() -> None:
    """A ballot that does not name all fenced members is declined, however high it is."""
    one = promised(ME, LOW, X)

    assert Objection.CLOSED is why(one.promise(prepare(Ballot(1, 9, A), C), ()), one)
    assert {C, X} == promised(one, Ballot(2, 1, A), C, X).fenced


def test_a_removal_is_declined_if_the_member_was_heard() -> None:
    """A removal is declined, naming the member, if that member was just heard. An operator can force it."""
    own = prepare(LOW._replace(proposer=ME.me), X)
    answer = ME.promise(own, (X,))

    assert Objection.HEARD is why(answer, ME)
    assert answer[1] is not None
    assert (X,) == answer[1].fenced
    after, declined = ME.promise(replace(own, forced=(X,)), (X,))
    assert declined is None
    assert {X} == after.fenced


def test_a_promise_reports_what_fenced_members_own_or_have_granted() -> None:
    """A promise includes a fenced member's grants, because the proposer would otherwise reassign them."""
    ring = RingId("default", Family.V4)
    owned, granted = Run(0, 4, Token(0, 1), X, A), Run(4, 8, Token(0, 1), B, X)
    known = {ring: Ring.of([owned, granted, Run(8, 12, Token(0, 1), B, A)])}

    assert (RingRuns(ring, (owned, granted)),) == statements_about(known, {X}, ())


def test_only_the_promised_ballot_is_accepted() -> None:
    """Only the promised ballot is accepted. Both lower and higher ballots are declined."""
    one = promised(ME, HIGH)

    assert Objection.BALLOT is why(one.accept(accept(LOW)), one)
    assert Objection.BALLOT is why(one.accept(accept(Ballot(2, 1, A))), one)
    assert Objection.BALLOT is why(ME.accept(accept(LOW)), ME)


def test_decisions_are_made_one_after_the_other() -> None:
    """A complete decision is not made again, and the next one waits until this one is complete."""
    done = accepted(ME).complete()

    assert Objection.DECIDED is why(done.promise(prepare(HIGH, X), ()), done)
    assert Objection.DECIDED is why(done.accept(accept(LOW)), done)
    one = accepted(ME)
    assert Objection.UNKNOWN is why(one.promise(prepare(HIGH, X, number=2), ()), one)


def test_a_decision_ends_the_promise() -> None:
    """Removed members leave the roster. Other fenced members stay fenced for the next decision."""
    one, declined = promised(ME, Ballot(2, 1, A), C, X).accept(accept(Ballot(2, 1, A)))
    assert declined is None
    assert (0, 1) == (one.config.number, one.accepted_number)
    done = one.complete()

    assert (1, 1) == (done.config.number, done.accepted_number)
    assert {A, B, C} == done.roster
    assert {C} == done.fenced
    assert done.promised is None
    assert done.vote is None
    assert [X] == [removal.peer for removal in done.config.removed]


def test_a_decision_that_was_not_accepted_cannot_be_complete() -> None:
    """A member that has missed a decision adopts its result instead."""
    with pytest.raises(AssertionError, match="only an accepted decision"):
        ME.complete()


# Admission


def test_electors_admit_new_members() -> None:
    """Electors admit new members idempotently, but never fenced members. Other members admit nobody."""
    after, there = ME.add_to_roster(D)
    assert there
    assert D in after.roster
    assert (after, True) == after.add_to_roster(D)

    assert (NEWCOMER, False) == NEWCOMER.add_to_roster(C)
    one = promised(ME, LOW, D)
    assert (one, False) == one.add_to_roster(D)


def test_nobody_is_admitted_after_an_acceptance() -> None:
    """After an acceptance, admissions wait for the decision, because the proposal omits the new member."""
    one = accepted(ME)

    assert (one, False) == one.add_to_roster(D)
    assert one.complete().add_to_roster(D)[1]


def test_no_acceptance_after_an_admission() -> None:
    """An elector that has just admitted a member accepts only a higher ballot, with the new roster."""
    one, there = promised(ME).add_to_roster(D)
    assert there
    assert Objection.ROSTER_GREW is why(one.accept(accept(LOW)), one)

    again = promised(one, LOW)
    assert Objection.ROSTER_GREW is why(again.accept(accept(LOW)), again), (
        "the proposer may have the first answer"
    )
    assert None is why(promised(one, HIGH).accept(accept(HIGH)), one)


def test_electors_store_the_whole_roster() -> None:
    """An elector that accepts learns which members the other electors have admitted."""
    assert {A, B, C, D, X} == accepted(ME, A, B, D).roster
    assert {A, B, C, D} == accepted(ME, A, B, D).complete().roster


def test_a_decision_admits_only_its_electors() -> None:
    """A decision admits only its electors, because another member that accepted may be on no roster."""
    assert not accepted(NEWCOMER).complete().admitted
    one = accepted(NEWCOMER)
    assert one.vote is not None
    chosen = replace(one.vote, command=replace(one.vote.command, electors=(A, B, NEWCOMER.me)))
    assert replace(one, vote=chosen).complete().admitted


def test_an_adopted_configuration_admits_its_electors() -> None:
    """A new member that has missed the decision that made it an elector is admitted when it learns of it."""
    assert NEWCOMER.adopt(replace(ME.config, number=1, electors=(A, B, D))).admitted


def test_a_member_that_is_no_elector_stays_admitted() -> None:
    """A decision does not revoke the admission of a member that it does not make an elector."""
    assert accepted(NEWCOMER.admit()).complete().admitted


def test_a_new_member_applies_its_vote_only_if_it_leads_to_the_decided_configuration() -> None:
    """A member that is not admitted compares configurations, because others may have decided without it."""
    one = accepted(NEWCOMER)
    own, other = one.complete().config, one.config.after(replace(COMMAND, electors=(A,)))

    assert [True, False, False] == [one.has_accepted(1, config) for config in (own, other, None)]
    assert not NEWCOMER.leads_to(own)


def test_a_repeated_admission_is_confirmed_during_a_ballot() -> None:
    """An elector confirms a member of its roster during a ballot, and can still accept the proposal."""
    for one in (promised(ME), accepted(ME)):
        assert (one, True) == one.add_to_roster(C)


def test_new_owners_are_on_the_roster() -> None:
    """New owners are put on the roster, so that the next decision asks them about their addresses."""
    one = accepted(ME)
    assert one.vote is not None
    given = RingRuns(RingId("default", Family.V4), (Run(0, 4, Token(1, 0), D, D),))
    gives = replace(one.vote, command=replace(one.vote.command, statements=(given,)))

    assert D not in one.complete().roster
    assert D in replace(one, vote=gives).complete().roster


def test_a_new_member_adopts_the_configuration() -> None:
    """
    A new member adopts the configuration without the earlier decisions.

    Fenced members stay fenced unless they were removed.
    """
    decided = accepted(ME).complete().config
    one = promised(NEWCOMER, LOW, C, X).adopt(decided)

    assert decided == one.config
    assert {C} == one.fenced
    assert one.promised is None
    assert not one.admitted


# Decisions of a majority

MAJORITY = replace(ME, config=replace(ME.config, by_majority=True))


def test_addresses_stay_withheld_until_the_decision() -> None:
    """A higher ballot releases no withheld address, because a majority may have accepted the earlier one."""
    some = (RingRanges(RingId("default", Family.V4), (Range(0, 4),)),)
    one, _ = MAJORITY.promise(replace(prepare(LOW, X), vacates=some), ())
    one = promised(one, HIGH)

    assert some == one.withheld
    assert () == one.adopt(replace(one.config, number=1)).withheld


def test_listing_names_stops_an_elector_from_storing_more() -> None:
    """An elector that has listed its names stores no more until the decision, even in a higher ballot."""
    listed, _ = MAJORITY.promise(replace(prepare(LOW, X), names=True), ())

    assert promised(MAJORITY).stores_names()
    assert not listed.stores_names()
    assert not promised(listed, HIGH).stores_names()
    assert listed.adopt(replace(listed.config, number=1)).stores_names()


def test_only_electors_that_decide_by_majority_store_names() -> None:
    """Other members store no names, and neither do electors while decisions need all members."""
    assert not replace(NEWCOMER, config=MAJORITY.config).stores_names()
    assert not ME.stores_names()


def test_only_the_proposer_declines_to_close_a_member_that_it_has_heard() -> None:
    """Only the proposer declines to close a member that it has heard, because closing takes no address."""
    assert None is why(MAJORITY.promise(prepare(LOW, X), (X,)), MAJORITY)
    assert Objection.HEARD is why(MAJORITY.promise(prepare(Ballot(1, 1, B), X), (X,)), MAJORITY)


def test_a_vote_is_complete_only_with_its_own_ballot() -> None:
    """
    A vote counts as decided only for its own ballot, unless decisions need all members.

    In that case the decision number is enough.
    """
    one = accepted(MAJORITY)

    assert [True, False, False] == [one.has_accepted(1, ballot=ballot) for ballot in (LOW, HIGH, None)]
    assert not one.has_accepted(2, ballot=LOW)
    assert accepted(ME).has_accepted(1)


def test_a_member_may_miss_decisions_once_it_has_accepted_majorities() -> None:
    """
    A member that has accepted majority decisions may miss some.

    It may not have heard that the decision to switch is complete.
    """
    vote = Vote(LOW, replace(COMMAND, by_majority=True))

    assert not accepted(ME).may_miss_decisions
    assert all(state.may_miss_decisions for state in (replace(ME, vote=vote), MAJORITY, NEWCOMER))


def test_a_closed_member_is_ignored_only_during_ballots() -> None:
    """A closed member is ignored only during ballots. It leaves the roster, and later ballots can omit it."""
    closing = Command((), (), (A, B, C), by_majority=True, closes=(X,))
    done = replace(promised(MAJORITY), vote=Vote(LOW, closing)).complete()
    assert [{A, B, C}, set(), set()] == [done.roster, done.fenced, done.ignored]
    again, declined = done.promise(prepare(LOW, number=2), ())

    assert declined is None
    assert {X} == again.ignored


def test_a_member_adopts_decisions_that_it_has_missed() -> None:
    """
    A member that adopts missed decisions stays admitted, and its vote is void.

    Only an elector keeps its roster.
    """
    config = replace(MAJORITY.config, number=3, electors=(A, B, C), closed=(X,))
    one = accepted(MAJORITY).adopt(config)

    assert AcceptorState(B, config, frozenset((A, B, C)), admitted=True) == one
    assert not accepted(MAJORITY).adopt(replace(config, electors=(A,))).roster


# Disk

DOUBLY = promised(ME, Ballot(2, 1, A), C, X)
STATES = {
    "begun": ME,
    "promised": promised(ME),
    "vacates": replace(promised(ME), withholds=(RingRanges(RingId("default", Family.V4), (Range(0, 4),)),)),
    "on the roster": promised(ME).add_to_roster(D)[0],
    "accepted": accepted(ME, A, B, D),
    "decided": accepted(ME, A, B, D).complete(),
    "fenced besides": replace(DOUBLY, vote=Vote(LOW, COMMAND)).complete(),
    "admitted": NEWCOMER.admit(),
    "adopted": NEWCOMER.adopt(accepted(ME).complete().config),
}


def follows(was: AcceptorState, now: AcceptorState) -> bool:
    """Whether the first state can become the second one: decisions and admissions stay."""
    return was.me == now.me and was.config.number <= now.config.number and was.admitted <= now.admitted


@pytest.mark.parametrize(
    ("before", "after"),
    [(earlier, other) for earlier in STATES for other in STATES if follows(STATES[earlier], STATES[other])],
)
def test_a_restart_restores_the_state(before: str, after: str) -> None:
    """Replaying the records that were put and deleted on the way to any state restores that state."""
    was, is_now = STATES[before], STATES[after]
    disk: dict[RecordKey, Record] = {}
    for earlier, other in ((AcceptorState.new(was.me, BIRTH), was), (was, is_now)):
        put, delete = other.records_since(earlier)
        for key in delete:
            disk.pop(key, None)
        disk.update((record.record_key, record) for record in put)

    assert is_now == AcceptorState.restore(is_now.me, BIRTH, disk.values())


def test_an_unchanged_state_is_not_written() -> None:
    """Saving an unchanged state puts and deletes no records."""
    assert ([], []) == accepted(ME).records_since(accepted(ME))


def test_a_new_identity_keeps_only_the_configuration() -> None:
    """A new identity keeps only the configuration. It is not admitted, and has no promise and no vote."""
    one = accepted(ME, A, B, D)
    put, _ = one.records_since(AcceptorState.new(B, BIRTH))
    disk = {record.record_key: record for record in put}
    for key in one.identity_keys():
        disk.pop(key, None)
    later = AcceptorState.restore(Peer("b", 2), BIRTH, disk.values())

    assert AcceptorState.new(Peer("b", 2), BIRTH) == later
    assert not later.admitted
