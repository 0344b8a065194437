"""
Decides whether the sandbox (the network namespace) that received an address still exists.

Everything that frees a pod's address without a call from the runtime, or sets the daemon's state aside, asks
`Sandboxes.examine`. The rule is:

1. A sandbox whose network namespace can be seen exists, whatever else suggests the opposite.
2. Otherwise it is gone if the host has rebooted since the sandbox was last seen.
3. It is also gone if its namespace has disappeared from the directory in which it was seen, and either the
   runtime has dropped its cached results or its Pod object has been deleted. The first alone is not enough,
   because processes keep running in a namespace whose file has been removed.
4. In any other case nothing is proven, and the addresses stay allocated.

A missing file proves something only if the daemon would see the file, which depends on its mounts. So the
daemon looks for the namespace during the ADD, when it certainly exists, and records what it sees.

The records are in a file beside the store, so that earlier releases can still open the store. An ADD appends
a line without syncing it, because a power failure also ends the sandboxes, and the store has the boot ID of
each allocation.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from cni.traces import (
    BOOT_ID,
    RESULTS,
    ResultCache,
    Sighting,
    attachment_of,
    look_at,
    read_boot,
    read_results,
)
from weaveipam.system import files

NAME = "sandboxes.jsonl"
"""The file in the data directory that contains the records. A later line replaces one with the same key."""


class Presence(Enum):
    """Whether a sandbox still exists, as far as the host shows."""

    EXISTS = auto()
    REBOOTED = auto()
    """The sandbox ended with an earlier boot of the host."""
    GONE = auto()
    """The sandbox ended during this boot."""
    DOUBTFUL = auto()
    """Something suggests that the sandbox is gone, but does not prove it."""
    UNSEEN = auto()
    """The daemon cannot see the sandbox, and nothing suggests that it is gone."""


class Sandbox(NamedTuple):
    """The record of an attachment's sandbox, which cannot outlive the boot in which it was recorded."""

    key: str
    netns: str
    """The path of the network namespace, or "" if the daemon could not see it."""
    directory: str
    """The `Sighting.directory` in which the namespace was seen."""
    boot_marks: Mapping[str, str]
    recorded_at: float
    """The Unix time of the record."""


class Sandboxes:
    """
    The sandboxes of this host.

    Args:
        data_dir: The daemon's data directory.
        socket: The path of the CNI socket.
        results: The directory of cached results.
        boot_id: The file that contains the boot ID.
    """

    def __init__(
        self, data_dir: Path, socket: Path, results: Path = RESULTS, boot_id: Path = BOOT_ID
    ) -> None:
        self._path = data_dir / NAME
        self._results = results
        self.boot = read_boot(socket.parent, boot_id)
        lines: list[bytes] = []
        with suppress(OSError):
            lines = self._path.read_bytes().strip().splitlines()
        self._line_count = len(lines)
        self.records = {record.key: record for record in map(_decode, lines) if record is not None}
        """The records by allocation key. Imported allocations and those of earlier releases may have none."""

    def record(self, key: str, netns: str) -> None:
        """Records the sandbox of an attachment. `netns` is its path now, or "" if that is unknown."""
        sighting = look_at(netns)
        if sighting.created_at is None:
            netns = ""
        self.records[key] = record = Sandbox(key, netns, sighting.directory, self.boot.marks, time.time())
        self._line_count += 1
        # If the disk is full, the record is kept only in memory.
        with suppress(OSError), self._path.open("ab", buffering=0) as file:
            file.write(_encode(record))

    def forget(self, keys: Iterable[str]) -> None:
        """Deletes the records of attachments that have no addresses, and compacts the file."""
        for key in keys:
            self.records.pop(key, None)
        if self._line_count != len(self.records):
            with suppress(OSError):
                files.replace(self._path, b"".join(map(_encode, self.records.values())), 0o600)
                self._line_count = len(self.records)

    async def read_cache(self) -> ResultCache:
        """Reads the runtime's cached results, for `examine`."""
        return await asyncio.to_thread(read_results, self._results)

    async def find_existing(self, keys: Iterable[str]) -> list[str]:
        """Returns the allocation keys whose sandboxes can be seen to exist."""
        cache = await self.read_cache()
        return [key for key in filter(attachment_of, keys) if self.examine(key, cache) is Presence.EXISTS]

    def examine(
        self, key: str, cache: ResultCache, *, is_pod_deleted: bool = False, has_other_boot_id: bool = False
    ) -> Presence:
        """
        Applies the rule to the sandbox of an attachment, and updates its record if the sandbox exists.

        Args:
            key: The allocation key of the attachment.
            cache: The runtime's cached results.
            is_pod_deleted: Whether the API server has confirmed that the Pod object no longer exists.
            has_other_boot_id: Whether the store has another boot ID for the allocation. This counts only if
                the sandbox has no record, because the visible boot ID can change without a reboot.
        """
        attachment, record = attachment_of(key), self.records.get(key)
        assert attachment is not None, "only attachments have sandboxes"
        has_rebooted = has_other_boot_id if record is None else self._is_from_earlier_boot(record)
        recorded_netns = "" if record is None else record.netns
        cached_netns = cache.namespaces.get(attachment.container_id, "")
        recorded, cached = look_at(recorded_netns), Sighting()
        if cached_netns != recorded_netns:
            cached = look_at(cached_netns)

        if record is not None and recorded.created_at is not None:
            if has_rebooted and (recorded.created_at > record.recorded_at or not recorded.is_mounted):
                # A reboot can leave the plain file behind, and names and process IDs are used again.
                return Presence.REBOOTED if self._is_reassigned(record.netns) else Presence.DOUBTFUL
            if (record.directory, record.boot_marks) != (recorded.directory, self.boot.marks):
                self.record(key, record.netns)
            return Presence.EXISTS
        if cached.created_at is not None:
            self.record(key, cached_netns)
            return Presence.EXISTS
        if has_rebooted:
            return Presence.REBOOTED

        is_uncached = cache.lacks(attachment.container_id)
        if record is not None and record.netns:
            has_disappeared = recorded.directory == record.directory
            return Presence.GONE if has_disappeared and (is_uncached or is_pod_deleted) else Presence.DOUBTFUL
        # /proc may belong to another PID namespace, so a process that is missing there suggests nothing.
        is_missing = record is None and bool(cached.directory) and not cached_netns.startswith("/proc/")
        if is_missing or is_pod_deleted or (is_uncached and cache.has_network(attachment.network)):
            return Presence.DOUBTFUL
        return Presence.UNSEEN

    def _is_from_earlier_boot(self, record: Sandbox) -> bool:
        return any(self.boot.marks.get(source, value) != value for source, value in record.boot_marks.items())

    def _is_reassigned(self, netns: str) -> bool:
        """Returns whether a sandbox of the current boot has this path."""
        return any(
            record.netns == netns and not self._is_from_earlier_boot(record)
            for record in self.records.values()
        )


def _encode(record: Sandbox) -> bytes:
    # The line break comes first, because a power failure or a full disk may have cut the previous line short.
    return b"\n" + json.dumps(record._asdict()).encode()


def _decode(line: bytes) -> Sandbox | None:
    """Returns the record in a line, or None if the line is damaged."""
    try:
        stored = json.loads(line)
        return Sandbox(*(stored[name] for name in Sandbox._fields))
    except (ValueError, KeyError, TypeError):
        return None
