"""
The content of `/v1/announcements`, which is updated and served one address at a time.

The version is a hash of the content, so that it survives a restart. It combines the hashes of the entries
with XOR, so a change to one address does not hash the others again. This module performs no I/O.
"""

from __future__ import annotations

import hashlib
import json
from collections import deque
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from weaveipam.client import responses
from weaveipam.client.documents import is_outage

VERSIONS_MAX = 64
"""How many versions a client can be behind, and still receive only the changes."""

Position: TypeAlias = tuple[str, int]
"""The sort key of an address: the name of its first Service, and its index among that Service's addresses."""


class Summary(NamedTuple):
    """The fields of `responses.Announcements` that do not belong to one address."""

    name: str
    known: bool
    why: str = ""
    members: str = ""
    in_use: Mapping[str, str] = {}
    watched: Sequence[responses.WatchedLink] = ()
    calico: Sequence[responses.CalicoDetection] = ()
    checks_proxy_rules: bool = False
    responding_in_process: Sequence[str] = ()
    unfit: Sequence[responses.UnfitLink] = ()


class _Entry(NamedTuple):
    position: Position
    text: str


class AnnouncementTable:
    """The announcement of each Service address. They are hidden while the summary is not `known`."""

    def __init__(self, summary: Summary) -> None:
        self._summary = summary
        self._summary_text = json.dumps(summary._asdict())
        self._entries: dict[str, _Entry] = {}
        self._entries_hash = 0
        self._outages: dict[str, responses.Announcement] = {}
        self._history: deque[tuple[str, Collection[str]]] = deque(maxlen=VERSIONS_MAX)
        """The earlier versions, newest first, each with the addresses that the next version changed."""
        self.version = self._compute_version()

    @property
    def is_known(self) -> bool:
        """Whether the entries are the result of an election."""
        return self._summary.known

    @property
    def why(self) -> str:
        """Why the entries are unknown or may be outdated. Empty if they are current."""
        return self._summary.why

    def outages(self) -> list[responses.Announcement] | None:
        """Returns the addresses for which `is_outage` is true, or None if the addresses are unknown."""
        if not self._summary.known:
            return None
        return [self._outages[address] for address in sorted(self._outages, key=self._entries.__getitem__)]

    def update(
        self, summary: Summary, changes: Mapping[str, tuple[Position, responses.Announcement] | None]
    ) -> None:
        """Replaces the summary, and the entries of some addresses. None deletes an entry."""
        for address, change in changes.items():
            if address in self._entries:
                self._entries_hash ^= _hash(self._entries.pop(address).text)
                self._outages.pop(address, None)
            if change is None:
                continue
            position, document = change
            self._entries[address] = entry = _Entry(position, json.dumps(document))
            self._entries_hash ^= _hash(entry.text)
            if is_outage(document):
                self._outages[address] = document
        is_comparable = summary.known and self._summary.known
        if summary != self._summary:
            self._summary, self._summary_text = summary, json.dumps(summary._asdict())
        before, self.version = self.version, self._compute_version()
        if not is_comparable:
            self._history.clear()
        elif before != self.version:
            self._history.appendleft((before, tuple(changes)))

    def encode(self, since: str | None = None) -> bytes:
        """Returns the response, with only the changes since the version `since` if those are still known."""
        changed = self._changed_since(since)
        if changed is None:
            since, changed = None, self._entries if self._summary.known else ()
        entries = sorted(self._entries[address] for address in changed if address in self._entries)
        removed = sorted(address for address in changed if address not in self._entries)
        rest = json.dumps({"version": self.version, "since": since, "removed": removed})
        addresses = ", ".join(entry.text for entry in entries)
        return f'{self._summary_text[:-1]}, "addresses": [{addresses}], {rest[1:]}'.encode()

    def _changed_since(self, version: str | None) -> Collection[str] | None:
        if version == self.version:
            return ()
        for age, (before, _) in enumerate(self._history):
            if before == version:
                return {address for newer in range(age + 1) for address in self._history[newer][1]}
        return None

    def _compute_version(self) -> str:
        return f"{_hash(self._summary_text) ^ (self._entries_hash if self._summary.known else 0):016x}"


def _hash(text: str) -> int:
    return int.from_bytes(hashlib.sha256(text.encode()).digest()[:8])
