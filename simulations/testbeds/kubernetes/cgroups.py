"""The control groups in which a node's pods run, on hosts with version 1 and with version 2."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path

_UNIFIED = Path("/sys/fs/cgroup")
_REMOVAL_S = 5.0


def hierarchies(mounts: str | None = None) -> list[Path]:
    """
    Where control groups are mounted: one directory for version 2, one for each controller of version 1.

    Args:
        mounts: The text of `/proc/self/mounts`, if not that of this process.
    """
    lines = (Path("/proc/self/mounts").read_text() if mounts is None else mounts).splitlines()
    fields = [line.split() for line in lines]
    if any(kind == "cgroup2" and Path(where) == _UNIFIED for _, where, kind, *_ in fields):
        return [_UNIFIED]
    return [Path(where) for _, where, kind, *_ in fields if kind == "cgroup"]


def create(group: str) -> None:
    """Makes a group such as `kube-test/node-1` with every controller, ready for a kubelet's `cgroupRoot`."""
    for hierarchy in hierarchies():
        directory = hierarchy
        for part in Path(group).parts:
            _delegate(directory)
            parent, directory = directory, directory / part
            directory.mkdir(exist_ok=True)
            for name in ("cpuset.cpus", "cpuset.mems"):  # version 1 begins with none, and refuses processes
                if hierarchy != _UNIFIED and (directory / name).exists():
                    (directory / name).write_text((parent / name).read_text())


def _delegate(directory: Path) -> None:
    """Gives the groups below a directory all its controllers; version 1 does not need this."""
    available = directory / "cgroup.controllers"
    if available.exists() and (directory / "cgroup.subtree_control").exists():
        for controller in available.read_text().split():
            with suppress(OSError):  # some cannot be delegated while real-time processes run
                (directory / "cgroup.subtree_control").write_text(f"+{controller}")


def processes(group: str, part: str) -> list[int]:
    """The processes of the pod or container whose group, below `group`, has `part` in its name."""
    found = []
    for directory in (hierarchies()[0] / group).rglob(f"*{part}*"):
        for file in directory.rglob("cgroup.procs"):
            found += [int(pid) for pid in file.read_text().split()]
    return found


def remove(group: str) -> None:
    """
    Removes a group and those below it, whose processes have ended; may be called repeatedly.

    Otherwise the next kubelet with this name spends a minute on them.
    """
    deadline = time.monotonic() + _REMOVAL_S
    # Beside version 1, a host can have version 2 without controllers. runc makes the group there too.
    for hierarchy in (*hierarchies(), _UNIFIED / "unified"):
        while not _removed(hierarchy / group) and time.monotonic() < deadline:
            time.sleep(0.05)  # the kernel still counts processes that have just ended


def _removed(directory: Path) -> bool:
    for below in sorted((path for path in directory.rglob("*") if path.is_dir()), reverse=True):
        with suppress(OSError):
            below.rmdir()
    with suppress(OSError):
        directory.rmdir()
    return not directory.exists()
