"""The memory that a cgroup leaves to a process."""

from __future__ import annotations

import math
from pathlib import Path

import pytest

from weaveipam.system.memory import available_bytes

V1 = {"memory/memory.limit_in_bytes": "500\n", "memory/memory.stat": "total_cache 300\ntotal_rss 100\n"}
V2 = {
    "pod/memory.max": "500\n",
    "pod/memory.stat": "anon 100\nfile 300\n",
    "pod/main/memory.max": "max\n",
    "pod/main/memory.stat": "anon 50\n",
}


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/pod/main\n", V2, 400),
        ("4:memory:/hidden/a:b\n1:cpu:/\n0::/\n", V1, 400),
        ("0::/\n", V2, math.inf),
    ],
)
def test_the_tightest_limit_counts(
    tmp_path: Path, groups: str, files: dict[str, str], expected: float
) -> None:
    """An ancestor's limit applies too, and the page cache counts as available."""
    contents = {"proc/self/cgroup": groups, **{f"sys/fs/cgroup/{name}": text for name, text in files.items()}}
    for name, text in contents.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    assert expected == available_bytes(tmp_path)
