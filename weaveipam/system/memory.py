"""Reads how much memory this process uses and may use, as in a container with a memory limit."""

from __future__ import annotations

import math
import resource
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

_FILES = {"": ("memory.max", "anon"), "memory": ("memory.limit_in_bytes", "total_rss")}
"""The file with the limit, and the statistic of the memory in use, by controller. cgroup v2 lists none."""


def available_bytes(root: Path = Path("/")) -> float:
    """Returns the bytes that the limits of this process's cgroup and its ancestors leave, or infinity."""
    return min((limit - used for limit, used in _limits(root)), default=math.inf)


def limit_bytes(root: Path = Path("/")) -> float:
    """Returns the lowest limit of this process's cgroup and its ancestors, or infinity."""
    return min((limit for limit, _ in _limits(root)), default=math.inf)


def resident_bytes(root: Path = Path("/")) -> int:
    """Returns the resident memory of this process, or 0 if it is unknown."""
    try:
        return int((root / "proc/self/statm").read_text().split()[1]) * resource.getpagesize()
    except OSError:
        return 0


def _limits(root: Path) -> Iterator[tuple[int, int]]:
    """Yields the limit and the bytes in use of this process's cgroup, and of each ancestor with a limit."""
    try:
        memberships = [line.split(":", 2) for line in (root / "proc/self/cgroup").read_text().splitlines()]
    except OSError:
        return
    for controller, group in ((it[1], Path(it[2].lstrip("/"))) for it in memberships if it[1] in _FILES):
        limit, used = _FILES[controller]
        for directory in (root / "sys/fs/cgroup" / controller / it for it in (group, *group.parents)):
            with suppress(OSError, KeyError, ValueError):  # the group is not visible, or its limit is `max`
                statistics = dict(
                    line.split() for line in (directory / "memory.stat").read_text().splitlines()
                )
                yield int((directory / limit).read_text()), int(statistics[used])
