"""The warning before a daemon reaches its memory limit."""

from __future__ import annotations

import resource
from pathlib import Path

import pytest

from weaveipam.daemon.check.memory import memory_problems


@pytest.mark.parametrize(
    ("used_mib", "limit", "is_reported"),
    [(170, str(256 << 20), False), (190, str(256 << 20), True), (190, "max", False)],
)
def test_a_daemon_near_its_limit_is_reported(
    tmp_path: Path, used_mib: int, limit: str, *, is_reported: bool
) -> None:
    """Only the daemon's own memory counts, and not that of a command that has filled the container."""
    contents = {
        "proc/self/cgroup": "0::/\n",
        "proc/self/statm": f"999999 {(used_mib << 20) // resource.getpagesize()} 0\n",
        "sys/fs/cgroup/memory.max": limit,
        "sys/fs/cgroup/memory.stat": f"anon {250 << 20}\n",
    }
    for name, text in contents.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    problems = memory_problems(tmp_path)

    assert [problem.kind for problem in problems] == (["memory-low"] if is_reported else [])
    assert all("uses 190 MiB of its memory limit of 256 MiB" in problem.detail for problem in problems)
