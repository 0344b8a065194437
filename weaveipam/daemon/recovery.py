"""
Chooses the records that a damaged store passes on to its replacement.

The replacement always has a new identity, because the old one may have lost a vote or a transfer. It keeps
what an identity change keeps (`weaveipam.core.forming.new_identity`), above all the allocations.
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
from weaveipam.daemon.salvage import OPTIONAL_COLUMNS, Row, Salvage
from weaveipam.errors import OtherReleaseError, StorageError

_PAGE_RECORDS_MAX = 100
"""About the most records in a page of 4 KiB."""

_CONFIG = (ConfigRecord, ConfigHead, ConfigPool, ConfigNetwork)
_NAMES = (StoredName, EndedName, NamesListed)
"""The records of an elector. In a cluster of one, they are the only source of idle sticky names."""

_UNRELATED_KINDS = frozenset(
    b"Acquaintance Admitted Adopting Cooled Departing EndedName Identity Leased Lent Noted OnRoster".split()
    + b"Outgoing Promised Recalled Resting StoredName".split()
)
"""Kinds, as in `RecordKey`, whose loss leaves the configuration and the rings complete."""


@dataclass(frozen=True, slots=True)
class Recovery:
    """The result of reading a damaged store."""

    records: tuple[Record, ...]
    """The content of the new store. It has a new `Identity`, or none if the old one is unreadable."""
    intact: int
    """The number of readable records, including those that end with the old identity."""
    lost: int
    """The number of records that may be lost. An upper estimate if whole pages are unreadable."""


def recover(salvage: Salvage) -> Recovery:
    """Calls `choose_records` with this host's clock and random numbers, and raises the same errors."""
    return choose_records(salvage, time.time_ns() // 1_000_000 << INCARNATION_RANDOM_BITS, SystemRandom())


def choose_records(salvage: Salvage, incarnation: int, rng: Random) -> Recovery:
    """
    Verifies the rows of a damaged store, and chooses the records of the new one, without any I/O.

    Args:
        salvage: The rows that could be read.
        incarnation: The current time as an incarnation number. The new identity has a higher one.
        rng: Supplies the random bits of the new identity.

    Raises:
        OtherReleaseError: an intact record was written by a release that this one cannot read.
    """
    intact: dict[RecordKey, Record] = {}
    lost: list[Row] = []
    optional: list[tuple[Record, bytes]] = []
    for row in salvage.rows:
        try:
            record = _verified(row)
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
            lost.append((record.record_key.kind.encode(),))  # it is outdated, or its identity is damaged
    if salvage.unread_pages or any(not row or row[0] == b"StoredName" for row in lost):
        intact.pop(NamesListed(0).record_key, None)  # a partial list must not supersede other replicas
    found = list(intact.values())
    is_complete = not salvage.unread_pages and all(row and row[0] in _UNRELATED_KINDS for row in lost)
    records = (
        *(_successor(record, incarnation, rng) for record in found if isinstance(record, Identity)),
        *(record for record in found if isinstance(record, KnownPeer | Left)),
        *_cluster_state(found, is_complete=is_complete),
        *_allocations(found),
    )
    return Recovery(records, len(found), len(lost) + salvage.unread_pages * _PAGE_RECORDS_MAX)


def identity_text(records: Iterable[Record]) -> str:
    """The peer of the first `Identity`, as the rows of optional records name it; empty if there is none."""
    peers = (record.peer for record in records if isinstance(record, Identity))
    return next((f"{peer.name} {peer.incarnation}" for peer in peers), "")


def _verified(row: Row) -> Record | None:
    """The record in a row if its digest matches. A record contains its own key, so that may be damaged."""
    try:
        return decode_record(row[2]) if row else None
    except OtherReleaseError:
        raise
    except StorageError:
        return None


def _successor(old: Identity, incarnation: int, rng: Random) -> Identity:
    by_clock = Peer(old.peer.name, incarnation)
    return Identity(next_identity((old.peer, by_clock), rng), old.machine)


def _cluster_state(records: Sequence[Record], *, is_complete: bool) -> list[Record]:
    """
    The records that describe the cluster.

    A daemon fills the gaps of a stored ring with statements that nobody made, and would spread them. So if
    a part of the rings or of the configuration may be missing, it gets both from the other members again,
    as a new member does. Only a daemon without other members keeps the configuration in that case.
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
    """The names of all daemons that the records mention as members, including this one."""
    names: set[str] = set()
    for record in records:
        if isinstance(record, Identity | KnownPeer):
            names.add(record.peer.name)
        elif isinstance(record, ConfigRecord | ConfigHead):
            names.update(elector.name for elector in record.config.electors)
    return names


def _allocations(records: Sequence[Record]) -> list[Leased]:
    """The stored allocations, and those in unacknowledged grants, which return as in `Donor.end_grants`."""
    stored = [record for record in records if isinstance(record, Leased)]
    grants = [record for record in records if isinstance(record, PendingGrant) and not record.acknowledged]
    returned = [Leased(lease) for grant in grants for lease in grant.allocations if not lease.waits]
    allocations, kept = AllocationTable(), []
    for record in (*stored, *returned):
        allocation = record.allocation
        is_taken = any(allocations.within(ring, addresses) for ring, addresses in allocation.ranges)
        if not is_taken and allocations.get(allocation.network, allocation.key) is None:
            allocations.add(allocation)
            kept.append(record)
    return kept
