"""Messages by which the owner of a name tells the electors that the name is in use, or has ended."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, TypeAlias

from weaveipam.core.protocol.decisions import NameRecord, RecordPage, RingRanges
from weaveipam.core.protocol.marks import Since
from weaveipam.core.protocol.values import Allocation


class NameAction(IntEnum):
    """The action that an elector takes on the record of a name."""

    STORE = 1
    END = 2
    """
    Replace the stored record by its end, unless it has a higher token.

    The end has addresses if the name has lost them, and was not released.
    """
    LOOK = 3
    """Only say whether a record is stored."""
    CHECK = 4
    """From an elector to the owner, which sends `END` if the name is not in use. No reply follows."""


@dataclass(frozen=True, slots=True)
class NameEntry:
    """One name in a `NameRequest`."""

    request: int
    """A random number. A repeated entry has the same."""
    action: NameAction
    record: NameRecord


@dataclass(frozen=True, slots=True)
class RecordQuery:
    """Asks for the first page of the records and ends that are filed under some addresses."""

    spans: tuple[RingRanges, ...]
    """Sorted by ring."""
    is_brief: bool
    """Whether to leave out the ends, and the allocations in the records."""
    origin: str = ""
    """Only the records with this `origin`. Empty: all."""


@dataclass(frozen=True, slots=True)
class NameRequest:
    """
    Asks an elector to store, end or look up names.

    `NameReply` answers it, or `Decided` if the elector knows other decisions. While a decision about names is
    being made, it does not answer.
    """

    number: int
    """Decisions that the sender knows."""
    entries: tuple[NameEntry, ...]
    query: Annotated[RecordQuery | None, Since(4)] = None
    """COMPAT(0.4.0, running): it ignores this field, so its reply has no page."""


@dataclass(frozen=True, slots=True)
class NameReply:
    """Answers `NameRequest`: the changes are on the sender's stable storage."""

    done: tuple[int, ...]
    """The numbers of the entries."""
    in_use: tuple[int, ...] = ()
    """Those of entries with `LOOK` whose name has a record."""
    lost: Annotated[tuple[Allocation, ...], Since(4)] = ()
    """Of names to store anew: the addresses that they had before, and could not keep."""
    is_full: Annotated[bool, Since(4)] = False
    """Whether the sender now has more records than a cluster may have names."""
    keeps_durable: Annotated[bool, Since(4)] = False
    """Whether the sender keeps the records of allocations without a name. Release 0.3.0 soon deletes them."""
    page: Annotated[RecordPage | None, Since(4)] = None
    """The answer to `query`."""


NameMessage: TypeAlias = NameRequest | NameReply
