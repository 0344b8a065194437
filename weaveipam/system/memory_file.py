"""Files in memory, for libraries that need a path where a container has no directory that it can write to."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_CLOSE_ON_EXEC = 1


@contextmanager
def memory_file(name: str) -> Iterator[Path]:
    """
    The path of an empty file, which exists for this process until the block ends.

    Raises:
        OSError: the kernel refuses it.
    """
    # Not os.memfd_create: Pythons that were built for old C libraries lack it, such as that of conda-forge.
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _CLOSE_ON_EXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    try:
        yield Path(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)
