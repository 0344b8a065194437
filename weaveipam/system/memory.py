"""Reads how much more memory this process may use, as in a container with a memory limit."""

from __future__ import annotations

import math
from contextlib import suppress
from pathlib import Path

_FILES = {"": ("memory.max", "anon"), "memory": ("memory.limit_in_bytes", "total_rss")}
"""The file with the limit, and the statistic of the memory in use, by controller. cgroup v2 lists none."""


def available_bytes(root: Path = Path("/")) -> float:
    """Returns the bytes that the limits of this process's cgroup and its ancestors leave, or infinity."""
    try:
        memberships = [line.split(":", 2) for line in (root / "proc/self/cgroup").read_text().splitlines()]
    except OSError:
        return math.inf
    available = math.inf
    for controller, group in ((it[1], Path(it[2].lstrip("/"))) for it in memberships if it[1] in _FILES):
        limit, used = _FILES[controller]
        for directory in (root / "sys/fs/cgroup" / controller / it for it in (group, *group.parents)):
            with suppress(OSError, KeyError, ValueError):  # the group is not visible, or its limit is `max`
                statistics = dict(
                    line.split() for line in (directory / "memory.stat").read_text().splitlines()
                )
                available = min(available, int((directory / limit).read_text()) - int(statistics[used]))
    return available
