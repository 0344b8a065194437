"""
Chooses which records of a damaged store are carried over to its replacement.

`salvage` reads whatever rows it can, and this module decides which of them are safe to use. The lost rows may
include a vote, or the record that this daemon gave addresses away. The daemon could then contradict what it
has told others, so it always continues under a new identity. It keeps the same records as after any other
identity change (see `weaveipam.core.forming.new_identity`), most importantly the allocations.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from random import Random, SystemRandom

from ring.ring import Peer
from weaveipam.core.forming.new_identity import INCARNATION_RANDOM_BITS, next_identity
from weaveipam.core.protocol.codec import OPTIONAL_KINDS, decode_record
from weaveipam.core.protocol.records import (
    Born,
    ConfigHead,
    ConfigNetwork,
    ConfigPool,
    ConfigRecord,
    Departing,
    EndedName,
    Identity,
    KnownPeer,
    Leased,
    Left,
    NamesListed,
    Owned,
    PendingGrant,
    Record,
    RecordKey,
    RollbackMark,
    StoredName,
)
from weaveipam.core.state.allocation_table import AllocationTable
from weaveipam.daemon.storage.salvage import OPTIONAL_COLUMNS, Row, Salvage
from weaveipam.errors import OtherReleaseError, StorageError

_PAGE_RECORDS_MAX = 100
"""An estimate of the most records that fit in a 4 KiB database page."""

_CONFIG = (ConfigRecord, ConfigHead, ConfigPool, ConfigNetwork)
_NAMES = (StoredName, EndedName, NamesListed)
"""
The records with which an elector stores sticky names.

In a single-node cluster, they are the only copy of the names that no client currently uses.
"""

_UNRELATED_KINDS = frozenset(
    b"Acquaintance Admitted Adopting Cooled Departing EndedName Identity Leased Lent Noted OnRoster".split()
    + b"Outgoing Promised Recalled Resting StoredName".split()
)
"""The record kinds (`RecordKey.kind`) whose loss leaves the configuration and the rings complete."""


@dataclass(frozen=True, slots=True)
class Recovery:
    """The result of reading a damaged store."""

    records: tuple[Record, ...]
    """The records for the new store. They include a new `Identity`, unless the old one is unreadable."""
    intact: int
    """The number of readable records, including those that are discarded with the old identity."""
    lost: int
    """The number of records that may be lost. An upper estimate if whole pages are unreadable."""


def recover(salvage: Salvage) -> Recovery:
    """Calls `choose_records` with the system's clock and random numbers, and raises the same errors."""
    return choose_records(salvage, time.time_ns() // 1_000_000 << INCARNATION_RANDOM_BITS, SystemRandom())


def choose_records(salvage: Salvage, incarnation: int, rng: Random) -> Recovery:
    """
    Verifies the rows of a damaged store, and chooses the records for the new store. Performs no I/O.

    Args:
        salvage: The rows that could be read.
        incarnation: The current time as an incarnation number. The new identity gets a higher number.
        rng: Supplies the random bits of the new identity.

    Raises:
        OtherReleaseError: an intact record was written by another release, in an unsupported format.
    """
    intact: dict[RecordKey, Record] = {}
    lost: list[Row] = []
    optional: list[tuple[Record, bytes]] = []
    # A row has the columns kind, key and value, and in `optional_records` also the owning identity.
    for row in salvage.rows:
        try:
            record = _decode_row(row)
        except OtherReleaseError:
            if len(row) == OPTIONAL_COLUMNS:  # a release may ignore the optional kinds that it does not know
                continue
            raise
        if record is None:
            lost.append(row)
        elif record.record_key.kind in OPTIONAL_KINDS:
            optional.append((record, row[-1]))
        else:
            intact.setdefault(record.record_key, record)
    owner = identity_text(intact.values()).encode()
    for record, row_owner in optional:
        if row_owner == owner or not owner:
            intact.setdefault(record.record_key, record)
        else:
            lost.append((record.record_key.kind.encode(),))  # the row is stale, or its identity is damaged
    if salvage.unread_pages or any(not row or row[0] == b"StoredName" for row in lost):
        # This record states that the stored names are complete, which may no longer be true.
        intact.pop(NamesListed(0).record_key, None)
    intact_records = list(intact.values())
    is_complete = not salvage.unread_pages and all(row and row[0] in _UNRELATED_KINDS for row in lost)
    records = (
        *(_successor(record, incarnation, rng) for record in intact_records if isinstance(record, Identity)),
        *(record for record in intact_records if isinstance(record, KnownPeer | Left)),
        *_choose_cluster_records(intact_records, is_complete=is_complete),
        *_choose_allocations(intact_records),
    )
    return Recovery(records, len(intact_records), len(lost) + salvage.unread_pages * _PAGE_RECORDS_MAX)


def identity_text(records: Iterable[Record]) -> str:
    """Returns the first `Identity` in the format of the `optional_records` table, or "" if there is none."""
    peers = (record.peer for record in records if isinstance(record, Identity))
    return next((f"{peer.name} {peer.incarnation}" for peer in peers), "")


def _decode_row(row: Row) -> Record | None:
    """
    Returns the record in a row, or None if its digest does not match.

    The row's key columns may be damaged. They are ignored, because each record contains its own key.
    """
    try:
        return decode_record(row[2]) if row else None
    except OtherReleaseError:
        raise
    except StorageError:
        return None


def _successor(old: Identity, incarnation: int, rng: Random) -> Identity:
    """Returns a new identity whose incarnation is higher than both the old one and `incarnation`."""
    by_clock = Peer(old.peer.name, incarnation)
    return Identity(next_identity((old.peer, by_clock), rng), old.machine)


def _choose_cluster_records(records: Sequence[Record], *, is_complete: bool) -> list[Record]:
    """
    Returns the records about the cluster that are safe to keep.

    A daemon fills any gaps in a stored ring with ownership entries that no member ever wrote, and would then
    gossip them. So if part of the rings or of the configuration may be missing, both are discarded, and the
    daemon fetches them from the other members as a new member does. In that case, only a daemon that has no
    other members keeps the configuration.
    """
    if not any(isinstance(record, Born) for record in records):
        return []
    kinds: tuple[type, ...] = (Born, Departing, RollbackMark)
    if is_complete:
        kinds += (*_CONFIG, *_NAMES, Owned)
    elif len(_member_names(records)) == 1:
        kinds += (*_CONFIG, *_NAMES)
    return [record for record in records if isinstance(record, kinds)]


def _member_names(records: Iterable[Record]) -> set[str]:
    """Returns the names of all daemons that the records mention as members, including this daemon."""
    names: set[str] = set()
    for record in records:
        if isinstance(record, Identity | KnownPeer):
            names.add(record.peer.name)
        elif isinstance(record, ConfigRecord | ConfigHead):
            names.update(elector.name for elector in record.config.electors)
    return names


def _choose_allocations(records: Sequence[Record]) -> list[Leased]:
    """
    Returns the allocations to keep, skipping any whose key or addresses duplicate an earlier one.

    If the daemon was transferring allocations to another daemon that never acknowledged them, it takes them
    back, as it does in `Donor.cancel_grants`.
    """
    stored = [record for record in records if isinstance(record, Leased)]
    grants = [record for record in records if isinstance(record, PendingGrant) and not record.acknowledged]
    returned = [Leased(granted) for grant in grants for granted in grant.allocations if not granted.is_idle]
    allocations, survivors = AllocationTable(), []
    for record in (*stored, *returned):
        allocation = record.allocation
        is_duplicate = any(allocations.within(ring, addresses) for ring, addresses in allocation.ranges)
        if not is_duplicate and allocations.get(allocation.network, allocation.key) is None:
            allocations.add(allocation)
            survivors.append(record)
    return survivors
