"""
The values of decisions, and the configuration of the cluster that results from them.

Decisions are numbered from 1. `weaveipam.core.decisions` makes them, with Paxos.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ring.address import Range, union
from ring.merge import merge
from ring.ring import EMPTY, Peer, Ring, Token
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation, Birth, Pool, RingId, RingRuns, by_ring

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

MAJORITY_SINCE = 3
"""The wire version that all members must speak before a majority of the electors decides."""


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


@dataclass(frozen=True, slots=True)
class NameRecord:
    """The record of a sticky name or cluster-wide key in use. A majority of the electors stores it."""

    ring: RingId
    address: Range
    """The address that stands for the name."""
    token: Token
    """The token of this address when its owner sent the record. A later use has a higher one."""
    kept: Allocation | None = None
    """The addresses of a sticky name, as they are kept while no container uses them."""

    @property
    def place(self) -> tuple[RingId, Range]:
        """The ring and the address."""
        return self.ring, self.address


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
    kept: tuple[Allocation, ...] = ()
    """Sticky names of the removed members. The member that gets all addresses of one keeps them for it."""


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
    """Whether a majority of the electors makes the next decision. Otherwise it needs all members."""
    closed: tuple[Peer, ...] = ()
    """Identities that are no members any more, and whose addresses are not taken yet; sorted."""
    statements: tuple[RingRuns, ...] = ()
    """The owners that decisions have named, as far as a member that was away may lack them; by ring."""
    kept: tuple[Allocation, ...] = ()
    """As in `Command`, for these statements."""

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

    def after(self, command: Command) -> ClusterConfig:
        """The configuration after the next decision."""
        gone = {pool.name for pool in command.put}.union(command.drop)
        pools = (*(pool for pool in self.pools if pool.name not in gone), *command.put)
        number = self.number + 1 + command.skips
        removed = (*self.removed, *(Removal(number, peer) for peer in command.removes))
        by_name = sorted(pools, key=lambda pool: pool.name)
        networks = tuple(sorted({*self.networks, *command.open}.difference(command.close)))
        earlier = () if command.all_promised else self.statements
        return ClusterConfig(
            number,
            command.electors,
            tuple(by_name),
            removed[-REMOVED_MAX:],
            networks,
            command.by_majority,
            tuple(sorted({*self.closed, *command.closes}.difference(command.removes))),
            _within((*earlier, *command.statements), by_name) if command.by_majority else (),
            command.kept if command.all_promised or not command.by_majority else self.kept,
        )


def _within(statements: Iterable[RingRuns], pools: Sequence[Pool]) -> tuple[RingRuns, ...]:
    """The newest statements about the addresses of some pools; by ring."""
    rings: dict[RingId, Ring] = {}
    for statement in statements:
        rings[statement.ring] = merge(rings.get(statement.ring, EMPTY), Ring.of(statement.runs)).ring
    if not rings:
        return ()
    ranges = by_ring(
        (RingId(pool.network, part.family), part.range) for pool in pools for part in pool.ranges
    )
    inside = (
        RingRuns(ring, tuple(run for part in union(ranges.get(ring, ())) for run in rings[ring].within(part)))
        for ring in sorted(rings)
    )
    return tuple(statement for statement in inside if statement.runs)


def first_config(birth: Birth) -> ClusterConfig:
    """The configuration of a new cluster."""
    networks = {pool.network for pool in birth.pools} - {DEFAULT_NETWORK}
    return ClusterConfig(0, birth.seeds[:ELECTORS_MAX], birth.pools, networks=tuple(sorted(networks)))
