"""
The Paxos acceptor and learner of a member.

`AcceptorState` holds what the member has promised and accepted for the next decision. It is immutable, so
that the model checker can run the same code: each method returns the next state, which must be on stable
storage before the response is sent. `Acceptor` persists that state, and applies each complete decision to
this daemon's pools and rings.

This module uses the following terms, and `weaveipam.core.rules` has the safety rules that it follows:

- A *vote* is the proposal that a member has accepted.
- The *roster* lists the members that the electors (voting members) have admitted to the cluster.
- The *genesis* is the cluster's initial state.
- A *run* or *statement* is one entry of a ring: a range, its owner, its author and a version.
- A member is *fenced* (ignored by the others) during the ballot that removes it. After that it is *closed*
  until a decision reclaims its addresses.
- A member *withholds* addresses when it stops allocating them because a pool is about to lose them.
- *Name records* are the electors' replicas of sticky names and durable allocations; see `names.py`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Self, TypeAlias

from ring.address import union
from ring.ring import EMPTY, TOTALS, Peer, Ring
from weaveipam.core.decisions.adoption import Adoption
from weaveipam.core.decisions.inheritance import (
    former_holders,
    gained_ranges,
    inherited_allocations,
    keep_newest,
    possibly_outdated,
)
from weaveipam.core.decisions.names import ObsoleteRecords, may_obsolete_records, stores_records
from weaveipam.core.protocol.codec import digest_key, run_digests
from weaveipam.core.protocol.decisions import (
    SURVIVORS_SKIP,
    Ballot,
    ClusterConfig,
    RingRanges,
    Vote,
    differences,
    first_config,
    with_changes,
)
from weaveipam.core.protocol.effects import Durability, Notify, Persist, Publish, Report, Step
from weaveipam.core.protocol.messages.voting import Accept, AddressUse, Declined, Objection, Prepare, Promise
from weaveipam.core.protocol.notifications import DecisionsApplied
from weaveipam.core.protocol.records import (
    Admitted,
    ConfigRecord,
    Promised,
    Record,
    RecordKey,
    RosterEntry,
    Voted,
)
from weaveipam.core.protocol.values import ClusterGenesis, Pool, RingId, RingRuns, is_identical
from weaveipam.core.rules import RULES, Rules
from weaveipam.core.state.extent import merge_spans, removed_ranges
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import Pools
from weaveipam.core.state.rings import RingChange, combine
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.grant_contents import forget_departed

HEARD_MAX = 20_000
"""The maximum number of identities whose last packet time is kept: several times the largest cluster."""
USES_MAX = 20
"""The maximum number of used addresses in one promise: enough to explain why a range cannot be removed."""

RingsById: TypeAlias = Mapping[RingId, Ring]
"""The rings that a member knows, by ID. A ring about which it knows nothing may be missing."""
RunsDigest: TypeAlias = Callable[[RingRuns], int]
"""
A function that returns a keyed 64-bit digest of some runs, which is the sum of their individual digests.
"""


@dataclass(frozen=True, slots=True)
class AcceptorState:
    """The stored state of one member's acceptor. Immutable: each change returns the next state."""

    me: Peer
    config: ClusterConfig
    """The result of all decisions that this member knows to be complete."""
    roster: frozenset[Peer] = frozenset()
    """The admitted members that this member knows. Together, the electors know all admitted members."""
    admitted: bool = False
    """Whether this member may own addresses."""
    promised: Ballot | None = None
    """The highest ballot that this member has promised for the next decision."""
    fenced: frozenset[Peer] = frozenset()
    """The members that this member has promised to ignore: they are being removed, and are not closed yet."""
    roster_grew: bool = False
    """Whether this member has admitted another member since its promise."""
    withholds: tuple[RingRanges, ...] = ()
    """The addresses that this member has promised not to allocate until the next decision."""
    vote: Vote | None = None
    """The proposal that this member has accepted for the next decision."""
    freezes_names: bool = False
    """Whether this member has promised to neither store nor use new names until the next decision."""

    @classmethod
    def new(cls, me: Peer, genesis: ClusterGenesis) -> Self:
        """Returns the state before the first decision, in which only the founding members are admitted."""
        return cls(me, first_config(genesis), frozenset(genesis.seeds), me in genesis.seeds)

    @classmethod
    def restore(cls, me: Peer, genesis: ClusterGenesis, records: Iterable[Record]) -> Self:
        """Reconstructs the state from the stored records."""
        state = cls.new(me, genesis)
        roster = set[Peer]()
        for record in records:
            match record:
                case ConfigRecord(config):
                    state = replace(state, config=config, roster=frozenset())
                case Admitted():
                    state = replace(state, admitted=True)
                case RosterEntry(peer):
                    roster.add(peer)
                case Promised(ballot, fenced, roster_grew, withholds, names):
                    state = replace(
                        state,
                        promised=ballot,
                        fenced=frozenset(fenced),
                        roster_grew=roster_grew,
                        withholds=withholds,
                        freezes_names=names,
                    )
                case Voted(vote):
                    state = replace(state, vote=vote)
                case _:
                    pass
        return replace(state, roster=state.roster.union(roster))

    @property
    def accepted_number(self) -> int:
        """The number of the last decision that this member has accepted, whether or not it is complete."""
        return self.config.number + (self.vote is not None)

    @property
    def pools(self) -> tuple[Pool, ...]:
        """The pools after the last complete decision."""
        return self.config.pools

    @property
    def withheld(self) -> tuple[RingRanges, ...]:
        """
        The addresses that this member must not allocate until the next decision.

        They are the addresses in `withholds`, plus those that the accepted proposal removes from a pool. A
        proposer relies on the latter: if such an address is in use at a member, that member cannot have
        accepted the proposal.
        """
        return self.withheld_among(lambda _put, _drop: self.pools)

    def withheld_among(
        self, affected_pools: Callable[[Sequence[Pool], Sequence[str]], tuple[Pool, ...]]
    ) -> tuple[RingRanges, ...]:
        """
        Computes `withheld` without examining every pool.

        `affected_pools` receives the pools that the vote creates or replaces and the names of those that it
        deletes. It must return the current pools that these changes affect.
        """
        if self.vote is None:
            return self.withholds
        put, drop = self.vote.command.put, self.vote.command.drop
        before = affected_pools(put, drop)
        return merge_spans((*self.withholds, *removed_ranges(before, with_changes(before, put, drop))))

    @property
    def electors(self) -> frozenset[Peer]:
        """The voting members, which make decisions and admit new members."""
        return frozenset(self.config.electors)

    @property
    def ignored(self) -> frozenset[Peer]:
        """
        The members whose statements this member ignores, because the next decision may take their addresses.

        Closed members are ignored only during a ballot. It can take weeks until their addresses are
        reclaimed, and new members must be able to learn their statements in the meantime.
        """
        return self.fenced if self.promised is None else self.fenced.union(self.config.closed)

    # Paxos

    def promise(
        self, request: Prepare, heard: Collection[Peer], rules: Rules = RULES
    ) -> tuple[AcceptorState, Declined | None]:
        """
        Handles `Prepare` (phase 1). Returns the next state, and the objection if this member declines.

        Args:
            request: The proposer's message.
            heard: The members that the ballot would remove, and from which this member has recently heard.
                Only the proposer declines for this reason. Other members report them in their promise.
            rules: The safety rules. The model checker disables individual rules.
        """
        declined = self._decline_wrong_number(request.number, request.ballot)
        if declined is not None:
            return self, declined
        if not self.fenced.issubset((*request.fenced, *self.config.closed)):
            return self, self._declined(request, Objection.CLOSED)
        if self.promised is not None and request.ballot < self.promised:
            return self, self._declined(request, Objection.BALLOT)
        running = still_running(heard, request, rules)
        if running and request.ballot.proposer == self.me:
            return self, Declined(request.number, request.ballot, Objection.HEARD, self.promised, running)
        fenced = self.fenced.union(request.fenced)
        same_ballot = request.ballot == self.promised
        # Keep the flag within a ballot, because the proposer may still count this member's earlier promise,
        # whose roster lacks the new member.
        roster_grew = self.roster_grew and same_ballot
        withholds = request.vacates
        until_decided = self.config.by_majority and rules.withholds_until_decided()
        if self.withholds and (until_decided or rules.keeps_withholding(same_ballot=same_ballot)):
            withholds = merge_spans((*self.withholds, *withholds))
        next_state = replace(
            self, promised=request.ballot, fenced=fenced, roster_grew=roster_grew, withholds=withholds
        )
        if rules.freezes_names(listed=request.names):
            next_state = replace(next_state, freezes_names=True)
        return next_state, None

    def accept(self, request: Accept, rules: Rules = RULES) -> tuple[AcceptorState, Declined | None]:
        """Handles `Accept` (phase 2). Returns the next state, and the objection if this member declines."""
        declined = self._decline_wrong_number(request.number, request.ballot)
        if declined is not None:
            return self, declined
        # A higher ballot is declined too, because its proposal was chosen without this member's promise.
        if request.ballot != self.promised:
            return self, self._declined(request, Objection.BALLOT)
        if not rules.may_accept(roster_grew=self.roster_grew):
            return self, self._declined(request, Objection.ROSTER_GREW)
        roster = self.roster.union(request.roster) if request.roster else self.roster
        return replace(self, vote=Vote(request.ballot, request.command), roster=roster), None

    def has_accepted(
        self,
        number: int,
        config: ClusterConfig | None = None,
        rules: Rules = RULES,
        ballot: Ballot | None = None,
    ) -> bool:
        """
        Returns whether a complete decision is known to be the proposal that this member has accepted.

        Args:
            number: The number of the decision.
            config: The configuration that results from the decision, if it is known.
            rules: The safety rules. The model checker disables individual rules.
            ballot: The ballot that made the decision, if it is known.
        """
        if self.vote is None or number != self.accepted_number + self.vote.command.skips:
            return False
        if self.config.by_majority:
            return rules.is_own_vote(same_ballot=ballot == self.vote.ballot)
        return rules.may_complete(admitted=self.admitted, same=self.leads_to(config))

    def leads_to(self, config: ClusterConfig | None) -> bool:
        """Returns whether this member has accepted a proposal that results in `config`."""
        return self.vote is not None and config == self.config.after(self.vote.command)

    @property
    def may_miss_decisions(self) -> bool:
        """Whether the other members can have made decisions without this member, and without removing it."""
        voted = self.vote is not None and self.vote.command.by_majority
        return not self.admitted or self.config.by_majority or voted

    def complete(self, rules: Rules = RULES) -> AcceptorState:
        """Returns the state after the proposal that this member has accepted has become the decision."""
        assert self.vote is not None, "only an accepted decision can be complete"
        command = self.vote.command
        config = self.config.after(command)
        elector = self.me in config.electors
        # Add the new owners to the roster, because the next ballot must ask them too.
        owners = {run.owner for statement in command.statements for run in statement.runs} if elector else ()
        return replace(
            self._without_ballot(config),
            roster=self.roster.union(owners).difference(command.removes, config.closed),
            admitted=self.admitted or rules.decision_admits(elector=elector),
            fenced=self.fenced.difference(command.removes, config.closed),
        )

    def adopt(self, config: ClusterConfig) -> AcceptorState:
        """Returns the state after this member has received a newer configuration from another member."""
        former, elector = config.former_peers, self.me in config.electors
        return replace(
            self._without_ballot(config),
            roster=self.roster - former if elector else frozenset(),
            admitted=self.admitted or elector,
            fenced=self.fenced - former,
        )

    def as_founded(self) -> AcceptorState:
        """
        Returns the state of a newly formed cluster, which makes majority decisions from the start.

        Its genesis counts as decision 1, which sets `by_majority`.
        """
        return replace(self, config=replace(self.config, number=1, by_majority=True))

    def _without_ballot(self, config: ClusterConfig) -> AcceptorState:
        return replace(
            self,
            config=config,
            promised=None,
            roster_grew=False,
            withholds=(),
            vote=None,
            freezes_names=False,
        )

    def stores_names(self) -> bool:
        """
        Returns whether this member currently accepts name records from their owners.

        Electors do, and so does any member while there is only one elector. No member does while it has
        promised not to store new names.
        """
        is_holder = stores_records(self.me, self.config.electors)
        return self.config.by_majority and is_holder and not self.freezes_names

    # Admission

    def add_to_roster(self, newcomer: Peer, rules: Rules = RULES) -> tuple[AcceptorState, bool]:
        """
        Admits a new member if this member is an elector and may do so now.

        Returns the next state, and whether the new member is on the roster.
        """
        if self.me not in self.config.electors or newcomer in self.fenced:
            return self, False
        if newcomer in self.roster:
            return self, True
        if not rules.may_admit(self.vote):
            return self, False
        return replace(self, roster=self.roster | {newcomer}, roster_grew=self.promised is not None), True

    def admit(self) -> AcceptorState:
        """Returns the state after a quorum of the electors has admitted this member."""
        return replace(self, admitted=True)

    # Persistence

    def records_since(self, before: AcceptorState) -> tuple[list[Record], list[RecordKey]]:
        """Returns the records to write and the keys to delete in a store that has the state `before`."""
        is_first_decision = (
            self.config.number > 0 and before.config.number == 0
        )  # the initial roster is not on disk
        stored_roster = frozenset[Peer]() if is_first_decision else before.roster
        put: list[Record] = [RosterEntry(peer) for peer in sorted(self.roster - stored_roster)]
        delete = [RosterEntry(peer).record_key for peer in sorted(before.roster - self.roster)]
        if self.config != before.config:
            put.append(ConfigRecord(self.config))
        if self.admitted and not before.admitted:
            put.append(Admitted(self.config.number))
        promised, promised_before = (
            Promised(
                state.promised,
                tuple(sorted(state.fenced)),
                state.roster_grew,
                state.withholds,
                state.freezes_names,
            )
            for state in (self, before)
        )
        if promised != promised_before:
            put.append(promised)
        if self.vote != before.vote:
            if self.vote is not None:
                put.append(Voted(self.vote))
            elif before.vote is not None:
                delete.append(Voted(before.vote).record_key)
        return put, delete

    def identity_keys(self) -> tuple[RecordKey, ...]:
        """Returns the keys of the records to delete when this daemon takes a new identity."""
        keys = [RosterEntry(peer).record_key for peer in sorted(self.roster)]
        vote = () if self.vote is None else (Voted(self.vote).record_key,)
        promised = Promised(None, (), roster_grew=False).record_key
        return (*keys, *vote, promised, Admitted(0).record_key)

    def _decline_wrong_number(self, number: int, ballot: Ballot) -> Declined | None:
        if number == self.config.number + 1:
            return None
        why = Objection.DECIDED if number <= self.config.number else Objection.UNKNOWN
        return Declined(number, ballot, why, None, ())

    def _declined(self, request: Prepare | Accept, why: Objection) -> Declined:
        return Declined(request.number, request.ballot, why, self.promised, tuple(sorted(self.fenced)))


def still_running(heard: Iterable[Peer], request: Prepare, rules: Rules = RULES) -> tuple[Peer, ...]:
    """
    Returns the members in `heard` whose removal must be delayed, sorted.

    `heard` contains the members that have recently sent a packet, and so appear to be running. They can be
    removed only by force.
    """
    running = (peer for peer in heard if rules.refuses_removal([peer], forced=peer in request.forced))
    return tuple(sorted(running))


def statements_about(
    known: RingsById, fenced: Collection[Peer], spans: Iterable[RingRanges]
) -> tuple[RingRuns, ...]:
    """
    Returns the known runs that are within `spans`, or whose owner or author is fenced, grouped by ring.

    If any member is fenced, the cost is linear in the number of runs in all rings.
    """
    ranges = {span.ring: span.ranges for span in spans}
    statements = []
    ring_ids = set(ranges)
    if fenced:  # fenced members can have statements in any ring
        ring_ids.update(known)
    for ring in sorted(ring_ids):
        runs = known.get(ring, EMPTY)
        fenced_ranges = (
            [run.range for run in runs if run.owner in fenced or run.author in fenced] if fenced else []
        )
        parts = union((*ranges.get(ring, ()), *fenced_ranges))
        selected_runs = tuple(run for part in parts for run in runs.within(part))
        if selected_runs:
            statements.append(RingRuns(ring, selected_runs))
    return tuple(statements)


def promise_reply(
    state: AcceptorState,
    rings: RingsById,
    request: Prepare,
    digest: RunsDigest,
    uses: Iterable[AddressUse] = (),
    foreign_uses: tuple[RingRanges, ...] = (),
) -> Promise:
    """
    Builds a member's `Promise`, with its statements about the addresses that the ballot concerns.

    The statements are omitted if their digest shows that the proposer already has the same ones.
    """
    statements = statements_about(rings, {*request.fenced, *state.config.closed}, request.spans)
    digests_match = sum(map(digest, statements)) % TOTALS == request.digest
    elector = state.me in state.config.electors
    return Promise(
        request.number,
        request.ballot,
        request.asked,
        digests_match,
        () if digests_match else statements,
        state.vote,
        tuple(sorted(state.roster)) if elector else (),
        tuple(islice(uses, USES_MAX)),
        foreign_uses,
    )


class Acceptor:
    """This daemon's acceptor, which persists `AcceptorState` and applies decisions to the rings and pools."""

    def __init__(self, me: Peer, settings: AllocationSettings, local: LocalState) -> None:
        self.me = me
        self._settings = settings
        self._local = local
        self.adoption = Adoption(local)
        self._key = b""
        """The key for digests, which is derived from the genesis."""
        self.state = AcceptorState.new(me, ClusterGenesis(b"", (), ()))
        self._removed: frozenset[Peer] = frozenset()
        """The members that decisions have removed, as far as the configuration still lists them."""
        self._withheld: tuple[RingRanges, ...] = ()
        """The cached value of `state.withheld`."""
        self._heard_at: dict[Peer, float] = {}
        """When the last packet from each member arrived."""
        self.proposed: ClusterConfig | None = None
        """The configuration that resulted from the last decision that this member proposed."""
        self.led_ballot = (0, 0)
        """The decision number and the round of this member's last ballot that a quorum has promised."""

    def restore(self, genesis: ClusterGenesis, records: Sequence[Record]) -> None:
        """Loads the state from the stored records."""
        self._key = digest_key(genesis)
        self._set_state(AcceptorState.restore(self.me, genesis, records))
        self._withheld = self.state.withheld

    @property
    def rings(self) -> RingsById:
        """All rings of this daemon, by ID."""
        return self._local.rings.all()

    @property
    def pools(self) -> Pools:
        """The pools of the configuration, with their indexes. Later decisions update this object in place."""
        return self._local.pools

    @property
    def owners(self) -> Collection[Peer]:
        """The identities that own addresses."""
        return self._local.rings.owners

    @property
    def needs_name_list(self) -> bool:
        """
        Whether a ballot should replace this member's records, because tombstones are missing or too many.

        The ballot distributes the complete list of names in use, which makes the tombstones unnecessary.
        """
        return self._local.names.needs_list

    @property
    def is_settled(self) -> bool:
        """Whether this daemon knows the owner of every address, and none of the owners has been removed."""
        rings = self._local.rings  # the rings contain no addresses outside the pools
        return rings.size == self._local.pools.size and not self.has_removed_owners

    @property
    def has_removed_owners(self) -> bool:
        """
        Whether a removed member still owns addresses.

        This happens if the removal overlooked a transfer that only an absent member knew about.
        """
        return not self._removed.isdisjoint(self._local.rings.owners)

    def save(self, state: AcceptorState, now: float) -> list[Step]:
        """Switches to a new state. The returned writes must precede any message that depends on the state."""
        steps = self.adoption.finish(now)  # a promise must cover all of this daemon's allocations
        persist = self._change_state(state, now)
        return [*steps, persist] if persist.put or persist.delete else steps

    def save_vote(self, state: AcceptorState, request: Accept, now: float) -> list[Step]:
        """Like `save`, for a state with a new vote. The name records in the request are written first."""
        if request.ballot.proposer == self.me:
            self.led_ballot = request.number, request.ballot.round
        write = self._local.names.take_list if request.lists_names else self._local.names.store
        return [*write(request.names, request.number), *self.save(state, now)]

    def complete(self, now: float) -> list[Step]:
        """Applies the decision that this member has accepted, including its ring changes, in one write."""
        vote = self.state.vote
        assert vote is not None, "only an accepted decision can be complete"
        state = self.state.complete()
        if vote.ballot.proposer == self.me:
            self.proposed = state.config
        return self._apply(state, vote.command.statements, vote.command.removes, now)

    def adopt(self, config: ClusterConfig, now: float) -> list[Step]:
        """Applies a configuration that another member has sent, in a single write like `complete`."""
        removed = [removal.peer for removal in config.removed if removal.peer not in self._removed]
        return self._apply(self.state.adopt(config), RULES.missed_statements(config.statements), removed, now)

    def _apply(
        self, state: AcceptorState, statements: Iterable[RingRuns], removed: Sequence[Peer], now: float
    ) -> list[Step]:
        """Applies a decision to the acceptor state and the rings, and starts to adopt allocations."""
        adoption_steps = self.adoption.finish(now)
        before, name_space = self.state, self._local.pools.name_space()
        owners_before = dict(self.rings) if state.config.kept else {}
        from_disk = possibly_outdated(self._local) if state.config.kept else frozenset()
        writes: list[Persist | None] = [*self._local.grants.acknowledge_restated(self._local.rings)]
        writes.append(self._change_state(state, now))
        follow_up: list[Step] = []
        changes: list[RingChange] = []
        for statement in statements:
            changes.append(change := self._local.apply_decision(statement, now))
            writes.append(change.persist)
            # Do not gossip these statements. Members that know the decision already have them, and other
            # members would ignore them.
            follow_up += [step for step in self._local.announce(change, now) if not isinstance(step, Publish)]
        gained = gained_ranges(self._local, changes, frozenset(removed)) if state.config.kept else {}
        inherited = inherited_allocations(self._local, state.config.still_kept, gained)
        # Drop obsolete name records, and forget the removed members that were still transferring addresses.
        if self._local.names:
            writes += self._forget_names(before.config, name_space)
        owned = self._local.rings.owned() if removed else ()
        donors = {run.author for _, run in owned}.union(self._local.departing)
        for peer in sorted(donors.intersection(removed)):
            follow_up += forget_departed(self._local, peer, now)
        # Adopt the allocations that the decision has preserved. `inheritance.py` describes these steps.
        holders = former_holders(inherited, state.config, owners_before, removed)
        inherited, deletions = keep_newest(self._local, inherited, from_disk, holders, now)
        holder_names = {index: holders.get(index, self.me).name for index in inherited}
        follow_up += [*deletions, *self.adoption.begin(state.config, holder_names, gained, now)]
        # These writes must be atomic with the decision, because nothing would repeat them after a crash.
        writes += [step for step in follow_up if isinstance(step, Persist)]
        other_steps = [step for step in follow_up if not isinstance(step, Persist)]
        should_report = before.admitted or before.vote is not None
        return [
            *adoption_steps,
            combine(*writes),
            *other_steps,
            *(_report_decision(before.config, state.config, removed) if should_report else ()),
        ]

    def _forget_names(self, before: ClusterConfig, space_before: Iterable[RingRanges]) -> list[Persist]:
        """Deletes the name records that a decision has made obsolete."""
        names, size = self._local.names, self._settings.names_per_page
        config = self.state.config
        if not self.state.stores_names():
            # The electors may lack this daemon's releases of records that its earlier identity still owns.
            releases = self._local.tombstones_for_earlier()
            return [*names.clear(size), *(names.add_tombstones(releases) if releases else ())]
        has_less_space = not set(space_before) <= set(self._local.pools.name_space())
        # A scan of all records is expensive, so a large store is scanned only if it may have obsolete ones.
        is_due = names.size <= size or has_less_space or may_obsolete_records(before, config)
        return names.drop(ObsoleteRecords(config, self._local.pools.range_at)) if is_due else []

    def digest(self, statement: RingRuns) -> int:
        """Returns the sum of the keyed digests of the statement's runs."""
        return sum(map(run_digests(statement.ring, self._key), statement.runs))

    def hear(self, sender: Peer, now: float) -> None:
        """Records that a packet from `sender` has arrived."""
        if len(self._heard_at) >= HEARD_MAX and sender not in self._heard_at:
            del self._heard_at[next(iter(self._heard_at))]
        self._heard_at[sender] = now

    def heard_recently(self, peers: Collection[Peer], now: float) -> list[Peer]:
        """Returns the `peers` that have sent a packet within the last `recently_heard_s`, sorted."""
        since = now - self._settings.recently_heard_s
        return sorted(peer for peer in peers if self.heard_at(peer) > since)

    def heard_at(self, peer: Peer) -> float:
        """Returns the monotonic time of the last packet from `peer`, or `-math.inf` if it is unknown."""
        return self._heard_at.get(peer, -math.inf)

    def build_promise(self, request: Prepare, now: float) -> Promise:
        """Returns the `Promise` to send after this member has promised. `NameLists` adds the name records."""
        uses = self._local.uses(request.vacates)
        foreign_uses = self._local.foreign_uses(request.spans)
        reply = promise_reply(self.state, self.rings, request, self.digest, uses, foreign_uses)
        heard = still_running(self.heard_recently(self.state.ignored, now), request)
        return replace(reply, owned=self._local.received(request.vacates), heard=heard)

    def _change_state(self, state: AcceptorState, now: float) -> Persist:
        """Switches to a new state, updates the pools and withheld addresses, and returns the write."""
        before = self.state
        put, delete = state.records_since(before)
        persist = Persist(tuple(put), tuple(delete), Durability.HOST)
        self._set_state(state)
        # A state with different pools has no vote, so any vote refers to the current pools.
        was_withheld, self._withheld = self._withheld, state.withheld_among(self._local.pools.relevant_to)
        if state.pools is before.pools and self._withheld == was_withheld:
            return persist
        return combine(persist, self._local.set_pools(state.pools, self._withheld, now))

    def _set_state(self, state: AcceptorState) -> None:
        if state.config is not self.state.config:  # an elector's state changes often, but its config rarely
            self._removed = state.config.removed_peers
        self.state = state
        self._local.trust.update(state.ignored, state.config.closed, self._removed, state.config.number)
        self._local.trust.follow_absences(state.config.absent or (), has_promised=state.promised is not None)


def _report_decision(before: ClusterConfig, after: ClusterConfig, removed: Sequence[Peer]) -> list[Step]:
    """Logs which members and pools the decisions have changed, and notifies the rest of the daemon."""
    pools = differences(before.pools, after.pools)
    was_absent, absent = before.absent_since.keys(), after.absent_since.keys()
    notification = DecisionsApplied(
        absent_members=tuple(peer.name for peer in sorted(absent - was_absent)),
        returned_members=tuple(peer.name for peer in sorted(was_absent - {*absent, *after.closed, *removed})),
        pending_removals=tuple(peer.name for peer in sorted(set(after.closed).difference(before.closed))),
        removed_members=tuple(peer.name for peer in removed),
        created_pools=tuple(name for name, old, _ in pools if old is None),
        changed_pools=tuple(
            name for name, old, new in pools if old and new and not is_identical([old], [new])
        ),
        deleted_pools=tuple(name for name, _, new in pools if new is None),
    )
    logged = {
        "absent": notification.absent_members,
        "returned": notification.returned_members,
        "closed": notification.pending_removals,
        "created": notification.created_pools,
        "changed": notification.changed_pools,
        "deleted": notification.deleted_pools,
    }
    changes = {field: ",".join(names) for field, names in logged.items() if names}
    removed_names = ",".join(notification.removed_members)
    detail = (
        f"{removed_names} included half of the electors or more. Their durable allocations and sticky names "
        "are lost, unless a survivor had a replica. Restore a backup before you allocate more addresses"
    )
    lost_majority = removed and after.number - before.number >= SURVIVORS_SKIP
    return [
        Report.info("decided", number=after.number, removed=removed_names, **changes),
        *(
            [Report.warning("records-may-be-lost", removed=removed_names, detail=detail)]
            if lost_majority
            else ()
        ),
        Notify(notification),
    ]
