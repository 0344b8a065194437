"""
Deliberately unsafe variants of the daemon's safety rules, each with one rule disabled.

`weaveipam.core.rules.Rules` has one method for each rule that keeps decisions (Paxos instances) safe. Each
class here overrides one method, and its docstring describes the faulty behaviour that results. `cases` pairs
each class with a small cluster in which the model checker then finds a counterexample, which shows that the
rule is necessary.

The docstrings use these terms from `docs/design/safety.md`:

- A *statement* assigns an owner to an address, with a version called a *token*.
- A member that is being removed is *fenced*: the others ignore it once they have promised in the ballot.
- *Electors* are the voting members. They store the *roster*, which lists all admitted members.
- A member *withholds* (stops allocating) the addresses that a proposal would remove from a pool.
"""

# ruff: noqa: ARG002 - the overrides keep the signatures of `Rules`, but ignore most arguments

from __future__ import annotations

from collections.abc import Collection, Iterable

from ring.ring import Peer, Run
from weaveipam.core.protocol.decisions import NameRecord, RingRanges, Vote
from weaveipam.core.protocol.values import RingRuns
from weaveipam.core.rules import Rules


class IgnoresEarlierVotes(Rules):
    """A proposer proposes a new value, even if members have accepted a proposal in an earlier ballot."""

    def vote_to_repeat(self, votes: Iterable[Vote]) -> Vote | None:
        return None


class TrustsFenced(Rules):
    """A member still merges statements by fenced members after it has promised."""

    def ignores(self, run: Run, closed: Collection[Peer]) -> bool:
        return False


class TransfersToFenced(Rules):
    """A member still transfers addresses to fenced members after it has promised."""

    def may_receive(self, asker: Peer, closed: Collection[Peer]) -> bool:
        return True


class WidensRemovalWithinBallot(Rules):
    """A proposer adds members to a removal without collecting new promises in a new ballot."""

    def fits_ballot(self, fenced: Collection[Peer], more: Collection[Peer]) -> bool:
        return True


class RemovesByMajority(Rules):
    """A majority can take a removed member's addresses, although all remaining members should respond."""

    def all_responded(self, needed: Collection[Peer], responded: Collection[Peer]) -> bool:
        return 2 * len(set(needed).intersection(responded)) > len(set(needed))


class RemovesOnOneResponse(Rules):
    """A single response suffices to take a removed member's addresses."""

    def all_responded(self, needed: Collection[Peer], responded: Collection[Peer]) -> bool:
        return bool(responded)


class NeedsNoSurvivorList(Rules):
    """The remaining members decide without a list of survivors, even if most electors are gone."""

    def electors_suffice(self, fenced: Collection[Peer], electors: Collection[Peer]) -> bool:
        return True


class LetsEitherHalfDecide(Rules):
    """Any half of the electors can decide, so two halves can remove each other."""

    def electors_suffice(self, fenced: Collection[Peer], electors: Collection[Peer]) -> bool:
        return 2 * len(set(electors).difference(fenced)) >= len(set(electors))


class AppliesBeforeDecided(Rules):
    """A proposal takes effect as soon as a member accepts it, before the decision is complete."""

    def takes_effect(self, *, complete: bool) -> bool:
        return True


class IgnoresOwnRemoval(Rules):
    """A member keeps running after it has learned of its own removal."""

    def must_stop(self, me: Peer, closed: Collection[Peer]) -> bool:
        return False


class RemovesRunningMembers(Rules):
    """A member agrees to remove a daemon that it has just heard from, even without force."""

    def refuses_removal(self, heard: Collection[Peer], *, forced: bool) -> bool:
        return False


class VacatesUsedAddresses(Rules):
    """A pool change removes addresses even if they are in use."""

    def may_vacate(self, *, in_use: bool) -> bool:
        return True


class DiscardsAcceptedProposals(Rules):
    """A proposer discards an accepted proposal, although it may already have been decided."""

    def vote_failed(self, *, in_use: bool) -> bool:
        return True


class RepeatsWithoutWithholding(Rules):
    """A proposer repeats an earlier proposal without asking members to withhold the addresses it removes."""

    def all_withheld(self, asked: Collection[RingRanges], given_up: Collection[RingRanges]) -> bool:
        return True


class FollowsLastPrepare(Rules):
    """A member withholds only what the last `Prepare` to arrive specifies, even if it is an older one."""

    def keeps_withholding(self, *, same_ballot: bool) -> bool:
        return False


class AdmitsDuringDecision(Rules):
    """An elector admits new members between accepting a proposal and the end of the decision."""

    def may_admit(self, vote: Vote | None) -> bool:
        return True


class AcceptsAfterAdmitting(Rules):
    """An elector accepts a proposal even if it has admitted a member since its promise."""

    def may_accept(self, *, roster_grew: bool) -> bool:
        return True


class NewcomerAssumesOwnVoteWon(Rules):
    """A member that is not admitted yet assumes that any decision is the proposal that it has accepted."""

    def may_complete(self, *, admitted: bool, same: bool) -> bool:
        return True


class AdmitsEveryAcceptor(Rules):
    """A decision admits every member that has accepted it, instead of only those that it makes electors."""

    def decision_admits(self, *, elector: bool) -> bool:
        return True


class AdmitsWithOneElector(Rules):
    """A single elector can admit a new member, instead of a quorum."""

    def is_admitted(self, electors: Collection[Peer], admitted_by: Collection[Peer]) -> bool:
        return bool(set(electors).intersection(admitted_by))


class DecidesWithOneElector(Rules):
    """A single elector can make a decision, instead of a quorum."""

    def is_majority(self, electors: Collection[Peer], responded: Collection[Peer]) -> bool:
        return bool(set(electors).intersection(responded))


class ElectsWithoutRoster(Rules):
    """A decision completes before a quorum of the new electors has received the roster."""

    def has_roster(self, electors: Collection[Peer], accepted: Collection[Peer]) -> bool:
        return True


class ReclaimsWithoutAllPromises(Rules):
    """A quorum reclaims a removed member's addresses without the promises of all remaining members."""

    def may_free(self, *, all_promised: bool) -> bool:
        return True


class TransfersToAbsent(Rules):
    """A member transfers addresses to a member that it knows to be marked as absent."""

    def may_transfer_to(self, peer: Peer, absent: Collection[Peer]) -> bool:
        return True


class ReclaimsUnrenewedTokens(Rules):
    """A removal without the absent members also takes addresses whose tokens predate the marks of absence."""

    def postdates_marks(self, run: Run, marked_at: int) -> bool:
        return True


class AcceptsLateGrants(Rules):
    """After its promise, a member still accepts a delayed grant from a member that was removed earlier."""

    def ignores_late_grant(self, run: Run, me: Peer, removed: Collection[Peer]) -> bool:
        return False


class ShrinksPoolWithoutOwners(Rules):
    """A quorum removes addresses from a pool without the promises of their owners."""

    def owners_suffice(self, unconfirmed: Collection[RingRanges]) -> bool:
        return True


class StopsWithholdingEarly(Rules):
    """A member stops withholding addresses in a later ballot, although a quorum may have decided already."""

    def withholds_until_decided(self) -> bool:
        return False


class KeepsExcludedTokens(Rules):
    """A decision that excludes addresses keeps their tokens, so a member that missed it can receive them."""

    def restates_owners(self, *, all_promised: bool) -> bool:
        return False


class CatchesUpWithoutOwners(Rules):
    """A member learns a missed decision without the owners that it assigns, and waits for gossip instead."""

    def missed_statements(self, statements: tuple[RingRuns, ...]) -> tuple[RingRuns, ...]:
        return ()


class AssumesOwnVoteWon(Rules):
    """A member assumes that the proposal that it accepted was decided, even if another ballot has won."""

    def is_own_vote(self, *, same_ballot: bool) -> bool:
        return True


class LearnsFromFenced(Rules):
    """A member learns decisions and owners from fenced members."""

    def learns_from(self, sender: Peer, fenced: Collection[Peer]) -> bool:
        return True


class SkipsNoDecisionNumbers(Rules):
    """After the loss of a quorum, the survivors use the next decision number instead of skipping ahead."""

    def skips(self) -> int:
        return 0


class UsesNameWithoutQuorum(Rules):
    """A member uses a new sticky name as soon as one elector has stored it, instead of a quorum."""

    def is_name_stored(self, electors: Collection[Peer], stored_by: Collection[Peer]) -> bool:
        return bool(stored_by)


class StoresNamesDuringBallot(Rules):
    """An elector keeps storing new names after it has listed the names in use for a decision."""

    def freezes_names(self, *, listed: bool) -> bool:
        return False


class ElectsWithoutNames(Rules):
    """A decision that chooses new electors does not give them the names in use."""

    def passes_names_on(self, *, new_electors: bool) -> bool:
        return False


class TombstoneDeletesNewerRecord(Rules):
    """The tombstone of a released name deletes any record of the name, even one from a later use."""

    def ends_name(self, stored: NameRecord, ended: NameRecord) -> bool:
        return True


class StoresNoTombstones(Rules):
    """An elector deletes the record of a released name, but stores no tombstone."""

    def stores_ends(self) -> bool:
        return False


class KeepsOutdatedRecords(Rules):
    """A name's record stays valid even if a later complete list of names does not contain it."""

    def is_outdated(self, record: NameRecord, listed: int) -> bool:
        return False
