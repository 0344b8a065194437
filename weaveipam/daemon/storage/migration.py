"""
Updates, at startup, the allocations that older releases have stored.

The fields of an allocation determine whether it is outdated, so the store needs no version number. An update
that a crash interrupts is repeated, and so is one for the allocations that were made during a downgrade. The
records keep their format.

COMPAT(0.3.0, stored): a *sticky name* is *idle* between a release and its next use, and `weaveipam idle-names
--older-than` can free it by age. That release and 0.2.0 may have stored the time at which a name's last use
started instead of the time at which it ended (see `IDLE_LABEL`). The real end is unknown, but it cannot be
later than now. So such a name is recorded as idle since now, which ensures that it is never freed too early.

COMPAT(0.12.0, stored): up to that release, allocations were durable only on request. Those that are durable
by default now become durable, and the node replicates them as it does all records that it loads. That
includes cluster-wide keys, so that repeating their requests needs no quorum.
"""

from __future__ import annotations

import time
from dataclasses import replace

from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.values import Allocation
from weaveipam.daemon.storage.store import Opened
from weaveipam.errors import DiskFullError


def migrate_allocations(opened: Opened) -> Opened:
    """
    Updates all outdated allocations in one transaction, and returns the store with its current records.

    If the disk is full, the store is returned unchanged, and the next start tries again.

    Raises:
        StorageError: the disk has failed.
    """
    now = int(time.time())
    updates = tuple(
        replace(record, allocation=allocation)
        for record in opened.records
        if isinstance(record, Leased) and (allocation := _migrate(record.allocation, now)) is not None
    )
    if not updates:
        return opened
    try:
        opened.store.write([Persist(updates, (), Durability.HOST)])
    except DiskFullError:
        opened.store.resume()
        return opened
    return replace(opened, records=opened.store.read())


def _migrate(allocation: Allocation, now: int) -> Allocation | None:
    """Returns the updated allocation, or None if it is up to date. `now` is the Unix time."""
    if allocation.lacks_idle_timestamp:
        return allocation.idle_since(now)
    if allocation.predates_durable_default:
        return allocation._replace(durable=True)
    return None
