"""
Decides whether the local disk or the electors' record is newer, when the disk may be outdated.

A daemon takes a new identity when its disk was restored from a snapshot, for example. The disk may then be
older than the records that the daemon sent to the electors under its earlier identity. The daemon gets those
records when it fetches them (`replication.recall`), and with the decision that removes the earlier identity
(`decisions.inheritance`). Either can come first, so both call `apply_newest`. `docs/design/safety.md`
explains why its rules are safe.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto

from weaveipam.core.protocol.effects import Report, Step
from weaveipam.core.protocol.name_pools import describe_address_ranges
from weaveipam.core.protocol.requests.history import Ending
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import (
    as_claimed,
    as_inherited,
    inherited_from,
    is_durable_record,
    record_place,
    renamed_key,
)


class Newest(Enum):
    """The result of `apply_newest`."""

    BOTH = auto()
    """The disk has the record's allocation, now in the later of the two versions."""
    RECORD = auto()
    """Nothing on the disk conflicts with the record any more, so its allocation can be adopted."""
    DISK = auto()
    """The disk has a later durable allocation with the same key or address, so the record is stale."""
    NEITHER = auto()
    """Another allocation has the key or address and keeps it, but does not prove that the record is stale."""


def apply_newest(
    local: LocalState, replica: Allocation, is_from_disk: Callable[[Allocation], bool], now: float
) -> tuple[Newest, list[Step]]:
    """
    Compares a record with the disk, and updates or deletes the local allocations that are older.

    Args:
        local: The state of this daemon.
        replica: The allocation in a record of an earlier identity, of any kind.
        is_from_disk: Returns whether a local allocation dates from an earlier identity too. Only such an
            allocation can be older than the record, and the clock of one host has then dated both.
        now: Seconds on the monotonic clock.
    """
    ring, address = place = record_place(replica)
    stored = local.allocations.at(ring, address.start)
    if stored is not None and is_same(stored, replica):
        if not is_durable_record(replica) or _state_order(replica) <= _state_order(stored):
            return Newest.BOTH, []
        later, origin = as_claimed(replica)._replace(key=stored.key), inherited_from(stored)
        update = local.update_allocation(stored, as_inherited(later, origin) if origin else later, now)
        return Newest.BOTH, [update]
    conflicting = _conflicting(local, replica)
    kept = [each for each in conflicting if not (is_from_disk(each) and _precedes(local, each, replica))]
    if not kept:
        return Newest.RECORD, drop_outdated(local, conflicting, now, place)
    is_stale = any(is_from_disk(each) and is_durable_record(each) for each in kept)
    return Newest.DISK if is_stale else Newest.NEITHER, []


def _state_order(allocation: Allocation) -> tuple[tuple[int, ...], float]:
    """
    Returns a sort key for two states of one allocation.

    COMPAT(0.5.0, stored): that release did not date changes. The longer TTL then wins, because an allocation
    may expire late, but never early.
    """
    return allocation.version, allocation.ttl_s or math.inf


def _conflicting(local: LocalState, replica: Allocation) -> list[Allocation]:
    """Returns the local allocations that share the key or an address with a record."""
    overlapping = (each for ring, part in replica.ranges for each in local.allocations.within(ring, part))
    same_key = local.allocations.get(replica.network, replica.key)
    return list({each.key: each for each in (*overlapping, same_key) if each is not None}.values())


def _precedes(local: LocalState, allocation: Allocation, replica: Allocation) -> bool:
    """
    Returns whether an allocation on the disk was last stated before the different one in a record.

    The start of an allocation is not enough. An earlier restore may have brought back an old allocation that
    its client has confirmed since, and a second restore must not prefer one that was released in between.

    Timestamps are whole seconds, so they can be equal. It is unlikely that the snapshot was taken within that
    very second, so a durable allocation on the disk wins a tie, unless its receipt is unverified.
    """
    wins_tie = is_durable_record(allocation) and not local.allocations.receipts.is_unverified(allocation)
    return (_stated_at(allocation), wins_tie) <= (_stated_at(replica), False)


def _stated_at(allocation: Allocation) -> int:
    """Returns when a client last allocated, confirmed or changed an allocation, as Unix time."""
    return max(allocation.since, allocation.changed)


def is_same(allocation: Allocation | None, replica: Allocation | None) -> bool:
    """Returns whether `replica` is a copy of `allocation`, even if a transfer has renamed either key."""
    if allocation is None or replica is None or replica.ranges != allocation.ranges:
        return False
    if replica.name:
        return True  # the ranges include the name address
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
        *local.release_allocations(allocations, now, Ending.RELEASED, keeps_names=False),
        *_report_outdated(allocations),
    ]


def _report_outdated(allocations: Iterable[Allocation]) -> Iterable[Report]:
    for allocation in filter(is_durable_record, allocations):
        text = describe_address_ranges(allocation.ranges[: len(allocation.client_addresses)])
        yield Report.warning(
            "allocation-outdated", key=allocation.key, network=allocation.network, range=text
        )
