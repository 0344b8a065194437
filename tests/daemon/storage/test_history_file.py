"""The history file, which records allocations that have ended."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from ring.address import Family, Range, parse_address, parse_range
from weaveipam.core.protocol.requests.history import ENDED_MAX, Ending, GetHistory, History, HistoryEntry
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.daemon.storage.history_file import HistoryFile
from weaveipam.errors import StorageError

BEGAN, AGE_S, BYTES = 1_000_000, 100_000, 10**6


def ended_pod(number: int, until: int) -> HistoryEntry:
    """Returns the history entry of a pod that ran for one minute and exited at the Unix time `until`."""
    address = parse_range("10.96.0.0/12")[1].start + 1 + number % 250
    assigned = Assigned("pods", Family.V4, Range(address, address + 1), 12, None)
    labels = (("namespace", "shop"), ("pod", f"web-{number}"), ("uid", f"{number:036x}"))
    pod = Allocation(f"cni/pods/{number:064x}/eth0", "default", (assigned,), durable=False, labels=labels)
    return HistoryEntry(pod._replace(since=until - 60), until, Ending.RELEASED.value)


@pytest.fixture
def file(tmp_path: Path) -> Iterator[HistoryFile]:
    """An empty history."""
    with closing(HistoryFile(tmp_path / "history.db", AGE_S, BYTES)) as opened:
        opened.add([], BEGAN)
        yield opened


def test_an_entry_is_found_in_its_time(file: HistoryFile) -> None:
    """An entry is found by address, key or pod from its start to its end inclusive, also after a restart."""
    pod, other = ended_pod(0, BEGAN + 100), ended_pod(1, BEGAN + 100)
    file.add([pod, other], BEGAN + 100)
    file.close()

    for user, address in (
        (None, parse_address("10.96.0.1")),
        ("shop/web-0", None),
        (pod.allocation.key, None),
    ):
        found = [
            file.read(GetHistory(user, address, BEGAN + at, BEGAN + at), BEGAN + 200)
            for at in (39, 40, 100, 101)
        ]
        assert [History(entries, BEGAN) for entries in ((), (pod,), (pod,), ())] == found


def test_an_address_is_found_in_its_block(file: HistoryFile) -> None:
    """An address inside an allocated block finds the block's entry, but an adjacent address does not."""
    pod, block = ended_pod(0, BEGAN), Assigned("pods", *parse_range("fd00::100/120"), 64, None)
    file.add([pod._replace(allocation=pod.allocation._replace(addresses=(block,)))], BEGAN)

    asked = [GetHistory(address=parse_address(f"fd00::{last}")) for last in ("ff", "100", "1ff", "200")]
    assert [0, 1, 1, 0] == [len(file.read(query, BEGAN).entries) for query in asked]


def test_a_long_answer_has_the_newest(file: HistoryFile) -> None:
    """A truncated result contains the newest entries, and indicates that there are more."""
    pods = [ended_pod(0, BEGAN + second) for second in range(ENDED_MAX + 1)]
    file.add(pods, BEGAN + 200)

    assert History(tuple(pods[:0:-1]), BEGAN, more=True) == file.read(GetHistory("shop/web-0"), BEGAN + 200)


def test_old_entries_are_deleted(file: HistoryFile) -> None:
    """Expired entries are deleted, so they do not reappear if the clock is set back."""
    file.add([ended_pod(0, BEGAN + 1), new := ended_pod(0, BEGAN + 9)], BEGAN + 9)
    file.add([], BEGAN + AGE_S + 5)

    assert History((new,), BEGAN + 5) == file.read(GetHistory("shop/web-0"), BEGAN + AGE_S + 5)
    assert History((new,), BEGAN + 1) == file.read(GetHistory("shop/web-0"), BEGAN + 10)


@pytest.mark.slow
def test_all_files_stay_within_the_limit(file: HistoryFile, tmp_path: Path) -> None:
    """The files stay within the size limit, and the result states exactly since when it is complete."""
    for first in range(0, 3000, 20):
        file.add([ended_pod(number, BEGAN + number) for number in range(first, first + 20)], BEGAN + 3000)
        assert sum(path.stat().st_size for path in tmp_path.iterdir()) <= BYTES

    lost = file.read(GetHistory("none"), BEGAN + 3000).since - BEGAN
    kept = [number for number in range(3000) if file.read(GetHistory(f"shop/web-{number}"), BEGAN).entries]
    assert [*range(lost + 1, 3000)] == kept
    assert 1500 < len(kept) < 2900


def test_a_damaged_file_is_replaced(file: HistoryFile, tmp_path: Path) -> None:
    """A damaged history file is replaced by an empty one, and the history reports its new start."""
    file.close()
    (tmp_path / "history.db").write_bytes(b"x" * 8192)
    with pytest.raises(StorageError, match="not a database"):
        file.add([ended_pod(0, BEGAN + 5)], BEGAN + 5)
    file.add([pod := ended_pod(0, BEGAN + 7)], BEGAN + 7)

    assert History((pod,), BEGAN + 7) == file.read(GetHistory("shop/web-0"), BEGAN + 8)
