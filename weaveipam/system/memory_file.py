"""In-memory files, for libraries that need a file path in a container with no writable directory."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_CLOSE_ON_EXEC = 1
"""The `MFD_CLOEXEC` flag of memfd_create(2)."""


@contextmanager
def memory_file(name: str) -> Iterator[Path]:
    """
    Creates an empty in-memory file, and yields a path that this process can use until the context exits.

    Raises:
        OSError: the kernel cannot create the file.
    """
    # Call libc directly, because `os.memfd_create` is missing from Python builds that target old C libraries,
    # such as conda-forge's.
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _CLOSE_ON_EXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    try:
        yield Path(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)
