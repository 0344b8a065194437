"""All rules except one."""

# ruff: noqa: ARG002, D102 - these methods ignore their arguments; `Rules` describes them

from __future__ import annotations

from collections.abc import Collection, Iterable

from ring.ring import Peer, Run
from weaveipam.core.protocol.decisions import NameRecord, RingRanges, Vote
from weaveipam.core.protocol.values import RingRuns
from weaveipam.core.rules import Rules


class AnythingNew(Rules):
    """Without R1."""

    def vote_to_repeat(self, votes: Iterable[Vote]) -> Vote | None:
        return None


class TrustsFenced(Rules):
    """Without R2 for statements of fenced members."""

    def ignores(self, run: Run, closed: Collection[Peer]) -> bool:
        return False


class ServesFenced(Rules):
    """Without R2 for their requests."""

    def may_receive(self, asker: Peer, closed: Collection[Peer]) -> bool:
        return True


class GrowsInBallot(Rules):
    """Without R3."""

    def fits_ballot(self, fenced: Collection[Peer], more: Collection[Peer]) -> bool:
        return True


class Majority(Rules):
    """Without R4: a majority decides, as in Paxos."""

    def is_quorum(self, needed: Collection[Peer], answered: Collection[Peer]) -> bool:
        return 2 * len(set(needed).intersection(answered)) > len(set(needed))


class Alone(Rules):
    """Without R4: one answer decides."""

    def is_quorum(self, needed: Collection[Peer], answered: Collection[Peer]) -> bool:
        return bool(answered)


class Unaffirmed(Rules):
    """Without R4 for members that the remaining electors do not know."""

    def electors_suffice(self, fenced: Collection[Peer], electors: Collection[Peer]) -> bool:
        return True


class EitherHalf(Rules):
    """Without R4 for two halves that consider each other gone."""

    def electors_suffice(self, fenced: Collection[Peer], electors: Collection[Peer]) -> bool:
        return 2 * len(set(electors).difference(fenced)) >= len(set(electors))


class AtOnce(Rules):
    """Without R5: a proposal has an effect where it is accepted."""

    def takes_effect(self, *, complete: bool) -> bool:
        return True


class IgnoresOwnRemoval(Rules):
    """Without R6."""

    def must_stop(self, me: Peer, closed: Collection[Peer]) -> bool:
        return False


class HeardOrNot(Rules):
    """Without R7."""

    def refuses_removal(self, heard: Collection[Peer], *, forced: bool) -> bool:
        return False


class GivesUpUsed(Rules):
    """Addresses are removed from pools although they are in use."""

    def may_vacate(self, *, in_use: bool) -> bool:
        return True


class DropsVotes(Rules):
    """An accepted proposal is dropped although it may have been decided."""

    def vote_failed(self, *, in_use: bool) -> bool:
        return True


class AsksOnce(Rules):
    """A repeated proposal does not make all members withhold the addresses that it removes."""

    def all_withheld(self, asked: Collection[RingRanges], given_up: Collection[RingRanges]) -> bool:
        return True


class FollowsLastCall(Rules):
    """The last call of a ballot to arrive counts."""

    def keeps_withholding(self, *, same_ballot: bool) -> bool:
        return False


class AdmitsAnyway(Rules):
    """An elector admits new members although it has accepted a proposal."""

    def may_admit(self, vote: Vote | None) -> bool:
        return True


class AnswerStands(Rules):
    """An elector accepts although it has admitted a member since its promise."""

    def may_accept(self, *, roster_grew: bool) -> bool:
        return True


class TakesItForMade(Rules):
    """A new member takes any decision for the proposal that it has accepted."""

    def may_complete(self, *, admitted: bool, same: bool) -> bool:
        return True


class AdmitsAll(Rules):
    """A decision admits every member that has accepted it."""

    def decision_admits(self, *, elector: bool) -> bool:
        return True


class OneElector(Rules):
    """One elector admits a new member."""

    def is_admitted(self, electors: Collection[Peer], admitted_by: Collection[Peer]) -> bool:
        return bool(set(electors).intersection(admitted_by))


class AnyElector(Rules):
    """One elector is enough for a decision."""

    def is_majority(self, electors: Collection[Peer], answered: Collection[Peer]) -> bool:
        return bool(set(electors).intersection(answered))


class ElectsSilently(Rules):
    """A decision is complete before the new electors have the roster."""

    def has_roster(self, electors: Collection[Peer], accepted: Collection[Peer]) -> bool:
        return True


class FreesAtOnce(Rules):
    """A majority takes the addresses of the members that it closes."""

    def may_free(self, *, all_promised: bool) -> bool:
        return True


class ServesAbsent(Rules):
    """A member transfers addresses to one that is marked as absent."""

    def may_transfer_to(self, peer: Peer, absent: Collection[Peer]) -> bool:
        return True


class FreesOldTokens(Rules):
    """A decision takes addresses without the marked members, whatever their generation."""

    def postdates_marks(self, run: Run, marked_at: int) -> bool:
        return True


class TakesLateGrants(Rules):
    """A member takes an address from a removed one after its promise."""

    def ignores_late_grant(self, run: Run, me: Peer, removed: Collection[Peer]) -> bool:
        return False


class AsksNoOwner(Rules):
    """A majority takes addresses from a pool without their owners."""

    def owners_suffice(self, unconfirmed: Collection[RingRanges]) -> bool:
        return True


class FollowsLastBallot(Rules):
    """A later ballot ends the withholding, although a majority decides."""

    def withholds_until_decided(self) -> bool:
        return False


class KeepsTokens(Rules):
    """Excluded addresses keep their generation."""

    def restates_owners(self, *, all_promised: bool) -> bool:
        return False


class LearnsOwnersLater(Rules):
    """A member that has missed a decision gets its statements only by gossip."""

    def missed_statements(self, statements: tuple[RingRuns, ...]) -> tuple[RingRuns, ...]:
        return ()


class AnyBallot(Rules):
    """A member takes its vote for the decision with the same number."""

    def is_own_vote(self, *, same_ballot: bool) -> bool:
        return True


class HearsFenced(Rules):
    """A member learns decisions and owners from fenced members."""

    def learns_from(self, sender: Peer, fenced: Collection[Peer]) -> bool:
        return True


class CountsOn(Rules):
    """Survivors give their decision the next number."""

    def skips(self) -> int:
        return 0


class NamesAlone(Rules):
    """A member uses a name that one elector has stored."""

    def is_name_stored(self, electors: Collection[Peer], stored_by: Collection[Peer]) -> bool:
        return bool(stored_by)


class StoresMeanwhile(Rules):
    """An elector stores names although it has listed them for a decision."""

    def freezes_names(self, *, listed: bool) -> bool:
        return False


class KeepsNames(Rules):
    """New electors get no names."""

    def passes_names_on(self, *, new_electors: bool) -> bool:
        return False


class EndsAnyUse(Rules):
    """The end of a name deletes any record of it."""

    def ends_name(self, stored: NameRecord, ended: NameRecord) -> bool:
        return True


class ForgetsEnds(Rules):
    """An elector only deletes the record of a name that ends."""

    def stores_ends(self) -> bool:
        return False


class KeepsOldRecords(Rules):
    """A record counts although a later list of all names lacks it."""

    def is_outdated(self, record: NameRecord, listed: int) -> bool:
        return False
