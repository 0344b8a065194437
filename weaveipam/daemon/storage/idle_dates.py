"""
Repairs, at startup, the timestamps that older releases stored for unused sticky names.

A *sticky name* keeps its addresses after a release, so that the next client with that name gets them again.
In between, the name is *idle*, and `weaveipam idle-names --older-than` can free it by age.

COMPAT(0.3.0, stored): that release and 0.2.0 may have stored the time at which a name's last use started
instead of the time at which it ended (see `IDLE_LABEL`). The real end is unknown, but it cannot be later than
now. So such a name is recorded as idle since now, which ensures that it is never freed too early.
"""

from __future__ import annotations

import time
from dataclasses import replace

from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Leased
from weaveipam.daemon.storage.store import Opened
from weaveipam.errors import DiskFullError


def repair_idle_dates(opened: Opened) -> Opened:
    """
    Gives every idle name a reliable timestamp, and returns the store with its updated records.

    If the disk is full, the store is returned unchanged, and the next start tries again.

    Raises:
        StorageError: the disk has failed.
    """
    now = int(time.time())
    updates = tuple(
        replace(record, allocation=record.allocation.idle_since(now))
        for record in opened.records
        if isinstance(record, Leased) and record.allocation.lacks_idle_timestamp
    )
    if not updates:
        return opened
    try:
        opened.store.write([Persist(updates, (), Durability.HOST)])
    except DiskFullError:
        opened.store.resume()
        return opened
    return replace(opened, records=opened.store.read())
