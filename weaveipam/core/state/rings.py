"""
This daemon's replicas of the ownership rings, one for each network and address family.

A ring holds a *statement* for each address: its owner, the author of the statement, and a version called a
*token*. A *run* is a range of addresses with the same statement.

Daemons compare a hash of their rings, the *fingerprint*, and exchange the runs that differ (*anti-entropy*).
All changes go through `Rings`, so that the rings in memory, their records on disk, and the fingerprint stay
consistent.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from ring.address import Range, subtract
from ring.merge import TokenConflict, merge
from ring.ring import EMPTY, TOTALS, Peer, Ring, Run, Weight
from weaveipam.core.protocol.codec import run_digests
from weaveipam.core.protocol.effects import Durability, Persist, Publish, Step
from weaveipam.core.protocol.messages.anti_entropy import Ownership, RingShare
from weaveipam.core.protocol.name_pools import size_without_names
from weaveipam.core.protocol.records import Owned, Record, RecordKey
from weaveipam.core.protocol.values import NAMES, RingId, by_ring


@dataclass(frozen=True, slots=True)
class RingChange:
    """The result of merging statements into one ring."""

    ring: RingId
    won: tuple[Run, ...]
    """The incoming runs that won the merge, because they superseded the local ones. Sorted by address."""
    gained: tuple[Range, ...]
    """The addresses that this daemon owns as a result of the merge."""
    lost: tuple[Range, ...]
    """The addresses that this daemon no longer owns as a result of the merge."""
    conflicts: tuple[TokenConflict, ...]
    """
    Addresses with two owners for the same token. The rules prevent this, so each case is worth reporting.
    """
    persist: Persist | None
    """The write to commit before telling other members of the change, or None if nothing changed."""

    @property
    def writes(self) -> list[Step]:
        """The write in `persist` as a list of steps, which is empty if nothing changed."""
        return [] if self.persist is None else [self.persist]

    @property
    def news(self) -> list[Step]:
        """The step that gossips the change to all members, as a list that is empty if nothing changed."""
        return [Publish(Ownership(self.ring, self.won))] if self.won else []


@dataclass(frozen=True, slots=True)
class RingTable:
    """Presents a ring to anti-entropy as a `reconcile.SharedTable`, with runs keyed by first address."""

    name: RingId
    ring: Ring
    digest: Weight

    @property
    def places(self) -> int:
        """The size of the address space."""
        return self.name.family.size

    def count(self, low: int, high: int) -> int:
        """Returns the number of runs that start in `[low, high)`."""
        return self.ring.rank(high) - self.ring.rank(low)

    def total(self, low: int, high: int) -> int:
        """Returns the sum of the digests of the runs that start in `[low, high)`."""
        return self.ring.total(Range(low, high), self.digest)

    def cuts(self, low: int, high: int, parts: int) -> Sequence[int]:
        """Returns addresses that split the runs in `[low, high)` evenly into at most `parts` groups."""
        first, count = self.ring.rank(low), self.count(low, high)
        ranks = sorted({first + count * part // parts for part in range(1, parts)} - {first})
        return [self.ring.nth(rank).start for rank in ranks]

    def share(self, low: int, high: int) -> RingShare:
        """Builds a message that sends the runs in `[low, high)`, and asks for the peer's in return."""
        return RingShare(low, high, True, self.name, tuple(self.ring.starting(Range(low, high))))


class Rings:
    """
    The rings by ID, and a fingerprint of all of them.

    Barring hash collisions, two daemons of a cluster have equal fingerprints exactly if their rings are
    equal.
    """

    def __init__(self, me: Peer, key: bytes) -> None:
        self._me = me
        self._key = key
        self._rings: dict[RingId, Ring] = {}
        self._sums: dict[RingId, int] = {}
        """Each ring's contribution to the fingerprint."""
        self.fingerprint = 0
        """
        The sum of the keyed hashes of all runs, modulo 2^64.

        It is updated incrementally, so the cost of a change is proportional to the runs that change.
        """
        self.size = 0
        """The number of addresses that have an owner."""
        self.owners: Counter[Peer] = Counter()
        """The number of runs of each daemon that owns any."""
        self._audit = self._audit_steps()
        self.merge_counts: dict[RingId, int] = {}
        """How often each ring has changed since this daemon started."""

    def __getitem__(self, ring: RingId) -> Ring:
        return self._rings.get(ring, EMPTY)

    def owns(self, ring: RingId, addresses: Range) -> bool:
        """
        Returns whether the ring assigns a whole range to this daemon.

        The grant may not have arrived yet. `LocalState.has_received` checks that too.
        """
        owned_sizes = (run.size for run in self[ring].within(addresses) if run.owner == self._me)
        return sum(owned_sizes) == addresses.size

    def all(self) -> Mapping[RingId, Ring]:
        """Returns all rings that have runs, by ID."""
        return self._rings

    def restore(self, records: Iterable[Owned]) -> None:
        """Loads the rings from stored records."""
        for ring, stored in by_ring((record.ring, record.run) for record in records).items():
            self._rings[ring] = Ring.of(stored)
            self._count(ring, (), self._rings[ring])

    def matches(self, ownership: Ownership) -> bool:
        """Returns whether a message contains exactly the runs of this daemon's ring."""
        local_ring = self[ownership.ring]
        return len(local_ring) == len(ownership.runs) and tuple(local_ring) == ownership.runs

    def knows(self, ownership: Ownership) -> bool:
        """
        Returns whether merging a message would certainly change nothing.

        False negatives are possible, and `merge` then finds nothing new. Most messages contain nothing new,
        and this check is many times faster than a merge.
        """
        if self.matches(ownership):
            return True
        local_ring = self[ownership.ring]
        for run in ownership.runs:
            local_run = local_ring.at(run.start)
            if local_run is None or local_run.stop < run.stop:
                return False
            # A different statement may be new, unless its token is older.
            if local_run.statement != run.statement and local_run.token <= run.token:
                return False
        return True

    def merge(self, ring: RingId, incoming: Ring) -> RingChange:
        """
        Merges statements into this daemon's replica of a ring.

        The write must survive a power loss if this daemon gains or loses addresses, or is the author of a
        statement. If it forgot such a statement while other members know it, the daemon would have to assume
        that its disk was rolled back, and take a new identity.
        """
        local_ring = self[ring]
        merged = merge(local_ring, incoming)
        if not merged.won:
            return RingChange(ring, (), (), (), merged.conflicts, None)
        self._rings[ring] = merged.ring
        self._count(ring, merged.removed, merged.added)
        self.merge_counts[ring] = self.merge_counts.get(ring, 0) + 1
        gained, lost = self._gained_and_lost(local_ring, merged.won)
        durable = gained or lost or any(run.author == self._me for run in merged.won)
        persist = _write(
            ring, merged.removed, merged.added, Durability.HOST if durable else Durability.PROCESS
        )
        return RingChange(ring, merged.won, gained, lost, merged.conflicts, persist)

    def remove(self, ring: RingId, ranges: Sequence[Range]) -> Persist | None:
        """
        Removes the runs of addresses that are no longer in any pool.

        Args:
            ring: The ID of the ring.
            ranges: The addresses to remove, as sorted, disjoint ranges.

        Returns:
            The write, or None if the ring had none of these addresses.
        """
        after, removed, added = self[ring].without(ranges)
        if not removed:
            return None
        self._rings[ring] = after
        self._count(ring, removed, added)
        self.merge_counts[ring] = self.merge_counts.get(ring, 0) + 1
        return _write(ring, removed, added, Durability.PROCESS)

    def tables(self) -> list[tuple[RingId, RingTable]]:
        """Returns the anti-entropy tables of all rings, sorted by ring ID."""
        return [(ring, self.table(ring)) for ring in sorted(self._rings)]

    def table(self, ring: RingId) -> RingTable:
        """Returns the anti-entropy table of one ring."""
        # A peer can send any ring ID, and `run_digests` caches its results forever, so call it only for known
        # rings.
        digest = run_digests(ring, self._key) if ring in self._rings else _zero_digest
        return RingTable(ring, self[ring], digest)

    def missing_from(self, share: RingShare) -> RingShare | None:
        """
        Returns the local runs that a peer's anti-entropy message lacks, or None if there are none.

        Merge the message's runs before calling this.
        """
        peer_runs = frozenset(share.runs)
        local_runs = self[share.ring].starting(Range(share.low, share.high))
        runs = tuple(run for run in local_runs if run not in peer_runs)
        return RingShare(share.low, share.high, False, share.ring, runs) if runs else None

    def audit(self) -> bool:
        """
        Rehashes the next chunk of a ring, and returns whether it found a mismatch with the fingerprint.

        On a mismatch, the fingerprint is corrected. A run that a bug or a flipped bit has corrupted then
        shows up as a difference from other members, and anti-entropy repairs it.

        Cost: one chunk of a ring.
        """
        return next(self._audit)

    def _audit_steps(self) -> Iterator[bool]:
        """Verifies the rings in an endless loop, one chunk per step. Yields True after a correction."""
        while True:
            yield False
            for ring in sorted(self._rings):
                digest = run_digests(ring, self._key)
                before, counted = self._rings[ring], self._sums[ring]
                rehashed = 0
                for chunk in before.chunks:
                    rehashed += sum(map(digest, chunk.runs))
                    yield False
                difference = (rehashed - counted) % TOTALS
                if difference:
                    self._add_to_fingerprint(ring, difference)
                    self._rings[ring] = Ring.of(self._rings[ring])  # new chunks, without cached sums
                    self.size, self.owners = 0, Counter()
                    self._count_owners((run for runs in self._rings.values() for run in runs), 1)
                    yield True

    def owned(self) -> Iterator[tuple[RingId, Run]]:
        """Yields the runs that this daemon owns, each with its ring ID, sorted by ring."""
        for ring in sorted(self._rings):
            for run in self._rings[ring].owned_by(self._me):
                yield ring, run

    def sizes(self) -> dict[Peer, int]:
        """Returns how many addresses each daemon owns in all rings. Name addresses count as 0."""
        sizes: dict[Peer, int] = {}
        for ring in self._rings.values():
            for run in ring:
                size = run.stop - run.start if run.stop <= NAMES.start else size_without_names(run.range)
                sizes[run.owner] = sizes.get(run.owner, 0) + size
        return sizes

    def _count(self, ring: RingId, removed: Iterable[Run], added: Iterable[Run]) -> None:
        """Updates the owner counts and the fingerprint for a change to a ring."""
        self._count_owners(added, 1)
        self._count_owners(removed, -1)
        digest = run_digests(ring, self._key)
        self._add_to_fingerprint(ring, sum(map(digest, added)) - sum(map(digest, removed)))

    def _count_owners(self, runs: Iterable[Run], sign: int) -> None:
        for run in runs:
            self.size += sign * (run.stop - run.start)
            self.owners[run.owner] += sign
            if self.owners[run.owner] <= 0:
                del self.owners[run.owner]

    def _add_to_fingerprint(self, ring: RingId, weight: int) -> None:
        self._sums[ring] = (self._sums.get(ring, 0) + weight) % TOTALS
        self.fingerprint = (self.fingerprint + weight) % TOTALS

    def _gained_and_lost(
        self, before: Ring, won: Iterable[Run]
    ) -> tuple[tuple[Range, ...], tuple[Range, ...]]:
        """Returns the ranges that this daemon gains, and those that it loses, through the runs in `won`."""
        gained: list[Range] = []
        lost: list[Range] = []
        for run in won:
            was_mine = [old.range for old in before.within(run.range) if old.owner == self._me]
            if run.owner != self._me:
                lost += was_mine
            elif was_mine:
                gained += subtract([run.range], was_mine)
            else:
                gained.append(run.range)
        return tuple(gained), tuple(lost)


def _write(ring: RingId, removed: Iterable[Run], added: Sequence[Run], durability: Durability) -> Persist:
    """Returns the write that replaces the `removed` runs of a ring with the `added` ones."""
    replaced = {run.start for run in added}
    delete = tuple(Owned(ring, run).record_key for run in removed if run.start not in replaced)
    return Persist(tuple(Owned(ring, run) for run in added), delete, durability)


def _zero_digest(_run: Run) -> int:
    """Serves as the digest function for a ring without runs."""
    return 0


def combine(*persists: Persist | None) -> Persist:
    """Combines writes into one that has the same effect, and the strongest durability among them."""
    writes = [persist for persist in persists if persist is not None]
    if len(writes) == 1:
        return writes[0]
    surviving_puts: list[list[Record]] = []
    deleted_later: set[RecordKey] = set()
    for write in reversed(writes):  # a write applies its deletions before its puts
        surviving_puts.append(
            [put for put in write.put if not deleted_later or put.record_key not in deleted_later]
        )
        deleted_later.update(write.delete)
    return Persist(
        tuple(record for put in reversed(surviving_puts) for record in put),
        tuple(key for write in writes for key in write.delete),
        max(write.durability for write in writes),
    )
