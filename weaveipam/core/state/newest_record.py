"""
Resolves disagreements between the local disk and the electors about a durable allocation.

A daemon takes a new identity when its disk was restored from a snapshot, for example. The disk may then be
older than the *records* (replicated allocations) that the daemon sent to the electors under its earlier
identity. The more recent event wins, whether it is an allocation or a release. `docs/design/safety.md`
explains why this is safe.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from weaveipam.core.protocol.effects import Report, Step
from weaveipam.core.protocol.name_pools import describe_address_ranges
from weaveipam.core.protocol.requests.history import Ending
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.state.allocation_manager import AllocationManager
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import is_durable_record, record_place, renamed_key


class ConflictingAllocations(NamedTuple):
    """The local allocations that share a key or an address with an elector's record."""

    older: list[Allocation]
    """The allocations that the record supersedes."""
    others: list[Allocation]
    """The allocations that are newer than the record, or that the current identity has made."""


def conflicting_allocations(
    local: LocalState, replica: Allocation, is_from_disk: Callable[[Allocation], bool]
) -> ConflictingAllocations:
    """
    Finds the local allocations that conflict with `replica`, which an earlier identity sent to the electors.

    `is_from_disk` returns whether a local allocation dates from an earlier identity too. Only such an
    allocation can be older than the record, and both timestamps then come from the same host's clock.

    Timestamps are whole seconds, so they can be equal. It is unlikely that the disk snapshot was taken within
    that very second, so a durable allocation on disk wins a tie, unless its receipt is unverified (see
    `receipts`).
    """
    conflicting = {
        allocation.key: allocation
        for ring, part in replica.ranges
        for allocation in local.allocations.within(ring, part)
    }
    if (same_key := local.allocations.get(replica.network, replica.key)) is not None:
        conflicting[same_key.key] = same_key
    conflicts = ConflictingAllocations([], [])
    for allocation in conflicting.values():
        wins_tie = is_durable_record(allocation) and not local.allocations.receipts.is_unverified(allocation)
        is_older = is_from_disk(allocation) and (allocation.since, wins_tie) <= (replica.since, False)
        (conflicts.older if is_older else conflicts.others).append(allocation)
    return conflicts


def is_same(allocation: Allocation | None, replica: Allocation | None) -> bool:
    """Returns whether `replica` is a copy of `allocation`, even if a transfer has renamed either key."""
    if allocation is None or replica is None or replica.ranges != allocation.ranges:
        return False
    shorter, longer = sorted((allocation.key, replica.key), key=len)
    return shorter == longer or longer.startswith(renamed_key(shorter, ""))


def drop_outdated(
    local: LocalState, allocations: Sequence[Allocation], now: float, newer: Place | None = None
) -> list[Step]:
    """
    Releases and reports allocations that had already been released before this disk was restored.

    `newer` is the address under which the electors have a newer record, if any. The release must not delete
    that record.
    """
    for allocation in allocations:
        if record_place(allocation) == newer:
            local.allocations.receipts.forget(allocation)
    return [
        *AllocationManager(local).release(allocations, now, Ending.RELEASED),
        *_report_outdated(allocations),
    ]


def _report_outdated(allocations: Iterable[Allocation]) -> Iterable[Report]:
    for allocation in filter(is_durable_record, allocations):
        text = describe_address_ranges(allocation.ranges[: len(allocation.client_addresses)])
        yield Report.warning(
            "allocation-outdated", key=allocation.key, network=allocation.network, range=text
        )
