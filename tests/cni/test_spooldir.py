"""The link from the socket's directory to the spool on disk."""

from __future__ import annotations

from pathlib import Path

import pytest

from cni.spool import fallback_of, keep_on_disk


@pytest.fixture
def entrance(tmp_path: Path) -> Path:
    """The path at which the CNI binary looks for the spool."""
    (tmp_path / "run").mkdir()
    return tmp_path / "run" / "spool"


@pytest.fixture
def disk(tmp_path: Path) -> Path:
    """The directory on disk."""
    return tmp_path / "data" / "spool"


def contents(directory: Path) -> dict[str, bytes]:
    """The files in a directory."""
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def test_a_link_leads_to_the_disk(entrance: Path, disk: Path) -> None:
    """The link leads to a directory on disk that only the owner can use. A second call changes nothing."""
    for _ in range(2):
        assert keep_on_disk(entrance, disk)
        assert entrance.readlink() == disk
    assert disk.stat().st_mode & 0o7777 == 0o700


def test_earlier_deletions_are_moved_to_the_disk(entrance: Path, disk: Path) -> None:
    """Earlier deletions are moved to the disk, and the directories that the binary created are removed."""
    for directory, name in ((entrance, "1-1.del"), (fallback_of(entrance), "2-1.del")):
        directory.mkdir()
        (directory / name).write_bytes(name.encode())

    assert keep_on_disk(entrance, disk)
    assert contents(disk) == {"1-1.del": b"1-1.del", "2-1.del": b"2-1.del"}
    assert list(entrance.parent.iterdir()) == [entrance]


def test_a_program_that_writes_is_not_disturbed(entrance: Path, disk: Path) -> None:
    """A directory with a draft stays until the draft is finished."""
    entrance.mkdir()
    draft = entrance / "1-1.tmp"
    draft.write_bytes(b"half")

    assert not keep_on_disk(entrance, disk)
    draft.rename(entrance / "1-1.del")
    assert keep_on_disk(entrance, disk)
    assert contents(disk) == {"1-1.del": b"half"}


def test_another_data_directory_takes_over(entrance: Path, disk: Path, tmp_path: Path) -> None:
    """Deletions in the data directory of an earlier configuration are moved to the present one."""
    old = tmp_path / "old" / "spool"
    keep_on_disk(entrance, old)
    (entrance / "1-1.del").write_bytes(b"x")

    assert keep_on_disk(entrance, disk)
    assert (entrance.readlink(), contents(entrance), contents(old)) == (disk, {"1-1.del": b"x"}, {})


def test_a_link_to_nowhere_is_replaced(entrance: Path, disk: Path, tmp_path: Path) -> None:
    """A dangling link, which a deleted data directory leaves, is replaced."""
    entrance.symlink_to(tmp_path / "gone")

    assert keep_on_disk(entrance, disk)
    assert entrance.readlink() == disk


def test_one_directory_for_both(entrance: Path) -> None:
    """If the socket is in the data directory, the spool needs no link."""
    assert keep_on_disk(entrance, entrance)
    assert entrance.is_dir()
    assert not entrance.is_symlink()


def test_a_full_disk_is_no_failure(entrance: Path, tmp_path: Path) -> None:
    """On a full disk, deletions stay where the binary wrote them until there is room."""
    entrance.mkdir()
    (entrance / "1-1.del").write_bytes(b"x")
    (tmp_path / "data").write_text("no directory")

    assert not keep_on_disk(entrance, tmp_path / "data" / "spool")
    assert contents(entrance) == {"1-1.del": b"x"}


def test_another_file_at_the_path_is_an_error(entrance: Path, disk: Path) -> None:
    """Another file in place of the link gives an error with its path."""
    entrance.touch()
    with pytest.raises(FileExistsError, match=str(entrance)):
        keep_on_disk(entrance, disk)
