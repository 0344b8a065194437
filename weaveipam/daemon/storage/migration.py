"""
Updates the records of older releases when a store is opened, so that the node meets only current forms.

The fields of a record show whether it is outdated, so the store needs no version number. All updates are one
transaction, which is repeated after a crash, and for the records that were written during a rollback. The
previous release can read every record that results.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import replace

from ring.address import union
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Cooling, Frozen, Leased, Record
from weaveipam.core.protocol.values import by_ring
from weaveipam.daemon.storage.store import Opened
from weaveipam.errors import DiskFullError


def migrate(opened: Opened) -> Opened:
    """
    Updates all outdated records, and returns the store with its current records.

    If the disk is full, the store is returned unchanged, and the next start tries again.

    Raises:
        StorageError: the disk has failed.
    """
    records = opened.records
    frozen = [record for record in records if isinstance(record, Frozen)]
    updates: tuple[Record, ...] = (
        *_dated_names(records, int(time.time())),
        *_durable_allocations(records),
        *(_cooldowns(records) if frozen else ()),
    )
    if not updates:
        return opened
    try:
        opened.store.write([Persist(updates, tuple(it.record_key for it in frozen), Durability.HOST)])
    except DiskFullError:
        opened.store.resume()
        return opened
    return replace(opened, records=opened.store.read())


def _dated_names(records: Sequence[Record], now: int) -> Iterator[Leased]:
    """
    Yields each idle sticky name that lacks the end of its last use, as idle since `now`, the Unix time.

    COMPAT(0.3.0, stored): the name may have the start of that use instead. The real end cannot be later than
    now, so `weaveipam idle-names --older-than` never frees the name too early.
    """
    for record in records:
        if isinstance(record, Leased) and record.allocation.lacks_idle_timestamp:
            yield replace(record, allocation=record.allocation.idle_since(now))


def _durable_allocations(records: Sequence[Record]) -> Iterator[Leased]:
    """
    Yields each allocation that is durable by default but not yet stored as such, made durable.

    COMPAT(0.12.0, stored): allocations were durable only on request. The node replicates the result, as it
    does all records that it loads. That includes cluster-wide keys, so that repeating them needs no quorum.
    """
    for record in records:
        if isinstance(record, Leased) and record.allocation.predates_durable_default:
            yield replace(record, allocation=record.allocation._replace(durable=True))


def _cooldowns(records: Sequence[Record]) -> Iterator[Cooling]:
    """
    Yields the cooldowns that replace `Frozen` records. The ring determines the owner of their ranges.

    COMPAT(0.1.0, stored): two daemons could claim a range with the same token, and both then froze it.
    """
    # A cooldown's key is its first address, so a new one must include any that it overwrites.
    spans = [(record.ring, record.range) for record in records if isinstance(record, Frozen | Cooling)]
    for ring, ranges in by_ring(spans).items():
        yield from (Cooling(ring, addresses) for addresses in union(ranges))
