"""Creates and removes the cgroups in which a node's pods run. Supports both cgroup v1 and v2."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from simulations.testbeds.waiting import WaitTimeoutError, wait_until

_UNIFIED = Path("/sys/fs/cgroup")
_REMOVAL_S = 5.0


def hierarchies(mounts: str | None = None) -> list[Path]:
    """
    Returns the cgroup mount points: a single one for cgroup v2, or one per controller for v1.

    Args:
        mounts: The contents of `/proc/self/mounts`. By default, the file is read.
    """
    lines = (Path("/proc/self/mounts").read_text() if mounts is None else mounts).splitlines()
    fields = [line.split() for line in lines]
    if any(kind == "cgroup2" and Path(mount_point) == _UNIFIED for _, mount_point, kind, *_ in fields):
        return [_UNIFIED]
    return [Path(mount_point) for _, mount_point, kind, *_ in fields if kind == "cgroup"]


def find_unified() -> Path | None:
    """Returns the mount point of cgroup v2, also in hybrid mode, or None if the machine has only v1."""
    return next((it for it in (_UNIFIED, _UNIFIED / "unified") if (it / "cgroup.controllers").exists()), None)


def create(group: str) -> None:
    """Creates a cgroup such as `kube-test/node-1` with all controllers, for a kubelet's `cgroupRoot`."""
    for hierarchy in hierarchies():
        directory = hierarchy
        for part in Path(group).parts:
            _delegate(directory)
            parent, directory = directory, directory / part
            directory.mkdir(exist_ok=True)
            for name in ("cpuset.cpus", "cpuset.mems"):  # an empty v1 cpuset rejects processes
                if hierarchy != _UNIFIED and (directory / name).exists():
                    (directory / name).write_text((parent / name).read_text())


def _delegate(directory: Path) -> None:
    """Enables all available controllers for a cgroup's children. Does nothing on cgroup v1."""
    available = directory / "cgroup.controllers"
    if available.exists() and (directory / "cgroup.subtree_control").exists():
        for controller in available.read_text().split():
            with suppress(OSError):  # some controllers cannot be delegated while real-time processes run
                (directory / "cgroup.subtree_control").write_text(f"+{controller}")


def processes(group: str, part: str) -> list[int]:
    """Returns the PIDs in the pod or container cgroups below `group` whose names contain `part`."""
    found = []
    for directory in (hierarchies()[0] / group).rglob(f"*{part}*"):
        for file in directory.rglob("cgroup.procs"):
            found += [int(pid) for pid in file.read_text().split()]
    return found


def remove(group: str) -> None:
    """
    Tries to remove a cgroup and its descendants once their processes have exited.

    If they cannot be removed within `_REMOVAL_S` seconds, this gives up silently. The next kubelet that uses
    the cgroup then spends a minute cleaning them up. It is safe to call this more than once.
    """
    # In hybrid mode, runc also creates the group in a v2 hierarchy that has no controllers.
    paths = [hierarchy / group for hierarchy in (*hierarchies(), _UNIFIED / "unified")]
    with suppress(WaitTimeoutError):  # the kernel briefly counts processes that have just exited
        wait_until(lambda: [_try_remove(path) for path in paths], accept=all, timeout_s=_REMOVAL_S)


def _try_remove(directory: Path) -> bool:
    """Tries to remove a cgroup and its descendants, and returns whether it is gone."""
    for child in sorted((path for path in directory.rglob("*") if path.is_dir()), reverse=True):
        with suppress(OSError):
            child.rmdir()
    with suppress(OSError):
        directory.rmdir()
    return not directory.exists()
