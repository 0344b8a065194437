"""Allocations are recovered from real SQLite files with flipped bits and destroyed pages."""

from __future__ import annotations

import random
import shutil
from pathlib import Path

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Token
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Identity, Leased, StoredName
from weaveipam.core.protocol.values import Allocation, Assigned, RingId
from weaveipam.daemon.storage.salvage import salvage
from weaveipam.daemon.storage.store import Store

PAGE_BYTES = 4096
ME = Identity(Peer("node-1", 7))


def leased(number: int) -> Leased:
    """An allocation. Every 50th is longer than a page."""
    address = Assigned("pool", Family.V4, Range(number, number + 1), 24, None)
    labels = tuple((f"label-{index:02}", "x" * 200) for index in range(0 if number % 50 else 30))
    return Leased(Allocation(f"key-{number:04}", "default", (address,), durable=True, labels=labels))


KEPT = frozenset(map(leased, range(300)))
RELEASED = tuple(map(leased, range(300, 600)))


def fill(path: Path) -> Store:
    """An open store with `KEPT`. Its free pages still contain `RELEASED`."""
    store = Store.open(path).store
    store._connection.execute("PRAGMA secure_delete = OFF")  # the default depends on the build of SQLite
    store.write([Persist((ME, *map(leased, range(600))), (), Durability.HOST)])
    store.write([Persist((), tuple(record.record_key for record in RELEASED), Durability.HOST)])
    return store


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """The content of that store after it was closed."""
    path = tmp_path_factory.mktemp("whole") / "db"
    fill(path).close()
    return path.read_bytes()


def missing_after_opening(path: Path, content: bytes, *, may_return: bool = False) -> int:
    """
    The number of lost allocations. Checks that the loss is reported, and that no released one returns.

    With `may_return`, released allocations may return if a loss is reported, but only as they were stored.
    """
    path.write_bytes(content)
    opened = Store.open(path)
    opened.store.close()
    found = {record for record in opened.records if isinstance(record, Leased)}
    assert found <= KEPT.union(RELEASED)
    assert found <= KEPT or (may_return and opened.damage and opened.damage.lost)
    assert (opened.set_aside is None) == (ME in opened.records)
    assert len(KEPT - found) <= ((opened.damage.lost or 0) if opened.damage else 0)
    return len(KEPT - found)


def test_an_intact_store_is_read_completely(tmp_path: Path) -> None:
    """The rows are the same whether they are still in the WAL or already in the database."""
    store = fill(tmp_path / "db")
    logged = salvage(tmp_path / "db")
    store.close()

    assert logged == salvage(tmp_path / "db")
    assert (len(KEPT) + 1, 0) == (len(logged.rows), logged.unread_pages)


def test_an_incomplete_commit_is_ignored(tmp_path: Path) -> None:
    """The WAL counts only up to the last commit before a wrong checksum."""
    store = fill(tmp_path / "live" / "db")
    store.write([Persist(tuple(map(leased, range(700, 800))), (), Durability.HOST)])
    shutil.copytree(tmp_path / "live", tmp_path / "copy")
    store.close()
    wal = bytearray((tmp_path / "copy" / "db-wal").read_bytes())
    wal[-1] ^= 1
    (tmp_path / "copy" / "db-wal").write_bytes(wal)

    assert len(KEPT) + 1 == len(salvage(tmp_path / "copy" / "db").rows)


@pytest.mark.parametrize(
    ("offset", "content"),
    [(0, bytes(PAGE_BYTES)), (PAGE_BYTES, b"\x03"), (PAGE_BYTES + 8, b"\x7f")],
    ids=["header and schema", "type of the root", "link in the root"],
)
def test_damage_outside_of_rows_loses_nothing(
    tmp_path: Path, whole: bytes, offset: int, content: bytes
) -> None:
    """No rows are lost if SQLite cannot read a file because of damage outside its rows."""
    damaged = whole[:offset] + content + whole[offset + len(content) :]

    assert 0 == missing_after_opening(tmp_path / "db", damaged)
    assert (tmp_path / "db.corrupt-1").exists()


def last_links(path: Path) -> tuple[bytes, list[int]]:
    """The content of a store, and the pages from its root to its last leaf."""
    content, pages = path.read_bytes(), [2]
    while content[start := (pages[-1] - 1) * PAGE_BYTES] == 2:  # an interior page
        pages.append(int.from_bytes(content[start + 8 : start + 12], "big"))
    return content, pages


def with_last_link(content: bytes, page: int) -> bytes:
    """A store whose root has another last child."""
    return content[: PAGE_BYTES + 8] + page.to_bytes(4, "big") + content[PAGE_BYTES + 12 :]


def test_a_wrong_link_loses_no_rows(tmp_path: Path) -> None:
    """
    A wrong page link, to a free page or the other table, loses no rows.

    Deleted rows never return without a report.
    """
    store = fill(path := tmp_path / "db")
    name = NameRecord(RingId("default", Family.V4), Range(1, 2), Token(0, 0))
    store.write([Persist((StoredName(name),), (), Durability.HOST)])
    store.close()
    content, rows = path.read_bytes(), set(salvage(path).rows)

    for page in range(1, len(content) // PAGE_BYTES + 1):
        path.write_bytes(with_last_link(content, page))
        found = salvage(path)
        assert rows <= set(found.rows), page
        assert found.unread_pages or rows == set(found.rows), page


def test_a_link_that_skips_a_level_loses_no_rows(tmp_path: Path) -> None:
    """A link that skips a tree level loses no rows, although the keys that remain reachable are in order."""
    store = Store.open(path := tmp_path / "db").store
    store.write([Persist((ME, *map(leased, range(3000))), (), Durability.HOST)])
    store.close()
    (content, (_, _, leaf)), rows = last_links(path), set(salvage(path).rows)

    path.write_bytes(with_last_link(content, leaf))

    assert rows == set(salvage(path).rows)


@pytest.mark.slow
@pytest.mark.parametrize("noise", [False, True], ids=["zeros", "noise"])
def test_a_destroyed_page_loses_only_its_own_rows(tmp_path: Path, whole: bytes, *, noise: bool) -> None:
    """A destroyed page loses only its own rows, even if it is the root, which links to all other pages."""
    page = random.Random(1).randbytes(PAGE_BYTES) if noise else bytes(PAGE_BYTES)
    for start in range(0, len(whole), PAGE_BYTES):
        damaged = whole[:start] + page + whole[start + PAGE_BYTES :]
        rows = max(1, whole[start : start + PAGE_BYTES].count(b"Leaseddefault/"))
        assert missing_after_opening(tmp_path / f"db-{start}", damaged) <= rows


def test_a_truncated_store_keeps_its_first_pages(tmp_path: Path, whole: bytes) -> None:
    """A truncated store keeps the rows of its first pages, and the missing pages count as lost."""
    assert 0 < missing_after_opening(tmp_path / "db", whole[: 6 * PAGE_BYTES + 100]) < len(KEPT)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
@pytest.mark.computes
def test_a_flipped_bit_loses_little(tmp_path: Path, whole: bytes, seed: int) -> None:
    """
    A flipped bit loses at most one allocation, unless it changes the row count of a page.

    A higher count can expose released allocations. They are kept, because a leak is safer than a loss.
    """
    rng = random.Random(seed)
    for attempt in range(60):
        place = rng.randrange(rng.choice((24, PAGE_BYTES)))  # the headers of pages matter most
        offset = rng.randrange(1, len(whole) // PAGE_BYTES) * PAGE_BYTES + place
        damaged = bytearray(whole)
        damaged[offset] ^= 1 << rng.randrange(8)
        is_count = place in {3, 4}
        missing = missing_after_opening(tmp_path / f"db-{attempt}", bytes(damaged), may_return=is_count)
        assert missing <= 1 or is_count, offset
