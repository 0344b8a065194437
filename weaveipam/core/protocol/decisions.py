"""
The value types of decisions, and the cluster configuration that decisions produce.

Changing a pool or removing a dead member requires consensus. A *decision* is one instance of Paxos, in which
the members agree on a `Command`. Decisions are numbered from 1, and applying their commands in order yields
the `ClusterConfig`. `weaveipam.core.decisions` implements the protocol, and docs/design/safety.md explains
it.

This module uses the following terms:

- A *statement* is an entry of the ring, which assigns a range of addresses to an owner. Its version is a
  *token*, `(generation, epoch)`. A decision sets the generation, and each transfer raises the epoch.
- A *fenced* member is being removed, and the other members have promised to ignore it.
- A *closed* member has been voted out, but a later decision still has to reclaim its addresses.
- An *absent* member has been marked as unreachable by a decision. It remains a member.
- A *name* is a sticky name or a cluster-wide key. The ring represents it by a *name address*, whose owner
  controls the name (see `name_pools`).
- A *kept* allocation survives the removal of its daemon, and the new owner of its addresses adopts it.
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
from weaveipam.core.protocol.field_flags import Flag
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
The maximum number of electors (voting members).

Seven electors keep a quorum after three failures, and a new daemon has to ask only seven members for
admission.
"""

REMOVED_MAX = 10_000
"""
The number of removals that a `ClusterConfig` remembers.

A daemon that has missed more removals takes a new identity, because its own may be among the forgotten ones.
"""

SURVIVORS_SKIP = 1_000_000
"""
How many decision numbers the surviving members skip after they have lost the quorum.

The lost electors may have made decisions that the survivors never heard of. The gap is larger than any such
sequence, so no decision number is used twice.
"""

_NAME = attrgetter("name")


class Ballot(NamedTuple):
    """The ID of one attempt to reach a decision. Members follow the highest ballot."""

    fenced: int
    """The number of fenced members (those being removed). A ballot that waits for fewer members wins."""
    round: int
    """A counter that starts at 1. No member uses the same ballot twice, even after it has lost its disk."""
    proposer: Peer


@dataclass(frozen=True, slots=True)
class RingRanges:
    """Address ranges in one ring."""

    ring: RingId
    ranges: tuple[Range, ...]
    """Sorted and disjoint."""

    def is_consistent(self) -> bool:
        """Returns whether the ranges fit the ring's address family."""
        return inside(self.ring.family, self.ranges)


@dataclass(frozen=True, slots=True)
class NameRecord:
    """
    The record of a sticky name, cluster-wide key or durable allocation that is in use.

    A quorum of the electors stores the record, so that it survives the loss of its owner.
    """

    ring: RingId
    address: Range
    """The address under which the record is filed: the name address, or else one of the allocated ones."""
    token: Token
    """The token of `address` when its owner sent the record. A later use has a higher token."""
    kept: Allocation | None = None
    """The allocation that survives the owner's removal: a durable one, or a sticky name's addresses."""
    number: int = 0
    """
    The number of the next decision at the time when an elector stored the record.

    It is 0 if no elector has stored it yet. COMPAT(0.2.0, stored): it is also 0 in that release's records.
    """
    origin: str = ""
    """
    For an allocation without a name, the node at which clients request its key.

    It stays the same while other members inherit the allocation, until a client claims it. A cluster-wide key
    has it only during that time, and a gateway never has it.

    COMPAT(0.4.0, stored): it is empty in that release's records.
    """

    @property
    def place(self) -> tuple[RingId, Range]:
        """The ring and the address under which the record is filed."""
        return self.ring, self.address

    def with_number(self, number: int) -> NameRecord:
        """Returns a copy with another `number`, in less than half the time of `dataclasses.replace`."""
        return NameRecord(self.ring, self.address, self.token, self.kept, number, self.origin)

    def with_kept(self, kept: Allocation | None) -> NameRecord:
        """Returns a copy with another `kept`, whose range also serves as `address` if the two are equal."""
        last = kept.addresses[-1].range if kept is not None and kept.addresses else None
        address = last if last is not None and last == self.address else self.address
        return NameRecord(self.ring, address, self.token, kept, self.number, self.origin)

    def sharing(self, allocation: Allocation | None) -> NameRecord:
        """Returns an equal record that contains `allocation` itself if `kept` is a copy, to save memory."""
        is_copy = allocation is not self.kept and allocation == self.kept
        return self.with_kept(allocation) if is_copy else self

    def is_consistent(self) -> bool:
        """Returns whether `address` is a single address of the ring's family."""
        return self.address.size == 1 and inside(self.ring.family, (self.address,))


@dataclass(frozen=True, slots=True)
class RecordPage:
    """One page of the name records that a member stores."""

    names: tuple[NameRecord, ...]
    """The records of the names in use."""
    ended: tuple[NameRecord, ...]
    """The tombstones of the names that were released since the member last received a complete list."""
    listed: int
    """The number of the decision that delivered that complete list, or 0 if there is none."""
    is_truncated: bool
    """Whether the page is truncated, so that more records may follow at higher addresses."""

    @property
    def continues_after(self) -> tuple[RingId, Range] | None:
        """The ring and address after which the next page starts, or None if this is the last page."""
        if not self.is_truncated:
            return None
        return max((record.place for record in (*self.names, *self.ended)), default=None)


class Absence(NamedTuple):
    """Marks a member as absent. Members that know of the mark transfer no addresses to that member."""

    peer: Peer
    since: int
    """The number of the decision that set the mark."""


@dataclass(frozen=True, slots=True)
class Command:
    """The changes that one decision makes. This is the value that Paxos agrees on."""

    removes: tuple[Peer, ...]
    """The members to remove, sorted."""
    statements: tuple[RingRuns, ...]
    """
    The new owners of the removed members' addresses, and all statements that those members made.

    They are grouped by ring. New statements have the decision's number as their generation.
    """
    electors: tuple[Peer, ...]
    """The electors after this decision, sorted."""
    put: tuple[Pool, ...] = ()
    """The pools to create or replace, sorted by name."""
    drop: tuple[str, ...] = ()
    """The names of the pools to delete, sorted."""
    open: tuple[str, ...] = ()
    """The networks to create, sorted."""
    close: tuple[str, ...] = ()
    """The networks to delete, sorted. They must have no pools."""
    by_majority: bool = False
    """The new value of `ClusterConfig.by_majority`. The fields below are used only if it is set."""
    closes: tuple[Peer, ...] = ()
    """The members to close, sorted. They are removed, but a later decision reclaims their addresses."""
    all_promised: bool = False
    """Whether every remaining member took part in the ballot, and so knows all earlier statements."""
    skips: int = 0
    """How many decision numbers to skip before this decision. See `SURVIVORS_SKIP`."""
    kept: Annotated[tuple[Allocation, ...], Flag.BULKY] = ()
    """The sticky names and durable allocations of the removed members, which the new owners adopt."""
    absent: tuple[Absence, ...] | None = None
    """The new value of `ClusterConfig.absent`."""


@dataclass(frozen=True, slots=True)
class Vote:
    """A command that a member has accepted. Among several votes, the one with the highest ballot counts."""

    ballot: Ballot
    command: Command


class Removal(NamedTuple):
    """A member that a decision has removed."""

    number: int
    """The number of the decision."""
    peer: Peer


@dataclass(frozen=True, slots=True)
class ClusterConfig:
    """The cluster configuration, which is the combined result of all decisions so far."""

    number: int
    """The number of the last decision, or 0 if there has been none."""
    electors: tuple[Peer, ...]
    """The voting members, sorted."""
    pools: tuple[Pool, ...]
    """Sorted by name."""
    removed: tuple[Removal, ...] = ()
    """The latest `REMOVED_MAX` removals, oldest first."""
    networks: tuple[str, ...] = ()
    """All networks except `DEFAULT_NETWORK`, sorted."""
    by_majority: bool = False
    """Whether a quorum of electors makes the next decision. Otherwise see `decisions.unanimous`."""
    closed: tuple[Peer, ...] = ()
    """The identities that are no longer members, but whose addresses are not reclaimed yet; sorted."""
    statements: tuple[RingRuns, ...] = ()
    """The statements of past decisions that a member may have missed while it was down, grouped by ring."""
    kept: Annotated[tuple[Allocation, ...], Flag.BULKY] = ()
    """The `Command.kept` of the decisions in `statements`. `still_kept` omits the stale entries."""
    absent: tuple[Absence, ...] | None = None
    """The members that are marked as absent, sorted. None until a decision has set the field."""

    @property
    def absent_since(self) -> dict[Peer, int]:
        """For each member that is marked as absent, the number of the decision that set the mark."""
        return dict(self.absent or ())

    @property
    def statement_rings(self) -> dict[RingId, Ring]:
        """The `statements` as `Ring` objects, by ring ID."""
        return {statement.ring: Ring.of(statement.runs) for statement in self.statements}

    @property
    def still_kept(self) -> tuple[Allocation, ...]:
        """The allocations in `kept`, except for sticky names that a later decision has found unused."""
        if not self.kept or self.absent is not None:
            return self.kept
        # COMPAT(0.3.0, stored): only that release has left released names in the list.
        tokens = {run.token for statement in self.statements for run in statement.runs}
        # Find the number of the decision that removed the members. It is the lowest generation among the
        # statements with epoch 0. The other statements repeat the last transfers of the removed members, and
        # are older than the removal.
        removal = min((token.generation for token in tokens if not token.epoch), default=math.inf)
        if all(token.generation <= removal for token in tokens):
            return self.kept
        rings = self.statement_rings

        def is_reassigned(ring: RingId, address: Range) -> bool:
            run = rings.get(ring, EMPTY).at(address.start)
            return run is not None and run.token.generation > removal

        return tuple(allocation for allocation in self.kept if not is_reassigned(*allocation.name_place))

    @property
    def removed_peers(self) -> frozenset[Peer]:
        """The identities in `removed`."""
        return frozenset(removal.peer for removal in self.removed)

    @property
    def former_peers(self) -> frozenset[Peer]:
        """The identities that have been removed or closed."""
        return self.removed_peers.union(self.closed)

    def has_forgotten_since(self, number: int) -> bool:
        """Returns whether `removed` may be missing members that were removed after decision `number`."""
        return len(self.removed) >= REMOVED_MAX and self.removed[0].number > number

    @property
    def all_networks(self) -> tuple[str, ...]:
        """All networks including the default one, sorted."""
        return tuple(sorted((DEFAULT_NETWORK, *self.networks)))

    def has_network(self, name: str) -> bool:
        """Returns whether a network with this name exists."""
        return name == DEFAULT_NETWORK or name in self.networks

    def pool(self, name: str) -> Pool | None:
        """Returns the pool with this name, or None if there is none."""
        index = bisect_left(self.pools, name, key=_NAME)
        return self.pools[index] if index < len(self.pools) and self.pools[index].name == name else None

    def after(self, command: Command) -> ClusterConfig:
        """Returns the configuration after applying `command`. Unchanged pools remain the same objects."""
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
        return replace(after, kept=(*self._still_kept_in(after), *command.kept))

    def _still_kept_in(self, later: ClusterConfig) -> list[Allocation]:
        """Returns the allocations in `still_kept` whose name address has the same token in `later`."""
        if not self.kept:
            return []
        before, after = self.statement_rings, later.statement_rings

        def token(rings: dict[RingId, Ring], allocation: Allocation) -> Token | None:
            ring, addresses = allocation.name_place
            run = rings.get(ring, EMPTY).at(addresses.start)
            return None if run is None else run.token

        return [kept for kept in self.still_kept if token(before, kept) == token(after, kept)]

    def _without_forgotten_statements(self) -> ClusterConfig:
        """
        Returns a copy without the statements that are older than all remembered removals.

        Only a member for which `has_forgotten_since` is true could lack those statements, and such a member
        takes a new identity.
        """
        if len(self.removed) < REMOVED_MAX:
            return self
        oldest, removed = self.removed[0].number, self.removed_peers

        def is_needed(run: Run) -> bool:
            is_last_transfer = run.token.epoch > 0 and run.author in removed
            return run.token.generation > oldest or is_last_transfer

        trimmed = (
            RingRuns(ring_runs.ring, tuple(filter(is_needed, ring_runs.runs)))
            for ring_runs in self.statements
        )
        return replace(self, statements=tuple(statement for statement in trimmed if statement.runs))

    def _statements_after(self, command: Command, pools: Sequence[Pool]) -> tuple[RingRuns, ...]:
        """Returns the newest statements after applying `command`, limited to the addresses in `pools`."""
        earlier = () if command.all_promised else self.statements
        merged = _merge_statements(earlier, command.statements)
        # A statement can lie outside the pools only if it is new or a pool has shrunk, so only the rings with
        # such changes need trimming.
        changed = filter(None, map(self.pool, (*command.drop, *map(_NAME, command.put))))
        before, after = _ranges_by_ring(changed if earlier else ()), _ranges_by_ring(command.put)
        for statement in command.statements:
            before.setdefault(statement.ring, []).extend(run.range for run in statement.runs)
        rings_to_trim = {ring for ring, ranges in before.items() if subtract(ranges, after.get(ring, ()))}
        networks = {ring.network for ring in rings_to_trim}
        ranges = _ranges_by_ring(pool for pool in pools if pool.network in networks) if networks else {}
        for ring in rings_to_trim.intersection(merged):
            runs, parts = merged[ring], union(ranges.get(ring, ()))
            if runs and subtract([Range(runs[0].start, runs[-1].stop)], parts):
                merged[ring] = tuple(chain.from_iterable(map(Ring.of(runs).within, parts)))
        return tuple(RingRuns(ring, merged[ring]) for ring in sorted(merged) if merged[ring])


def _merge_statements(earlier: Iterable[RingRuns], new: Iterable[RingRuns]) -> dict[RingId, tuple[Run, ...]]:
    """Merges statements by ring, keeping the newest. `earlier` must have at most one entry per ring."""
    merged = {statement.ring: statement.runs for statement in earlier}
    for statement in new:
        runs, earlier_runs = Ring.of(statement.runs), merged.get(statement.ring)
        merged[statement.ring] = tuple(merge(Ring.of(earlier_runs), runs).ring if earlier_runs else runs)
    return merged


def _ranges_by_ring(pools: Iterable[Pool]) -> dict[RingId, list[Range]]:
    return by_ring((RingId(pool.network, part.family), part.range) for pool in pools for part in pool.ranges)


def with_changes(pools: tuple[Pool, ...], put: Sequence[Pool], drop: Sequence[str]) -> tuple[Pool, ...]:
    """Applies the `put` and `drop` of a `Command` to `pools`, which are and remain sorted by name."""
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
    """A pool before and after a change. None means that the pool does not exist at that time."""

    name: str
    before: Pool | None
    after: Pool | None


def differences(before: Sequence[Pool], after: Sequence[Pool]) -> list[PoolDifference]:
    """
    Returns the pools that differ between two lists, sorted by name.

    This is fast if the lists start and end with identical objects, as they do after `with_changes`.
    """
    if before is after:
        return []
    # Skip the common prefix and suffix. `compress(count(), ...)` yields the indexes at which objects differ.
    shorter_length = min(len(before), len(after))
    head = next(compress(count(), map(is_not, before, after)), shorter_length)
    tail = next(compress(count(), map(is_not, reversed(before), reversed(after))), shorter_length)
    tail = min(tail, shorter_length - head)
    old, new = ({pool.name: pool for pool in pools[head : len(pools) - tail]} for pools in (before, after))
    candidates = (
        PoolDifference(name, old.get(name), new.get(name)) for name in sorted(old.keys() | new.keys())
    )
    return [difference for difference in candidates if not _is_same(difference.before, difference.after)]


def _is_same(pool: Pool | None, other: Pool | None) -> bool:
    if pool is None or other is None:
        return False
    return pool.keeps_families == other.keeps_families and is_identical([pool], [other])


def first_config(genesis: ClusterGenesis) -> ClusterConfig:
    """Returns the configuration of a new cluster, before its first decision."""
    networks = {pool.network for pool in genesis.pools} - {DEFAULT_NETWORK}
    return ClusterConfig(0, genesis.seeds[:ELECTORS_MAX], genesis.pools, networks=tuple(sorted(networks)))
