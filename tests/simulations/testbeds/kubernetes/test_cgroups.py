"""The cgroup hierarchies of hosts with cgroup v1 or v2."""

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
    """A cgroup v1 host has a hierarchy per controller. Its v2 hierarchy has none, and is left out."""
    assert [Path("/sys/fs/cgroup/cpu"), Path("/sys/fs/cgroup/systemd")] == hierarchies(VERSION_1)


def test_version_2_has_one() -> None:
    """A cgroup v2 host has a single hierarchy."""
    assert [Path("/sys/fs/cgroup")] == hierarchies(VERSION_2)
