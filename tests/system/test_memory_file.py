"""Files in memory."""

from __future__ import annotations

import os

import pytest

from weaveipam.system.memory_file import memory_file


def test_the_file_is_private_and_ends_with_the_block() -> None:
    """A memory file is on no disk, is not inherited by child processes, and is closed with its block."""
    with memory_file("key") as path:
        path.write_text("secret")
        assert ("secret", "/memfd:key (deleted)") == (path.read_text(), str(path.readlink()))
        assert not os.get_inheritable(int(path.name))

    assert not path.exists()


def test_a_refusal_is_an_error() -> None:
    """If the kernel rejects a memory file, for example because its name is too long, an error is raised."""
    with pytest.raises(OSError, match="Invalid argument"), memory_file("x" * 300):
        pass
