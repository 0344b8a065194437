"""The file with the token of the HTTP API."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaveipam.daemon.listeners import read_or_create_token
from weaveipam.errors import ConfigError


def test_a_token_is_made_once(tmp_path: Path) -> None:
    """The token is long, only the owner can read it, and it stays the same after a restart."""
    path = tmp_path / "http.token"
    made = read_or_create_token(path)

    assert len(made) > 40
    assert 0o600 == path.stat().st_mode & 0o777
    assert made == read_or_create_token(path)
    assert [path] == [*tmp_path.iterdir()]


@pytest.mark.parametrize("left", [b"", b"\n", b"\0" * 44])
def test_what_a_power_cut_left_empty_is_made_anew(tmp_path: Path, left: bytes) -> None:
    """A token file that a power failure has left empty gets a new random token."""
    path = tmp_path / "http.token"
    path.write_bytes(left)

    made = read_or_create_token(path)

    assert len(made) > 40
    assert made == path.read_text().strip()


def test_a_token_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    """The error for an unreadable token file includes its path."""
    with pytest.raises(ConfigError, match=f"token in {tmp_path}"):
        read_or_create_token(tmp_path)
