"""
The values of decisions, and the configuration of the cluster that results from them.

Decisions are numbered from 1. `weaveipam.core.decisions` makes them, with Paxos.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import chain, compress, count
from operator import attrgetter, is_not
from typing import Annotated, NamedTuple

from ring.address import Range, subtract, union
from ring.merge import merge
from ring.ring import EMPTY, Peer, Ring, Run, Token
from weaveipam.core.protocol.marks import Mark, Since
from weaveipam.core.protocol.values import (
    DEFAULT_NETWORK,
    Allocation,
    ClusterGenesis,
    Pool,
    RingId,
    RingRuns,
    by_ring,
    inside,
    is_identical,
)

ELECTORS_MAX = 7
"""
With seven electors a majority remains after three failures, and a new daemon has to ask only seven members.
"""

REMOVED_MAX = 10_000
"""
Removals that a `ClusterConfig` lists.

A daemon that has missed more of them takes a new identity, as it may be among them.
"""

SURVIVORS_SKIP = 1_000_000
"""Numbers that a decision of survivors skips: more than the lost electors can have used without them."""

_NAME = attrgetter("name")


class Ballot(NamedTuple):
    """Identifies one attempt to decide. Members follow the highest one."""

    fenced: int
    """The number of fenced members. An attempt that waits for fewer members has priority."""
    round: int
    """From 1. No member uses a ballot twice, even if its disk was lost."""
    proposer: Peer


@dataclass(frozen=True, slots=True)
class RingRanges:
    """Ranges of one ring."""

    ring: RingId
    ranges: tuple[Range, ...]
    """Sorted, disjoint."""

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, self.ranges)


@dataclass(frozen=True, slots=True)
class NameRecord:
    """The record of a name or a durable allocation in use. A majority of the electors stores it."""

    ring: RingId
    address: Range
    """The address that stands for the name. Of an allocation without a name: one of its own addresses."""
    token: Token
    """The token of this address when its owner sent the record. A later use has a higher one."""
    kept: Allocation | None = None
    """What survives the owner's removal: a durable allocation, or the addresses of a sticky name."""
    number: Annotated[int, Since(4)] = 0
    """The number of the next decision when an elector stored it. 0 if none has, or COMPAT(0.2.0, stored)."""
    origin: Annotated[str, Since(4)] = ""
    """
    Of an allocation without a name: the node at which its key is requested, also while an heir has it.

    COMPAT(0.4.0, running): it drops this field.
    """

    @property
    def place(self) -> tuple[RingId, Range]:
        """The ring and the address."""
        return self.ring, self.address

    def is_consistent(self) -> bool:
        """Whether it has one address, of its family."""
        return self.address.size == 1 and inside(self.ring.family, (self.address,))


@dataclass(frozen=True, slots=True)
class RecordPage:
    """One page of the records that a member stores. The first three fields are as in `Promise`."""

    names: tuple[NameRecord, ...]
    ended: tuple[NameRecord, ...]
    listed: int
    is_cut: bool
    """Whether more records may follow, under later addresses."""

    @property
    def continues_after(self) -> tuple[RingId, Range] | None:
        """The place after which the next page starts; None if this page is the last one."""
        if not self.is_cut:
            return None
        return max((record.place for record in (*self.names, *self.ended)), default=None)


class Absence(NamedTuple):
    """The mark of a member that is down. Whoever knows of it transfers no addresses to that member."""

    peer: Peer
    since: int
    """The number of the decision that made the mark."""


@dataclass(frozen=True, slots=True)
class Command:
    """The changes that one decision makes: the value that Paxos agrees on."""

    removes: tuple[Peer, ...]
    """Members to remove; sorted."""
    statements: tuple[RingRuns, ...]
    """
    The new owners of the removed members' addresses, and all statements that those members made; by ring.

    New statements have the number of the decision as their generation.
    """
    electors: tuple[Peer, ...]
    """The members that admit new ones from now on; sorted."""
    put: tuple[Pool, ...] = ()
    """Pools to create, or to replace by name; sorted by name."""
    drop: tuple[str, ...] = ()
    """Names of pools to delete; sorted."""
    open: tuple[str, ...] = ()
    """Networks to create; sorted."""
    close: tuple[str, ...] = ()
    """Networks to delete, which have no pools; sorted."""
    by_majority: bool = False
    """As in `ClusterConfig`, from now on. The following fields are only used with it."""
    closes: tuple[Peer, ...] = ()
    """Members to remove, whose addresses a later decision takes; sorted."""
    all_promised: bool = False
    """Whether every remaining member has promised, and so has the statements of all earlier decisions."""
    skips: int = 0
    """Numbers to skip before that of this decision."""
    kept: Annotated[tuple[Allocation, ...], Mark.BULKY] = ()
    """Sticky names and durable allocations of the removed members. Their new owners keep them."""
    absent: Annotated[tuple[Absence, ...] | None, Since(4)] = None
    """As in `ClusterConfig`, from now on."""


@dataclass(frozen=True, slots=True)
class Vote:
    """A command that a member has accepted. Of several votes the one with the highest ballot counts."""

    ballot: Ballot
    command: Command


class Removal(NamedTuple):
    """A member that was removed."""

    number: int
    """The number of the decision."""
    peer: Peer


@dataclass(frozen=True, slots=True)
class ClusterConfig:
    """The result of all decisions so far."""

    number: int
    """The number of the last decision. 0: there was none."""
    electors: tuple[Peer, ...]
    """Sorted."""
    pools: tuple[Pool, ...]
    """Sorted by name."""
    removed: tuple[Removal, ...] = ()
    """The latest `REMOVED_MAX` removals, in the order of decisions."""
    networks: tuple[str, ...] = ()
    """All networks except `DEFAULT_NETWORK`; sorted."""
    by_majority: bool = False
    """Whether a majority of the electors makes the next decision. Otherwise see `decisions.unanimous`."""
    closed: tuple[Peer, ...] = ()
    """Identities that are no members any more, and whose addresses are not taken yet; sorted."""
    statements: tuple[RingRuns, ...] = ()
    """The owners that decisions have named, as far as a member that was away may lack them; by ring."""
    kept: Annotated[tuple[Allocation, ...], Mark.BULKY] = ()
    """As in `Command`, for the decisions among these statements. Read `still_kept`."""
    absent: Annotated[tuple[Absence, ...] | None, Since(4)] = None
    """The members that are marked as absent; sorted. None while a member may still run 0.3.0."""

    @property
    def absent_since(self) -> dict[Peer, int]:
        """`absent`, by member."""
        return dict(self.absent or ())

    @property
    def stated(self) -> dict[RingId, Ring]:
        """`statements`, as rings."""
        return {statement.ring: Ring.of(statement.runs) for statement in self.statements}

    @property
    def still_kept(self) -> tuple[Allocation, ...]:
        """`kept`, without the names that a later decision has found unused: they were released since."""
        if not self.kept or self.absent is not None:
            return self.kept  # only 0.3.0 leaves such names in the list
        tokens = {run.token for statement in self.statements for run in statement.runs}
        # A removal also repeats the last transfers of its members. These are older, and have an epoch.
        removal = min((token.generation for token in tokens if not token.epoch), default=math.inf)
        if all(token.generation <= removal for token in tokens):
            return self.kept
        stated = self.stated

        def is_taken(ring: RingId, address: Range) -> bool:
            run = stated.get(ring, EMPTY).at(address.start)
            return run is not None and run.token.generation > removal

        return tuple(allocation for allocation in self.kept if not is_taken(*allocation.name_place))

    @property
    def removed_peers(self) -> frozenset[Peer]:
        """The identities in `removed`."""
        return frozenset(removal.peer for removal in self.removed)

    @property
    def former_peers(self) -> frozenset[Peer]:
        """The identities that are removed or closed."""
        return self.removed_peers.union(self.closed)

    def has_forgotten_since(self, number: int) -> bool:
        """Whether `removed` may lack members that were removed after the decision with this number."""
        return len(self.removed) >= REMOVED_MAX and self.removed[0].number > number

    @property
    def all_networks(self) -> tuple[str, ...]:
        """All networks, sorted."""
        return tuple(sorted((DEFAULT_NETWORK, *self.networks)))

    def has_network(self, name: str) -> bool:
        """Whether a network exists."""
        return name == DEFAULT_NETWORK or name in self.networks

    def pool(self, name: str) -> Pool | None:
        """The pool of a name; None if there is none."""
        index = bisect_left(self.pools, name, key=_NAME)
        return self.pools[index] if index < len(self.pools) and self.pools[index].name == name else None

    def after(self, command: Command) -> ClusterConfig:
        """The configuration after the next decision. Pools that it does not change stay the same objects."""
        pools = with_changes(self.pools, command.put, command.drop)
        number = self.number + 1 + command.skips
        removed = (*self.removed, *(Removal(number, peer) for peer in command.removes))[-REMOVED_MAX:]
        networks = self.networks
        if command.open or command.close:
            opened = (name for name in command.open if name not in networks)
            networks = tuple(sorted(name for name in (*networks, *opened) if name not in command.close))
        after = ClusterConfig(
            number,
            command.electors,
            pools,
            removed,
            networks,
            command.by_majority,
            tuple(sorted({*self.closed, *command.closes}.difference(command.removes))),
            self._statements_after(command, pools) if command.by_majority else (),
            command.kept if command.all_promised or not command.by_majority else self.kept,
            command.absent,
        )
        if command.all_promised or command.absent is None:
            return after
        after = after._without_forgotten_statements()
        return replace(after, kept=(*self._kept_until(after), *command.kept))

    def _kept_until(self, later: ClusterConfig) -> list[Allocation]:
        """Those of `still_kept` about whose addresses the later configuration has no other statement."""
        if not self.kept:
            return []
        before, after = self.stated, later.stated

        def token(stated: dict[RingId, Ring], allocation: Allocation) -> Token | None:
            ring, addresses = allocation.name_place
            run = stated.get(ring, EMPTY).at(addresses.start)
            return None if run is None else run.token

        return [kept for kept in self.still_kept if token(before, kept) == token(after, kept)]

    def _without_forgotten_statements(self) -> ClusterConfig:
        """Drop the statements that only a member would lack for which `has_forgotten_since` is true."""
        if len(self.removed) < REMOVED_MAX:
            return self
        oldest, removed = self.removed[0].number, self.removed_peers

        def is_needed(run: Run) -> bool:
            is_last_transfer = run.token.epoch > 0 and run.author in removed
            return run.token.generation > oldest or is_last_transfer

        needed = (RingRuns(each.ring, tuple(filter(is_needed, each.runs))) for each in self.statements)
        return replace(self, statements=tuple(statement for statement in needed if statement.runs))

    def _statements_after(self, command: Command, pools: Sequence[Pool]) -> tuple[RingRuns, ...]:
        """The newest statements about the addresses of the pools after a decision; by ring."""
        earlier = () if command.all_promised else self.statements
        merged = _merged(earlier, command.statements)
        # Statements can be outside of the pools only where a pool was before, or if they are new.
        changed = filter(None, map(self.pool, (*command.drop, *map(_NAME, command.put))))
        before, after = _ranges(changed if earlier else ()), _ranges(command.put)
        for statement in command.statements:
            before.setdefault(statement.ring, []).extend(run.range for run in statement.runs)
        doubtful = {ring for ring, ranges in before.items() if subtract(ranges, after.get(ring, ()))}
        networks = {ring.network for ring in doubtful}
        ranges = _ranges(pool for pool in pools if pool.network in networks) if networks else {}
        for ring in doubtful.intersection(merged):
            runs, parts = merged[ring], union(ranges.get(ring, ()))
            if runs and subtract([Range(runs[0].start, runs[-1].stop)], parts):
                merged[ring] = tuple(chain.from_iterable(map(Ring.of(runs).within, parts)))
        return tuple(RingRuns(ring, merged[ring]) for ring in sorted(merged) if merged[ring])


def _merged(earlier: Iterable[RingRuns], new: Iterable[RingRuns]) -> dict[RingId, tuple[Run, ...]]:
    """The newest of some statements. `earlier` has at most one for each ring."""
    merged = {statement.ring: statement.runs for statement in earlier}
    for statement in new:
        runs, known = Ring.of(statement.runs), merged.get(statement.ring)
        merged[statement.ring] = tuple(merge(Ring.of(known), runs).ring if known else runs)
    return merged


def _ranges(pools: Iterable[Pool]) -> dict[RingId, list[Range]]:
    return by_ring((RingId(pool.network, part.family), part.range) for pool in pools for part in pool.ranges)


def with_changes(pools: tuple[Pool, ...], put: Sequence[Pool], drop: Sequence[str]) -> tuple[Pool, ...]:
    """Pools that are sorted by name, after the changes of a `Command`."""
    if not put and not drop:
        return pools
    changed = list(pools)
    for name in (*drop, *map(_NAME, put)):
        index = bisect_left(changed, name, key=_NAME)
        if index < len(changed) and changed[index].name == name:
            del changed[index]
    for pool in put:
        changed.insert(bisect_left(changed, pool.name, key=_NAME), pool)
    return tuple(changed)


class PoolDifference(NamedTuple):
    """A pool before and after a change. None: it does not exist then."""

    name: str
    before: Pool | None
    after: Pool | None


def differences(before: Sequence[Pool], after: Sequence[Pool]) -> list[PoolDifference]:
    """
    The pools that differ in any field between two lists, sorted by name.

    It is quick if both begin and end with the same objects, as after `with_changes`.
    """
    if before is after:
        return []
    both = min(len(before), len(after))
    head = next(compress(count(), map(is_not, before, after)), both)
    tail = next(compress(count(), map(is_not, reversed(before), reversed(after))), both)
    tail = min(tail, both - head)
    old, new = ({pool.name: pool for pool in pools[head : len(pools) - tail]} for pools in (before, after))
    found = (PoolDifference(name, old.get(name), new.get(name)) for name in sorted(old.keys() | new.keys()))
    return [difference for difference in found if not _is_same(difference.before, difference.after)]


def _is_same(pool: Pool | None, other: Pool | None) -> bool:
    if pool is None or other is None:
        return False
    return pool.keeps_families == other.keeps_families and is_identical([pool], [other])


def first_config(genesis: ClusterGenesis) -> ClusterConfig:
    """The configuration before the first decision."""
    networks = {pool.network for pool in genesis.pools} - {DEFAULT_NETWORK}
    return ClusterConfig(0, genesis.seeds[:ELECTORS_MAX], genesis.pools, networks=tuple(sorted(networks)))
