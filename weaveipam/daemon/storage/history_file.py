"""
Stores this daemon's ended allocations in an SQLite file next to the store.

The history has its own file so that it can be deleted at any time, and so that damage to it cannot lose a
live allocation. The file has three tables:

- `entries` holds the ended allocations.
- `terms` is a search index. It maps each address block, and each name of a key, pod, Service or container, to
  the entries that mention it.
- `complete` has a single row, with the time since which no entry has been lost or deleted.
"""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from ring.address import Family
from weaveipam.core.protocol.codec import decode_history, encode_history
from weaveipam.core.protocol.requests.history import (
    ENDED_MAX,
    GetHistory,
    History,
    HistoryEntry,
    search_terms,
)
from weaveipam.core.protocol.values import Allocation
from weaveipam.daemon.storage.store import files_of, is_damage
from weaveipam.errors import StorageError

_PAGE_BYTES = 4096
_SETUP = f"""
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA page_size = {_PAGE_BYTES};
PRAGMA auto_vacuum = FULL;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA journal_size_limit = 0;
CREATE TABLE IF NOT EXISTS entries (id INTEGER PRIMARY KEY, until INTEGER, entry BLOB);
CREATE TABLE IF NOT EXISTS terms
    (term BLOB, id INTEGER, since INTEGER, until INTEGER, PRIMARY KEY (term, id)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS terms_by_id ON terms (id);
CREATE TABLE IF NOT EXISTS complete (since INTEGER);
"""
_DATABASE_SHARE, _WAL_SHARE = 0.88, 0.04
"""
The fractions of the size limit that the database and its write-ahead log (WAL) may use.

The remainder is headroom for the pages that the next commit adds to the WAL.
"""
_ENTRIES_PER_MB = 2
"""The entries per commit, for each MB of the size limit. Each entry can add five pages to the WAL."""


class HistoryFile:
    """
    The history database. It is created on first use, and must be used by only one thread at a time.

    The methods raise StorageError if the disk is full or fails. If the file is damaged, they delete it before
    raising the error.

    Args:
        path: The database file.
        age_max_s: Entries that ended more than this many seconds ago are deleted.
        bytes_max: The oldest entries are deleted to keep the database and its WAL below this size.
    """

    def __init__(self, path: Path, age_max_s: int, bytes_max: int) -> None:
        self._path = path
        self._age_max_s = age_max_s
        self._pages_max = bytes_max // _PAGE_BYTES
        self._batch_size = max(1, _ENTRIES_PER_MB * bytes_max // 10**6)
        self._connection: sqlite3.Connection | None = None
        self._gap_at = 0
        """The Unix time at which a failed write last lost entries, or 0."""

    def add(self, entries: Sequence[HistoryEntry], now: int) -> None:
        """Stores ended allocations, given oldest first, and deletes entries that exceed the limits."""
        try:
            # Run at least once, so that old entries expire even if there are no new ones.
            for start in range(0, len(entries) or 1, self._batch_size):
                with self._transaction(now) as connection:
                    _note_gap(connection, self._gap_at)
                    _insert(connection, entries[start : start + self._batch_size])
                while self._drop_oldest(now):
                    pass
        except StorageError:
            self._gap_at = now if entries else self._gap_at
            raise

    def read(self, query: GetHistory, now: int) -> History:
        """Returns the newest entries that match the query."""
        oldest = now - self._age_max_s
        select = "SELECT id FROM terms WHERE term = ? AND until >= ? AND since <= ? ORDER BY id DESC LIMIT ?"
        bounds = (max(query.start, oldest), query.end, ENDED_MAX + 1)
        with self._transaction(now) as connection:
            matching_ids = {
                row for term in _query_terms(query) for row in connection.execute(select, (term, *bounds))
            }
            entries = tuple(
                decode_history(entry)
                for row in sorted(matching_ids, reverse=True)[:ENDED_MAX]
                for (entry,) in connection.execute("SELECT entry FROM entries WHERE id = ?", row)
            )
            (since,) = connection.execute("SELECT since FROM complete").fetchone()
        return History(entries, max(since, oldest, self._gap_at), more=len(matching_ids) > ENDED_MAX)

    def delete(self) -> bool:
        """Deletes the database files, which works on a full disk. Returns whether any file existed."""
        self.close()
        files = files_of(self._path)
        try:
            for file in files:
                file.unlink()
        except OSError as error:
            raise StorageError(f"cannot delete {self._path}: {error.strerror}") from error
        return bool(files)

    def close(self) -> None:
        """Closes the file until its next use."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _drop_oldest(self, now: int) -> bool:
        """Deletes one batch of entries that exceed the age or size limit. Returns whether it found any."""
        with self._transaction(now) as connection:
            is_full = (
                connection.execute("PRAGMA page_count").fetchone()[0] > _DATABASE_SHARE * self._pages_max
            )
            last, until = connection.execute(
                "SELECT max(id), max(until) FROM (SELECT id, until FROM entries ORDER BY id LIMIT ?)"
                " WHERE ? OR until < ?",
                (self._batch_size, is_full, now - self._age_max_s),
            ).fetchone()
            if last is not None:
                connection.execute("DELETE FROM entries WHERE id <= ?", (last,))
                connection.execute("DELETE FROM terms WHERE id <= ?", (last,))
                _note_gap(connection, until)
        return last is not None

    @contextmanager
    def _transaction(self, now: int) -> Iterator[sqlite3.Connection]:
        try:
            with self._connection or self._open(now) as connection:
                yield connection
        except (sqlite3.Error, ValueError) as error:
            self.close()
            if isinstance(error, ValueError) or is_damage(error):
                self.delete()
            raise StorageError(f"cannot use {self._path}: {error}") from error

    def _open(self, now: int) -> sqlite3.Connection:
        self._connection = connection = sqlite3.connect(self._path, timeout=0, check_same_thread=False)
        connection.executescript(_SETUP)
        connection.execute(f"PRAGMA wal_autocheckpoint = {1 + int(_WAL_SHARE * self._pages_max)}")
        connection.execute("INSERT INTO complete SELECT ? WHERE NOT EXISTS (SELECT 1 FROM complete)", (now,))
        return connection


def _insert(connection: sqlite3.Connection, entries: Sequence[HistoryEntry]) -> None:
    for entry in entries:
        row = (entry.until, encode_history(entry))
        number = connection.execute("INSERT INTO entries VALUES (NULL, ?, ?)", row).lastrowid
        terms = [
            (term, number, entry.allocation.since, entry.until) for term in _index_terms(entry.allocation)
        ]
        connection.executemany("INSERT INTO terms VALUES (?, ?, ?, ?)", terms)


def _note_gap(connection: sqlite3.Connection, at: int) -> None:
    """Records that entries up to the Unix time `at` may be missing."""
    connection.execute("UPDATE complete SET since = :at WHERE since < :at", {"at": at})


def _index_terms(allocation: Allocation) -> set[bytes]:
    """Returns the index terms under which an allocation can be found."""
    blocks = {
        _block_term(assigned.family, assigned.range.start, assigned.range.size)
        for assigned in allocation.client_addresses
    }
    return blocks.union(map(_user_term, search_terms(allocation)))


def _query_terms(query: GetHistory) -> list[bytes]:
    """Returns the index terms to search for. An address lies in one aligned block of each size."""
    if query.address is None:
        return [_user_term(query.user or "")]
    family, address = query.address
    return [_block_term(family, address >> bits << bits, 1 << bits) for bits in range(family.bits + 1)]


def _block_term(family: Family, start: int, size: int) -> bytes:
    """Returns the index term of an aligned block: its first address, and one byte for its size."""
    return start.to_bytes(family.bits // 8) + bytes((size.bit_length(),))


def _user_term(name: str) -> bytes:
    return hashlib.blake2b(name.encode(), digest_size=12).digest()
