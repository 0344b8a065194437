"""
One Paxos ballot, as its proposer sees it.

The proposer collects promises (phase 1), chooses a `Command`, and collects acceptances (phase 2). `Proposal`
is immutable, so that the model checker can run the same code: each method returns the next state. Nothing
here is persisted, so a proposer that restarts begins a higher ballot.

A majority of the electors (voting members) suffices for a decision. The proposer nevertheless asks all
members, because their promises determine which addresses the command may reassign. It may take addresses from
a member that has promised. It may take those of a removed member only if every member that could have
received them by transfer has promised.

- A member is *fenced* (ignored by the others) during the ballot that removes it. If its addresses cannot be
  reclaimed yet, it stays *closed* until a later decision reclaims them.
- A *statement* or *run* is an entry of the ring, which assigns a range to an owner. A *span* is a set of
  ranges in one ring.
- A *vote* is a proposal that a member has accepted in an earlier ballot.
- To *vacate* addresses is to remove them from their pool. Members *withhold* (stop allocating) such addresses
  until the decision.
- The *survivors* are all remaining members. An operator must list them if a removal destroys the quorum.
- A *candidacy* describes how suitable a member is as an elector.

`names.py` explains name addresses and heirs, and `absences.py` explains how members are marked as absent.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Any, Self

from ring.merge import merge
from ring.ring import EMPTY, TOTALS, Peer, Ring
from weaveipam.core.decisions.absences import (
    next_absences,
    owners_sharing_with_unreachable,
    reclaimable_members,
)
from weaveipam.core.decisions.acceptor import AcceptorState, RingsById, RunsDigest, statements_about
from weaveipam.core.decisions.electors import next_electors
from weaveipam.core.decisions.first_owners import first_owners
from weaveipam.core.decisions.names import (
    assign_contested,
    assign_heirs,
    assign_ranges,
    orphaned_allocations,
    select_gaps,
    stores_records,
    unused_names,
)
from weaveipam.core.decisions.obstacles import ask_for_survivors, wrong_survivors
from weaveipam.core.decisions.takeover import Takeover, owned_by, with_lost_owners
from weaveipam.core.protocol.decisions import Absence, Ballot, Command, NameRecord, RingRanges, Vote
from weaveipam.core.protocol.messages.voting import Accept, AddressUse, Candidacy, Prepare, Promise
from weaveipam.core.protocol.values import Pool, RingId, RingRuns
from weaveipam.core.rules import RULES, Rules
from weaveipam.core.state.extent import merge_spans, subtract_spans, without_owner
from weaveipam.core.state.name_store import NameList, Place, names_in_use


@dataclass(frozen=True, slots=True, kw_only=True)
class DecisionRequest:
    """The changes that an operator, a client or `Housekeeping` asks the members to decide."""

    removes: frozenset[Peer] = frozenset()
    """The members to remove from the cluster."""
    forced: frozenset[Peer] = frozenset()
    """The members in `removes` that are removed even if other members have recently heard from them."""
    survivors: frozenset[str] | None = None
    """The names of all remaining members, if an operator has listed them."""
    retired: frozenset[Peer] = frozenset()
    """Members to treat as leaving when the electors are chosen, regardless of their candidacies."""
    overdue_electors: frozenset[Peer] = frozenset()
    """Electors that have been unreachable for a while. They are replaced unless they promise."""
    marks: frozenset[Peer] = frozenset()
    """Members to mark as absent, unless they promise."""
    name_space: tuple[RingRanges, ...] = ()
    """All name addresses: the hidden addresses that represent sticky names and cluster-wide keys."""
    may_have_records: bool = False
    """Whether the electors may have records of durable allocations even if `name_space` is empty."""
    unreachable_name_owners: frozenset[Peer] = frozenset()
    """Members whose unused name addresses the proposer takes, unless those members promise."""
    wanted_names: tuple[Place, ...] = field(default=(), compare=False)
    """The name addresses for which the proposer's clients are waiting."""
    gaps_max: int = field(default=sys.maxsize, compare=False)
    """The maximum number of unused name address ranges to take, in addition to those for `wanted_names`."""
    lists_names: bool = False
    """Whether to send the electors a list of all names in use, so that they can delete their tombstones."""
    put: tuple[Pool, ...] = ()
    """The pools to create or replace."""
    drop: tuple[str, ...] = ()
    """The names of the pools to delete."""
    open: tuple[str, ...] = ()
    """The networks to create."""
    close: tuple[str, ...] = ()
    """The networks to delete."""
    new_space: tuple[RingRanges, ...] = ()
    """The addresses that the change adds, which were in no pool before."""
    vacates: tuple[RingRanges, ...] = ()
    """The addresses that the change removes from the pools, and that therefore must not be in use."""

    @property
    def changes_pools(self) -> bool:
        """Whether the request changes any pools or networks."""
        return bool(self.put or self.drop or self.open or self.close)

    def is_made_by(self, command: Command | None) -> bool:
        """
        Returns whether a command makes exactly the pool and network changes of this request.

        Returns False if there is no command, or if the request changes no pool or network.
        """
        if command is None or not self.changes_pools:
            return False
        made = (command.put, command.drop, command.open, command.close)
        return (self.put, self.drop, self.open, self.close) == made


@dataclass(frozen=True, slots=True, kw_only=True)
class Proposal:
    """The state of one ballot at its proposer. Immutable: each change returns the next state."""

    state: AcceptorState
    """The proposer's own acceptor state when the ballot started."""
    request: DecisionRequest
    ballot: Ballot
    fenced: frozenset[Peer]
    """The members to remove, not counting closed members. Fencing more members requires a new ballot."""
    known: dict[RingId, Ring]
    """All statements about the addresses of fenced members, merged from the promises."""
    spans: tuple[RingRanges, ...]
    """
    The addresses that the proposer asks the members about.

    These are the addresses of removed members, the addresses whose owner the proposer does not know, and the
    addresses that are being added to a pool, which may still be allocated from an earlier pool.
    """
    participants: frozenset[Peer]
    """All remaining members that are known so far. Each elector's promise can reveal more of them."""
    asked: int = 1
    """The number of `Prepare` rounds in this ballot so far."""
    promised: frozenset[Peer] = frozenset()
    """The members that have promised in the current round."""
    heard: frozenset[tuple[Peer, Peer]] = frozenset()
    """Pairs of a member that has promised, and a member to remove from which it has recently heard."""
    owned: frozenset[tuple[Peer, RingRanges]] = frozenset()
    """Pairs of a member that has promised, and the addresses in `vacates` that it owns."""
    differs: bool = False
    """Whether a promise contained statements that the proposer did not know."""
    votes: tuple[Vote, ...] = ()
    """The proposals that members have accepted in earlier ballots."""
    vacates: tuple[RingRanges, ...] = ()
    """The addresses that the current round asks the members to withhold (stop allocating)."""
    uses: dict[Peer, tuple[AddressUse, ...]] = field(default_factory=dict)
    """For each member, the addresses in `vacates` that it has in use."""
    foreign_uses: dict[Peer, tuple[RingRanges, ...]] = field(default_factory=dict)
    """For each member, the addresses in `spans` that it has allocated but does not own."""
    candidacies: dict[Peer, Candidacy] = field(default_factory=dict)
    """Each member's candidacy from its promise, or else the last candidacy that the proposer has received."""
    asks_names: bool = False
    """Whether the members are asked for the names in use."""
    listed: tuple[NameList, ...] = ()
    """The name records from each promise."""
    names: tuple[NameRecord, ...] = ()
    """The newest record of each name in use, once the command has been chosen."""
    command: Command | None = None
    """The proposed value, or None while the ballot is in phase 1."""
    accepted: frozenset[Peer] = frozenset()
    """The members that have accepted the command."""

    @classmethod
    def begin(
        cls,
        state: AcceptorState,
        known: RingsById,
        request: DecisionRequest,
        ballot_round: int,
        more: Collection[Peer] = (),
        *,
        is_settled: bool = False,
    ) -> Self:
        """
        Creates a new ballot.

        Args:
            state: The proposer's acceptor state, before it promises its own ballot.
            known: The proposer's rings.
            request: What to decide, unless an earlier proposal has to be repeated.
            ballot_round: A higher round than that of any ballot that the proposer has started or promised.
            more: Additional fenced members that other members have reported.
            is_settled: The value of `Acceptor.is_settled`. If true, a scan of all rings can be skipped.
        """
        ignored = request.removes.union(state.fenced, more, state.config.closed)
        fenced = ignored.difference(state.config.closed)
        gone = ignored.union(state.config.removed_peers)
        statements = (
            () if is_settled and not ignored else statements_about(known, ignored, owned_by(gone, known))
        )
        own_rings = {statement.ring: Ring.of(statement.runs) for statement in statements}
        unowned = () if is_settled else without_owner(state.pools, known)
        return cls(
            state=state,
            request=request,
            ballot=Ballot(len(ignored), ballot_round, state.me),
            fenced=fenced,
            known=own_rings,
            spans=merge_spans((*owned_by(gone, own_rings), *unowned, *request.new_space)),
            vacates=request.vacates,
            participants=state.roster.union(state.electors, (state.me,)) - ignored,
        )

    def with_survivors(self, survivors: Iterable[Peer]) -> Proposal:
        """
        Returns the ballot with the operator's list of survivors added to its participants.

        The remaining electors may not know all of them. Removed members are not added, because they could
        mistake a `Prepare` for proof that their last vote was decided.
        """
        return replace(self, participants=self.participants.union(survivors) - self.gone)

    def with_candidacies(self, candidacies: dict[Peer, Candidacy]) -> Proposal:
        """Returns the ballot with the candidacies from which the next electors are chosen."""
        return replace(self, candidacies=candidacies)

    def with_withholding_postponed(self) -> Proposal:
        """
        Returns the ballot without any addresses to withhold in its first round.

        `with_next_round` adds them once a quorum has promised. Members withhold addresses until the next
        decision, so a ballot on the minority side of a network partition would otherwise block those
        addresses until the partition heals.
        """
        return replace(self, vacates=())

    @property
    def number(self) -> int:
        """The number of the decision, unless the decision skips numbers."""
        return self.state.config.number + 1

    @property
    def ignored(self) -> frozenset[Peer]:
        """The members whose statements are ignored after a promise: the fenced and the closed members."""
        return self.fenced.union(self.state.config.closed)

    @property
    def gone(self) -> frozenset[Peer]:
        """
        The members whose addresses the decision may take: the `ignored` and the previously removed members.

        A new member may not know who received the addresses in an earlier removal. If no remaining member
        knows that either, the decision reassigns those addresses.
        """
        return self.ignored.union(self.state.config.removed_peers)

    def prepare(self, digest: RunsDigest) -> Prepare:
        """Returns the `Prepare` message of the current round."""
        statements = statements_about(self.known, self.ignored, self.spans)
        return Prepare(
            self.number,
            self.ballot,
            tuple(sorted(self.fenced)),
            self.asked,
            self.spans,
            sum(map(digest, statements)) % TOTALS,
            tuple(sorted(self.request.forced)),
            self.vacates,
            self.asks_names,
        )

    def add_promise(self, member: Peer, promise: Promise) -> Proposal:
        """Counts a promise and merges what the member reports, unless the promise has arrived too late."""
        expected = (self.number, self.ballot, self.asked)
        if (promise.number, promise.ballot, promise.asked) != expected or self.command:
            return self
        known = dict(self.known)
        for statement in promise.statements:
            known[statement.ring] = merge(known.get(statement.ring, EMPTY), Ring.of(statement.runs)).ring
        uses = {member: promise.uses} if promise.uses else {}
        foreign_uses = {member: promise.foreign_uses} if promise.foreign_uses else {}
        # A quorum of the next electors must accept a repeated proposal, so they are asked too.
        next_electors_of_vote = promise.vote.command.electors if promise.vote else ()
        names = NameList(promise.names, promise.ended, promise.listed)
        candidacy = promise.candidacy
        has_changed = candidacy is not None and candidacy != self.candidacies.get(member)
        heard = {pair for pair in self.heard if pair[0] != member}
        return replace(
            self,
            known=known,
            participants=self.participants
            | {*promise.roster, *next_electors_of_vote}.difference(self.fenced, self.state.config.closed),
            promised=self.promised | {member},
            heard=frozenset(heard.union((member, peer) for peer in promise.heard)),
            owned=self.owned.union((member, span) for span in promise.owned),
            listed=(*self.listed, names) if any(names) else self.listed,
            differs=self.differs or not promise.same,
            votes=self.votes if promise.vote is None else (*self.votes, promise.vote),
            uses=self.uses | uses,
            foreign_uses=self.foreign_uses | foreign_uses,
            candidacies=self.candidacies | {member: candidacy}
            if candidacy and has_changed
            else self.candidacies,
        )

    @property
    def awaited(self) -> frozenset[Peer]:
        """The members that have not responded yet, or that must respond again."""
        if self.command is None:
            return self.participants - self._promised_without_objection
        return self.asked_to_accept - self.accepted

    @property
    def asked_to_accept(self) -> frozenset[Peer]:
        """
        The members that are asked to accept the command, which are those that have promised.

        Their promises have been counted, so the roster in `Accept` includes every member that they have
        admitted.
        """
        return self.participants & self.promised

    @property
    def withheld(self) -> tuple[RingRanges, ...]:
        """The addresses in `vacates` whose owners have promised to withhold them."""
        return merge_spans(span for _, span in self.owned)

    @property
    def _promised_without_objection(self) -> frozenset[Peer]:
        """The members that have promised without reporting that a member to remove is still running."""
        return self.promised.difference(member for member, _ in self.heard) if self.heard else self.promised

    def needs_all(self, rules: Rules = RULES) -> bool:
        """Returns whether every remaining member must promise and accept."""
        vote = self._vote(rules)
        repeats_unanimous_vote = vote is not None and not vote.command.by_majority  # COMPAT(0.2.0, stored)
        return repeats_unanimous_vote or self._needs_survivors(rules)

    def all_promised(self, rules: Rules = RULES) -> bool:
        """Returns whether every remaining member has promised."""
        return rules.all_responded(self.participants, self._promised_without_objection)

    def is_promised(self, rules: Rules = RULES) -> bool:
        """Returns whether enough members have promised for a decision, and no command has been chosen yet."""
        if self.command is not None or self.needs_all(rules):
            return self.command is None and self.all_promised(rules)
        vote = self._vote(rules)
        can_finish = vote is None or rules.has_roster(vote.command.electors, self.promised)
        return can_finish and rules.is_majority(self.state.electors, self.promised)

    def _needs_survivors(self, rules: Rules) -> bool:
        """
        Returns whether the removal destroys a quorum, so that the operator must list the survivors.

        It considers the current electors, and the electors that each earlier proposal would install.
        """
        electorates = [self.state.config.electors, *(vote.command.electors for vote in self.votes)]
        return not all(rules.electors_suffice(self.fenced, electorate) for electorate in electorates)

    def survivors_problem(self, rules: Rules = RULES) -> str:
        """
        Returns an error message if a required list of survivors is missing or wrong, and otherwise "".

        The proposer has already checked the list before it fenced any member. If the promises reveal a member
        that is not on the list, that member must promise too, but the ballot continues.
        """
        if not self._needs_survivors(rules):
            return ""
        known_names = {peer.name for peer in self.participants}
        if self.request.survivors is None:
            return ask_for_survivors(known_names)
        return wrong_survivors(self.request.survivors - known_names)

    # Further rounds of phase 1 within the same ballot

    def with_next_round(self, rules: Rules = RULES) -> Proposal | None:
        """Returns the ballot in its next `Prepare` round, or None if the promises suffice for a command."""
        wider_round = self.with_more_spans() if self._takes_addresses(rules) else None
        # Ask the members to withhold the request's addresses if that was postponed. An earlier proposal needs
        # no such round, because members withhold its addresses until the decision.
        is_withholding = self.vacates == self.request.vacates
        return wider_round or (
            None if is_withholding else replace(self.with_new_round(), vacates=self.request.vacates)
        )

    def with_more_spans(self) -> Proposal | None:
        """Returns the next round if the promises reveal more addresses of removed members, or else None."""
        spans = owned_by(self.gone, self.known)
        if not subtract_spans(spans, self.spans):
            return None
        return replace(self.with_new_round(), spans=merge_spans((*self.spans, *spans)))

    def with_new_round(self) -> Self:
        """Returns the ballot in a new `Prepare` round, in which earlier promises no longer count."""
        empty: frozenset[Any] = frozenset()
        return replace(
            self,
            asked=self.asked + 1,
            promised=empty,
            heard=empty,
            owned=empty,
            listed=(),
            differs=False,
            uses={},
        )

    # Choosing the command, and phase 2

    def is_blocked(self, rules: Rules = RULES) -> bool:
        """Returns whether the proposal would remove addresses from pools while they are in use."""
        return self._vote(rules) is None and not rules.may_vacate(in_use=bool(self.uses))

    def lacks_owners(self, rules: Rules = RULES) -> bool:
        """Returns whether the proposal would remove pool addresses whose owner may not have promised."""
        if self._vote(rules) is not None or self.all_promised(rules):
            return False
        return not rules.owners_suffice(subtract_spans(self.vacates, self.withheld))

    def with_command(
        self,
        rings: RingsById,
        rules: Rules = RULES,
        *,
        is_settled: bool = False,
        names: tuple[NameRecord, ...] | None = None,
    ) -> Proposal:
        """
        Returns the ballot with its command chosen: an earlier proposal if it must be repeated, or a new one.

        Args:
            rings: The proposer's rings.
            rules: The safety rules. The model checker disables individual rules.
            is_settled: The value of `Acceptor.is_settled`.
            names: The names in use according to `listed`, if the caller has already merged those lists.
        """
        vote = self._vote(rules)
        if names is None:
            names = names_in_use(self.listed, rules)
        command = (
            self._new_command(rings, names, rules, is_settled=is_settled) if vote is None else vote.command
        )
        return replace(self, command=command, names=names, listed=())

    def with_names_round(self, rules: Rules = RULES) -> Proposal | None:
        """
        Returns a round that asks for the names in use, or None if they are not needed or already known.

        A member that has listed its names cannot use new ones until the decision. To keep that pause short,
        this is the last round of phase 1.
        """
        if self.asks_names or not (self.request.name_space or self.request.may_have_records):
            return None
        vote, config = self._vote(rules), self.state.config
        electors = self._next_electors() if vote is None else vote.command.electors
        gone, runs = self.gone, chain(*self.known.values())
        may_preserve = any(run.owner in gone or run.author in gone for run in runs)
        takes_names = self.request.unreachable_name_owners - self.promised or (
            self._takes_addresses(rules) and may_preserve
        )
        passes_names = rules.passes_names_on(new_electors=electors != config.electors)
        needs_names = passes_names or self.request.lists_names or (vote is None and takes_names)
        return replace(self.with_new_round(), asks_names=True) if needs_names else None

    def accept(self, member: Peer) -> Accept:
        """Returns the `Accept` message for one member. Electors also receive the complete roster."""
        assert self.command is not None, "promises come first"
        is_elector = member in self.command.electors or member in self.state.config.electors
        lists_names = self.asks_names and stores_records(member, self.command.electors)
        names = self.names if lists_names else ()
        if not is_elector:
            return Accept(self.number, self.ballot, self.command, (), names, lists_names)
        # A repeated command may specify owners that no elector in this ballot knew.
        statements = self.command.statements
        roster = self.participants.union(run.owner for statement in statements for run in statement.runs)
        return Accept(self.number, self.ballot, self.command, tuple(sorted(roster)), names, lists_names)

    def add_accepted(self, member: Peer) -> Proposal:
        """Counts a member's acceptance."""
        return replace(self, accepted=self.accepted | {member})

    def is_decided(self, rules: Rules = RULES) -> bool:
        """Returns whether enough members have accepted for the decision to be complete."""
        if self.command is None or self.needs_all(rules):
            return self.command is not None and rules.all_responded(self.participants, self.accepted)
        old, new = self.state.electors, self.command.electors
        return rules.is_majority(old, self.accepted) and rules.has_roster(new, self.accepted)

    def is_overtaken(self, state: AcceptorState) -> bool:
        """Returns whether the proposer has since promised another ballot, so it must abandon this one."""
        return state.promised != self.ballot

    def _vote(self, rules: Rules) -> Vote | None:
        """Returns the vote whose command this ballot must repeat, or None if it is free to choose."""
        votes = self.votes
        if votes and self._skips(rules):
            # Ignore the proposals that the lost electors made. No survivor has completed one of them, and
            # none will after its promise. Only the survivors' own proposals skip numbers.
            votes = tuple(vote for vote in votes if vote.command.skips)
        return rules.vote_to_repeat(votes)

    def _skips(self, rules: Rules) -> int:
        """Returns how many decision numbers to skip, which is 0 unless the quorum is lost."""
        return rules.skips() if self._needs_survivors(rules) else 0

    def _may_reclaim_all(self, rules: Rules) -> bool:
        return rules.may_free(all_promised=self.all_promised(rules))

    def _takes_addresses(self, rules: Rules) -> bool:
        return self._may_reclaim_all(rules) or bool(self._reclaimable_members(self.known, rules))

    def _reclaimable_members(self, rings: RingsById, rules: Rules) -> frozenset[Peer]:
        """Returns the ignored members whose addresses can be reclaimed without the marked members."""
        if not self.ignored or self._next_absences(rules) is None:
            return frozenset()
        return reclaimable_members(
            self.ignored,
            self.participants - self._promised_without_objection,
            self.state.config,
            rings,
            rules,
        )

    def _next_absences(self, rules: Rules) -> tuple[Absence, ...]:
        """Returns the absence marks after this decision."""
        config, silent = self.state.config, self.participants - self.promised
        return next_absences(config, self.number + self._skips(rules), silent, self.request.marks)

    def _members_to_reclaim(
        self, rings: RingsById, names: Sequence[NameRecord], rules: Rules, *, is_settled: bool
    ) -> tuple[frozenset[Peer], RingsById]:
        """
        Returns the members whose addresses the decision takes, and the current owners of all addresses.

        The second value is empty if there is nothing to take.
        """
        if self._may_reclaim_all(rules):
            takes_nothing = is_settled and not self.ignored and not owned_by(self.gone, self.known)
            if takes_nothing:
                return self.gone, {}
            return self.gone, with_lost_owners(self._owners(rings), self.state.pools, self.gone)
        reclaimed = self._reclaimable_members(self.known, rules)
        if not reclaimed:
            return reclaimed, {}
        # Since its own promise, the proposer may have learned of more addresses, which the ballot has not
        # asked the members about.
        owners = self._owners(rings)
        reclaimed &= self._reclaimable_members(owners, rules)
        reclaimed = frozenset(
            peer for peer in reclaimed if not subtract_spans(owned_by([peer], owners), self.spans)
        )
        # An allocation must be inherited as a whole. So if part of it belongs to a member that has not
        # promised and is not being removed, postpone reclaiming the addresses of its other owners.
        while postponed := reclaimed & owners_sharing_with_unreachable(
            orphaned_allocations(names, owners, reclaimed), owners, reclaimed | self.promised
        ):
            reclaimed -= postponed
        return reclaimed, owners if reclaimed else {}

    def _new_command(
        self, rings: RingsById, names: Sequence[NameRecord], rules: Rules, *, is_settled: bool
    ) -> Command:
        """Builds the command for the request: the new owners, the pool changes and the next electors."""
        request, reclaims_all, skips = self.request, self._may_reclaim_all(rules), self._skips(rules)
        reclaimed, owners = self._members_to_reclaim(rings, names, rules, is_settled=is_settled)
        preserved = orphaned_allocations(names, owners, reclaimed) if owners else ()
        heirs = sorted(self.asked_to_accept)
        takeover = Takeover(
            number=self.number + skips,
            removed=reclaimed,
            remaining=self.asked_to_accept,
            foreign_uses=self.foreign_uses,
            inherited=assign_heirs(preserved, heirs, owners, reclaimed),
            contested=assign_contested(preserved, names, self.foreign_uses, heirs, owners),
        )
        statements = [
            *self._reclaim_statements(takeover, owners, rules),
            *self._new_space_statements(takeover),
        ]
        if rules.restates_owners(all_promised=self.all_promised(rules)):
            statements += takeover.restated(self.owned)
        # A decision that reclaims nothing may instead take the unused name addresses of unreachable members.
        if (
            self.asks_names
            and not (reclaims_all or reclaimed)
            and (absent := request.unreachable_name_owners - self.promised)
        ):
            unused = unused_names(request.name_space, rings, absent, names)
            gaps = select_gaps(unused, request.wanted_names, request.gaps_max)
            statements += assign_ranges(self.state.me, gaps, takeover.number)
        return Command(
            removes=tuple(sorted(self.ignored & reclaimed)),
            statements=tuple(statement for statement in statements if statement.runs),
            electors=self._next_electors(),
            put=request.put,
            drop=request.drop,
            open=request.open,
            close=request.close,
            by_majority=True,
            closes=tuple(sorted(self.fenced - reclaimed)),
            all_promised=self.all_promised(rules),
            skips=skips,
            kept=preserved,
            absent=self._next_absences(rules),
        )

    def _next_electors(self) -> tuple[Peer, ...]:
        request = self.request
        remaining = self.state.electors - self.fenced
        return next_electors(
            remaining, self.asked_to_accept, self.candidacies, request.retired, request.overdue_electors
        )

    def _owners(self, rings: RingsById) -> RingsById:
        """Returns the owners of all addresses, according to the proposer's rings and the promises."""
        return {
            ring: merge(rings.get(ring, EMPTY), self.known.get(ring, EMPTY)).ring
            for ring in rings.keys() | self.known.keys()
        }

    def _reclaim_statements(self, takeover: Takeover, rings: RingsById, rules: Rules) -> Iterable[RingRuns]:
        """Yields, for each ring, the statements that reassign the addresses of the removed members."""
        ignored, gone = self.ignored.intersection(takeover.removed), self.gone
        for ring, owners in sorted(rings.items()):
            new_owners = takeover.reassign_removed(ring, owners)
            if self.differs or not self.all_promised(rules):
                # Some members may not know the last transfers that the fenced members made, and from now on
                # all ignore statements from those members. So the decision repeats these transfers.
                runs = self.known.get(ring, EMPTY)
                last_transfers = (run for run in runs if run.author in ignored and run.owner not in gone)
                new_owners = merge(Ring.of(last_transfers), new_owners).ring
            yield RingRuns(ring, tuple(new_owners))

    def _new_space_statements(self, takeover: Takeover) -> Iterable[RingRuns]:
        """Yields the statements that assign the addresses which the request adds to the pools."""
        leaving = {member for member, candidacy in self.candidacies.items() if candidacy.leaving}
        members = [self.state.me, *sorted(self.asked_to_accept - leaving - {self.state.me})]
        return (first_owners(takeover, span, self.request.put, members) for span in self.request.new_space)
