"""
The names that are in use, as an elector stores them.

A name is used only after a majority of the electors has stored its record. So any majority knows all names in
use, and a decision can take the other name addresses from an owner that is away.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TypeAlias

from ring.address import Range
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.messages.names import NameAction, NameEntry, NameReply
from weaveipam.core.protocol.records import RecordKey, StoredName
from weaveipam.core.protocol.values import RingId
from weaveipam.core.rules import RULES, Rules

Place: TypeAlias = tuple[RingId, Range]
"""The address of a name, with its ring."""


class NameStore:
    """The newest record of each name that this member was told of."""

    def __init__(self, records: Iterable[NameRecord] = (), rules: Rules = RULES) -> None:
        self._rules = rules
        self._records: dict[Place, NameRecord] = {}
        self.store(records)

    def __len__(self) -> int:
        return len(self._records)

    def get(self, place: Place) -> NameRecord | None:
        """The record of a name, if it has one."""
        return self._records.get(place)

    def all(self) -> tuple[NameRecord, ...]:
        """All records, sorted by ring and address."""
        return tuple(self._records[place] for place in sorted(self._records))

    def keys(self) -> tuple[RecordKey, ...]:
        """The keys of all records on disk."""
        return tuple(StoredName(record).record_key for record in self.all())

    def store(self, records: Iterable[NameRecord]) -> list[Persist]:
        """Store the records that are not older than those here. Write the result before you answer."""
        changed: dict[Place, NameRecord] = {}
        for record in records:
            known = self._records.get(record.place)
            if known is None or (record != known and _age(record) >= _age(known)):
                self._records[record.place] = changed[record.place] = record
        return [Persist(tuple(map(StoredName, changed.values())), (), Durability.HOST)] if changed else []

    def drop(self, is_over: Callable[[NameRecord], bool]) -> list[Persist]:
        """Delete the records of names that have ended."""
        return self._delete([record for record in self._records.values() if is_over(record)])

    def answer(self, entries: Sequence[NameEntry]) -> tuple[list[Persist], NameReply]:
        """Store, delete or look up the entries of a `NameRequest`. Write the result before you reply."""
        ended, in_use = [], []
        for entry in entries:
            known = self._records.get(entry.record.place)
            if known is not None and entry.action is NameAction.LOOK:
                in_use.append(entry.request)
            elif known and entry.action is NameAction.END and self._rules.ends_name(known, entry.record):
                ended.append(known)
        writes = self._delete(ended)
        writes += self.store(entry.record for entry in entries if entry.action is NameAction.STORE)
        return writes, NameReply(tuple(entry.request for entry in entries), tuple(in_use))

    def _delete(self, records: Sequence[NameRecord]) -> list[Persist]:
        for record in records:
            self._records.pop(record.place, None)
        keys = tuple(StoredName(record).record_key for record in records)
        return [Persist((), keys, Durability.PROCESS)] if keys else []


def _age(record: NameRecord) -> tuple[tuple[int, int], bool]:
    """With one token, a name is first stored without its addresses, and then with them."""
    return record.token, record.kept is not None
