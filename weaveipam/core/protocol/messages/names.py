"""Messages that replicate names and durable allocations to the electors. See `core/replication`."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import TypeAlias

from weaveipam.core.protocol.decisions import NameRecord, RecordPage, RingRanges
from weaveipam.core.protocol.values import Allocation


class NameAction(IntEnum):
    """What the receiver should do with a name's record."""

    STORE = 1
    END = 2
    """
    Replace the stored record with a tombstone, unless the stored record has a higher token.

    If the name was not released but has lost its addresses, the tombstone lists those addresses.
    """
    LOOKUP = 3
    """Only report whether a record is stored."""


@dataclass(frozen=True, slots=True)
class NameEntry:
    """The action for one name in a `NameRequest`."""

    request: int
    """A random ID, which stays the same when the entry is retransmitted."""
    action: NameAction
    record: NameRecord


@dataclass(frozen=True, slots=True)
class RecordQuery:
    """Requests the first page of the records and tombstones that are filed under the given addresses."""

    spans: tuple[RingRanges, ...]
    """The addresses to search, sorted by ring."""
    is_brief: bool
    """Whether to omit the tombstones, and the allocations inside the records."""
    origin: str = ""
    """If it is not empty, only records with this `origin` are returned."""
    digest: int | None = None
    """The digest of the records that the sender expects. If the receiver's are equal, it sends no page."""


@dataclass(frozen=True, slots=True)
class NameRequest:
    """
    Asks an elector to store, end or look up names.

    The response is a `NameReply`, or `Decided` if the elector knows different decisions than the sender. The
    elector does not respond while a decision about names is in progress.
    """

    number: int
    """The number of the last decision that the sender knows."""
    entries: tuple[NameEntry, ...]
    query: RecordQuery | None = None
    """A request for records."""


@dataclass(frozen=True, slots=True)
class NameReply:
    """The response to a `NameRequest`. It confirms that the changes are on the sender's stable storage."""

    done: tuple[int, ...]
    """The IDs of the entries that were processed."""
    in_use: tuple[int, ...] = ()
    """The IDs of the `LOOKUP` entries whose name has a record."""
    lost: tuple[Allocation, ...] = ()
    """For names that come back into use, the earlier allocations whose addresses they have lost."""
    is_full: bool = False
    """Whether the sender now stores more names than a cluster is allowed to have."""
    keeps_durable: bool = False
    """Unused. Fields are encoded by position, so the slot stays."""
    page: RecordPage | None = None
    """The result of the request's `query`."""
    agrees: bool = False
    """Whether the sender's records match the digest in the `query`."""


NameMessage: TypeAlias = NameRequest | NameReply
