"""
Reads the traces that containers leave on their host, from which `cni.vanished_pods` detects leaks.

An attachment (one interface of a container in a CNI network) leaves two traces: its network namespace, at the
path that the runtime passes to ADD, and the file in which the runtime's CNI library caches the result.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from cni.keys import attachment_key

RESULTS = Path("/var/lib/cni/results")
"""The directory in which libcni caches results by default (`CacheDir` in libcni/api.go)."""
CACHED_BYTES_MAX = 1 << 20
"""The maximum size of a cached result. A larger file is assumed to be something else."""


class AttachmentId(NamedTuple):
    """The components of an attachment's allocation key, `cni/NETWORK/CONTAINER/INTERFACE`."""

    network: str
    container_id: str
    ifname: str

    @property
    def result(self) -> str:
        """The name of the file that contains the attachment's cached result."""
        return "-".join(self)


def attachment_of(key: str) -> AttachmentId | None:
    """
    Splits an allocation key into its components. Returns None if it is not the key of an attachment.

    >>> attachment_of("cni/pods/c1/eth0").result
    'pods-c1-eth0'
    """
    first, *parts = key.split("/")
    return AttachmentId(*parts) if first == "cni" and len(parts) == len(AttachmentId._fields) else None


class CachedResult(NamedTuple):
    """The content of a cached result."""

    key: str
    container_id: str
    netns: str
    """The path of the network namespace. Empty if neither libcni nor a plugin has stored it."""


class Evidence(NamedTuple):
    """The result of one scan of the host's files."""

    result_names: frozenset[str]
    """
    The file names of all cached results.

    If the set is empty, the directory is empty or unreadable, and the absence of a result proves nothing.
    """
    new_results: Mapping[str, CachedResult]
    """The cached results that were not known before this scan, by file name."""
    namespaces: Mapping[str, bool]
    """Whether each network namespace exists, by path. A namespace is omitted if that cannot be determined."""
    unknown_namespaces: frozenset[str] = frozenset()
    """
    The other network namespaces in the same directories, which belong to containers without a cached result.
    """


def keys_without_result(keys: Iterable[str], names: Collection[str]) -> list[str]:
    """
    Returns the keys of attachments that have no cached result, although others in the same network do.

    A network without any cached result is skipped, because it may belong to a runtime that caches elsewhere.

    >>> keys_without_result(["cni/net/c1/eth0", "cni/net/c2/eth0", "cni/x/c3/eth0", "vm"], ["net-c1-eth0"])
    ['cni/net/c2/eth0']
    """
    attachments = {key: attachment for key in keys if (attachment := attachment_of(key)) is not None}
    cached = {key for key, attachment in attachments.items() if attachment.result in names}
    networks = {attachments[key].network for key in cached}
    return [
        key for key, attachment in attachments.items() if key not in cached and attachment.network in networks
    ]


def scan_host(results: Path, known_names: Collection[str], paths: Iterable[str]) -> Evidence:
    """
    Scans the host for cached results and network namespaces.

    Args:
        results: The directory of cached results.
        known_names: The file names of results that do not have to be read again.
        paths: The network namespaces to check, in addition to those in new results.
    """
    names = _list_names(results)
    new_results = {
        name: cached
        for name in sorted(names.difference(known_names))
        if (cached := _read_cached(results / name))
    }
    netns_paths = {*paths, *(result.netns for result in new_results.values())}
    namespaces = {path: exists for path in sorted(netns_paths) if (exists := _exists(path)) is not None}
    return Evidence(names, new_results, namespaces, _other_namespaces(netns_paths))


def _other_namespaces(paths: Iterable[str]) -> frozenset[str]:
    """Returns the files that are in the same directories as `paths`, but are not among them."""
    visible = {
        _visible_path(path) for path in paths if path.startswith("/") and not path.startswith("/proc/")
    }
    directories = {Path(file).parent for file in visible}
    return (
        frozenset(f"{directory}/{name}" for directory in directories for name in _list_names(directory))
        - visible
    )


def _visible_path(path: str) -> str:
    """
    Returns the path at which this process sees a file of the host.

    Runtimes also refer to /run as /var/run, but in a container, /var/run is not necessarily a symlink.
    """
    directory, name = os.path.split(path)
    real_directory = os.path.realpath(directory)
    if real_directory.startswith("/var/run/") and not Path(real_directory).is_dir():
        real_directory = real_directory.removeprefix("/var")
    return f"{real_directory}/{name}"


def _list_names(directory: Path) -> frozenset[str]:
    """Returns the file names in a directory, or an empty set if it cannot be read."""
    try:
        return frozenset(os.listdir(directory))  # noqa: PTH208  # only the names are needed
    except OSError:
        return frozenset()


def _exists(path: str) -> bool | None:
    """Returns whether a network namespace exists, or None if that cannot be determined."""
    # A missing file is evidence only if its directory has other entries. For a path in /proc, /proc itself is
    # checked instead, because a process's directory disappears when it exits.
    visible = Path(path if path.startswith("/proc/") else _visible_path(path))
    if not path.startswith("/") or not _list_names(
        Path("/proc") if path.startswith("/proc/") else visible.parent
    ):
        return None
    try:
        visible.lstat()
    except (FileNotFoundError, NotADirectoryError):
        return False
    except OSError:
        return None
    return True


def _read_cached(path: Path) -> CachedResult | None:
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
    network, container_id, ifname = (document.get(key) for key in ("networkName", "containerId", "ifName"))
    if path.name != f"{network}-{container_id}-{ifname}":
        return None
    try:
        key = attachment_key(str(network), str(container_id), str(ifname))
    except ValueError:
        return None
    return CachedResult(key, str(container_id), _netns_of(document))


def _netns_of(document: Mapping[str, Any]) -> str:
    """Returns the network namespace in a cached result. Old libcni versions store it only per interface."""
    result = document.get("result")
    interfaces = result.get("interfaces") if isinstance(result, dict) else None
    if not isinstance(interfaces, list):
        interfaces = []
    sandboxes = [interface.get("sandbox") for interface in interfaces if isinstance(interface, dict)]
    paths = (path for path in (document.get("netns"), *sandboxes) if path and isinstance(path, str))
    return next(paths, "")
