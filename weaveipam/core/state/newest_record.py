"""
The rule for a disk and the electors that disagree about a durable allocation: the newer statement wins.

They can disagree after a daemon has taken a new identity, because its disk may be older than the records of
its earlier identities. A release is a statement too. `docs/design/safety.md` has the argument.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from weaveipam.core.protocol.effects import Report, Step
from weaveipam.core.protocol.name_pools import ranges_in_words
from weaveipam.core.protocol.requests.history import Ending
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.state.allocation_manager import AllocationManager
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import is_durable_record, record_place, renamed_key


class Rivalry(NamedTuple):
    """The allocations here that have the key or an address of a record."""

    older: list[Allocation]
    others: list[Allocation]
    """Those that are newer than the record, or that this identity has made."""


def rivals_of(local: LocalState, kept: Allocation, is_from_disk: Callable[[Allocation], bool]) -> Rivalry:
    """
    Compare the record of an earlier identity with the allocations here.

    That identity has dated both with one clock, in seconds. A snapshot within the same second is unlikely,
    so on a tie a durable allocation on the disk wins, unless it is doubted.
    """
    rivals = {
        allocation.key: allocation
        for ring, part in kept.ranges
        for allocation in local.allocations.within(ring, part)
    }
    if (namesake := local.allocations.get(kept.network, kept.key)) is not None:
        rivals[namesake.key] = namesake
    found = Rivalry([], [])
    for allocation in rivals.values():
        wins_tie = is_durable_record(allocation) and not local.allocations.marks.is_doubted(allocation)
        is_older = is_from_disk(allocation) and (allocation.since, wins_tie) <= (kept.since, False)
        (found.older if is_older else found.others).append(allocation)
    return found


def is_same(allocation: Allocation | None, kept: Allocation | None) -> bool:
    """Whether a record is that of an allocation. An heir may have renamed the key of either."""
    if allocation is None or kept is None or kept.ranges != allocation.ranges:
        return False
    shorter, longer = sorted((allocation.key, kept.key), key=len)
    return shorter == longer or longer.startswith(renamed_key(shorter, ""))


def drop_outdated(
    local: LocalState, allocations: Sequence[Allocation], now: float, newer: Place | None = None
) -> list[Step]:
    """Delete allocations that had ended before this disk came back, but not the record under `newer`."""
    for allocation in allocations:
        if record_place(allocation) == newer:
            local.allocations.marks.forget(allocation)
    return [*AllocationManager(local).release(allocations, now, Ending.RELEASED), *_reports(allocations)]


def _reports(allocations: Iterable[Allocation]) -> Iterable[Report]:
    for allocation in filter(is_durable_record, allocations):
        text = ranges_in_words(allocation.ranges[: len(allocation.given)])
        yield Report.warning(
            "allocation-outdated", key=allocation.key, network=allocation.network, range=text
        )
