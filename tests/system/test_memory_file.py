"""Files in memory."""

from __future__ import annotations

import os

import pytest

from weaveipam.system.memory_file import memory_file


def test_the_file_is_private_and_ends_with_the_block() -> None:
    """It is on no disk, and programs that this process starts do not get it."""
    with memory_file("key") as path:
        path.write_text("secret")
        assert ("secret", "/memfd:key (deleted)") == (path.read_text(), str(path.readlink()))
        assert not os.get_inheritable(int(path.name))

    assert not path.exists()


def test_a_refusal_is_an_error() -> None:
    """The kernel limits the length of names."""
    with pytest.raises(OSError, match="Invalid argument"), memory_file("x" * 300):
        pass
