"""Acknowledged records survive any crash, and damaged ones are never used."""

from __future__ import annotations

import itertools
import os
import random
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Protocol

import pytest

import simulations.simulator.world.disk
from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import (
    Admitted,
    Cooling,
    Identity,
    KnownPeer,
    Leased,
    Owned,
    PendingGrant,
    Record,
)
from weaveipam.core.protocol.values import Allocation, Assigned, Endpoint, RingId
from weaveipam.daemon.storage.store import Opened, Store
from weaveipam.errors import OtherReleaseError, StorageError

NAME = "weaveipam.db"
ME = Peer("node-1", 7)
RING = RingId("default", Family.V4)
RUN = Run(10, 20, Token(0, 1), ME, ME)
ADDRESS = Assigned("pool", Family.V4, Range(10, 11), 24, None)
RECORDS: tuple[Record, ...] = (
    KnownPeer(Peer("node-2", 1), Endpoint("192.0.2.2", 6784)),
    Identity(ME),
    Leased(Allocation("\u00e9/1", "default", (ADDRESS,), durable=True)),
    Owned(RING, RUN),
    Cooling(RING, Range(11, 12)),
)
"""Records of different kinds, sorted by key."""
RECOVERED = {RECORDS[0], RECORDS[2]}
"""Those of them that pass from a damaged store to the new one."""


def put(*records: Record, durability: Durability = Durability.HOST) -> Persist:
    """A write of records."""
    return Persist(records, (), durability)


class Disk(Protocol):
    """A place for one store, whose process can be killed."""

    def open(self) -> tuple[Journal, tuple[Record, ...]]:
        """The store, and the records in it."""

    def die(self) -> None:
        """Kills the process that has the store open. Unwritten records are lost."""


class Journal(Protocol):
    """The methods that all stores have."""

    def write(self, persists: list[Persist]) -> None:
        """Writes records, as `Store.write` does."""

    def read(self) -> tuple[Record, ...]:
        """Reads all records, as `Store.read` does."""

    def close(self) -> None:
        """Closes the store, as `Store.close` does."""


class SqliteDisk:
    """A real store in a real directory. A crash is simulated by continuing with a copy of its files."""

    def __init__(self, root: Path) -> None:
        self._directories = (root / f"life-{number}" for number in range(100))
        self._path = next(self._directories) / NAME
        self._stores: list[Store] = []

    def open(self) -> tuple[Journal, tuple[Record, ...]]:
        """The store, and the records in it."""
        opened = Store.open(self._path)
        self._stores.append(opened.store)
        assert opened.set_aside is None
        return opened.store, opened.records

    def die(self) -> None:
        """Continues with a copy of the present files. The old store cannot change it."""
        before, self._path = self._path, next(self._directories) / NAME
        shutil.copytree(before.parent, self._path.parent)

    def close(self) -> None:
        """Closes all stores."""
        for store in self._stores:
            store.close()


class SimulatedDisk:
    """The simulator's store, on a simulated disk."""

    def __init__(self, root: Path) -> None:
        del root  # it is in memory
        self._disk = simulations.simulator.world.disk.Disk(random.Random(1))

    def open(self) -> tuple[Journal, tuple[Record, ...]]:
        """The store, and the records in it."""
        opened = self._disk.open()
        assert not opened.damage
        return self._disk, opened.records

    def die(self) -> None:
        """Kills the process that has the store open."""
        self._disk.die()

    def close(self) -> None:
        """Does nothing."""


@pytest.fixture(params=[SqliteDisk, SimulatedDisk])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Disk]:
    """Each kind of disk."""
    made = request.param(tmp_path)
    yield made
    made.close()


class TestEveryStore:
    """The behaviour of all stores, on any disk."""

    def test_new(self, disk: Disk) -> None:
        """A new store is empty."""
        assert () == disk.open()[1]

    def test_remembers(self, disk: Disk) -> None:
        """After the store was closed and opened, all records are there, sorted by key."""
        store, _ = disk.open()
        store.write([put(*reversed(RECORDS))])
        store.close()

        assert disk.open()[1] == RECORDS

    @pytest.mark.parametrize("durability", Durability)
    def test_survives_death(self, disk: Disk, durability: Durability) -> None:
        """Written records survive the death of the process, with either durability."""
        store, _ = disk.open()
        store.write([put(RECORDS[0], durability=durability)])
        store.write([put(RECORDS[1], durability=durability)])
        disk.die()

        assert disk.open()[1] == RECORDS[:2]

    def test_later_record_replaces(self, disk: Disk) -> None:
        """A record replaces the earlier one with the same key, and no other."""
        later = Owned(RING, RUN._replace(stop=15))
        store, _ = disk.open()
        store.write([put(*RECORDS)])
        store.write([put(later)])
        disk.die()

        assert disk.open()[1] == (*RECORDS[:3], later, *RECORDS[4:])

    def test_forgets(self, disk: Disk) -> None:
        """Deleting a record removes it. Deleting a missing record is no error."""
        keys = (RECORDS[0].record_key, PendingGrant(1, ME, RING, ()).record_key)
        store, _ = disk.open()
        store.write([put(*RECORDS)])
        store.write([Persist((), keys, Durability.PROCESS)])
        disk.die()

        assert disk.open()[1] == RECORDS[1:]

    def test_is_read_while_it_is_open(self, disk: Disk) -> None:
        """Reading returns all records that the process has written so far, with either durability."""
        store, _ = disk.open()
        store.write([put(RECORDS[0])])
        store.write([put(RECORDS[1], durability=Durability.PROCESS)])
        assert store.read() == RECORDS[:2]
        store.write([put(*RECORDS)])

        assert store.read() == RECORDS

    def test_order_of_one_write(self, disk: Disk) -> None:
        """The last change of a key counts. In one `Persist`, deletions come before new records."""
        first, second = RECORDS[:2]
        store, _ = disk.open()
        store.write(
            [
                put(first),
                Persist((second,), (first.record_key, second.record_key), Durability.PROCESS),
                put(first),
                Persist((), (first.record_key,), Durability.HOST),
            ]
        )
        disk.die()

        assert disk.open()[1] == (second,)

    def test_nothing_to_write(self, disk: Disk) -> None:
        """An empty write changes nothing."""
        store, _ = disk.open()
        store.write([])
        store.write([Persist((), (), Durability.PROCESS)])
        disk.die()

        assert disk.open()[1] == ()

    def test_record_that_cannot_be_written(self, disk: Disk) -> None:
        """A record beyond the codec's limits is a programming error. The store continues."""
        store, _ = disk.open()
        with pytest.raises(ValueError, match=r"Peer\.name"):
            store.write([put(RECORDS[0]), put(Identity(Peer("", 1)))])
        store.write([put(RECORDS[1])])
        disk.die()

        assert disk.open()[1] == RECORDS[1:2]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """The path for a store."""
    return tmp_path / "data" / NAME


@pytest.fixture
def full(path: Path) -> Path:
    """The path of a closed store with all of `RECORDS`."""
    opened = Store.open(path)
    opened.store.write([put(*RECORDS)])
    opened.store.close()
    return path


def reopened(path: Path) -> tuple[Record, ...]:
    """Opens an undamaged store, and returns its records."""
    opened = Store.open(path)
    opened.store.close()
    assert opened.set_aside is None
    return opened.records


class TestSqliteStore:
    """Behaviour that is specific to the real store."""

    def test_makes_directories(self, tmp_path: Path) -> None:
        """Missing directories are created, and other users cannot enter them."""
        path = tmp_path / "one" / "two" / NAME
        Store.open(path).store.close()

        assert path.exists()
        assert 0o700 == path.parent.stat().st_mode & 0o777

    def test_weakest_sufficient_durability(self, path: Path) -> None:
        """SQLite syncs a commit only if a part of it asks for that. Its syncing is never off."""
        store = Store.open(path).store
        levels = []
        for durabilities in ([1], [2], [1, 1], [1, 2, 1], [1]):
            store.write([put(RECORDS[0], durability=Durability(durability)) for durability in durabilities])
            levels.append(store._connection.execute("PRAGMA synchronous").fetchone()[0])
        store.close()

        normal, synced = 1, 2
        assert levels == [normal, synced, normal, synced, normal]

    def test_other_threads(self, path: Path) -> None:
        """A store can be written from another thread than the one that opened it."""
        store = Store.open(path).store
        with ThreadPoolExecutor(1) as executor:
            executor.submit(store.write, [put(*RECORDS)]).result()
        store.close()

        assert reopened(path) == RECORDS

    def test_one_at_a_time(self, path: Path) -> None:
        """An open store cannot be opened again."""
        store = Store.open(path).store
        with pytest.raises(StorageError, match="another process has it open"):
            Store.open(path)
        store.close()

        assert reopened(path) == ()

    def test_no_directory_to_be_had(self, tmp_path: Path) -> None:
        """An impossible path is a storage error that says what to check."""
        (tmp_path / "file").write_bytes(b"")
        with pytest.raises(
            StorageError, match=r"make sure that its directory exists and this user can write"
        ):
            Store.open(tmp_path / "file" / NAME)

    def test_a_directory_in_its_place(self, path: Path) -> None:
        """A directory at the store's path is a storage error, and stays."""
        path.mkdir(parents=True)
        with pytest.raises(StorageError, match="Is a directory"):
            Store.open(path)

        assert path.is_dir()

    @pytest.mark.parametrize("locked", ["the file", "the directory"])
    def test_no_permission(self, full: Path, locked: str) -> None:
        """A store that this user can only read is a storage error, and is not set aside."""
        # Other users cannot enter pytest's directories.
        with tempfile.TemporaryDirectory(prefix="weaveipam-") as name:
            path = Path(shutil.copy(full, name))
            path.chmod(0o444 if locked == "the file" else 0o666)
            path.parent.chmod(0o555 if locked == "the directory" else 0o777)
            with not_root(), pytest.raises(StorageError, match="this user can write there"):
                Store.open(path)
            left = list(path.parent.iterdir())
            path.parent.chmod(0o700)

        assert [path] == left


@contextmanager
def not_root() -> Iterator[None]:
    """Switch from root to another user for a while, because root may do everything."""
    if os.geteuid() != 0:
        yield
        return
    os.seteuid(65534)
    try:
        yield
    finally:
        os.seteuid(0)


def environment() -> dict[str, str]:
    """The environment in which a child process can import the same modules."""
    return {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}


def overwrite(offset: int, content: bytes) -> Callable[[Path], None]:
    """Damage a file: overwrite bytes at an offset."""

    def damage(path: Path) -> None:
        with path.open("r+b") as file:
            file.seek(offset)
            file.write(content)

    return damage


def execute(*statements: str) -> Callable[[Path], None]:
    """Damage a store: execute SQL statements."""

    def damage(path: Path) -> None:
        connection = sqlite3.connect(path, isolation_level=None)
        for statement in statements:
            connection.execute(statement)
        connection.close()

    return damage


FLIP = "UPDATE records SET value = substr(value, 1, 20) || x'ff' || substr(value, 22) WHERE kind = 'Owned'"

NEW_IDENTITY = "UPDATE records SET value = x'{}' WHERE kind = 'Identity'"

DAMAGES: dict[str, Callable[[Path], object]] = {
    "empty": lambda path: path.write_bytes(b""),
    "zeros": lambda path: path.write_bytes(bytes(path.stat().st_size)),
    "text": lambda path: path.write_bytes(b"records:\n" * 1000),
    "short": lambda path: os.truncate(path, 10),
    "half": lambda path: os.truncate(path, path.stat().st_size // 2),
    "page of zeros": overwrite(4096, bytes(4096)),
    "page of noise": overwrite(4096, random.Random(1).randbytes(4096)),
    "schema of noise": overwrite(200, random.Random(1).randbytes(3800)),
    "not ours": execute("PRAGMA application_id = 1"),
    "no schema version": execute("PRAGMA user_version = 0"),
    "not in WAL mode": execute("PRAGMA journal_mode = DELETE"),
    "no table": execute("DROP TABLE records"),
    "other table": execute("DROP TABLE records", "CREATE TABLE records (key, value)"),
    "flipped bits in a value": execute(FLIP),
    "empty value": execute("UPDATE records SET value = x'' WHERE kind = 'Owned'"),
    "no value": execute("UPDATE records SET value = NULL WHERE kind = 'Owned'"),
    "text for a value": execute("UPDATE records SET value = 'text' WHERE kind = 'Owned'"),
    "other key": execute("UPDATE records SET key = 'x' WHERE kind = 'Owned'"),
    "other kind": execute("UPDATE records SET kind = 'x' WHERE kind = 'Owned'"),
    "key that is not text": execute("UPDATE records SET key = CAST(x'ff' AS TEXT) WHERE kind = 'Owned'"),
}


class TestDamage:
    """Damaged stores."""

    @pytest.mark.parametrize("damage", DAMAGES.values(), ids=DAMAGES.keys())
    def test_is_set_aside(self, full: Path, damage: Callable[[Path], object]) -> None:
        """A damaged store gets another name. The new one has neither its identity nor its ring."""
        damage(full)
        content = full.read_bytes()
        opened = Store.open(full)
        opened.store.close()

        assert {record for record in opened.records if not isinstance(record, Identity)} <= RECOVERED
        assert Identity(ME) not in opened.records
        assert full.with_name(f"{NAME}.corrupt-1") == opened.set_aside
        assert opened.damage
        assert content == opened.set_aside.read_bytes()
        assert reopened(full) == opened.records

    def test_nothing_is_overwritten(self, full: Path) -> None:
        """Each damaged store gets a different name."""
        aside = []
        for content in (b"first", b"second", b"third"):
            full.write_bytes(content)
            opened = Store.open(full)
            opened.store.close()
            aside.append(opened.set_aside)

        assert aside == [full.with_name(f"{NAME}.corrupt-{number}") for number in (1, 2, 3)]
        assert [b"first", b"second", b"third"] == [file.read_bytes() for file in aside if file is not None]

    def test_side_files_go_along(self, path: Path) -> None:
        """The WAL of a damaged store is set aside too. Its allocations are recovered."""
        store = Store.open(path).store
        store.write([put(*RECORDS)])
        wal = path.with_name(f"{NAME}-wal").read_bytes()
        store.close()
        path.write_bytes(b"damaged")
        path.with_name(f"{NAME}-wal").write_bytes(wal)
        opened = Store.open(path)
        opened.store.close()

        assert {record for record in opened.records if not isinstance(record, Identity)} == RECOVERED
        assert wal == path.with_name(f"{NAME}.corrupt-1-wal").read_bytes()

    def test_side_file_without_database(self, path: Path) -> None:
        """A WAL without its database is set aside. A crash while setting a store aside can leave one."""
        store = Store.open(path).store
        store.write([put(*RECORDS)])
        wal = path.with_name(f"{NAME}-wal").read_bytes()
        store.close()
        path.rename(path.with_name(f"{NAME}.corrupt-1"))
        path.with_name(f"{NAME}-wal").write_bytes(wal)
        opened = Store.open(path)
        opened.store.close()

        assert () == opened.records
        assert path.with_name(f"{NAME}.corrupt-2") == opened.set_aside
        assert wal == path.with_name(f"{NAME}.corrupt-2-wal").read_bytes()

    def test_torn_wal(self, path: Path, tmp_path: Path) -> None:
        """If the end of its WAL is missing, a store has all complete transactions."""
        store = Store.open(path).store
        store.write([put(RECORDS[0])])
        size = path.with_name(f"{NAME}-wal").stat().st_size
        store.write([put(*RECORDS[1:], durability=Durability.PROCESS)])
        copy = tmp_path / "copy" / NAME
        shutil.copytree(path.parent, copy.parent)
        store.close()
        os.truncate(copy.with_name(f"{NAME}-wal"), size + 2000)

        assert reopened(copy) == RECORDS[:1]

    def test_damaged_wal_is_an_older_store(self, path: Path, tmp_path: Path) -> None:
        """
        One wrong bit in the WAL loses all later transactions without an error.

        Only other daemons can notice.
        """
        store = Store.open(path).store
        store.write([put(RECORDS[0])])
        size = path.with_name(f"{NAME}-wal").stat().st_size
        store.write([put(RECORDS[1])])
        store.write([put(*RECORDS[2:])])
        copy = tmp_path / "copy" / NAME
        shutil.copytree(path.parent, copy.parent)
        store.close()
        wal = copy.with_name(f"{NAME}-wal")
        content = bytearray(wal.read_bytes())
        content[size + 1000] ^= 1
        wal.write_bytes(content)

        assert reopened(copy) == RECORDS[:1]

    def test_died_while_being_made(self, path: Path) -> None:
        """The remains of a store that was being created are not opened."""
        path.parent.mkdir()
        path.with_name(f"{NAME}.new").write_bytes(b"half")
        path.with_name(f"{NAME}.new-wal").write_bytes(b"made")

        assert reopened(path) == ()

    @pytest.mark.slow
    def test_any_flipped_bit(self, full: Path) -> None:
        """With any one bit flipped, a store is set aside, refused, or has exactly the written records."""
        whole, rng = full.read_bytes(), random.Random(4)
        believed = 0
        for bit in [*range(8 * 16, 8 * 28), *(rng.randrange(8 * len(whole)) for _ in range(60))]:
            content = bytearray(whole)
            content[bit // 8] ^= 1 << bit % 8
            full.write_bytes(content)
            try:
                opened = Store.open(full)
            except OtherReleaseError:
                assert 60 <= bit // 8 < 64, "only of the version nobody can tell that it is damaged"
                continue
            opened.store.close()
            believed += opened.set_aside is None

            if opened.set_aside:
                assert Identity(ME) not in opened.records, f"bit {bit} of byte {bit // 8}"
                opened.set_aside.unlink()
            else:
                assert opened.records == RECORDS, f"bit {bit} of byte {bit // 8}"

        assert believed, "most of the file is unused, so some flips must be harmless"


class TestOptionalRecords:
    """Kinds of records that only some releases know. Here `Cooling` stands for one."""

    COOLING = RECORDS[-1]
    KNOWN = frozenset({COOLING.record_key.kind})

    def run(self, path: Path, known: frozenset[str], *persists: Persist) -> set[Record]:
        """Runs a release that knows these kinds, and writes. Returns the records that it found."""
        opened = Store.open(path, known)
        for persist in persists:
            opened.store.write([persist])
        opened.store.close()
        assert opened.set_aside is None
        return set(opened.records)

    def test_are_skipped_and_kept_by_other_releases(self, path: Path) -> None:
        """Other releases skip and keep optional records, which return after an upgrade and can be deleted."""
        self.run(path, self.KNOWN, put(*RECORDS))
        body = b"\x92\x63\x01"
        value = f"x'01{(codec._record_digest(body) + body).hex()}'"
        execute(f"INSERT INTO optional_records VALUES ('New', '', {value}, 'node-1 7')")(path)  # noqa: S608  # constants

        assert self.run(path, frozenset(), put(Identity(ME, "host"), Identity(ME))) == set(RECORDS[:-1])
        delete = Persist((), (self.COOLING.record_key,), Durability.HOST)
        assert self.run(path, self.KNOWN, delete) == set(RECORDS)
        assert self.run(path, self.KNOWN) == set(RECORDS[:-1])

    def test_pass_to_a_new_identity_only_in_a_release_that_knows_them(self, path: Path) -> None:
        """
        Optional records carry over to a new identity only in a release that knows their kind.

        Another release could not delete those that belong to the old identity.
        """
        second, third, fourth = (put(Identity(Peer(ME.name, number))) for number in (8, 9, 10))
        self.run(path, self.KNOWN, put(*RECORDS), second)

        assert self.COOLING in self.run(path, self.KNOWN)
        self.run(path, frozenset(), third)
        assert self.COOLING not in self.run(path, self.KNOWN, fourth)
        assert self.COOLING not in self.run(path, self.KNOWN)

    def test_are_checked_for_damage(self, path: Path) -> None:
        """A damaged optional record causes the store to be set aside, as any other damaged record does."""
        self.run(path, self.KNOWN, put(*RECORDS))
        execute("UPDATE optional_records SET kind = 'x'")(path)
        opened = Store.open(path, self.KNOWN)
        opened.store.close()

        assert opened.set_aside is not None


class TestOtherReleases:
    """Stores that a later release has written."""

    @pytest.mark.parametrize(
        ("change", "why"),
        [
            ("PRAGMA user_version = 2", "version 2 of its table; this release reads 1"),
            (
                "INSERT INTO records VALUES ('New', '', {other_version})",
                "record version 2; this release reads 1",
            ),
            ("INSERT INTO records VALUES ('New', '', {other_kind})", "its tag is not known"),
        ],
    )
    def test_are_refused_and_left_alone(self, full: Path, change: str, why: str) -> None:
        """A store in a newer format is refused with advice, each time, and is not changed."""
        body = b"\x92\x63\x01"
        digests = {version: codec._record_digest(body, version) for version in (1, 2)}
        values = {
            "other_version": f"x'02{(digests[2] + body).hex()}'",
            "other_kind": f"x'01{(digests[1] + body).hex()}'",
        }
        execute(change.format(**values))(full)
        content = full.read_bytes()
        for _ in range(2):
            with pytest.raises(OtherReleaseError, match=f"{why}.*Start that release"):
                Store.open(full)

        assert [full] == [file for file in full.parent.iterdir() if file.name.startswith(NAME)]
        assert content == full.read_bytes()

    def test_appended_fields_are_read(self, full: Path) -> None:
        """A record with a new field is read without that field."""
        body = b"\x93\x01\x92\xa6node-1\x07\xc0"
        value = (b"\x01" + codec._record_digest(body) + body).hex()
        execute(NEW_IDENTITY.format(value))(full)

        assert reopened(full) == RECORDS


class TestFullDisk:
    """A disk without free space."""

    def test_by_limit(self, full: Path) -> None:
        """A write without space fails with advice and leaves nothing. Then the store refuses all writes."""
        store = Store.open(full).store
        pages = store._connection.execute("PRAGMA page_count").fetchone()[0]
        store._connection.execute(f"PRAGMA max_page_count = {pages}")
        with pytest.raises(StorageError, match="free some space"):
            store.write([put(*RECORDS[:2]), put(*many(0))])
        with pytest.raises(StorageError, match="has failed before"):
            store.write([put(RECORDS[0])])
        store.close()

        assert reopened(full) == RECORDS

    @pytest.mark.root
    @pytest.mark.slow
    @pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small file system")
    @pytest.mark.parametrize("durability", Durability)
    def test_on_a_small_disk(self, tmp_path: Path, durability: Durability) -> None:
        """On a full file system, one write fails with advice. All earlier records are there."""
        tmp_path = tmp_path / "mount"
        tmp_path.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", tmp_path], check=True)
        try:
            store = Store.open(tmp_path / NAME).store
            written = fill(store, durability)
            store.close()
            left = reopened(tmp_path / NAME)
        finally:
            subprocess.run(["umount", tmp_path], check=True)

        assert written > 2
        assert sum((many(number) for number in range(written)), ()) == left

    @pytest.mark.root
    @pytest.mark.slow
    @pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small file system")
    def test_what_did_not_fit_is_no_loss(self, tmp_path: Path) -> None:
        """A store does not report a cut WAL after a commit without space, whichever page did not fit."""
        tmp_path = tmp_path / "mount"
        tmp_path.mkdir()
        for size_kib in range(400, 440, 4):
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_kib}k", "none", tmp_path], check=True)
            try:
                store = Store.open(tmp_path / NAME).store
                written = fill(store, Durability.HOST)
                copied = crashed(tmp_path / NAME, tmp_path.with_name(f"copy-{size_kib}"))
                store.close()
            finally:
                subprocess.run(["umount", tmp_path], check=True)
            opened = Store.open(copied)
            opened.store.close()

            assert sum((many(number) for number in range(written)), ()) == opened.records
            assert not opened.has_unreadable_commits

    @pytest.mark.root
    @pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small file system")
    def test_no_room_for_a_new_store(self, tmp_path: Path) -> None:
        """If there is no space for a new store, the storage error has advice."""
        tmp_path = tmp_path / "mount"
        tmp_path.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4k", "none", tmp_path], check=True)
        try:
            with pytest.raises(StorageError, match="free some space"):
                Store.open(tmp_path / NAME)
        finally:
            subprocess.run(["umount", tmp_path], check=True)


def crashed(path: Path, copy: Path) -> Path:
    """A copy of the store, as a killed process would leave it."""
    copy.mkdir()
    for file in path.parent.iterdir():
        shutil.copy(file, copy)
    return copy / path.name


def fill(store: Store, durability: Durability) -> int:
    """Write transactions until one fails for lack of space. Returns the number of successful ones."""
    for number in itertools.count():
        try:
            store.write([put(*many(number), durability=durability)])
        except StorageError as error:
            assert "free some space" in str(error)  # noqa: PT017  # which of the writes fails is not known
            return number
    raise AssertionError


def many(number: int) -> tuple[PendingGrant, ...]:
    """The records of transaction `number`. They fill several pages, so that a commit takes a while."""
    runs = tuple(RUN._replace(start=index, stop=index + 1) for index in range(500))
    return tuple(PendingGrant(8 * number + index, ME, RING, runs) for index in range(8))


OPENER = """
import sys
from pathlib import Path
from weaveipam.daemon.storage.store import Opened, Store
def say(event, args):
    if event in ("open", "sqlite3.connect"):
        print(event, args[0])
sys.addaudithook(say)
Store.open(Path(sys.argv[1])).store.close()
"""


class TestInheritance:
    """The files of a process that was killed while it was writing."""

    @pytest.mark.slow
    def test_is_synced_before_it_is_believed(self, path: Path) -> None:
        """The WAL of an earlier process may not be on the disk yet. It is synced before it is read."""
        opened = Store.open(path)
        opened.store.write([put(*RECORDS)])
        copy = path.parent.with_name("life-2")
        shutil.copytree(path.parent, copy)
        opened.store.close()
        ran = subprocess.run(
            [sys.executable, "-c", OPENER, copy / NAME],
            env=environment(),
            capture_output=True,
            text=True,
            check=True,
        )

        events = ran.stdout.splitlines()
        assert events.index(f"open {copy / NAME}-wal") < events.index(f"sqlite3.connect {copy / NAME}")


WRITER = """
import sys
from pathlib import Path
sys.path.insert(0, sys.argv[3])
from test_store import many
from weaveipam.daemon.storage.store import Opened, Store
from weaveipam.core.protocol.effects import Durability, Persist
opened = Store.open(Path(sys.argv[1]))
assert opened.set_aside is None, opened.damage
number = len(opened.records) // 8
while True:
    opened.store.write([Persist(many(number), (), Durability[sys.argv[2]])])
    print(number, flush=True)
    number += 1
"""


class TestKilled:
    """Processes that are really killed."""

    @pytest.mark.slow
    @pytest.mark.parametrize("durability", Durability)
    def test_at_random_moments(self, path: Path, durability: Durability) -> None:
        """After `kill -9` at any moment, all acknowledged transactions are there, and none is partial."""
        rng = random.Random(durability)
        acknowledged = -1
        for _ in range(6):
            writer = subprocess.Popen(
                [sys.executable, "-c", WRITER, path, durability.name, Path(__file__).parent],
                env=environment(),
                stdout=subprocess.PIPE,
            )
            assert writer.stdout is not None
            numbers = [int(writer.stdout.readline())]
            timer = threading.Timer(rng.uniform(0, 0.1), writer.kill)
            timer.start()
            numbers += [int(line) for line in writer.stdout if line.endswith(b"\n")]
            writer.stdout.close()
            timer.join()

            assert -9 == writer.wait()
            records = reopened(path)
            transactions = len(records) // 8
            assert numbers[0] >= acknowledged + 1
            assert transactions in (numbers[-1] + 1, numbers[-1] + 2)
            assert records == sum((many(number) for number in range(transactions)), ())
            acknowledged = transactions - 1


@pytest.mark.parametrize("where", [0.0, 0.5])
def test_a_log_that_is_damaged_is_said_to_be_cut(tmp_path: Path, where: float) -> None:
    """SQLite ignores all records after the damage. The store reports this, but not for an undamaged WAL."""
    path, copy = tmp_path / "one" / NAME, tmp_path / "two"
    store = Store.open(path).store
    for number in range(20):
        store.write([put(Identity(Peer("node-1", number)))])
    shutil.copytree(path.parent, copy)
    whole = Store.open(copy / NAME)
    whole.store.close()
    assert not whole.has_unreadable_commits
    shutil.rmtree(copy)
    shutil.copytree(path.parent, copy)
    store.close()
    log = bytearray((copy / f"{NAME}-wal").read_bytes())
    log[32 + int(where * len(log)) + 100] ^= 1
    (copy / f"{NAME}-wal").write_bytes(log)

    opened = Store.open(copy / NAME)
    opened.store.close()
    assert opened.has_unreadable_commits
    assert opened.records != (Identity(Peer("node-1", 19)),)


FRAME_BYTES = 24 + 4096


def with_damaged_log(tmp_path: Path, damage: Callable[[bytearray], None]) -> Opened:
    """Open and close a store that crashed after ten commits of one frame each, and whose WAL was changed."""
    path = tmp_path / "one" / NAME
    store = Store.open(path).store
    for number in range(10):
        store.write([put(Admitted(number))])
    copy = crashed(path, tmp_path / "two")
    store.close()
    wal = copy.with_name(f"{NAME}-wal")
    log = bytearray(wal.read_bytes())
    assert 32 + 10 * FRAME_BYTES == len(log)
    damage(log)
    wal.write_bytes(log)
    opened = Store.open(copy)
    opened.store.close()
    return opened


@pytest.mark.parametrize(
    "offset", [*range(8, 32, 4), *(32 + 8 * FRAME_BYTES + at for at in range(0, 32, 4))], ids=str
)
def test_a_flipped_bit_before_the_last_commit_is_a_loss(tmp_path: Path, offset: int) -> None:
    """A flipped bit before the last commit is reported as a loss, in any header field or page of the WAL."""

    def flip(log: bytearray) -> None:
        log[offset] ^= 1

    assert with_damaged_log(tmp_path, flip).has_lost_commits


@pytest.mark.parametrize(("start", "size"), [(-512, 512), (-2048, 512), (4 * 4096, 4096)])
def test_what_a_power_cut_leaves_is_no_loss(tmp_path: Path, start: int, size: int) -> None:
    """An unwritten sector of the last commit, or block among unsynced commits, is not reported as a loss."""

    def leave_unwritten(log: bytearray) -> None:
        at = start % len(log)
        log[at : at + size] = b"\xaa" * size

    opened = with_damaged_log(tmp_path, leave_unwritten)

    assert opened.records != (Admitted(9),)
    assert not opened.has_lost_commits
