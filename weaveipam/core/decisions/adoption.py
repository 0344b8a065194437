"""
Adopts the allocations that a decision keeps. Large numbers are adopted in slices, so pods need not wait.

The write that applies the decision only takes the inherited addresses out of the free space, and stores an
`Adopting` record. Each later write adopts one slice, and the last one returns the remaining addresses.
The allocations themselves are in the stored configuration, so a restarted daemon finishes the work.

Until then the daemon knows only some of its allocations. So it serves nothing but pods (`Node`), and it
finishes the adoption before it promises or applies anything else (`Acceptor`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from ring.address import Range, meeting, subtract, union
from weaveipam.core.decisions.inheritance import inherit
from weaveipam.core.protocol.decisions import ClusterConfig, RingRanges
from weaveipam.core.protocol.effects import Durability, Persist, Step
from weaveipam.core.protocol.records import Adopting, KeptSlice, Record
from weaveipam.core.protocol.values import NAMES, Allocation, RingId
from weaveipam.core.state.allocation_table import ranges_by_ring
from weaveipam.core.state.local_state import LocalState


class Adoption:
    """The inherited allocations that this daemon has yet to store."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._size = local.settings.names_per_page
        self._work: Iterator[list[Step]] | None = None
        self._now = 0.0
        self.keys: frozenset[str] = frozenset()
        """The keys of all allocations of the adoption in progress."""

    @property
    def is_pending(self) -> bool:
        """Whether an adoption is in progress."""
        return self._work is not None

    def begin(
        self,
        config: ClusterConfig,
        holders: Mapping[int, str],
        gained: Mapping[RingId, Sequence[Range]],
        now: float,
    ) -> list[Step]:
        """
        Adopt a few allocations immediately, or start to adopt many. Write the result with the decision.

        Args:
            config: The configuration after the decision.
            holders: By index in `config.still_kept`: the name of the removed member that had the allocation.
            gained: The ranges that contain the inherited addresses; sorted and disjoint.
            now: Seconds on the monotonic clock.
        """
        if len(holders) <= self._size:
            kept = config.still_kept if holders else ()
            return inherit(self._local, [(kept[index], name) for index, name in holders.items()], now)
        closed = tuple(RingRanges(ring, subtract(parts, [NAMES])) for ring, parts in sorted(gained.items()))
        record = Adopting(self._local.me, config.number, _slices(holders, self._size), closed)
        self._start(record, config)
        return [Persist((record,), (), Durability.HOST)]

    def restore(self, config: ClusterConfig, records: Sequence[Record], now: float) -> list[Step]:
        """Finish the adoption that a stop has interrupted, if the records of the store show one."""
        record = next((record for record in records if isinstance(record, Adopting)), None)
        if record is None:
            return []
        if (record.heir, record.number) != (self._local.me, config.number):
            return [Persist((), (record.record_key,), Durability.HOST)]
        self._start(record, config)
        return self.finish(now)

    def _start(self, record: Adopting, config: ClusterConfig) -> None:
        for span in record.closed:
            for addresses in span.ranges:
                self._local.pools.remove_free(span.ring, addresses)
        kept = config.still_kept
        self.keys = frozenset(each.key for part in record.slices for each in kept[part.start : part.stop])
        self._work = self._writes(record, kept)

    def advance(self, now: float) -> list[Step]:
        """Adopt the next slice. Call it only while `is_pending`."""
        assert self._work is not None, "an adoption is in progress"
        self._now = now
        return next(self._work)

    def finish(self, now: float) -> list[Step]:
        """Adopt everything that is left."""
        steps: list[Step] = []
        while self.is_pending:
            steps += self.advance(now)
        return steps

    def _writes(self, record: Adopting, kept: Sequence[Allocation]) -> Iterator[list[Step]]:
        """Do the work, and yield the steps for each write."""
        local, slices = self._local, list(record.slices)
        closed = {span.ring: span.ranges for span in record.closed}
        while slices:
            batch: list[tuple[Allocation, str]] = []
            while slices and len(batch) < self._size:
                start, stop, holder = slices.pop()
                batch += ((allocation, holder) for allocation in kept[start:stop])
            for ring, ranges in ranges_by_ring(allocation for allocation, _ in batch).items():
                parts = (part for each in union(ranges) for part in meeting(closed.get(ring, ()), each))
                self._reopen(ring, list(parts))
            rest = Adopting(record.heir, record.number, tuple(slices), record.closed)
            yield [*inherit(local, batch, self._now), Persist((rest,), (), Durability.HOST)]
        for ring, whole in closed.items():
            unused = subtract(
                whole, [part for each in whole for part in local.allocations.taken_in(ring, each)]
            )
            for first in range(0, len(unused), self._size):
                self._reopen(ring, unused[first : first + self._size])
                yield []
        self._work, self.keys = None, frozenset()
        local.changes.conditions = True
        yield [Persist((), (record.record_key,), Durability.HOST)]

    def _reopen(self, ring: RingId, ranges: Sequence[Range]) -> None:
        for addresses in ranges:
            self._local.start_cooldown(ring, addresses, self._now, withheld=True)


def _slices(holders: Mapping[int, str], size: int) -> tuple[KeptSlice, ...]:
    """Ascending indexes as slices of at most `size`, with the first slice last."""
    slices: list[KeptSlice] = []
    start, stop, holder = 0, 0, ""
    for index, name in holders.items():
        if index != stop or name != holder or stop - start == size:
            slices.append(KeptSlice(start, stop, holder))
            start, holder = index, name
        stop = index + 1
    slices.append(KeptSlice(start, stop, holder))
    return tuple(part for part in reversed(slices) if part.start < part.stop)
