"""
One Paxos ballot, as its proposer sees it.

The proposer collects promises (phase 1), chooses a `Command`, and collects acceptances (phase 2). `Proposal`
is immutable, so that the explorer can run the same code: each method returns the next state.

The proposer asks every member that is not fenced, and each elector's promise can reveal more members. A
majority of the electors is a quorum, but the command may take addresses only from members that have promised,
or from fenced members if every member that could have received their addresses has promised.

Nothing here is persisted. After a restart, the proposer starts a higher ballot.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Any, Self

from ring.merge import merge
from ring.ring import EMPTY, TOTALS, Peer, Ring
from weaveipam.core.decisions.absences import freeable, next_absences, sharing_owners
from weaveipam.core.decisions.acceptor import AcceptorState, Known, RunsDigest, statements_about
from weaveipam.core.decisions.electors import next_electors
from weaveipam.core.decisions.first_owners import first_owners
from weaveipam.core.decisions.names import (
    first_gaps,
    given_to,
    keepers,
    orphaned,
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
    forced: frozenset[Peer] = frozenset()
    """Those of `removes` that are removed although members have heard from them lately."""
    survivors: frozenset[str] | None = None
    """The names of all members that remain, if an operator gave them."""
    retired: frozenset[Peer] = frozenset()
    """Members that count as leaving when the electors are chosen, whatever their candidacies say."""
    away: frozenset[Peer] = frozenset()
    """Electors that have been unreachable for a while.  Others replace them, unless they promise."""
    marks: frozenset[Peer] = frozenset()
    """Members to mark as absent, unless they promise."""
    ends_absences: bool = False
    """Whether to stop marking members, because a daemon of 0.3.0 asks to be admitted."""
    name_space: tuple[RingRanges, ...] = ()
    """All addresses that stand for names."""
    may_have_records: bool = False
    """Whether the electors may have records although there is no `name_space`: of durable allocations."""
    names_of: frozenset[Peer] = frozenset()
    """Members whose unused name addresses the proposer takes, unless they promise."""
    wanted_names: tuple[Place, ...] = field(default=(), compare=False)
    """The names for which the proposer's clients wait."""
    gaps_max: int = field(default=sys.maxsize, compare=False)
    """How many ranges of unused name addresses to take, besides those of `wanted_names`."""
    lists_names: bool = False
    """Whether to give the electors the list of all names, so that they can forget those that have ended."""
    put: tuple[Pool, ...] = ()
    drop: tuple[str, ...] = ()
    open: tuple[str, ...] = ()
    close: tuple[str, ...] = ()
    new_space: tuple[RingRanges, ...] = ()
    """Addresses that were in no pool before."""
    vacates: tuple[RingRanges, ...] = ()
    """Addresses that will be in no pool, so they must not be in use."""

    @property
    def changes_pools(self) -> bool:
        """Whether pools or networks are to change."""
        return bool(self.put or self.drop or self.open or self.close)

    def is_made_by(self, command: Command | None) -> bool:
        """Whether a command makes the requested changes of pools or networks; False if there are none."""
        if command is None or not self.changes_pools:
            return False
        made = (command.put, command.drop, command.open, command.close)
        return (self.put, self.drop, self.open, self.close) == made


@dataclass(frozen=True, slots=True, kw_only=True)
class Proposal:
    """The state of one ballot at its proposer. Immutable: each change returns the next state."""

    state: AcceptorState
    """The proposer's own state when the ballot began."""
    request: DecisionRequest
    ballot: Ballot
    fenced: frozenset[Peer]
    """The members to remove, besides the closed ones.  If there are more, it needs another ballot."""
    known: dict[RingId, Ring]
    """All statements about addresses of fenced members, merged from the promises."""
    spans: tuple[RingRanges, ...]
    """
    The addresses that the proposer asks about.

    They are those of removed members, those whose owner it does not know, and those that are new in a pool:
    these can still be allocated from an earlier pool.
    """
    quorum: frozenset[Peer]
    """All members that remain, as far as they are known."""
    asked: int = 1
    """The number of `Prepare` rounds in this ballot so far."""
    promised: frozenset[Peer] = frozenset()
    """Members that have promised in the current round."""
    heard: frozenset[tuple[Peer, Peer]] = frozenset()
    """Pairs of a member that has promised, and a member to remove that it has just heard from."""
    owned: frozenset[tuple[Peer, RingRanges]] = frozenset()
    """Pairs of a member that has promised, and the addresses of `vacates` that it owns."""
    differs: bool = False
    """Whether a promise contained statements that the proposer did not know."""
    votes: tuple[Vote, ...] = ()
    """The proposals that members have accepted in earlier ballots."""
    vacates: tuple[RingRanges, ...] = ()
    """Addresses that members promise not to give out."""
    uses: dict[Peer, tuple[AddressUse, ...]] = field(default_factory=dict)
    """The addresses of `vacates` that are in use, by member."""
    foreign_uses: dict[Peer, tuple[RingRanges, ...]] = field(default_factory=dict)
    """The addresses of `spans` that are allocated at members which do not own them, by member."""
    candidacies: dict[Peer, Candidacy] = field(default_factory=dict)
    """Those in the promises, and earlier ones of the other members."""
    ignores_absences: bool = False
    """Whether a member that has promised runs 0.3.0. It is unsupported, but must cause no duplicate IP."""
    asks_names: bool = False
    """Whether the members are asked for the names in use."""
    listed: tuple[NameList, ...] = ()
    """The names in each promise."""
    names: tuple[NameRecord, ...] = ()
    """The newest record of each of them, once the command is chosen."""
    command: Command | None = None
    """The value of the proposal; None while promises are missing."""
    accepted: frozenset[Peer] = frozenset()

    @classmethod
    def begin(
        cls,
        state: AcceptorState,
        known: Known,
        request: DecisionRequest,
        ballot_round: int,
        more: Collection[Peer] = (),
        *,
        is_settled: bool = False,
    ) -> Self:
        """
        A new ballot.

        Args:
            state: The state of the proposer, before it promises to take part in its own ballot.
            known: The rings of the proposer.
            request: What to decide, if no earlier proposal has to be repeated.
            ballot_round: Higher than in each ballot that the proposer began or promised.
            more: Fenced members that others have named.
            is_settled: As `Acceptor.is_settled`. It saves a search through all rings.
        """
        ignored = request.removes.union(state.fenced, more, state.config.closed)
        fenced = ignored.difference(state.config.closed)
        gone = ignored.union(state.config.removed_peers)
        statements = (
            () if is_settled and not ignored else statements_about(known, ignored, owned_by(gone, known))
        )
        mine = {statement.ring: Ring.of(statement.runs) for statement in statements}
        without = () if is_settled else without_owner(state.pools, known)
        return cls(
            state=state,
            request=request,
            ballot=Ballot(len(ignored), ballot_round, state.me),
            fenced=fenced,
            known=mine,
            spans=merge_spans((*owned_by(gone, mine), *without, *request.new_space)),
            vacates=request.vacates,
            quorum=state.roster.union(state.electors, (state.me,)) - ignored,
        )

    def with_survivors(self, survivors: Iterable[Peer]) -> Proposal:
        """
        Ask the members that an operator named too.  Maybe no elector that knew them is left.

        Removed members are not asked.  They could take the call as proof that their last vote was decided.
        """
        return replace(self, quorum=self.quorum.union(survivors) - self.gone)

    def with_candidacies(self, candidacies: dict[Peer, Candidacy]) -> Proposal:
        """Choose the next electors by these candidacies."""
        return replace(self, candidacies=candidacies)

    def withholding_later(self) -> Proposal:
        """Leave `vacates` out of the first round: only a decision of a majority ends withholding."""
        return replace(self, vacates=())

    @property
    def number(self) -> int:
        """The number of the decision, unless it skips some."""
        return self.state.config.number + 1

    @property
    def ignored(self) -> frozenset[Peer]:
        """The members whose statements are ignored after a promise: fenced and closed ones."""
        return self.fenced.union(self.state.config.closed)

    @property
    def gone(self) -> frozenset[Peer]:
        """
        The members whose addresses the decision may take: ignored ones, and those removed before.

        A new member may not know who got the addresses of an earlier removal.  If no remaining member knows
        it, the decision gives them to other members.
        """
        return self.ignored.union(self.state.config.removed_peers)

    def prepare(self, digest: RunsDigest) -> Prepare:
        """The `Prepare` message of the current round."""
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
            fetches=self.asks_names,
        )

    def add_promise(self, member: Peer, promise: Promise) -> Proposal:
        """Count a promise, and merge what the member knows.  Late ones change nothing."""
        expected = (self.number, self.ballot, self.asked)
        if (promise.number, promise.ballot, promise.asked) != expected or self.command:
            return self
        known = dict(self.known)
        for statement in promise.statements:
            known[statement.ring] = merge(known.get(statement.ring, EMPTY), Ring.of(statement.runs)).ring
        uses = {member: promise.uses} if promise.uses else {}
        foreign_uses = {member: promise.foreign_uses} if promise.foreign_uses else {}
        # A majority of the next electors must accept a repeated proposal, so they are asked too.
        chosen = promise.vote.command.electors if promise.vote else ()
        names = NameList(promise.names, promise.ended, promise.listed)
        told = promise.candidacy
        is_news = told is not None and told != self.candidacies.get(member)
        obeys_absences = member == self.state.me or (told is not None and told.obeys_absences)
        heard = {pair for pair in self.heard if pair[0] != member}
        return replace(
            self,
            known=known,
            quorum=self.quorum | {*promise.roster, *chosen}.difference(self.fenced, self.state.config.closed),
            promised=self.promised | {member},
            heard=frozenset(heard.union((member, peer) for peer in promise.heard)),
            owned=self.owned.union((member, span) for span in promise.owned),
            listed=(*self.listed, names) if any(names) else self.listed,
            differs=self.differs or not promise.same,
            votes=self.votes if promise.vote is None else (*self.votes, promise.vote),
            uses=self.uses | uses,
            foreign_uses=self.foreign_uses | foreign_uses,
            candidacies=self.candidacies | {member: told} if told and is_news else self.candidacies,
            ignores_absences=self.ignores_absences or not obeys_absences,
        )

    @property
    def awaited(self) -> frozenset[Peer]:
        """The members whose answers are missing, or that must answer once more."""
        if self.command is None:
            return self.quorum - self._unreserved
        return self.asked_to_accept - self.accepted

    @property
    def asked_to_accept(self) -> frozenset[Peer]:
        """The members that get the command.  The roster that comes with it has all that they admitted."""
        return self.quorum & self.promised

    @property
    def withheld(self) -> tuple[RingRanges, ...]:
        """The addresses of `vacates` whose owners have promised."""
        return merge_spans(span for _, span in self.owned)

    @property
    def _unreserved(self) -> frozenset[Peer]:
        """The members that have promised, and have not heard from a member to remove."""
        return self.promised.difference(member for member, _ in self.heard) if self.heard else self.promised

    def needs_all(self, rules: Rules = RULES) -> bool:
        """Whether every remaining member must promise and accept."""
        vote = self._vote(rules)
        is_stored_way_back = vote is not None and not vote.command.by_majority  # COMPAT(0.2.0, stored)
        return is_stored_way_back or self._needs_survivors(rules)

    def all_promised(self, rules: Rules = RULES) -> bool:
        """Whether every remaining member has promised."""
        return rules.is_quorum(self.quorum, self._unreserved)

    def is_promised(self, rules: Rules = RULES) -> bool:
        """Whether enough members have promised for a decision, and no command is chosen yet."""
        if self.command is not None or self.needs_all(rules):
            return self.command is None and self.all_promised(rules)
        vote = self._vote(rules)
        can_finish = vote is None or rules.has_roster(vote.command.electors, self.promised)
        return can_finish and rules.is_majority(self.state.electors, self.promised)

    def _needs_survivors(self, rules: Rules) -> bool:
        electorates = [self.state.config.electors, *(vote.command.electors for vote in self.votes)]
        return not all(rules.electors_suffice(self.fenced, electorate) for electorate in electorates)

    def survivors_problem(self, rules: Rules = RULES) -> str:
        """
        Why an operator must name the survivors, or which names are wrong; empty if all is well.

        The proposer has checked the list before it fenced any member. A member that only others knew must
        promise too, but does not end the ballot.
        """
        if not self._needs_survivors(rules):
            return ""
        known = {peer.name for peer in self.quorum}
        if self.request.survivors is None:
            return ask_for_survivors(known)
        return wrong_survivors(self.request.survivors - known)

    # Reasons to ask for promises again, in the same ballot

    def with_next_question(self, rules: Rules = RULES) -> Proposal | None:
        """The ballot with another round of `Prepare`; None if the promises suffice to choose a command."""
        more = self.with_more_spans() if self._takes_addresses(rules) else None
        # Members withhold until the decision, so an earlier proposal needs no new promises.
        is_asked = self.vacates == self.request.vacates
        return more or (None if is_asked else replace(self.again(), vacates=self.request.vacates))

    def with_more_spans(self) -> Proposal | None:
        """The next round, if the promises show further addresses of removed members; otherwise None."""
        spans = owned_by(self.gone, self.known)
        if not subtract_spans(spans, self.spans):
            return None
        return replace(self.again(), spans=merge_spans((*self.spans, *spans)))

    def again(self) -> Self:
        """The ballot with another round of `Prepare`. Earlier promises no longer count."""
        nobody: frozenset[Any] = frozenset()
        return replace(
            self,
            asked=self.asked + 1,
            promised=nobody,
            heard=nobody,
            owned=nobody,
            listed=(),
            differs=False,
            uses={},
        )

    # The proposal

    def is_blocked(self, rules: Rules = RULES) -> bool:
        """Whether the proposal would remove addresses from pools while they are in use."""
        return self._vote(rules) is None and not rules.may_vacate(in_use=bool(self.uses))

    def lacks_owners(self, rules: Rules = RULES) -> bool:
        """Whether it would remove addresses from pools whose possible owner has not promised."""
        if self._vote(rules) is not None or self.all_promised(rules):
            return False
        return not rules.owners_suffice(subtract_spans(self.vacates, self.withheld))

    def with_command(
        self,
        rings: Known,
        rules: Rules = RULES,
        *,
        is_settled: bool = False,
        names: tuple[NameRecord, ...] | None = None,
    ) -> Proposal:
        """
        Choose the command to propose.  `rings` are the proposer's, and `is_settled` is as in `begin`.

        `names` are those in use by `listed`, if the caller has merged them.
        """
        vote, names = self._vote(rules), names_in_use(self.listed, rules) if names is None else names
        command = (
            self._new_command(rings, names, rules, is_settled=is_settled) if vote is None else vote.command
        )
        return replace(self, command=command, names=names, listed=())

    def with_names_question(self, rules: Rules = RULES) -> Proposal | None:
        """
        Ask for the names in use; None if the decision does not depend on them, or they are known.

        New names wait from then on, so the proposer asks this last.
        """
        if self.asks_names or not (self.request.name_space or self.request.may_have_records):
            return None
        vote, config = self._vote(rules), self.state.config
        electors = self._next_electors() if vote is None else vote.command.electors
        gone, runs = self.gone, chain(*self.known.values())
        may_keep = any(run.owner in gone or run.author in gone for run in runs)
        takes = self.request.names_of - self.promised or (self._takes_addresses(rules) and may_keep)
        passes = rules.passes_names_on(new_electors=electors != config.electors)
        lists = passes or self.request.lists_names or (vote is None and takes)
        return replace(self.again(), asks_names=True) if lists else None

    def accept(self, member: Peer) -> Accept:
        """The request to one member to accept the command.  Electors also get the whole roster."""
        assert self.command is not None, "promises come first"
        elector = member in self.command.electors or member in self.state.config.electors
        lists = self.asks_names and stores_records(member, self.command.electors)
        names = self.names if lists else ()
        if not elector:
            return Accept(self.number, self.ballot, self.command, (), names, lists)
        # A repeated command may name owners that no elector of this ballot knew.
        statements = self.command.statements
        roster = self.quorum.union(run.owner for statement in statements for run in statement.runs)
        return Accept(self.number, self.ballot, self.command, tuple(sorted(roster)), names, lists)

    def add_accepted(self, member: Peer) -> Proposal:
        """Count a member that has accepted."""
        return replace(self, accepted=self.accepted | {member})

    def is_decided(self, rules: Rules = RULES) -> bool:
        """Whether enough members have accepted."""
        if self.command is None or self.needs_all(rules):
            return self.command is not None and rules.is_quorum(self.quorum, self.accepted)
        old, new = self.state.electors, self.command.electors
        return rules.is_majority(old, self.accepted) and rules.has_roster(new, self.accepted)

    def is_overtaken(self, state: AcceptorState) -> bool:
        """Whether the proposer must not complete the ballot, as it has promised another one since."""
        return state.promised != self.ballot

    def _vote(self, rules: Rules) -> Vote | None:
        votes = self.votes
        if votes and self._skips(rules):
            # No survivor has completed a ballot of the lost electors, and after its promise none will.
            votes = tuple(vote for vote in votes if vote.command.skips)
        return rules.vote_to_repeat(votes)

    def _skips(self, rules: Rules) -> int:
        return rules.skips() if self._needs_survivors(rules) else 0

    def _frees(self, rules: Rules) -> bool:
        return rules.may_free(all_promised=self.all_promised(rules))

    def _takes_addresses(self, rules: Rules) -> bool:
        return self._frees(rules) or bool(self._freeable(self.known, rules))

    def _freeable(self, rings: Known, rules: Rules) -> frozenset[Peer]:
        """The ignored members whose addresses may be taken although marked members have not promised."""
        if not self.ignored or self._next_absences(rules) is None:
            return frozenset()
        return freeable(self.ignored, self.quorum - self._unreserved, self.state.config, rings, rules)

    def _next_absences(self, rules: Rules) -> tuple[Absence, ...] | None:
        """The marks after this decision; None if a member runs a release that does not know them."""
        config, silent = self.state.config, self.quorum - self.promised
        if self.ignores_absences or self.request.ends_absences:
            return None
        known = (self.candidacies[member] for member in silent.intersection(self.candidacies))
        if config.absent is None and not all(candidacy.obeys_absences for candidacy in known):
            return None
        return next_absences(config, self.number + self._skips(rules), silent, self.request.marks)

    def _losers(
        self, rings: Known, names: Sequence[NameRecord], rules: Rules, *, is_settled: bool
    ) -> tuple[frozenset[Peer], Known]:
        """The members whose addresses the decision takes, and then the owners of all addresses."""
        if self._frees(rules):
            takes_nothing = is_settled and not self.ignored and not owned_by(self.gone, self.known)
            if takes_nothing:
                return self.gone, {}
            return self.gone, with_lost_owners(self._owners(rings), self.state.pools, self.gone)
        losers = self._freeable(self.known, rules)
        if not losers:
            return losers, {}
        # Since its promise, the proposer may have heard of further addresses, about which nobody was asked.
        owners = self._owners(rings)
        losers &= self._freeable(owners, rules)
        losers = frozenset(
            peer for peer in losers if not subtract_spans(owned_by([peer], owners), self.spans)
        )
        # An heir can only adopt a whole allocation.
        while shared := losers & sharing_owners(
            orphaned(names, owners, losers), owners, losers | self.promised
        ):
            losers -= shared
        return losers, owners if losers else {}

    def _new_command(
        self, rings: Known, names: Sequence[NameRecord], rules: Rules, *, is_settled: bool
    ) -> Command:
        request, frees, skips = self.request, self._frees(rules), self._skips(rules)
        losers, owners = self._losers(rings, names, rules, is_settled=is_settled)
        kept = orphaned(names, owners, losers) if owners else ()
        takeover = Takeover(
            number=self.number + skips,
            removed=losers,
            remaining=self.asked_to_accept,
            foreign_uses=self.foreign_uses,
            keepers=keepers(kept, sorted(self.asked_to_accept), owners, losers),
        )
        statements = [*self._freed(takeover, owners, rules), *self._new_space(takeover)]
        if rules.restates_owners(all_promised=self.all_promised(rules)):
            statements += takeover.restated(self.owned)
        if self.asks_names and not (frees or losers) and (absent := request.names_of - self.promised):
            unused = unused_names(request.name_space, rings, absent, names)
            taken = first_gaps(unused, request.wanted_names, request.gaps_max)
            statements += given_to(self.state.me, taken, takeover.number)
        return Command(
            removes=tuple(sorted(self.ignored & losers)),
            statements=tuple(statement for statement in statements if statement.runs),
            electors=self._next_electors(),
            put=request.put,
            drop=request.drop,
            open=request.open,
            close=request.close,
            by_majority=True,
            closes=tuple(sorted(self.fenced - losers)),
            all_promised=self.all_promised(rules),
            skips=skips,
            kept=kept,
            absent=self._next_absences(rules),
        )

    def _next_electors(self) -> tuple[Peer, ...]:
        request = self.request
        remaining = self.state.electors - self.fenced
        return next_electors(remaining, self.asked_to_accept, self.candidacies, request.retired, request.away)

    def _owners(self, rings: Known) -> Known:
        """The owners of all addresses, by the proposer's rings and the promises."""
        return {
            ring: merge(rings.get(ring, EMPTY), self.known.get(ring, EMPTY)).ring
            for ring in rings.keys() | self.known.keys()
        }

    def _freed(self, takeover: Takeover, rings: Known, rules: Rules) -> Iterable[RingRuns]:
        ignored, gone = self.ignored.intersection(takeover.removed), self.gone
        for ring, owners in sorted(rings.items()):
            taken = takeover.removed_space(ring, owners)
            if self.differs or not self.all_promised(rules):
                # Not all members know what the fenced ones transferred last, and from now on all ignore
                # these.
                runs = self.known.get(ring, EMPTY)
                last = (run for run in runs if run.author in ignored and run.owner not in gone)
                taken = merge(Ring.of(last), taken).ring
            yield RingRuns(ring, tuple(taken))

    def _new_space(self, takeover: Takeover) -> Iterable[RingRuns]:
        leaving = {member for member, candidacy in self.candidacies.items() if candidacy.leaving}
        members = [self.state.me, *sorted(self.asked_to_accept - leaving - {self.state.me})]
        return (first_owners(takeover, span, self.request.put, members) for span in self.request.new_space)
