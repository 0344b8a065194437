"""The control groups of hosts with version 1 or 2."""

from __future__ import annotations

from pathlib import Path

from simulations.testbeds.kubernetes.cgroups import hierarchies

VERSION_1 = """\
tmpfs /sys/fs/cgroup tmpfs rw 0 0
cgroup /sys/fs/cgroup/cpu cgroup rw,cpu 0 0
cgroup /sys/fs/cgroup/systemd cgroup rw,name=systemd 0 0
cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0
"""
VERSION_2 = "cgroup2 /sys/fs/cgroup cgroup2 rw,nsdelegate 0 0\n"


def test_version_1_has_a_hierarchy_for_each_controller() -> None:
    """The hierarchy of version 2 has no controllers on such a host, and is left out."""
    assert [Path("/sys/fs/cgroup/cpu"), Path("/sys/fs/cgroup/systemd")] == hierarchies(VERSION_1)


def test_version_2_has_one() -> None:
    """Version 2 has a single hierarchy."""
    assert [Path("/sys/fs/cgroup")] == hierarchies(VERSION_2)
