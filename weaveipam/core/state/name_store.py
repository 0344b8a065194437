"""
An elector's store of the names (sticky names and cluster-wide keys) that are in use in the cluster.

Each name has one owner, and only the owner may use it. If the owner is unreachable, the other members need to
know which of its names are in use, so that they can take over the rest. A daemon therefore uses a name only
after a quorum of the electors (voting members) has stored it.

- A *record* states that a name is in use, and with which addresses. Durable allocations without a name have
  records too (see `replicas`).
- A *place* is the ring and address under which a record is stored.
- A *tombstone* states that a name was released. It supersedes the stale record of any elector that missed the
  release. Messages and disk records call a tombstone the *end* of a name.
- A *list* is the complete set of names in use, which a proposer collects from a quorum and sends to the
  electors during a decision. It supersedes all earlier records, so an elector that has received it deletes
  its tombstones.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import reduce
from itertools import chain, filterfalse, islice
from operator import itemgetter, xor
from typing import NamedTuple, TypeAlias

from ring.address import Range
from ring.ring import Token
from weaveipam.core.protocol.codec import value_digest
from weaveipam.core.protocol.decisions import NameRecord, RecordPage, RingRanges
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.messages.names import NameAction, NameEntry, NameReply, RecordQuery
from weaveipam.core.protocol.records import EndedName, NamesListed, Record, RecordKey, StoredName
from weaveipam.core.protocol.values import NAMES, RingId
from weaveipam.core.rules import RULES, Rules
from weaveipam.core.state.rings import combine

Place: TypeAlias = tuple[RingId, Range]
"""The ring and single address under which a record is filed. For a name, that is its name address."""

TOMBSTONES_MAX = 256
"""How many tombstones an elector stores before it asks for a new list, or more if it has more records."""
DIGEST_RECORDS_MAX = 1024
"""The most records that one digest covers, so that computing it does not delay clients."""


class NameList(NamedTuple):
    """The contents of one member's store, in the form in which a `Promise` reports them."""

    names: tuple[NameRecord, ...] = ()
    """The records."""
    ended: tuple[NameRecord, ...] = ()
    """The tombstones."""
    list_number: int = 0
    """The number of the decision that delivered the member's last complete list, or 0 if there was none."""


def names_in_use(lists: Sequence[NameList], rules: Rules = RULES) -> tuple[NameRecord, ...]:
    """Merges the stores of a quorum, and returns the newest record of each name still in use, sorted."""
    merged = NameStore(rules=rules)
    for _ in merged.merge(lists, None):
        pass
    return merged.all()


def record_version(record: NameRecord) -> tuple[Token, tuple[int, ...]]:
    """
    Returns a sort key by which the newer of two records of one place is greater.

    The token stays the same when a name gets its addresses, and when an allocation's other fields change.
    """
    return record.token, () if record.kept is None else record.kept.version


def fingerprint(record: NameRecord) -> int:
    """Returns a 64-bit hash of a record's place and content. It omits the token, which coalescing raises."""
    return value_digest(replace(record, token=Token(0, 0), number=0))


def combine_fingerprints(fingerprints: Iterable[int]) -> int:
    """Returns the digest of a set of records."""
    return reduce(xor, fingerprints, 0)


def in_pages(records: Iterable[NameRecord], size: int | None) -> Iterator[tuple[NameRecord, ...]]:
    """Splits records into pages of `size`, or into a single page if `size` is None."""
    rest = iter(records)
    while page := tuple(islice(rest, size)):
        yield page


class NameStore:
    """The newest record or tombstone of each name that this member has received."""

    def __init__(
        self,
        records: Iterable[NameRecord] = (),
        rules: Rules = RULES,
        tombstones: Iterable[NameRecord] = (),
        list_number: int = 0,
    ) -> None:
        self._rules = rules
        self._records: dict[Place, NameRecord] = {}
        self._tombstones: dict[Place, NameRecord] = {}
        self._list_number = list_number
        """
        The number of the decision whose ballot delivered the last complete list, or 0 if there was none.
        """
        self.required_list = 0
        """The lowest decision number whose list makes up for the tombstones that this store has missed."""
        self._garbage: tuple[dict[Place, NameRecord], dict[Place, NameRecord]] = {}, {}
        """The records and the tombstones that `clear` has left on disk for `sweep` to delete."""
        self._index: list[Place] | None = None
        """The sorted places of all records and tombstones, including some deleted ones. Queries build it."""
        self._fingerprints: dict[Place, int] = {}
        """A cache of the records' fingerprints."""
        _keep_newest(self._tombstones, tombstones)
        _keep_newest(self._records, filterfalse(self.has_tombstone, records))
        self.name_count = sum(address.start in NAMES for _, address in self._records)
        """The number of sticky names and cluster-wide keys. `merge` does not update it."""

    def merge(self, lists: Sequence[NameList], size: int | None) -> Iterator[None]:
        """
        Fills an empty store with the merged contents of a quorum's stores.

        This generator yields after every `size` records, so that the caller can do other work in between.
        """
        latest_number = max((name_list.list_number for name_list in lists), default=0)
        for page in in_pages(chain.from_iterable(name_list.ended for name_list in lists), size):
            _keep_newest(self._tombstones, page)
            yield
        for name_list in lists:
            is_latest = name_list.list_number == latest_number
            for page in in_pages(name_list.names, size):
                # A member that has missed the latest list may have records that this list has superseded.
                valid = (
                    record
                    for record in page
                    if is_latest or not self._rules.is_outdated(record, latest_number)
                )
                _keep_newest(self._records, filterfalse(self.has_tombstone, valid))
                yield

    @classmethod
    def restore(cls, records: Sequence[Record]) -> NameStore:
        """Creates a store from the records on disk."""
        return cls(
            (record.name for record in records if isinstance(record, StoredName)),
            tombstones=(record.name for record in records if isinstance(record, EndedName)),
            list_number=next((record.number for record in records if isinstance(record, NamesListed)), 0),
        )

    def __bool__(self) -> bool:
        return bool(self._records or self._tombstones or self._list_number)

    def __len__(self) -> int:
        return len(self._records)

    @property
    def size(self) -> int:
        """The number of records and tombstones."""
        return len(self._records) + len(self._tombstones)

    @property
    def has_garbage(self) -> bool:
        """Whether `clear` has left records on disk that `sweep` must still delete."""
        return any(self._garbage)

    @property
    def needs_list(self) -> bool:
        """Whether a decision should deliver a new list, because tombstones are missing or too many."""
        if self._list_number < self.required_list:
            return True
        return len(self._tombstones) > max(TOMBSTONES_MAX, len(self._records))

    def get(self, place: Place) -> NameRecord | None:
        """Returns the record at a place, or None."""
        return self._records.get(place)

    def by_place(self) -> dict[Place, NameRecord]:
        """Returns a copy of the mapping from places to records."""
        return self._records.copy()

    def snapshot(self) -> NameList:
        """Returns the same contents as `as_list`, but faster, because they are not sorted."""
        return NameList(tuple(self._records.values()), tuple(self._tombstones.values()), self._list_number)

    def all(self) -> tuple[NameRecord, ...]:
        """Returns all records, sorted by ring and address."""
        return tuple(self._records[place] for place in _sorted_places(self._records))

    def as_list(self) -> NameList:
        """Returns the store's sorted contents, for use in a promise."""
        return NameList(
            self.all(),
            tuple(self._tombstones[place] for place in sorted(self._tombstones)),
            self._list_number,
        )

    def keys(self) -> tuple[RecordKey, ...]:
        """Returns the keys of everything that this store has on disk, including garbage."""
        names, tombstones, list_number = self.as_list()
        stored: Iterable[Record] = chain(
            map(StoredName, chain(names, self._garbage[0].values())),
            map(EndedName, chain(tombstones, self._garbage[1].values())),
            [NamesListed(list_number)] if list_number else (),
        )
        return tuple(record.record_key for record in stored)

    def store(self, records: Iterable[NameRecord], number: int = 0) -> list[Persist]:
        """
        Stores each record, unless a newer record or a tombstone supersedes it.

        `number` is the number of the next decision. Commit the writes before responding.
        """
        changed: dict[Place, NameRecord] = {}
        for record in records:
            place = record.place
            stored_record = self._records.get(place)
            newest = record
            if stored_record is not None:
                newest = max(record.sharing(stored_record.kept), stored_record, key=record_version)
            newest = newest.with_number(number)
            if newest != stored_record and not self.has_tombstone(newest):
                self._put(newest)
                changed[place] = newest
        return self._write(tuple(map(StoredName, changed.values())), ())

    def take_list(self, records: Iterable[NameRecord], number: int) -> list[Persist]:
        """Replaces the store's contents with the list from a ballot for decision `number`, in one write."""
        receiver = ListReceiver(self, number)
        return [combine(*receiver.add(records), *chain(*receiver.finish(None)))]

    def complete_list(self, number: int, put: Iterable[NameRecord], delete: Iterable[Place]) -> list[Persist]:
        """
        Finishes storing the list of decision `number`, and records that the list is complete.

        `put` has the records that must still be stored, and `delete` the places that are not in the list.
        """
        records = {record.place: replace(record, number=number) for record in put}
        names = [self._remove(place) for place in delete]
        tombstones = [self._tombstones.pop(place) for place in records if place in self._tombstones]
        for record in records.values():
            self._put(record)
        self._list_number = number
        stored: tuple[Record, ...] = (NamesListed(number), *map(StoredName, records.values()))
        return self._write(stored, (*map(StoredName, names), *map(EndedName, tombstones)))

    def delete_tombstones(self, count: int | None) -> list[Persist]:
        """Deletes `count` tombstones, or all if it is None. Call it only after a list has superseded them."""
        return self._write((), map(EndedName, _pop(self._tombstones, count)))

    def drop(self, is_obsolete: Callable[[NameRecord], bool]) -> list[Persist]:
        """Deletes the records and tombstones that a decision has made obsolete at all electors."""
        names = [self._remove(record.place) for record in list(filter(is_obsolete, self._records.values()))]
        tombstones = [
            self._tombstones.pop(record.place)
            for record in list(filter(is_obsolete, self._tombstones.values()))
        ]
        return self._write((), (*map(StoredName, names), *map(EndedName, tombstones)))

    def clear(self, count: int | None = None) -> list[Persist]:
        """
        Empties the store, because this member is not an elector.

        At most `count` records are deleted from disk now, or all if it is None. `sweep` deletes the rest.
        """
        writes = self._write((), [NamesListed(self._list_number)] if self._list_number else ())
        if self.size:
            self._garbage = self._records, self._tombstones
        self._records, self._tombstones, self._list_number, self.name_count = {}, {}, 0, 0
        self._fingerprints, self.required_list = {}, 0
        return [*writes, *self.sweep(count)]

    def sweep(self, count: int | None = None) -> list[Persist]:
        """
        Deletes `count` of the records that `clear` has left on disk, or all if it is None.

        The tombstones are deleted last, so that a crash cannot revive the record of a released name.
        """
        if not self.has_garbage:
            return []
        records, tombstones = self._garbage
        names = _pop(records, count)
        deleted: tuple[Record, ...] = (
            *map(StoredName, names),
            *map(EndedName, () if records else _pop(tombstones, count)),
        )
        return [Persist((), tuple(record.record_key for record in deleted), Durability.HOST)]

    def handle(self, entries: Sequence[NameEntry], number: int = 0) -> tuple[list[Persist], NameReply]:
        """
        Stores, releases or looks up the names in a `NameRequest`, and returns the writes and the reply.

        `number` is the number of the next decision. Commit the writes before sending the reply.
        """
        lookups = (entry for entry in entries if entry.action is NameAction.LOOKUP)
        in_use = tuple(entry.request for entry in lookups if entry.record.place in self._records)
        stores = [entry.record for entry in entries if entry.action is NameAction.STORE]
        # If a name has lost its previous addresses, its tombstone lists them. The reply passes them on, so
        # that the name's next client can be informed.
        tombstones = (
            self._tombstones.get(record.place) for record in stores if record.place not in self._records
        )
        lost = tuple(
            tombstone.kept for tombstone in tombstones if tombstone is not None and tombstone.kept is not None
        )
        writes = self.add_tombstones(entry.record for entry in entries if entry.action is NameAction.END)
        writes += self.store(stores, number)
        return writes, NameReply(tuple(entry.request for entry in entries), in_use, lost)

    def page(self, query: RecordQuery, size: int) -> RecordPage:
        """Returns up to `size` records and tombstones that match a query."""
        matches = (place for place in self._places_in(query.spans) if self._matches(place, query))
        places = list(islice(matches, size))
        names = tuple(filter(None, map(self._records.get, places)))
        if query.is_brief:
            return RecordPage(tuple(replace(name, kept=None) for name in names), (), 0, len(places) == size)
        tombstones = tuple(filter(None, map(self._tombstones.get, places)))
        return RecordPage(names, tombstones, self._list_number, len(places) == size)

    def digest(self, spans: Iterable[RingRanges]) -> int | None:
        """Returns the digest of the records in some spans, or None if they exceed `DIGEST_RECORDS_MAX`."""
        places = list(
            islice(filter(self._records.__contains__, self._places_in(spans)), DIGEST_RECORDS_MAX + 1)
        )
        if len(places) > DIGEST_RECORDS_MAX:
            return None
        for place in filterfalse(self._fingerprints.__contains__, places):
            self._fingerprints[place] = fingerprint(self._records[place])
        return combine_fingerprints(map(self._fingerprints.__getitem__, places))

    def _places_in(self, spans: Iterable[RingRanges]) -> Iterator[Place]:
        """Yields the places of the index that lie in sorted spans."""
        if self._index is None:
            self._index = _sorted_places(self._records | self._tombstones)
        index = self._index
        for ring, part in ((span.ring, part) for span in spans for part in span.ranges):
            first, stop = (bisect_left(index, (ring, at), key=_start) for at in (part.start, part.stop))
            yield from map(index.__getitem__, range(first, stop))

    def _matches(self, place: Place, query: RecordQuery) -> bool:
        if (record := self._records.get(place)) is not None:
            return query.origin in {"", record.origin}
        return place in self._tombstones and not query.is_brief

    def tombstone_at(self, place: Place) -> NameRecord | None:
        """Returns the latest tombstone at a place, or None."""
        return self._tombstones.get(place)

    def add_tombstones(self, records: Iterable[NameRecord]) -> list[Persist]:
        """Stores tombstones, and deletes the records that they supersede."""
        put: list[Record] = []
        delete: list[Record] = []
        for record in records:
            stored_record = self._records.get(record.place)
            if self.has_tombstone(record) or (
                stored_record and not self._rules.ends_name(stored_record, record)
            ):
                continue
            if stored_record is not None:
                delete.append(StoredName(self._remove(record.place)))
            if self._rules.stores_ends():
                self._tombstones[record.place] = record
                put.append(EndedName(record))
        return self._write(put, delete)

    def has_tombstone(self, record: NameRecord) -> bool:
        """Returns whether a stored tombstone supersedes a record."""
        tombstone = self._tombstones.get(record.place)
        return tombstone is not None and record.token <= tombstone.token

    def _put(self, record: NameRecord) -> None:
        self.name_count += record.address.start in NAMES and record.place not in self._records
        self._records[record.place] = record

    def _remove(self, place: Place) -> NameRecord:
        self.name_count -= place[1].start in NAMES
        return self._records.pop(place)

    def _write(self, put: Sequence[Record], delete: Iterable[Record]) -> list[Persist]:
        """
        Updates the indexes, and returns the writes for a change.

        Any garbage is deleted first, because after a restart it would be mistaken for part of the new state.
        """
        delete = tuple(delete)
        for record in (*put, *delete) if self._fingerprints else ():
            if isinstance(record, StoredName):
                self._fingerprints.pop(record.name.place, None)
        self._add_to_index(record.name.place for record in put if isinstance(record, StoredName | EndedName))
        keys = tuple(record.record_key for record in delete)
        return [*self.sweep(), Persist(tuple(put), keys, Durability.HOST)] if put or keys else []

    def _add_to_index(self, places: Iterable[Place]) -> None:
        """Adds places to the index, or discards the index if most of its places have been deleted."""
        if self._index is None or len(self._index) > 2 * self.size:
            self._index = None
            return
        for place in places:
            position = bisect_left(self._index, _start(place), key=_start)
            if self._index[position : position + 1] != [place]:
                self._index.insert(position, place)


class ListReceiver:
    """
    Replaces the records of a store with the list from a ballot, one page at a time.

    Nothing else may change the store in the meantime. It is safe to stop after any write, because pages only
    add names that are in use, and nothing is deleted until the whole list has arrived.
    """

    def __init__(self, store: NameStore, number: int) -> None:
        self._store = store
        self._number = number
        self._unlisted = store.by_place()
        """The stored records that have not appeared in the list so far."""
        self._superseded: list[NameRecord] = []
        """The records in the list that `store` would reject, because of a newer record or a tombstone."""

    def add(self, records: Iterable[NameRecord]) -> list[Persist]:
        """Stores the next page of the list."""
        new = []
        for record in records:
            stored_record = self._unlisted.pop(record.place, None)
            if stored_record is not None and record_version(stored_record) > record_version(record):
                self._superseded.append(record)
            elif (
                stored_record is None
                or not stored_record.number
                or (stored_record.token, stored_record.kept) != (record.token, record.kept)
            ):
                new.append(record)
        writes = self._store.store(new, self._number)
        self._superseded += (record for record in new if self._store.get(record.place) is None)
        return writes

    def finish(self, size: int | None) -> Iterator[list[Persist]]:
        """Yields the write that completes the list, then writes that delete `size` tombstones each."""
        yield self._store.complete_list(self._number, self._superseded, self._unlisted)
        while writes := self._store.delete_tombstones(size):
            yield writes


def _sorted_places(places: Iterable[Place]) -> list[Place]:
    """Sorts places by `_start`, in two passes that need no temporary tuple for each place."""
    by_address = sorted(places, key=lambda place: place[1].start)
    return sorted(by_address, key=itemgetter(0))


def _start(place: Place) -> tuple[RingId, int]:
    return place[0], place[1].start


def _keep_newest(newest: dict[Place, NameRecord], records: Iterable[NameRecord]) -> None:
    """Adds records to `newest`, and keeps the newer one where two have the same place."""
    for record in records:
        previous = newest.setdefault(record.place, record)
        if previous is not record and (record_version(record), record.number) >= (
            record_version(previous),
            previous.number,
        ):
            newest[record.place] = record


def _pop(records: dict[Place, NameRecord], count: int | None) -> list[NameRecord]:
    """Removes and returns up to `count` records, or all if it is None."""
    return [records.popitem()[1] for _ in islice(range(len(records)), count)]
