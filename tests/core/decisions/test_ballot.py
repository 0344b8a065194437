"""One ballot from its proposer's side."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any
from zlib import crc32

import pytest

from ring.address import Family, Range
from ring.ring import TOTALS, Peer, Ring, Run, Token
from weaveipam.core.decisions.acceptor import USES_MAX, AcceptorState, promise_reply
from weaveipam.core.decisions.ballot import DecisionRequest, Proposal
from weaveipam.core.decisions.unanimous import UnanimousProposal
from weaveipam.core.protocol.decisions import (
    SURVIVORS_SKIP,
    Ballot,
    ClusterConfig,
    Command,
    Removal,
    RingRanges,
    Vote,
)
from weaveipam.core.protocol.messages.voting import AddressUse, Promise
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange, RingId, RingRuns

A, B, C, D, X, Y = (Peer(name, 1) for name in "abcdxy")
RING = RingId("default", Family.V4)
BIRTH = ClusterGenesis(bytes(16), (A, B, X), ())
SPLIT = (Run(0, 8, Token(0, 0), A, A), Run(8, 16, Token(0, 0), B, B), Run(16, 24, Token(0, 0), X, X))
REMOVE_X = DecisionRequest(removes=frozenset({X}))


def weigh(told: RingRuns) -> int:
    """A digest without a key that differs for different runs."""
    return sum(crc32(repr(run).encode()) for run in told.runs) % TOTALS


def ring(*said: Run, split: Iterable[Run] = SPLIT) -> dict[RingId, Ring]:
    """The first owners of all addresses, except for these runs."""
    cut = [piece for run in split for piece in without(run, said)]
    return {RING: Ring.of([*cut, *said])}


def without(run: Run, said: Iterable[Run]) -> list[Run]:
    """The parts of a run around others."""
    pieces = [run]
    for other in said:
        pieces = [
            piece.clipped(start, stop)
            for piece in pieces
            for start, stop in (
                (piece.start, min(piece.stop, other.start)),
                (max(piece.start, other.stop), piece.stop),
            )
            if start < stop
        ]
    return pieces


def begun(known: dict[RingId, Ring] | None = None, wanted: DecisionRequest = REMOVE_X) -> Proposal:
    """The first ballot of A, which has promised itself."""
    known = ring() if known is None else known
    proposal = UnanimousProposal.begin(AcceptorState.new(A, BIRTH), known, wanted, 1)
    return told_by(proposal, A, known)


def told_by(
    proposal: Proposal, member: Peer, known: dict[RingId, Ring], vote: Vote | None = None
) -> Proposal:
    """The ballot after the promise of a member."""
    asked = proposal.prepare(weigh)
    acceptor_state, declined = AcceptorState.new(member, BIRTH).promise(asked, ())
    assert declined is None
    return proposal.add_promise(
        member, promise_reply(replace(acceptor_state, vote=vote), known, asked, weigh)
    )


def command_of(proposal: Proposal, known: dict[RingId, Ring] | None = None) -> Command:
    """The command that is proposed."""
    found = proposal.with_command(ring() if known is None else known).command
    assert found is not None
    return found


def owners(found: Command) -> dict[int, str]:
    """The owner of each address in a command."""
    return {
        address: run.owner.name
        for statement in found.statements
        for run in statement.runs
        for address in range(run.start, run.stop)
    }


def test_the_quorum_is_every_member_that_is_not_fenced() -> None:
    """The quorum is every unfenced member on the proposer's roster or on a roster in a promise."""
    one = begun()
    assert {A, B} == one.participants
    assert {B} == one.awaited
    asked = one.prepare(weigh)
    promise = Promise(1, asked.ballot, 1, True, (), None, (A, B, D, X))
    one = one.add_promise(B, promise)

    assert {A, B, D} == one.participants
    assert {D} == one.awaited
    assert not one.is_promised()


def test_late_promises_do_not_count() -> None:
    """Promises are ignored if they are for another ballot or an earlier request, or once a command exists."""
    one = begun()
    good = promise_reply(AcceptorState.new(B, BIRTH), ring(), one.prepare(weigh), weigh)

    for other in (replace(good, number=2), replace(good, ballot=Ballot(1, 9, A)), replace(good, asked=2)):
        assert one is one.add_promise(B, other)
    assert one.add_promise(B, good).is_promised()
    done = one.add_promise(B, good).with_command(ring())
    assert done is done.add_promise(B, good)


def test_addresses_of_removed_members_get_new_owners() -> None:
    """Only removed members' addresses get new owners, with the decision number as their generation."""
    found = command_of(told_by(begun(), B, ring()))

    assert {*range(16, 24)} == owners(found).keys()
    assert {"a", "b"}.issuperset(owners(found).values())
    assert {Token(1, 0)} == {run.token for statement in found.statements for run in statement.runs}
    assert (X,) == found.removes


def test_a_grant_that_only_its_receiver_knows_counts() -> None:
    """If only the receiver knows of a grant, the addresses stay with it, and all members learn that."""
    granted = Run(16, 20, Token(0, 1), B, X)
    one = told_by(begun(), B, ring(granted))
    found = command_of(one)

    assert one.differs
    assert {"b"} == {owners(found)[address] for address in range(16, 20)}
    assert granted in [run for statement in found.statements for run in statement.runs]


def test_a_promise_can_reveal_more_addresses() -> None:
    """All members promise again if a fenced member owns addresses that the proposer did not ask about."""
    granted = Run(8, 12, Token(0, 1), X, B)
    one = told_by(begun(), B, ring(granted))
    assert one.is_promised()
    wider = one.with_more_spans()
    assert wider is not None

    assert (2, frozenset(), Ballot(1, 1, A)) == (wider.asked, wider.promised, wider.ballot)
    assert (RingRanges(RING, (Range(8, 12), Range(16, 24))),) == wider.spans
    again = told_by(told_by(wider, A, ring()), B, ring(granted))
    assert again.is_promised()
    assert again.with_more_spans() is None
    assert {*range(8, 12), *range(16, 24)} == owners(command_of(again)).keys()


def test_addresses_of_earlier_removals_are_taken_too() -> None:
    """
    A removal also takes over the addresses of members that were removed earlier.

    Newer members may not know who got these addresses, and they may be the only members left.
    """
    decided = ClusterConfig(3, (B,), (), (Removal(2, Y),))
    known = ring(
        split=(Run(0, 8, Token(0, 0), A, A), Run(8, 16, Token(0, 0), Y, Y), Run(16, 24, Token(0, 0), B, B))
    )
    acceptor_state = replace(AcceptorState.new(A, BIRTH), config=decided, roster=frozenset({A}))
    one = Proposal.begin(
        acceptor_state, known, DecisionRequest(removes=frozenset({B}), survivors=frozenset("a")), 1
    )
    asked = one.prepare(weigh)
    one = one.add_promise(A, promise_reply(acceptor_state, known, asked, weigh))

    assert one.is_promised()
    assert one.with_more_spans() is None
    assert dict.fromkeys(range(8, 24), "a") == owners(command_of(one, known))
    assert (B,) == command_of(one, known).removes


def test_an_accepted_command_is_proposed_again() -> None:
    """An accepted command is proposed again, in place of the proposer's own request."""
    vote = Vote(Ballot(1, 1, C), Command((X,), (), (B,)))
    stale = ring(Run(16, 24, Token(1, 0), B, B))  # a command with this number has already taken effect
    one = told_by(begun(wanted=DecisionRequest(removes=frozenset({X, C}))), B, stale, vote)

    assert vote.command == command_of(one, stale)


def test_a_decision_needs_the_whole_quorum() -> None:
    """A decision is complete once all members of the quorum have accepted."""
    one = told_by(begun(), B, ring()).with_command(ring())

    assert not one.add_accepted(A).is_decided()
    assert one.add_accepted(A).add_accepted(B).is_decided()
    assert {B} == one.add_accepted(A).awaited


def test_only_electors_get_the_roster() -> None:
    """Only current and new electors get the roster with the command."""
    wide = replace(told_by(begun(), B, ring()), participants=frozenset({A, B, C, D}))
    one = wide.with_command(ring())
    assert one.command is not None
    others = {A, B, C, D} - set(one.command.electors)

    assert {D} == others
    assert (A, B, C, D) == one.accept(A).roster
    assert () == one.accept(D).roster


def test_losing_most_electors_needs_the_survivors() -> None:
    """
    Removing a majority of the electors needs a list of survivors.

    The message lists the known members, or the names that do not match them.
    """
    acceptor_state = replace(AcceptorState.new(A, BIRTH), roster=frozenset({A, C}))
    both = DecisionRequest(removes=frozenset({B, X}))

    def unaffirmed(survivors: frozenset[str] | None) -> str:
        one = Proposal.begin(acceptor_state, ring(), replace(both, survivors=survivors), 1)
        return one.survivors_problem()

    assert "this one knows a,c" in unaffirmed(None)
    assert "check d" in unaffirmed(frozenset({"a", "d"}))
    assert not unaffirmed(frozenset({"a", "c"}))


def test_there_is_an_odd_number_of_electors() -> None:
    """The number of electors is odd, and at most seven."""
    many = [Peer(f"m{number:02}", 1) for number in range(20)]
    one = replace(told_by(begun(), B, ring()), participants=frozenset({A, B, *many}))

    assert 7 == len(set(command_of(one).electors) & {A, B, *many})
    assert (A,) == command_of(
        replace(one, participants=frozenset({A}), state=replace(one.state, config=lone()))
    ).electors


def lone() -> ClusterConfig:
    """The state of A in a cluster with one elector."""
    return ClusterConfig(0, (A,), ())


def test_the_proposer_owns_new_addresses() -> None:
    """The proposer owns new addresses, with the decision number as their generation."""
    founds = (RingRanges(RING, (Range(100, 108),)),)
    found = command_of(told_by(begun(wanted=DecisionRequest(new_space=founds)), B, ring()))

    assert (RingRuns(RING, (Run(100, 108, Token(1, 0), A, A),)),) == found.statements


def test_a_new_manual_pool_is_divided() -> None:
    """A new manual pool is divided, so that its addresses can be allocated while the proposer is down."""
    pool = Pool("q", "default", (PoolRange(Family.V4, Range(96, 128), 27),), manual=True)
    wanted = DecisionRequest(put=(pool,), new_space=(RingRanges(RING, (Range(96, 128),)),))
    (statement,) = command_of(told_by(begun(wanted=wanted), B, ring())).statements

    shares = [(run.start, run.stop, run.owner.name) for run in statement.runs]
    assert [(96, 106, "a"), (106, 117, "b"), (117, 128, "x")] == shares
    assert {Token(1, 0)} == {run.token for run in statement.runs}


def test_each_range_of_a_manual_pool_is_divided() -> None:
    """
    Each range of a manual pool is divided separately, because some claims may use only that range.

    Very small ranges are divided together.
    """
    ranges = (Range(30, 31), Range(32, 33), Range(34, 35), Range(40, 49), Range(50, 59), Range(60, 69))
    pool = Pool("q", "default", tuple(PoolRange(Family.V4, part, 24) for part in ranges), manual=True)
    wanted = DecisionRequest(put=(pool,), new_space=(RingRanges(RING, ranges),))
    (statement,) = command_of(told_by(begun(wanted=wanted), B, ring())).statements

    assert [A, B, X] * 4 == [run.owner for run in statement.runs]


def test_addresses_without_a_known_owner_are_taken() -> None:
    """A removal takes over addresses whose owner no remaining member knows, and leaves the others alone."""
    grown = Pool("p", "default", (PoolRange(Family.V4, Range(0, 32), 27),))
    acceptor_state = replace(AcceptorState.new(A, BIRTH), config=ClusterConfig(3, (A, B), (grown,)))
    one = Proposal.begin(acceptor_state, ring(), REMOVE_X, 1)
    asked = one.prepare(weigh)
    assert (RingRanges(RING, (Range(16, 32),)),) == asked.spans
    one = one.add_promise(A, promise_reply(acceptor_state, ring(), asked, weigh))
    knows = ring(Run(24, 28, Token(3, 0), B, C))
    one = one.add_promise(B, promise_reply(replace(acceptor_state, me=B), knows, asked, weigh))

    assert one.with_more_spans() is None
    assert {*range(16, 24), *range(28, 32)} == owners(command_of(one)).keys()


def test_unknown_owners_matter_only_after_removals() -> None:
    """A member that does not know all owners yet can still propose a change of pools."""
    pools = (Pool("p", "default", (PoolRange(Family.V4, Range(0, 32), 27),)),)
    acceptor_state = replace(
        AcceptorState.new(A, BIRTH), config=ClusterConfig(3, (A,), pools), roster=frozenset({A})
    )
    one = Proposal.begin(acceptor_state, ring(), DecisionRequest(drop=("p",)), 1)
    one = one.add_promise(A, promise_reply(acceptor_state, ring(), one.prepare(weigh), weigh))

    assert () == command_of(one).statements


def test_a_vote_fails_if_its_addresses_are_in_use() -> None:
    """
    A vote is dropped if its addresses are in use.

    All members withhold the addresses first, so a use proves that the vote was not decided.
    """
    pools = (Pool("p", "default", (PoolRange(Family.V4, Range(0, 24), 27),)),)
    vote = Vote(Ballot(0, 1, C), Command((), (), (B,), (), ("p",)))
    everything = (RingRanges(RING, (Range(0, 24),)),)
    states = [
        replace(AcceptorState.new(peer, BIRTH), config=ClusterConfig(0, (A, B), pools)) for peer in (A, B)
    ]
    one = UnanimousProposal.begin(replace(states[0], roster=frozenset({A, B})), ring(), DecisionRequest(), 1)

    def told(proposal: Any, *uses: AddressUse) -> Any:
        asked = proposal.prepare(weigh)
        for acceptor_state in (replace(states[0], vote=vote), states[1]):
            proposal = proposal.add_promise(
                acceptor_state.me, promise_reply(acceptor_state, ring(), asked, weigh, uses)
            )
        return proposal

    bound = told(one).with_withholding_round()
    assert bound is not None
    assert everything == bound.prepare(weigh).vacates
    unused = told(bound)
    assert unused.with_withholding_round() is None
    assert unused.without_failed_vote() is None
    assert not unused.is_blocked()
    assert vote.command == command_of(unused)

    used = told(bound, AddressUse("key", RING, Range(0, 1)))
    assert used.is_blocked()
    free = used.without_failed_vote()
    assert free is not None
    again = told(free).with_withholding_round()
    assert again is not None
    assert () == again.prepare(weigh).vacates
    assert () == command_of(told(again)).drop


@pytest.mark.parametrize("same", [True, False])
def test_a_promise_has_statements_only_if_digests_differ(same: bool) -> None:
    """A promise contains statements only if the member's digest differs from the proposer's."""
    asked = begun().prepare(weigh)
    known = ring() if same else ring(Run(16, 17, Token(0, 5), B, X))
    promise = promise_reply(AcceptorState.new(B, BIRTH), known, asked, weigh)

    assert same == promise.same
    assert same == (not promise.statements)


def test_only_electors_send_their_roster() -> None:
    """Only electors send their roster, because the rosters of other members may be outdated."""
    asked = begun().prepare(weigh)

    assert (A, B, X) == promise_reply(AcceptorState.new(B, BIRTH), ring(), asked, weigh).roster
    assert () == promise_reply(AcceptorState.new(D, BIRTH), ring(), asked, weigh).roster


def test_a_promise_lists_some_addresses_in_use() -> None:
    """A promise lists only some addresses in use, which is enough to explain why a range must stay."""
    uses = [AddressUse(f"key {number}", RING, Range(number, number + 1)) for number in range(USES_MAX + 5)]
    promise = promise_reply(AcceptorState.new(B, BIRTH), ring(), begun().prepare(weigh), weigh, uses)

    assert tuple(uses[:USES_MAX]) == promise.uses


# Decisions of a majority

FIRST = AcceptorState.new(A, BIRTH)
LATER = Command((), (), (A, B, X), open=("red",), by_majority=True)
NOTHING = DecisionRequest()


def by_majority(request: DecisionRequest, *promised: Peer, **config: Any) -> Proposal:
    """A ballot of A among the electors A, B and X and the member C, after some further promises."""
    state = replace(
        FIRST, config=replace(FIRST.config, by_majority=True, **config), roster=FIRST.roster | {C}
    )
    one = Proposal.begin(state, ring(), request, 1)
    for member in (A, *promised):
        one = with_promise(one, member)
    return one


def with_promise(one: Proposal, member: Peer, **said: Any) -> Proposal:
    """The ballot after a promise with these fields."""
    promise = Promise(one.number, one.ballot, one.asked, True, (), None, ())
    return one.add_promise(member, replace(promise, **said))


def is_decided_by(one: Proposal, *members: Peer) -> bool:
    """Whether a ballot is complete once these members have accepted its command."""
    return replace(one.with_command(ring()), accepted=frozenset(members)).is_decided()


def test_a_majority_of_the_electors_decides() -> None:
    """
    A majority of the electors decides, and other members do not count.

    Only members that have promised are asked to accept.
    """
    assert not by_majority(NOTHING, C).is_promised()
    one = by_majority(NOTHING, B, C)

    assert one.is_promised()
    assert {A, B, C} == one.with_command(ring()).awaited
    assert is_decided_by(one, A, B)
    assert not is_decided_by(one, A, C)
    assert [False, True] == [command_of(it).all_promised for it in (one, with_promise(one, X))]


def test_an_absent_elector_is_replaced_only_on_request() -> None:
    """An absent elector is replaced only on request, and stays if it promises after all."""
    away = DecisionRequest(overdue_electors=frozenset({X}))

    assert (A, B, X) == command_of(by_majority(NOTHING, B, C)).electors
    assert (A, B, C) == command_of(by_majority(away, B, C)).electors
    assert (A, B, X) == command_of(by_majority(away, B, C, X)).electors


def test_a_majority_of_the_next_electors_must_take_part() -> None:
    """A majority of the next electors must take part, even if a repeated proposal chose unknown ones."""
    vote = Vote(Ballot(0, 1, X), replace(LATER, electors=(B, D, Y)))
    one = with_promise(by_majority(NOTHING), B, vote=vote)
    assert {D, Y} <= one.awaited
    assert not one.is_promised()
    one = with_promise(one, D)

    assert one.is_promised()
    assert not is_decided_by(one, A, B)
    assert is_decided_by(one, A, B, D)


def test_a_removal_only_closes_while_a_promise_is_missing() -> None:
    """
    A removal only closes the daemon while a promise is missing.

    The promise of a member that has just heard from the daemon counts as missing.
    """
    one = by_majority(REMOVE_X, B)
    for lacking in (one, with_promise(one, C, heard=(X,))):
        closing = command_of(lacking)
        assert ((X,), (), ()) == (closing.closes, closing.removes, closing.statements)
    freeing = command_of(with_promise(with_promise(one, C, heard=(X,)), C))

    assert ((), (X,), {*range(16, 24)}) == (freeing.closes, freeing.removes, set(owners(freeing)))


def test_any_ballot_with_all_promises_frees_closed_members() -> None:
    """Any ballot that collects all promises frees the closed members, without asking them."""
    one = by_majority(DecisionRequest(open=("red",)), B, closed=(X,), electors=(A, B))
    assert ({C}, ()) == (set(one.awaited), command_of(one).removes)

    assert (X,) == command_of(with_promise(one, C)).removes


def test_a_change_needs_the_owners_of_its_addresses() -> None:
    """A change needs the owners of its addresses. Once all members have promised, no other owner exists."""
    vacates, some, rest = ((RingRanges(RING, (Range(*ends),)),) for ends in ((8, 16), (8, 12), (12, 16)))
    one = with_promise(by_majority(DecisionRequest(drop=("p",), vacates=vacates)), B, owned=some)

    assert one.lacks_owners()
    assert not with_promise(one, C, owned=rest).lacks_owners()
    assert not with_promise(with_promise(one, C), X).lacks_owners()
    assert () == one.with_new_round().withheld


def test_addresses_are_withheld_once_a_majority_has_promised() -> None:
    """Once a majority has promised, the proposer asks again in the same ballot, to withhold the addresses."""
    vacates = (RingRanges(RING, (Range(8, 16),)),)
    first = by_majority(DecisionRequest(drop=("p",), vacates=vacates), B).with_withholding_postponed()
    second = first.with_next_round()

    assert () == first.prepare(weigh).vacates
    assert second is not None
    assert (first.ballot, vacates) == (second.ballot, second.prepare(weigh).vacates)
    assert not second.is_promised()
    assert with_promise(with_promise(second, A), B).with_next_round() is None


def test_a_change_without_some_members_names_the_owners_again() -> None:
    """
    A change that is decided without some members restates the owners of its addresses.

    The missing members then need the decision before they can receive these addresses.
    """
    vacates = (RingRanges(RING, (Range(8, 16),)),)
    one = with_promise(by_majority(DecisionRequest(drop=("p",), vacates=vacates)), B, owned=vacates)

    assert (RingRuns(RING, (Run(8, 16, Token(1, 0), B, B),)),) == command_of(one).statements
    assert () == command_of(with_promise(with_promise(one, C), X)).statements


def test_a_repeated_proposal_is_not_held_up_by_the_request() -> None:
    """A repeated proposal proceeds even if the request's addresses are in use and their owner is missing."""
    vacates = (RingRanges(RING, (Range(0, 24),)),)
    one = by_majority(DecisionRequest(drop=("p",), vacates=vacates))
    one = with_promise(one, B, vote=Vote(Ballot(0, 1, X), LATER), uses=(AddressUse("k", RING, Range(8, 9)),))

    assert (None, False, False) == (one.with_next_round(), one.is_blocked(), one.lacks_owners())
    assert LATER == command_of(one)


def test_a_stored_return_to_the_rules_of_all_members_needs_all() -> None:
    """
    A stored switch back to unanimous decisions needs all members.

    A 0.2.0 daemon may have begun it for a 0.1.0 daemon.
    """
    back = Vote(Ballot(0, 1, X), replace(LATER, by_majority=False))

    assert with_promise(by_majority(NOTHING), B, vote=back).needs_all()


def test_survivors_drop_the_proposals_of_lost_electors() -> None:
    """Survivors drop the proposals of lost electors, but repeat their own. All survivors must reply."""
    one = by_majority(DecisionRequest(removes=frozenset({B, X}), survivors=frozenset("ac")))
    assert one.needs_all()
    own = command_of(with_promise(one, C, vote=Vote(Ballot(0, 9, X), LATER)))
    assert ((B, X), (), SURVIVORS_SKIP) == (own.removes, own.open, own.skips)
    assert {Token(1 + SURVIVORS_SKIP, 0)} == {run.token for told in own.statements for run in told.runs}

    earlier = replace(own, open=("blue",))
    assert earlier == command_of(with_promise(one, C, vote=Vote(Ballot(2, 1, C), earlier)))


def test_a_proposer_that_has_promised_a_higher_ballot_does_not_complete_its_own() -> None:
    """A proposer that has promised a higher ballot abandons its own, since the promise may be relied on."""
    one = by_majority(NOTHING, B)

    assert not one.is_overtaken(replace(one.state, promised=one.ballot))
    assert one.is_overtaken(replace(one.state, promised=Ballot(0, 2, B)))
