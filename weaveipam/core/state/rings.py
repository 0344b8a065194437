"""The rings of this daemon. All changes pass here, so that memory, disk and fingerprint agree."""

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
from weaveipam.core.protocol.values import RingId, by_ring


@dataclass(frozen=True, slots=True)
class RingChange:
    """The result of merging one ring."""

    ring: RingId
    won: tuple[Run, ...]
    """The runs that were new to this daemon, sorted; empty if nothing changed."""
    gained: tuple[Range, ...]
    """Addresses that this daemon owns since the merge."""
    lost: tuple[Range, ...]
    """Addresses that this daemon owned until the merge."""
    conflicts: tuple[TokenConflict, ...]
    """Addresses with one token and two owners. The rules prevent this, so each is worth a report."""
    persist: Persist | None
    """Write this before you tell others of the change; None if nothing changed."""

    @property
    def writes(self) -> list[Step]:
        """`persist` as a list of steps."""
        return [] if self.persist is None else [self.persist]

    @property
    def news(self) -> list[Step]:
        """The step that tells all members of the change; empty if nothing changed."""
        return [Publish(Ownership(self.ring, self.won))] if self.won else []


@dataclass(frozen=True, slots=True)
class RingTable:
    """A ring as anti-entropy compares it. Each run is an entry at its first address."""

    name: RingId
    ring: Ring
    digest: Weight

    @property
    def places(self) -> int:
        """As `reconcile.SharedTable`."""
        return self.name.family.size

    def count(self, low: int, high: int) -> int:
        """As `reconcile.SharedTable`."""
        return self.ring.rank(high) - self.ring.rank(low)

    def total(self, low: int, high: int) -> int:
        """As `reconcile.SharedTable`."""
        return self.ring.total(Range(low, high), self.digest)

    def cuts(self, low: int, high: int, parts: int) -> Sequence[int]:
        """As `reconcile.SharedTable`."""
        first, count = self.ring.rank(low), self.count(low, high)
        ranks = sorted({first + count * part // parts for part in range(1, parts)} - {first})
        return [self.ring.nth(rank).start for rank in ranks]

    def share(self, low: int, high: int) -> RingShare:
        """As `reconcile.SharedTable`."""
        return RingShare(low, high, True, self.name, tuple(self.ring.starting(Range(low, high))))


class Rings:
    """
    The rings by id, and a fingerprint of all of them.

    Two daemons of a cluster have equal fingerprints if, and except for chance only if, their rings are equal.
    """

    def __init__(self, me: Peer, key: bytes) -> None:
        self._me = me
        self._key = key
        self._rings: dict[RingId, Ring] = {}
        self._sums: dict[RingId, int] = {}
        """Each ring's share of the fingerprint."""
        self.fingerprint = 0
        """
        The sum of the keyed hashes of all runs, modulo 2^64.

        A change costs as much as the runs that it changes.
        """
        self.size = 0
        """The number of addresses that have an owner."""
        self.owners: Counter[Peer] = Counter()
        """The number of runs of each daemon that has any."""
        self._audit = self._audits()
        self.merge_counts: dict[RingId, int] = {}
        """How many merges have changed each ring since the start."""

    def __getitem__(self, ring: RingId) -> Ring:
        return self._rings.get(ring, EMPTY)

    def owns(self, ring: RingId, addresses: Range) -> bool:
        """Whether this daemon owns a whole range by the ring. See also `LocalState.has_received`."""
        mine = (run.size for run in self[ring].within(addresses) if run.owner == self._me)
        return sum(mine) == addresses.size

    def all(self) -> Mapping[RingId, Ring]:
        """All rings that have runs."""
        return self._rings

    def restore(self, records: Iterable[Owned]) -> None:
        """Load the rings from the records of a store."""
        for ring, stored in by_ring((record.ring, record.run) for record in records).items():
            self._rings[ring] = Ring.of(stored)
            self._count(ring, (), self._rings[ring])

    def matches(self, ownership: Ownership) -> bool:
        """Whether a message contains exactly the runs of this daemon's ring."""
        mine = self[ownership.ring]
        return len(mine) == len(ownership.runs) and tuple(mine) == ownership.runs

    def knows(self, ownership: Ownership) -> bool:
        """
        Whether merging a message would change nothing. False may be wrong; `merge` then finds out.

        Most messages bring nothing new, and this is many times as fast as merging them.
        """
        if self.matches(ownership):
            return True
        mine = self[ownership.ring]
        for run in ownership.runs:
            known = mine.at(run.start)
            if known is None or known.stop < run.stop:
                return False
            if known[2:] != run[2:] and known.token <= run.token:
                return False
        return True

    def merge(self, ring: RingId, theirs: Ring) -> RingChange:
        """
        Merge another ring into one of this daemon.

        The change must survive a power loss if it moves addresses of this daemon, or if this daemon is the
        author of a statement. A daemon that has lost a statement that others know must not go on with the
        same identity.
        """
        mine = self[ring]
        merged = merge(mine, theirs)
        if not merged.won:
            return RingChange(ring, (), (), (), merged.conflicts, None)
        self._rings[ring] = merged.ring
        self._count(ring, merged.removed, merged.added)
        self.merge_counts[ring] = self.merge_counts.get(ring, 0) + 1
        gained, lost = self._moved(mine, merged.won)
        durable = gained or lost or any(run.author == self._me for run in merged.won)
        persist = _write(
            ring, merged.removed, merged.added, Durability.HOST if durable else Durability.PROCESS
        )
        return RingChange(ring, merged.won, gained, lost, merged.conflicts, persist)

    def remove(self, ring: RingId, ranges: Sequence[Range]) -> Persist | None:
        """
        Remove the runs of addresses that are in no pool any more. Returns the write; None if there were none.

        Args:
            ring: The ring.
            ranges: The addresses; sorted, disjoint.
        """
        after, removed, added = self[ring].without(ranges)
        if not removed:
            return None
        self._rings[ring] = after
        self._count(ring, removed, added)
        self.merge_counts[ring] = self.merge_counts.get(ring, 0) + 1
        return _write(ring, removed, added, Durability.PROCESS)

    def tables(self) -> list[tuple[RingId, RingTable]]:
        """All rings for comparison, by ring id."""
        return [(ring, self.table(ring)) for ring in sorted(self._rings)]

    def table(self, ring: RingId) -> RingTable:
        """One ring for comparison."""
        # Peers name any ring, and `run_digests` keeps its results for ever: call it for known rings only.
        digest = run_digests(ring, self._key) if ring in self._rings else _weightless
        return RingTable(ring, self[ring], digest)

    def missing_from(self, share: RingShare) -> RingShare | None:
        """
        The runs here that a peer's share of a ring lacks; None if there are none.

        Merge the share first.
        """
        theirs = frozenset(share.runs)
        mine = self[share.ring].starting(Range(share.low, share.high))
        runs = tuple(run for run in mine if run not in theirs)
        return RingShare(share.low, share.high, False, share.ring, runs) if runs else None

    def audit(self) -> bool:
        """
        Hash the next chunk of a ring anew. Returns whether the memory differed from the fingerprint.

        The fingerprint is then corrected. So a run that a bug or a flipped bit has changed differs from what
        others have, and anti-entropy corrects it.

        Cost: one chunk of a ring.
        """
        return next(self._audit)

    def _audits(self) -> Iterator[bool]:
        while True:
            yield False
            for ring in sorted(self._rings):
                digest = run_digests(ring, self._key)
                before, counted = self._rings[ring], self._sums[ring]
                weighed = 0
                for chunk in before.chunks:
                    weighed += sum(map(digest, chunk.runs))
                    yield False
                difference = (weighed - counted) % TOTALS
                if difference:
                    self._add(ring, difference)
                    self._rings[ring] = Ring.of(self._rings[ring])  # new chunks, without cached sums
                    self.size, self.owners = 0, Counter()
                    self._count_owners((run for runs in self._rings.values() for run in runs), 1)
                    yield True

    def owned(self) -> Iterator[tuple[RingId, Run]]:
        """The runs that this daemon owns, by ring id."""
        for ring in sorted(self._rings):
            for run in self._rings[ring].owned_by(self._me):
                yield ring, run

    def sizes(self) -> dict[Peer, int]:
        """How many addresses each daemon owns in all rings. An owner of names only is listed with 0."""
        sizes: dict[Peer, int] = {}
        for ring in self._rings.values():
            for run in ring:
                sizes[run.owner] = sizes.get(run.owner, 0) + size_without_names(run.range)
        return sizes

    def _count(self, ring: RingId, removed: Iterable[Run], added: Iterable[Run]) -> None:
        self._count_owners(added, 1)
        self._count_owners(removed, -1)
        digest = run_digests(ring, self._key)
        self._add(ring, sum(map(digest, added)) - sum(map(digest, removed)))

    def _count_owners(self, runs: Iterable[Run], sign: int) -> None:
        for run in runs:
            self.size += sign * (run.stop - run.start)
            self.owners[run.owner] += sign
            if self.owners[run.owner] <= 0:
                del self.owners[run.owner]

    def _add(self, ring: RingId, weight: int) -> None:
        self._sums[ring] = (self._sums.get(ring, 0) + weight) % TOTALS
        self.fingerprint = (self.fingerprint + weight) % TOTALS

    def _moved(self, before: Ring, won: Iterable[Run]) -> tuple[tuple[Range, ...], tuple[Range, ...]]:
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
    """The write that replaces some runs of a ring by others."""
    replaced = {run.start for run in added}
    delete = tuple(Owned(ring, run).record_key for run in removed if run.start not in replaced)
    return Persist(tuple(Owned(ring, run) for run in added), delete, durability)


def _weightless(_run: Run) -> int:
    """The digest for a ring without runs."""
    return 0


def combine(*persists: Persist | None) -> Persist:
    """Several writes as one, in their order, as durable as the most durable of them."""
    writes = [persist for persist in persists if persist is not None]
    if len(writes) == 1:
        return writes[0]
    kept: list[list[Record]] = []
    deleted_later: set[RecordKey] = set()
    for write in reversed(writes):  # a write deletes before it puts
        kept.append([put for put in write.put if not deleted_later or put.record_key not in deleted_later])
        deleted_later.update(write.delete)
    return Persist(
        tuple(record for put in reversed(kept) for record in put),
        tuple(key for write in writes for key in write.delete),
        max(write.durability for write in writes),
    )
