"""
Persists the daemon's records in one SQLite file in WAL mode.

The whole store is read once, when it is opened. A write has one of two durabilities: PROCESS survives a crash
of the daemon, and HOST also survives a power failure. A large `ConfigRecord` is stored in parts; see
`config_parts`.

A damaged store is not repaired. It is *set aside*, that is, renamed so that an operator can examine it, and
is replaced by a new store with its intact allocations (see `recovery`). If another release has written the
store in an unsupported format, the store is left unchanged and the daemon does not start.

*Optional* records (`OPTIONAL_KINDS`) are those that an older release may safely ignore after a downgrade.
They are kept in a second table, in which a release skips the kinds that it does not know. If such a release
takes a new identity, it leaves those records behind, although they describe the old identity. So each row is
tagged with an identity, and is valid only while the store has that identity.
"""

from __future__ import annotations

import errno
import heapq
import os
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from weaveipam.core.protocol.codec import OPTIONAL_KINDS, decode_record, encode_record
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import (
    ConfigHead,
    ConfigRecord,
    Leased,
    Record,
    RecordKey,
    StoredName,
    Voted,
)
from weaveipam.core.protocol.sharing import share_parts
from weaveipam.core.protocol.values import Allocation
from weaveipam.daemon.storage.config_parts import (
    CONFIG_KEY,
    PART_KINDS,
    ConfigWrite,
    StoredConfig,
    merge_parts,
)
from weaveipam.daemon.storage.damage import CORRUPT_INFIX, SUMMARY_SUFFIX, Damage, read_summary, write_summary
from weaveipam.daemon.storage.recovery import identity_text, recover
from weaveipam.daemon.storage.salvage import salvage
from weaveipam.errors import DiskFullError, OtherReleaseError, StorageError
from weaveipam.system import files

STORE_NAME = "weaveipam.db"
"""The file name of the store in the data directory."""

_APPLICATION_ID = 0x77697061
"""The application ID in the file header (`wipa`), which distinguishes a store from other SQLite files."""

_SCHEMA_VERSION = 1
"""The version of the tables below, which is stored in SQLite's `user_version`."""

_TABLE = "CREATE TABLE records (kind TEXT, key TEXT, value BLOB, PRIMARY KEY (kind, key)) WITHOUT ROWID"

_OPTIONAL_TABLE = (
    "CREATE TABLE IF NOT EXISTS optional_records"
    " (kind TEXT, key TEXT, value BLOB, identity TEXT, PRIMARY KEY (kind, key)) WITHOUT ROWID"
)
"""This table is created by the first write that needs it, because a store must also open on a full disk."""

_SYNCHRONOUS = {Durability.PROCESS: "NORMAL", Durability.HOST: "FULL"}
"""
The value of `PRAGMA synchronous` for each durability.

With NORMAL, a commit is only written to the WAL. With FULL, the WAL is also synced, including all earlier
commits. Source: https://www.sqlite.org/pragma.html#pragma_synchronous
"""

_CHECKPOINT_PAGES = {Durability.PROCESS: 8000, Durability.HOST: 1000}
"""
The WAL size, in 4 KiB pages, at which a commit also runs a checkpoint, by durability.

A checkpoint syncs both the WAL and the database and takes about 20 ms, whereas a PROCESS commit takes tens of
microseconds. So checkpoints are left to HOST commits, which wait for the disk anyway (1000 is SQLite's
default), unless there has been none for a long time.
"""

_FRAME_HEADER_BYTES = 24
"""The size of the header that precedes each page in the WAL."""

_SIDE_FILES = ("", "-wal", "-shm", "-journal")
"""Suffixes of the files that belong to a database."""

_RECOVERED = ".recovered-"
"""
The infix in the file name of a recovered store, followed by the number of the damaged store it replaces.
"""

_DAMAGE_CODES = frozenset({sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_ERROR})
"""The result codes that indicate a damaged file during a read. ERROR means a missing table or column."""

_ADVICE = {
    sqlite3.SQLITE_FULL: "free some space on its file system",
    sqlite3.SQLITE_BUSY: "another process has it open. Stop that process first",
    sqlite3.SQLITE_IOERR: "the disk or its file system is failing. See the kernel's log",
}
"""Advice for the operator, by result code."""

_ADVICE_RELEASE = "another release of weaveipam wrote it. Start that release, or a newer one"
_ADVICE_OTHERWISE = "make sure that its directory exists and this user can write there"


@dataclass(frozen=True, slots=True)
class Opened:
    """An open store, with the records that it contained and any damage that was found."""

    store: Store
    records: tuple[Record, ...]
    """All records, sorted by key."""
    set_aside: Path | None
    """The path to which a damaged store and its side files were moved, or None if there was no damage."""
    damage: Damage | None = None
    """What was wrong with the damaged store and how much was recovered, or None if that is unknown."""
    unreadable_commits: int = 0
    """The number of unreadable commits at the end of the WAL, caused by a power failure or a bad disk."""

    @property
    def has_unreadable_commits(self) -> bool:
        """Whether the WAL ends with at least one unreadable commit."""
        return self.unreadable_commits > 0

    @property
    def has_lost_commits(self) -> bool:
        """
        Whether a commit was lost that may have been acknowledged to a client.

        A power failure can tear the last commit before it completes, which is harmless. But a commit that is
        followed by another one must have completed.
        """
        return self.unreadable_commits > 1


class _DamagedError(Exception):
    """The file is not a valid store."""


class Store:
    """
    The persistent records of one daemon.

    Only one thread at a time may use a store. No other process can open the file while it is open.
    """

    def __init__(
        self,
        path: Path,
        connection: sqlite3.Connection,
        optional: frozenset[str],
        identity: str,
        config: StoredConfig,
    ) -> None:
        self._path = path
        self._config = config
        self._connection = connection
        self._optional = optional
        self._identity = identity
        """The stored `Identity` as formatted by `identity_text`, or "" if there is none."""
        self._has_purged_optional = False
        """Whether an earlier write has created `optional_records` and deleted its stale rows."""
        self._durability: Durability | None = None
        self._failed = False
        self._was_full = False
        """Whether the last write failed because the disk was full."""

    @classmethod
    def open(cls, path: Path, optional: frozenset[str] = OPTIONAL_KINDS) -> Opened:
        """
        Opens the store at `path`, and creates the store and its directory if necessary.

        A damaged store is renamed by appending the first unused suffix of `.corrupt-1`, `.corrupt-2` and so
        on. Its replacement has the records that `recover` chooses, and never has the old identity. Reading
        100,000 records takes a second or two.

        Args:
            path: The database file.
            optional: The kinds of optional records that this release knows.

        Raises:
            OtherReleaseError: another release wrote the store in an unsupported format. Nothing was changed.
            StorageError: the files cannot be read or written. A damaged store may already have been renamed.
        """
        try:
            _make_directory(path.parent)
            if path.exists():
                _sync_wal(path)
                try:
                    connection, stored = _load(path, optional)
                    records, config = merge_parts(stored)
                    store = cls(path, connection, optional, identity_text(records), config)
                    return Opened(
                        store, records, None, unreadable_commits=_count_unreadable_commits(path, connection)
                    )
                except _DamagedError as error:
                    _set_aside(path, str(error))
            set_aside = _install_replacement(path)
            connection, stored = _load(path, optional)
        except OtherReleaseError as error:
            raise OtherReleaseError(f"cannot open the store {path} ({error}): {_ADVICE_RELEASE}") from error
        except (OSError, sqlite3.Error, _DamagedError) as error:
            raise _storage_error("open", path, error) from error
        records, config = merge_parts(stored)
        store = cls(path, connection, optional, identity_text(records), config)
        return Opened(store, records, set_aside, read_summary(set_aside) if set_aside else None)

    def write(self, persists: Sequence[Persist]) -> None:
        """
        Writes all changes in order and in one transaction, with the strongest durability among them.

        The deletes of each `Persist` are applied before its puts. A write takes tens of microseconds, or as
        long as an fsync with HOST durability.

        Raises:
            DiskFullError: the disk is full, and nothing was written. The store rejects further writes until
                `resume` is called.
            StorageError: the disk failed, and the store rejects all further writes. When it is reopened, it
                has either all of the changes or none.
        """
        if self._failed:
            raise StorageError(f"the store {self._path} has failed before. Restart the daemon")
        if not persists:
            return
        changes, config = _net_changes(persists), None
        if CONFIG_KEY in changes:
            record = changes.pop(CONFIG_KEY)
            config = self._config.write(record.config if isinstance(record, ConfigRecord) else None)
        durability = max(persist.durability for persist in persists)
        identity = identity_text(record for persist in reversed(persists) for record in reversed(persist.put))
        try:
            self._commit(changes, config, durability, identity or self._identity)
        except (OSError, sqlite3.Error) as error:
            # Never retry after a failed fsync, because the next fsync can succeed even though data was lost.
            self._failed = True
            with suppress(sqlite3.Error):
                self._connection.rollback()
            failure = _storage_error("write to", self._path, error)
            self._was_full = isinstance(failure, DiskFullError)
            raise failure from error

    def discard_unreadable_commits(self) -> None:
        """Removes unreadable commits from the WAL, so that the next start does not find them again."""
        with suppress(sqlite3.OperationalError):  # the next write removes them too
            self._connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()

    def resume(self) -> None:
        """Accepts writes again if the last one failed because the disk was full."""
        self._failed = self._failed and not self._was_full

    def read(self) -> tuple[Record, ...]:
        """
        Reads all records, sorted by key. This takes as long as `open`.

        Raises:
            StorageError: the store is unreadable or damaged.
        """
        try:
            records, self._config = merge_parts(_read(self._connection, self._optional))
        except (sqlite3.Error, _DamagedError) as error:
            raise _storage_error("read", self._path, error) from error
        return records

    def close(self) -> None:
        """Checkpoints the WAL, and closes the file."""
        self._connection.close()

    def _commit(
        self,
        records: dict[RecordKey, Record | None],
        config: ConfigWrite | None,
        durability: Durability,
        identity: str,
    ) -> None:
        """Writes one transaction. In `records`, None deletes a key. `identity` is the identity afterwards."""
        records = records if config is None else records | config.records
        # Encode before the transaction starts, so that an invalid record (a bug in the caller) changes
        # nothing.
        puts = [(*key, encode_record(record)) for key, record in records.items() if record is not None]
        deletes = [key for key, record in records.items() if record is None]
        execute = self._connection.execute
        if durability is not self._durability:
            execute(f"PRAGMA synchronous = {_SYNCHRONOUS[durability]}")
            execute(f"PRAGMA wal_autocheckpoint = {_CHECKPOINT_PAGES[durability]}")
            self._durability = durability
        changes_before = self._connection.total_changes
        execute("BEGIN IMMEDIATE")
        has_optional = identity != self._identity or any(
            row[0] in self._optional for row in (*puts, *deletes)
        )
        if has_optional:
            self._write_optional(puts, deletes, identity)
            puts = [row for row in puts if row[0] not in self._optional]
            deletes = [key for key in deletes if key.kind not in self._optional]
        if config is not None and config.drops_parts:
            self._connection.executemany("DELETE FROM records WHERE kind = ?", zip(PART_KINDS))
        if deletes:
            self._connection.executemany("DELETE FROM records WHERE kind = ? AND key = ?", deletes)
        self._connection.executemany("REPLACE INTO records VALUES (?, ?, ?)", puts)
        execute("COMMIT")
        self._identity = identity
        self._config = self._config if config is None else config.after
        self._has_purged_optional |= has_optional
        if durability is Durability.HOST and self._connection.total_changes == changes_before:
            _sync_wal(self._path)  # SQLite syncs nothing for an empty transaction, not even earlier commits

    def _write_optional(
        self, puts: list[tuple[str, str, bytes]], deletes: list[RecordKey], identity: str
    ) -> None:
        """Applies the changes to optional records. Records of known kinds carry over to a new identity."""
        connection = self._connection
        if not self._has_purged_optional:
            connection.execute(_OPTIONAL_TABLE)
            connection.execute("DELETE FROM optional_records WHERE identity != ?", (self._identity,))
        if identity != self._identity:
            known = [(identity, kind) for kind in sorted(self._optional)]
            connection.executemany("UPDATE optional_records SET identity = ? WHERE kind = ?", known)
        keys = [key for key in deletes if key.kind in self._optional]
        connection.executemany("DELETE FROM optional_records WHERE kind = ? AND key = ?", keys)
        rows = [(*row, identity) for row in puts if row[0] in self._optional]
        connection.executemany("REPLACE INTO optional_records VALUES (?, ?, ?, ?)", rows)


def _net_changes(persists: Sequence[Persist]) -> dict[RecordKey, Record | None]:
    """Returns the final record for each key that the writes affect, or None if the key is deleted."""
    changes: dict[RecordKey, Record | None] = {}
    for persist in persists:
        changes.update((key, None) for key in persist.delete)
        changes.update((record.record_key, record) for record in persist.put)
    return changes


def _connect(path: Path) -> sqlite3.Connection:
    """Opens an exclusive connection in autocommit mode, which fails instead of waiting for a lock."""
    connection = sqlite3.connect(path, timeout=0, isolation_level=None, check_same_thread=False)
    connection.text_factory = bytes  # a damaged name may not be valid text
    connection.execute("PRAGMA locking_mode = EXCLUSIVE")
    connection.execute("PRAGMA cell_size_check = ON")
    return connection


def _load(path: Path, optional: frozenset[str]) -> tuple[sqlite3.Connection, tuple[Record, ...]]:
    """
    Opens an existing store, and reads and verifies all its records.

    Raises:
        _DamagedError: the file is damaged.
        OtherReleaseError: another release wrote the store in an unsupported format.
        OSError, sqlite3.Error: the file cannot be read.
    """
    # Open the file for writing to get a clear error about permissions. SQLite would only report a locking
    # failure.
    with path.open("r+b") as file:
        header = file.read(20)
    # Bytes 18 and 19 are the file format's write and read versions, which are 2 in WAL mode.
    if header[:16] != b"SQLite format 3\0" or header[18:] != b"\2\2":
        raise _DamagedError("not an SQLite database in WAL mode")
    with ExitStack() as cleanup:
        connection = _connect(path)
        cleanup.callback(connection.close)
        try:
            records = _read(connection, optional)
        except sqlite3.Error as error:
            if is_damage(error):
                raise _DamagedError(f"SQLite says: {error}") from error
            raise
        cleanup.pop_all()
    return connection, records


def _read(connection: sqlite3.Connection, optional: frozenset[str]) -> tuple[Record, ...]:
    """Verifies the header and the file's integrity, and returns all records."""
    for pragma, expected in (
        ("application_id", _APPLICATION_ID),
        ("user_version", _SCHEMA_VERSION),
        ("quick_check", b"ok"),
    ):
        value = connection.execute(f"PRAGMA {pragma}").fetchone()[0]
        if pragma == "user_version" and value > _SCHEMA_VERSION:
            raise OtherReleaseError(f"version {value} of its table; this release reads {_SCHEMA_VERSION}")
        if value != expected:
            raise _DamagedError(f"{pragma} is {value!r} and should be {expected!r}")
    known: dict[str, Allocation] = {}
    # An open cursor would keep a damaged database open after its connection was closed.
    with closing(connection.execute("SELECT kind, key, value FROM records ORDER BY kind, key")) as rows:
        records = [_share_allocations(_decode_row(*row), known) for row in rows]
    optional_records = _read_optional(connection, optional, identity_text(records))
    if shared := [_share_allocations(record, known) for record in optional_records]:
        records = list(heapq.merge(records, shared, key=lambda record: record.record_key))
    # Check that the file is writable now, instead of failing at the first write.
    connection.execute("BEGIN IMMEDIATE")
    connection.execute("ROLLBACK")
    return tuple(records)


def _share_allocations(record: Record, known: dict[str, Allocation]) -> Record:
    """
    Returns an equal record whose allocation reuses the objects of the one in `known`, and updates `known`.

    An allocation can be stored three times: as the daemon's own, as an elector's replica, and in the decision
    that has preserved it.
    """
    match record:
        case Leased(allocation):
            shared = share_parts(allocation, known.setdefault(allocation.key, allocation))
            return record if shared is allocation else replace(record, allocation=shared)
        case StoredName(name) if name.kept is not None and name.kept.key in known:
            return StoredName(name.with_kept(share_parts(name.kept, known[name.kept.key])))
        case ConfigRecord(config) | ConfigHead(config):
            known.update((allocation.key, allocation) for allocation in config.kept)
        case Voted(vote) if vote is not None:
            known.update((allocation.key, allocation) for allocation in vote.command.kept)
    return record


def _read_optional(connection: sqlite3.Connection, known: frozenset[str], identity: str) -> Iterator[Record]:
    """Yields the optional records of the known kinds that belong to `identity`, sorted. Verifies all rows."""
    if not connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'optional_records'").fetchone():
        return
    kinds = {kind.encode() for kind in known}
    query = "SELECT kind, key, value, identity FROM optional_records ORDER BY kind, key"
    with closing(connection.execute(query)) as rows:
        for kind, key, value, owner in rows:
            try:
                record = _decode_row(kind, key, value)
            except OtherReleaseError:
                if kind in kinds:
                    raise
                continue
            if kind in kinds and owner == identity.encode():
                yield record


def _decode_row(kind: object, key: object, value: object) -> Record:
    """Decodes the record in a row and verifies its key. Raises _DamagedError or OtherReleaseError."""
    try:
        record = decode_record(value if type(value) is bytes else b"")
    except OtherReleaseError:
        raise
    except StorageError as error:
        raise _DamagedError(str(error)) from error
    record_key = record.record_key
    if kind != record_key.kind.encode() or key != record_key.key.encode():
        raise _DamagedError(f"the record of {record_key} is stored under {kind!r} {key!r}")
    return record


def _count_unreadable_commits(path: Path, connection: sqlite3.Connection) -> int:
    """
    Returns the number of commits in the WAL that follow the last commit that SQLite could read.

    SQLite silently stops at the first wrong checksum, because later commits have usually not been
    acknowledged to any client. Counting stops at the first frame that has not been written since the WAL was
    last reset. A power failure leaves such gaps among unsynced commits, whereas a flipped bit does not.

    Source: https://www.sqlite.org/fileformat2.html#the_write_ahead_log
    """
    wal = path.with_name(path.name + "-wal")
    if not wal.exists():
        return 0
    try:
        _, read_count, _ = connection.execute("PRAGMA wal_checkpoint").fetchone()
    except sqlite3.OperationalError:  # the disk is full, but the file can still be read
        return 0
    (page_bytes,) = connection.execute("PRAGMA page_size").fetchone()  # the WAL's header may be damaged
    count = 0
    with wal.open("rb") as file:
        header = file.read(32)
        file.seek(read_count * (_FRAME_HEADER_BYTES + page_bytes), os.SEEK_CUR)
        while len(frame := file.read(_FRAME_HEADER_BYTES)) == _FRAME_HEADER_BYTES:
            # Each reset of the WAL changes both salts. So a frame with two wrong salts is left over from
            # before the reset, and a frame with only one wrong salt is damaged.
            if frame[8:12] != header[16:20] and frame[12:16] != header[20:24]:
                break
            if len(file.read(page_bytes)) < page_bytes:
                break  # the commit failed on a full disk, so it was never acknowledged
            count += any(frame[4:8])  # only the last frame of a commit has a nonzero database size
    return count


def _create(path: Path, records: Sequence[Record] = ()) -> None:
    """Atomically creates a store at `path` that contains `records`."""
    temporary = path.with_name(path.name + ".new")
    for suffix in _SIDE_FILES:
        temporary.with_name(temporary.name + suffix).unlink(missing_ok=True)
    connection = _connect(temporary)
    try:
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute(f"PRAGMA application_id = {_APPLICATION_ID}")
        connection.execute(f"PRAGMA user_version = {_SCHEMA_VERSION}")
        connection.execute(_TABLE)
        connection.execute("BEGIN")
        rows = [(*record.record_key, encode_record(record)) for record in records]
        required = (row for row in rows if row[0] not in OPTIONAL_KINDS)
        connection.executemany("INSERT INTO records VALUES (?, ?, ?)", required)
        identity = identity_text(records)
        if optional := [(*row, identity) for row in rows if row[0] in OPTIONAL_KINDS]:
            connection.execute(_OPTIONAL_TABLE)
            connection.executemany("INSERT INTO optional_records VALUES (?, ?, ?, ?)", optional)
        connection.execute("COMMIT")
        connection.execute("PRAGMA wal_checkpoint")  # `close` would ignore a full disk, and leave the WAL
    finally:
        connection.close()
    files.sync(temporary)
    temporary.rename(path)
    files.sync(path.parent)


def _sync_wal(path: Path) -> None:
    """
    Syncs the WAL of the database at `path`, if it has one.

    If a process is killed while its last commit is waiting for the disk, that commit is only in the kernel's
    page cache. The next process would read the commit and respond based on it, even though a power failure
    could still undo it.
    """
    wal = path.with_name(path.name + "-wal")
    if wal.exists():
        files.sync(wal)


def files_of(path: Path) -> list[Path]:
    """Returns the existing files that belong to a database, starting with the main file."""
    return [file for suffix in _SIDE_FILES if (file := path.with_name(path.name + suffix)).exists()]


def _set_aside(path: Path, cause: str) -> None:
    """
    Writes the replacement for a damaged database next to it, and then renames the damaged database.

    The rename is the commit point. If the daemon crashes before it, the next start repeats the recovery. If
    the daemon crashes after it, `_install_replacement` finds the replacement.
    """
    recovery, number = recover(salvage(path)), _unused_number(path)
    damaged_store = path.with_name(f"{path.name}{CORRUPT_INFIX}{number}")
    for outdated in path.parent.glob(f"{path.name}{_RECOVERED}*"):
        outdated.unlink()
    _create(path.with_name(f"{path.name}{_RECOVERED}{number}"), recovery.records)
    allocations = sum(isinstance(record, Leased) for record in recovery.records)
    write_summary(damaged_store, Damage(cause, recovery.intact, allocations, recovery.lost))
    # Rename the database before its side files, so that it is never left in place without its WAL.
    path.rename(damaged_store)
    files.sync(path.parent)


def _install_replacement(path: Path) -> Path | None:
    """
    Installs the recovered store, or else an empty store, in place of a missing database.

    Side files that remain from the old database are moved aside. Returns the path to which the old database
    was set aside, or None if there was neither an old database nor any side file.
    """
    prefix = path.name + _RECOVERED
    numbers = (file.name.removeprefix(prefix) for file in path.parent.glob(f"{prefix}*"))
    recovered = next(filter(str.isdigit, numbers), None)
    damaged_store = path.with_name(f"{path.name}{CORRUPT_INFIX}{recovered or _unused_number(path)}")
    side_files = files_of(path)
    for file in side_files:
        file.rename(file.with_name(damaged_store.name + file.name.removeprefix(path.name)))
    files.sync(path.parent)  # the old WAL must never be applied to the new database
    if recovered is None:
        if side_files:
            write_summary(
                damaged_store, Damage("the database is missing, and only its journal is there", 0, 0, None)
            )
        _create(path)
        return damaged_store if side_files else None
    path.with_name(prefix + recovered).rename(path)
    files.sync(path.parent)
    return damaged_store


def _unused_number(path: Path) -> int:
    """Returns the lowest sequence number that no damaged store next to `path` uses."""
    file_names = [file.name for file in path.parent.iterdir() if file.suffix != SUMMARY_SUFFIX]
    number = 1
    while any(name.startswith(f"{path.name}{CORRUPT_INFIX}{number}") for name in file_names):
        number += 1
    return number


def _make_directory(directory: Path) -> None:
    """Durably creates a directory and its missing parents, accessible only to their owner."""
    missing = [parent for parent in (directory, *directory.parents) if not parent.exists()]
    for folder in reversed(missing):
        folder.mkdir(mode=0o700, exist_ok=True)
        files.sync(folder.parent)


def is_damage(error: Exception) -> bool:
    """Returns whether an SQLite error indicates a damaged file."""
    return _result_code(error) in _DAMAGE_CODES


def _result_code(error: Exception) -> int:
    """Returns the primary result code of an SQLite error, or 0 for any other error."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF


def _storage_error(verb: str, path: Path, error: Exception) -> StorageError:
    """Converts an error to a StorageError whose message includes advice for the operator."""
    code = _result_code(error)
    if isinstance(error, OSError):
        full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        code = sqlite3.SQLITE_FULL if full else 0
    kind = DiskFullError if code == sqlite3.SQLITE_FULL else StorageError
    return kind(f"cannot {verb} the store {path} ({error}): {_ADVICE.get(code, _ADVICE_OTHERWISE)}")
