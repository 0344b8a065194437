"""
Stores the allocations that this daemon inherits from a removed member, without making pods wait.

When the cluster removes a member, it preserves the member's sticky names and durable allocations. The daemon
that receives them is the *heir*, and storing them there is called *adoption*. `inheritance.py` determines
which of them this daemon inherits.

Storing thousands of allocations in one write would block the daemon, so a large adoption has three stages:

1. The write that applies the decision takes the inherited addresses out of the free space, and stores an
`Adopting` record that lists the remaining work.
2. Each later write stores one slice of the allocations.
3. The inherited addresses that turned out to be unused return to their pools.

The allocations themselves are part of the stored cluster configuration, so a daemon that restarts can finish
the work.

During an adoption the daemon knows only some of its allocations. `Node` therefore serves only pods, and
`Acceptor` finishes the adoption before it promises or applies another decision.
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
    """The process of storing the allocations that this daemon has inherited."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._slice_size = local.settings.names_per_page
        self._work: Iterator[list[Step]] | None = None
        """The generator that performs the adoption step by step, or None if none is in progress."""
        self._now = 0.0
        """The time of the latest `advance` call, for use by that generator."""
        self.keys: frozenset[str] = frozenset()
        """The keys of all allocations in the adoption that is in progress."""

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
        Adopts a few allocations immediately, or starts to adopt many in slices.

        The returned writes must be committed together with the decision.

        Args:
            config: The configuration after the decision.
            holders: Maps the index of each inherited allocation in `config.still_kept` to the name of the
                removed member that had it.
            gained: For each ring, the ranges that contain the inherited addresses; sorted and disjoint.
            now: Seconds on the monotonic clock.
        """
        if len(holders) <= self._slice_size:
            preserved = config.still_kept if holders else ()
            return inherit(self._local, [(preserved[index], name) for index, name in holders.items()], now)
        blocked = tuple(RingRanges(ring, subtract(parts, [NAMES])) for ring, parts in sorted(gained.items()))
        record = Adopting(
            self._local.me, config.number, _split_into_slices(holders, self._slice_size), blocked
        )
        self._start(record, config)
        return [Persist((record,), (), Durability.HOST)]

    def restore(self, config: ClusterConfig, records: Sequence[Record], now: float) -> list[Step]:
        """Finishes an adoption that a restart has interrupted, if the stored records contain one."""
        record = next((record for record in records if isinstance(record, Adopting)), None)
        if record is None:
            return []
        # Discard a record that belongs to an earlier identity or to another configuration.
        if (record.heir, record.number) != (self._local.me, config.number):
            return [Persist((), (record.record_key,), Durability.HOST)]
        self._start(record, config)
        return self.finish(now)

    def _start(self, record: Adopting, config: ClusterConfig) -> None:
        """Takes the inherited addresses out of the free space, and prepares the generator."""
        # Despite its name, the stored field `closed` lists the addresses that are blocked during the
        # adoption.
        for span in record.closed:
            for addresses in span.ranges:
                self._local.pools.remove_free(span.ring, addresses)
        preserved = config.still_kept
        self.keys = frozenset(
            allocation.key for part in record.slices for allocation in preserved[part.start : part.stop]
        )
        self._work = self._adopt_in_slices(record, preserved)

    def advance(self, now: float) -> list[Step]:
        """Adopts the next slice. Call it only while `is_pending` is true."""
        assert self._work is not None, "an adoption is in progress"
        self._now = now
        return next(self._work)

    def finish(self, now: float) -> list[Step]:
        """Adopts all remaining allocations."""
        steps: list[Step] = []
        while self.is_pending:
            steps += self.advance(now)
        return steps

    def _adopt_in_slices(self, record: Adopting, preserved: Sequence[Allocation]) -> Iterator[list[Step]]:
        """Adopts the allocations in batches, then frees the unused addresses. Yields each batch's steps."""
        local, slices = self._local, list(record.slices)
        blocked = {span.ring: span.ranges for span in record.closed}
        while slices:
            batch: list[tuple[Allocation, str]] = []
            while slices and len(batch) < self._slice_size:
                start, stop, holder = slices.pop()
                batch += ((allocation, holder) for allocation in preserved[start:stop])
            for ring, ranges in ranges_by_ring(allocation for allocation, _ in batch).items():
                parts = (
                    part for addresses in union(ranges) for part in meeting(blocked.get(ring, ()), addresses)
                )
                self._unblock(ring, list(parts))
            remaining_work = Adopting(record.heir, record.number, tuple(slices), record.closed)
            yield [*inherit(local, batch, self._now), Persist((remaining_work,), (), Durability.HOST)]
        for ring, blocked_ranges in blocked.items():
            unused = subtract(
                blocked_ranges,
                [
                    part
                    for addresses in blocked_ranges
                    for part in local.allocations.allocated_ranges_in(ring, addresses)
                ],
            )
            for first in range(0, len(unused), self._slice_size):
                self._unblock(ring, unused[first : first + self._slice_size])
                yield []
        self._work, self.keys = None, frozenset()
        # Make the node retry the requests that had to wait for the adoption.
        local.changes.conditions = True
        yield [Persist((), (record.record_key,), Durability.HOST)]

    def _unblock(self, ring: RingId, ranges: Sequence[Range]) -> None:
        """Returns inherited addresses to their pool with a cooldown, unless they are allocated."""
        for addresses in ranges:
            self._local.start_cooldown(ring, addresses, self._now, include_untracked=True)


def _split_into_slices(holders: Mapping[int, str], size: int) -> tuple[KeptSlice, ...]:
    """
    Groups the indexes in `holders` into slices of at most `size` consecutive indexes.

    The indexes must be in ascending order. All allocations in a slice come from the same removed member. The
    slices are returned in reverse order, so that `pop` takes the first.
    """
    slices: list[KeptSlice] = []
    start, stop, holder = 0, 0, ""
    for index, name in holders.items():
        if index != stop or name != holder or stop - start == size:
            slices.append(KeptSlice(start, stop, holder))
            start, holder = index, name
        stop = index + 1
    slices.append(KeptSlice(start, stop, holder))
    return tuple(part for part in reversed(slices) if part.start < part.stop)
