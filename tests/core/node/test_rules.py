"""Each safety rule for decisions in isolation. The explorer's tests show what goes wrong without it."""

from __future__ import annotations

from itertools import combinations

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP, Ballot, Command, RingRanges, Vote
from weaveipam.core.protocol.values import RingId, RingRuns
from weaveipam.core.rules import RULES

A, B, C, D = (Peer(name, 1) for name in "abcd")


def vote(ballot: Ballot) -> Vote:
    """A vote for a command that removes as many members as the ballot has rounds, to tell votes apart."""
    return Vote(ballot, Command((D,) * ballot.round, (), (A,)))


def test_r1_the_highest_ballot_that_was_accepted_is_proposed_again() -> None:
    """The highest accepted ballot is proposed again. Without votes, the proposer chooses freely."""
    low, high, more = vote(Ballot(1, 2, A)), vote(Ballot(1, 2, B)), vote(Ballot(2, 1, A))

    assert high == RULES.vote_to_repeat([low, high, low])
    assert more == RULES.vote_to_repeat([more, high])
    assert RULES.vote_to_repeat([]) is None


def test_r2_statements_of_fenced_members_and_later_decisions_are_ignored() -> None:
    """Statements of fenced members and later decisions are ignored, judged by author, not owner or sender."""
    run = Run(0, 4, Token(1, 7), A, B)

    assert RULES.ignores(run, {B})
    assert not RULES.ignores(run, {A})
    assert RULES.trusts(run, {A}, 1)
    assert not RULES.trusts(run, {B}, 1)
    assert not RULES.trusts(run, (), 0), "of a decision that is not known here"


def test_r2_fenced_members_get_no_grants() -> None:
    """Fenced members get no grants, and all other members can."""
    assert not RULES.may_receive(A, {A})
    assert RULES.may_receive(B, {A})


def test_r3_another_fenced_member_needs_a_new_ballot() -> None:
    """A ballot must name all fenced members, so another fenced member needs a new ballot."""
    assert RULES.fits_ballot({A, B}, {A})
    assert RULES.fits_ballot({A, B}, {A, B})
    assert not RULES.fits_ballot({A}, {A, B})


def test_r4_all_members_must_answer() -> None:
    """All members must reply, and no member can reply for a missing one."""
    assert RULES.all_responded({A, B}, {A, B, C})
    assert not RULES.all_responded({A, B}, {A, C, D})


@pytest.mark.parametrize(
    ("fenced", "affirmed"), [((), True), ((A,), True), ((B, C), True), ((A, D), False), ((B, C, D), False)]
)
def test_r4_half_of_the_electors_know_all_members(fenced: tuple[Peer, ...], affirmed: bool) -> None:
    """Of two halves of the electors, only the half with the first elector decides."""
    assert affirmed == RULES.electors_suffice(fenced, (A, B, C, D))


def test_r5_a_proposal_takes_effect_when_it_is_decided() -> None:
    """A proposal takes effect only when it is decided. Acceptance alone changes nothing."""
    assert RULES.takes_effect(complete=True)
    assert not RULES.takes_effect(complete=False)


def test_r6_a_fenced_member_stops() -> None:
    """A fenced member stops. Fencing depends on its identity, and not only on its name."""
    assert RULES.must_stop(A, {A, B})
    assert not RULES.must_stop(A, {Peer("a", 2)})


def test_r7_a_member_that_was_heard_is_not_removed() -> None:
    """Members object to the removal of a member that they have just heard, unless it is forced."""
    assert RULES.refuses_removal({A}, forced=False)
    assert not RULES.refuses_removal({A}, forced=True)
    assert not RULES.refuses_removal((), forced=False)


def test_addresses_in_use_stay_in_their_pool() -> None:
    """Addresses in use stay in their pool, and also show that an earlier proposal was not decided."""
    assert RULES.may_vacate(in_use=False)
    assert not RULES.may_vacate(in_use=True)
    assert RULES.vote_failed(in_use=True)
    assert not RULES.vote_failed(in_use=False)


def test_all_members_withhold_the_same_addresses() -> None:
    """All members withhold the same addresses for as long as the ballot lasts."""
    some, more = (RingRanges(RingId("default", Family.V4), (Range(0, stop),)) for stop in (4, 8))

    assert RULES.all_withheld((some,), (some,))
    assert not RULES.all_withheld((some,), (more,))
    assert not RULES.all_withheld((), (some,))
    assert RULES.keeps_withholding(same_ballot=True)
    assert not RULES.keeps_withholding(same_ballot=False)


@pytest.mark.parametrize(
    ("answered", "enough"), [((B, C, D), True), ((A, D), True), ((B, C), False), ((A, Peer("x", 1)), False)]
)
def test_a_majority_of_the_electors_must_answer(answered: tuple[Peer, ...], enough: bool) -> None:
    """A majority of both the current and the next electors must reply, or half including the first."""
    assert enough == RULES.is_majority((A, B, C, D), answered)
    assert enough == RULES.has_roster((A, B, C, D), answered)


@pytest.mark.parametrize("count", range(1, 8))
def test_two_majorities_have_a_common_elector(count: int) -> None:
    """Any two majorities share an elector, so each ballot learns of earlier decisions and admissions."""
    electors = [Peer(name, 1) for name in "abcdefg"[:count]]
    groups = [set(group) for size in range(count + 1) for group in combinations(electors, size)]
    deciding = [group for group in groups if RULES.is_majority(electors, group)]
    admitting = [group for group in groups if RULES.is_admitted(electors, group)]

    assert 2 * len(deciding) == len(groups)
    assert all(group & other for group in deciding for other in (*deciding, *admitting))


def test_addresses_of_closed_members_need_all_promises() -> None:
    """Taking a closed member's addresses needs all promises, as any other member may have received some."""
    assert RULES.may_free(all_promised=True)
    assert not RULES.may_free(all_promised=False)


def test_a_token_is_renewed_from_the_generation_of_the_mark() -> None:
    """A token that its owner has renewed in the generation of a mark can be reclaimed, but no older one."""
    runs = [Run(0, 4, Token(generation, 9), A, A) for generation in (2, 3, 4)]

    assert [False, True, True] == [RULES.postdates_marks(run, marked_at=3) for run in runs]


def test_a_pool_loses_only_addresses_that_their_owners_withhold() -> None:
    """A pool loses only addresses that their owners withhold until they know the decision."""
    assert RULES.owners_suffice(())
    assert not RULES.owners_suffice((RingRanges(RingId("default", Family.V4), (Range(0, 1),)),))
    assert RULES.withholds_until_decided()


def test_a_missed_decision_comes_with_its_owners() -> None:
    """A member that has missed a decision merges all of its statements about owners."""
    statements = (RingRuns(RingId("default", Family.V4), (Run(0, 4, Token(1, 0), A, A),)),)

    assert statements == RULES.missed_statements(statements)


def test_a_vote_is_the_decision_only_if_its_ballot_was_complete() -> None:
    """A vote is the decision only if its ballot completed, as another ballot may have won instead."""
    assert RULES.is_own_vote(same_ballot=True)
    assert not RULES.is_own_vote(same_ballot=False)


def test_decisions_of_lost_electors_do_not_count() -> None:
    """Survivors do not learn the decisions of lost electors, and use higher decision numbers."""
    assert not RULES.learns_from(A, {A, B})
    assert RULES.learns_from(Peer("a", 2), {A, B})
    assert SURVIVORS_SKIP == RULES.skips()


def test_electors_admit_nobody_between_acceptance_and_decision() -> None:
    """An elector that has accepted a proposal admits nobody until the decision is complete."""
    assert RULES.may_admit(None)
    assert not RULES.may_admit(vote(Ballot(0, 1, A)))


def test_a_promise_holds_while_the_roster_is_the_same() -> None:
    """An elector that has admitted a member since its promise does not accept."""
    assert RULES.may_accept(roster_grew=False)
    assert not RULES.may_accept(roster_grew=True)


def test_a_majority_of_electors_admits_a_member() -> None:
    """A majority of the electors admits a member, or half including the first. Other members do not count."""
    assert RULES.is_admitted((A, B, C), (A, B))
    assert not RULES.is_admitted((A, B, C), (A, D))
    assert RULES.is_admitted((A, B), (A,))
    assert not RULES.is_admitted((A, B), (B,))
    assert RULES.is_admitted((A,), (A,))
