"""Moving a daemon's state out of the way."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaveipam.daemon.kubernetes import set_aside
from weaveipam.errors import StorageError


def names_in(directory: Path) -> set[str]:
    """The names of the entries of a directory."""
    return {path.name for path in directory.iterdir()}


def test_state_is_kept_and_the_operators_files_stay(tmp_path: Path) -> None:
    """Each move gets its own directory. A key file and the lock stay where they are."""
    state = {"weaveipam.db", "weaveipam.db-wal", "kubernetes-keys", "node-uid"}
    for number in (1, 2):
        for name in (*state, "keys", "lock"):
            (tmp_path / name).write_text(str(number))
        assert tmp_path / f"set-aside-{number}" == set_aside.move_state(tmp_path)

    assert {"keys", "lock", "set-aside-1", "set-aside-2"} == names_in(tmp_path)
    assert state == names_in(tmp_path / "set-aside-1")
    assert "1" == (tmp_path / "set-aside-1" / "weaveipam.db").read_text()


def test_an_interrupted_move_is_completed(tmp_path: Path) -> None:
    """After a crash, the database and its log end up in the same directory."""
    set_aside.request(tmp_path)
    (tmp_path / "set-aside" / "weaveipam.db").touch()
    (tmp_path / "weaveipam.db-wal").touch()
    assert set_aside.is_requested(tmp_path)

    assert {"weaveipam.db", "weaveipam.db-wal"} == names_in(set_aside.move_state(tmp_path))
    assert not set_aside.is_requested(tmp_path)


def test_a_failed_move_is_an_error(tmp_path: Path) -> None:
    """A failed move is an error, because the daemon must not start with the old state."""
    (tmp_path / "set-aside").touch()

    with pytest.raises(StorageError, match="cannot move the daemon's state"):
        set_aside.move_state(tmp_path)
