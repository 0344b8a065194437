"""Files that are replaced as a whole."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaveipam.system import files


def test_a_file_is_replaced_as_a_whole(tmp_path: Path) -> None:
    """
    The new file has the given content and mode.

    Open files keep the old content, and no temporary file is left.
    """
    path = tmp_path / "file"
    files.replace(path, b"old", 0o644)
    with path.open("rb") as before:
        files.replace(path, b"new", 0o755)

        assert before.read() == b"old"
    assert (path.read_bytes(), path.stat().st_mode & 0o7777) == (b"new", 0o755)
    assert list(tmp_path.iterdir()) == [path]


def test_a_file_that_is_right_is_left_alone(tmp_path: Path) -> None:
    """An equal file is not written. Another content or mode replaces it."""
    path = tmp_path / "file"
    versions = set()
    for content, mode in ((b"a", 0o644), (b"a", 0o644), (b"b", 0o644), (b"b", 0o755)):
        files.put(path, content, mode)
        versions.add(path.stat().st_ctime_ns)
        assert (path.read_bytes(), path.stat().st_mode & 0o7777) == (content, mode)

    assert len(versions) == 3


def test_what_cannot_be_replaced_is_as_it_was(tmp_path: Path) -> None:
    """A directory at the path is an error, and no temporary file is left."""
    path = tmp_path / "file"
    (path / "inside").mkdir(parents=True)
    with pytest.raises(OSError, match="directory"):
        files.replace(path, b"new", 0o600)

    assert list(tmp_path.iterdir()) == [path]


def test_what_is_not_there_cannot_be_synced(tmp_path: Path) -> None:
    """Syncing a missing path is an error."""
    files.sync(tmp_path)
    with pytest.raises(FileNotFoundError):
        files.sync(tmp_path / "missing")
