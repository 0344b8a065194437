"""
Reads the traces that containers leave on their host. `cni.sandboxes` draws the conclusions.

A container leaves two traces: its network namespace, at the path that the runtime passes to ADD, and the
files in which the runtime's CNI library caches the results. No container outlives the boot of its host.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

RESULTS = Path("/var/lib/cni/results")
"""The directory in which libcni caches results by default (`CacheDir` in libcni/api.go)."""
CACHED_BYTES_MAX = 1 << 20
"""The maximum size of a cached result. A larger file is assumed to be something else."""
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
"""A random ID that changes with each boot (see random(4))."""


class AttachmentId(NamedTuple):
    """The components of the allocation key of a container's interface, `cni/NETWORK/CONTAINER/INTERFACE`."""

    network: str
    container_id: str
    ifname: str


def attachment_of(key: str) -> AttachmentId | None:
    """
    Splits an allocation key into its components. Returns None if it is not the key of an attachment.

    >>> attachment_of("cni/pods/c1/eth0").container_id
    'c1'
    """
    first, *parts = key.split("/")
    return AttachmentId(*parts) if first == "cni" and len(parts) == len(AttachmentId._fields) else None


class Boot(NamedTuple):
    """Identifies the current boot of a host."""

    id: str
    """The boot ID that this process sees, or "" if the kernel provides none."""
    marks: Mapping[str, str]
    """Values that last as long as the boot, by their source. Only those of the same source are comparable."""


def read_boot(socket_dir: Path, boot_id: Path = BOOT_ID) -> Boot:
    """
    Identifies the current boot. `socket_dir` is the directory of the CNI socket, which is usually in /run.

    A host that is itself a container has its own boot ID, which is mounted over the kernel's. A process with
    a private /proc, as in our systemd unit or in a pod, sees the kernel's ID instead, and that ID survives
    the container's reboot. But each boot also creates a new tmpfs for /run, which has a random file system ID
    since Linux 5.13.
    """
    current, marks = "", {}
    with suppress(OSError, ValueError):
        current = boot_id.read_text().strip()
        is_mounted_over = boot_id.stat().st_dev != boot_id.parent.stat().st_dev
        marks["container" if is_mounted_over else "kernel"] = current
    with suppress(OSError):
        marks[str(socket_dir)] = str(os.statvfs(socket_dir).f_fsid or "")
    return Boot(current, {source: value for source, value in marks.items() if value})


class Sighting(NamedTuple):
    """The result of looking up the path of a network namespace from this process."""

    directory: str = ""
    """Identifies the directory that was searched, by device and inode. Empty if it cannot be searched."""
    created_at: float | None = None
    """The Unix time of the namespace's file, or None if there is no such file."""
    is_mounted: bool = False
    """
    Whether the file is a namespace, rather than the plain file on which one was mounted.

    A daemon in a container sees only the plain files of the namespaces that were created after its start.
    """


def look_at(netns: str) -> Sighting:
    """Looks for the network namespace that a runtime calls `netns`."""
    if not netns.startswith("/"):
        return Sighting()
    path = Path(netns)
    # Runtimes also refer to /run as /var/run, but in a container, /var/run is not necessarily a symlink.
    if netns.startswith("/var/run/") and not os.path.isdir(path.parent):  # noqa: PTH112  # never raises
        path = Path(netns.removeprefix("/var"))
    is_of_process = netns.startswith("/proc/")
    # In a private PID namespace, the same number can belong to one of the daemon's own processes.
    with suppress(OSError):
        if is_of_process and path.samefile("/proc/self/ns/net"):
            return Sighting()
    try:
        # A process's directory disappears when the process exits.
        parent = (Path("/proc") if is_of_process else path.parent).stat()
        directory = f"{parent.st_dev}:{parent.st_ino}"
        with suppress(FileNotFoundError):
            file = path.lstat()
            return Sighting(directory, file.st_mtime, is_of_process or file.st_dev != parent.st_dev)
    except (OSError, ValueError):
        return Sighting()
    return Sighting(directory)


class ResultCache(NamedTuple):
    """The results that the runtime has cached."""

    namespaces: Mapping[str, str]
    """
    The path of each container's network namespace by container ID, or "" if no result contains it.

    Results of any network count, because Multus caches elsewhere and an imported container has only the
    result of its old network.
    """
    keys: frozenset[str]
    """The allocation keys of the attachments that have results."""

    def has_network(self, network: str) -> bool:
        """Returns whether any attachment to a CNI network has a result."""
        return any(key.startswith(f"cni/{network}/") for key in self.keys)

    def lacks(self, container_id: str) -> bool:
        """Returns whether a container has no result although others do, so the runtime uses this cache."""
        return bool(self.namespaces) and container_id not in self.namespaces


def read_results(directory: Path) -> ResultCache:
    """Reads all cached results. An unreadable directory has none."""
    namespaces: dict[str, str] = {}
    keys = set()
    with suppress(OSError):
        for document in filter(None, map(_read_result, sorted(directory.iterdir()))):
            container_id = str(document["containerId"])
            namespaces[container_id] = namespaces.get(container_id) or _netns_of(document)
            keys.add(f"cni/{document.get('networkName')}/{container_id}/{document.get('ifName')}")
    return ResultCache(namespaces, frozenset(filter(attachment_of, keys)))


def _read_result(path: Path) -> Mapping[str, Any] | None:
    """Reads a cached result. Returns None if the file has another format, or is still being written."""
    try:
        # Reading a pipe could block forever.
        if not path.is_file() or path.stat().st_size > CACHED_BYTES_MAX:
            return None
        document = json.loads(path.read_bytes())
    except (OSError, ValueError, RecursionError):
        return None
    if not isinstance(document, dict) or document.get("kind") != "cniCacheV1":
        return None
    return document if "containerId" in document else None


def _netns_of(document: Mapping[str, Any]) -> str:
    """Returns the network namespace in a cached result. Old libcni versions store it only per interface."""
    result = document.get("result")
    interfaces = result.get("interfaces") if isinstance(result, dict) else None
    if not isinstance(interfaces, list):
        interfaces = []
    sandboxes = [interface.get("sandbox") for interface in interfaces if isinstance(interface, dict)]
    paths = (path for path in (document.get("netns"), *sandboxes) if path and isinstance(path, str))
    return next(paths, "")
