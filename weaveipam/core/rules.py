"""
The safety rules of the consensus protocol.

Each rule is a separate method, however trivial, so that the model checker can disable it and show that it is
necessary: `python -m simulations explore --without NAME` prints a counterexample. Each docstring starts with
that name. `docs/design/safety.md` lists the rules under the same names, and explains why they are sufficient.

The rules use these terms:

- The *electors* are the voting members, and a *quorum* is a majority of them. The *first elector* is the one
  whose identity sorts first. The *roster* is their list of admitted members.
- A *vote* is a proposal that a member has accepted, together with its ballot.
- A *statement* (`Run`) is an entry of the ring: the owner of a range, the statement's author, and a version
  (*token*). The token's *generation* is the number of a decision.
- A member that is being removed is *fenced*: the other members ignore it once they have promised. It is
  *closed* once a decision has ended its membership, until a decision reclaims its addresses.
- If a removal destroys the quorum, an operator must list all remaining members, the *survivors*.
- A member *withholds* addresses when it stops allocating them because a pool is about to lose them.
- A decision can *mark* an unreachable member as absent; see `decisions/absences.py`.
- A *name* is a sticky name or a cluster-wide key, of which the electors store a *record*.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from ring.ring import Peer, Run
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP, NameRecord, RingRanges, Vote
from weaveipam.core.protocol.values import RingRuns


class Rules:
    """The safety rules, as methods that the model checker can override one at a time."""

    def vote_to_repeat(self, votes: Iterable[Vote]) -> Vote | None:
        """
        R1: a proposer repeats the proposal that was accepted in the highest ballot.

        Returns that vote, or None if no member has accepted a proposal.

        Source: Lamport, "Paxos Made Simple" (2001), section 2.2, P2c.
        """
        return max(votes, key=lambda vote: vote.ballot, default=None)

    def ignores(self, run: Run, fenced: Collection[Peer]) -> bool:
        """R2: after its promise, a member ignores statements whose author is fenced."""
        return run.author in fenced

    def trusts(self, run: Run, fenced: Collection[Peer], decided: int) -> bool:
        """
        R2: a member merges a statement only if its author is not fenced and its generation is known.

        `decided` is the number of the last decision that the member knows. Statements from later decisions
        are sent again once the member has learned those decisions.
        """
        return run.token.generation <= decided and not self.ignores(run, fenced)

    def may_receive(self, peer: Peer, fenced: Collection[Peer]) -> bool:
        """R2-serves: after its promise, a member transfers nothing to fenced members."""
        return peer not in fenced

    def fits_ballot(self, fenced: Collection[Peer], more: Collection[Peer]) -> bool:
        """R3: if more members are fenced than the ballot lists, all members promise again in a new ballot."""
        return set(more) <= set(fenced)

    def all_responded(self, needed: Collection[Peer], responded: Collection[Peer]) -> bool:
        """
        R4: every remaining member must respond before a decision takes a member's addresses.

        The remaining members are those that any elector has admitted and that are not fenced.
        """
        return set(needed) <= set(responded)

    def electors_suffice(self, fenced: Collection[Peer], electors: Collection[Peer]) -> bool:
        """
        R4-affirmed, R4-half: unless a quorum of the electors remains, the operator lists the survivors.

        Returns whether the electors that are not fenced form a quorum. A quorum has admitted each member, so
        any quorum knows all members. If exactly half of the electors remain, they are a quorum only if they
        include the first elector. Otherwise two halves could remove each other.
        """
        # The first elector breaks a tie: it adds half a vote to the side that contains it.
        left = set(electors).difference(fenced)
        return 2 * len(left) + (min(electors) in left) > len(set(electors))

    def takes_effect(self, *, complete: bool) -> bool:
        """
        R5: a proposal has no effect until the decision is complete.

        If the proposal fails, the decision that replaces it uses the same tokens for different owners.
        """
        return complete

    def must_stop(self, me: Peer, fenced: Collection[Peer]) -> bool:
        """R6: a member that learns of its own removal stops immediately."""
        return me in fenced

    def refuses_removal(self, heard: Collection[Peer], *, forced: bool) -> bool:
        """R7: a member that has just heard from a daemon refuses its removal, unless that is forced."""
        return bool(heard) and not forced

    # Pool changes

    def may_vacate(self, *, in_use: bool) -> bool:
        """`uses`: a pool change removes no address that is in use at any member."""
        return not in_use

    def vote_failed(self, *, in_use: bool) -> bool:
        """
        `votes`: an accepted proposal is discarded only if it would remove an address that is in use.

        A member that accepts a proposal stops allocating the addresses that the proposal removes from a pool.
        So a member that uses such an address has not accepted the proposal, and after its new promise it
        never will.
        """
        return in_use

    def all_withheld(self, asked: Collection[RingRanges], vacated: Collection[RingRanges]) -> bool:
        """`taken-up`: all members must have promised to withhold the addresses that the proposal removes."""
        return set(asked) == set(vacated)

    def keeps_withholding(self, *, same_ballot: bool) -> bool:
        """
        `late-call`: a member withholds addresses for as long as the ballot lasts.

        The proposer may ask about different addresses in a later round of the same ballot, and its earlier
        request may arrive last.
        """
        return same_ballot

    # Majority decisions

    def is_majority(self, electors: Collection[Peer], responded: Collection[Peer]) -> bool:
        """`majority`: more than half of the electors must respond, or exactly half including the first."""
        return self.electors_suffice(set(electors).difference(responded), electors)

    def has_roster(self, electors: Collection[Peer], accepted: Collection[Peer]) -> bool:
        """`new-electors`: a quorum of the next electors must accept too, and thereby receives the roster."""
        return self.is_majority(electors, accepted)

    def may_free(self, *, all_promised: bool) -> bool:
        """
        `closed`: a closed member's addresses are reclaimed only if all remaining members have promised.

        The rule `renewed` is the only exception.
        """
        return all_promised

    def owners_suffice(self, unconfirmed: Collection[RingRanges]) -> bool:
        """
        `owners`: a pool loses only addresses that the promising members own and withhold.

        The rule applies unless all members have promised. `unconfirmed` contains the addresses that no
        promise covers.
        """
        return not unconfirmed

    def withholds_until_decided(self) -> bool:
        """
        `withheld`: a member withholds addresses until it learns the decision, even during later ballots.

        The electors may have made the decision without this member.
        """
        return True

    def restates_owners(self, *, all_promised: bool) -> bool:
        """
        `restated`: unless all members have promised, a decision reissues the addresses that it excludes.

        The addresses keep their owners but get the decision's generation. A member that has missed the
        decision ignores that generation, so it cannot receive and allocate them.
        """
        return not all_promised

    def missed_statements(self, statements: tuple[RingRuns, ...]) -> tuple[RingRuns, ...]:
        """`caught-up`: a member learns a missed decision together with the owners that it assigns."""
        return statements

    def is_own_vote(self, *, same_ballot: bool) -> bool:
        """`own-ballot`: a member applies its vote only if that same ballot made the decision."""
        return same_ballot

    def learns_from(self, sender: Peer, fenced: Collection[Peer]) -> bool:
        """
        `lost-majority`: a member learns neither decisions nor owners from fenced members.

        If the fenced members were a quorum, they may have made decisions that the survivors make differently.
        """
        return sender not in fenced

    def skips(self) -> int:
        """`skips`: survivors skip decision numbers, to supersede the lost electors' decisions."""
        return SURVIVORS_SKIP

    # Members that are marked as absent

    def may_transfer_to(self, peer: Peer, absent: Collection[Peer]) -> bool:
        """`absent`: a member transfers nothing to a member that it knows to be marked as absent."""
        return peer not in absent

    def postdates_marks(self, run: Run, marked_at: int) -> bool:
        """
        `renewed`: without the marked members, a decision takes only addresses renewed since the marks.

        `marked_at` is the number of the latest decision that marked one of those members as absent. Every
        owner of an address with at least that generation knew the marks, so none has transferred the address
        to a marked member.
        """
        return run.token.generation >= marked_at

    def ignores_late_grant(self, run: Run, me: Peer, removed: Collection[Peer]) -> bool:
        """
        `late-grant`: after its promise, a member accepts no address from a previously removed member.

        The removed member may have received the address from a member that was marked as absent. Its removal
        then missed the address, and the current decision reclaims it.
        """
        return run.owner == me and run.author in removed

    # Names

    def is_name_stored(self, electors: Collection[Peer], stored_by: Collection[Peer]) -> bool:
        """`name-stored`: a member uses a new name only after a quorum of the electors has stored it."""
        return self.is_majority(electors, stored_by)

    def freezes_names(self, *, listed: bool) -> bool:
        """`names-frozen`: after listing the names in use, a member adds none until it learns the decision."""
        return listed

    def passes_names_on(self, *, new_electors: bool) -> bool:
        """`names-passed`: a decision that chooses different electors gives them all names in use."""
        return new_electors

    def ends_name(self, stored: NameRecord, ended: NameRecord) -> bool:
        """`name-ended`: the *end* (tombstone) of a name does not delete the record of a later use."""
        return stored.token <= ended.token

    def stores_ends(self) -> bool:
        """`end-stored`: an elector stores a name's end, because another elector may still have the record."""
        return True

    def is_outdated(self, record: NameRecord, listed: int) -> bool:
        """
        `names-listed`: a complete list of names supersedes the records that electors stored before it.

        `listed` is the number of the decision that delivered the list. A record with number 0 is undated, and
        is never outdated.
        """
        return 0 < record.number <= listed

    # Admission of new members

    def may_admit(self, vote: Vote | None) -> bool:
        """
        `enrols`: an elector admits no member between accepting a proposal and the end of the decision.

        Otherwise the decision would overlook the new member.
        """
        return vote is None

    def may_accept(self, *, roster_grew: bool) -> bool:
        """`answer-stands`: an elector that has admitted a member since its promise does not accept."""
        return not roster_grew

    def may_complete(self, *, admitted: bool, same: bool) -> bool:
        """
        `passed-over`: a member that is not yet admitted applies its vote only if it equals the decision.

        If all electors that knew the member were removed, the others may have made a different decision
        without it. `same` is whether the vote results in the configuration that was decided.
        """
        return admitted or same

    def decision_admits(self, *, elector: bool) -> bool:
        """
        `admits`: a decision admits only the members that it makes electors.

        Having accepted the proposal is not enough for admission, because a later ballot may have decided it
        without knowing that member.
        """
        return elector

    def is_admitted(self, electors: Collection[Peer], admitted_by: Collection[Peer]) -> bool:
        """`admitted`: a new member may own addresses only after a quorum has stored its name."""
        return self.electors_suffice(set(electors).difference(admitted_by), electors)


RULES = Rules()
"""The rules that daemons follow."""
