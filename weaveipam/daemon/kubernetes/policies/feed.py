"""
Hands the rules to `weaveipam routes`, and tracks which of them are in the kernel.

That process long-polls for the next update, and each request confirms the previous one. If it has missed an
update, or either process has restarted, it gets all rules again.
"""

from __future__ import annotations

import os
import secrets
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path

from weaveipam.client.responses import PolicyUpdate
from weaveipam.daemon.kubernetes.policies.ruleset import NO_ENTRY, Entry, Mode, Ruleset
from weaveipam.system.conditions import Signal

FILE_NAME = "policy-addresses"
"""A file beside the daemon's socket. It tells the next daemon which local addresses the table may have."""
HOLD_S, FIRST_HOLD_S = 1.0, 5.0
"""
Seconds for which an update waits for missing peers, unless a pod waits for the update.

Without that, a new policy would briefly deny connections that it allows.
"""
_UNKNOWN_ENTRY: Entry = frozenset({("", None)})


class Progress(Enum):
    """How much the daemon knows about the rules."""

    UNKNOWN = auto()
    """Too little to touch the kernel's rules."""
    DISABLED = auto()
    EMPTY = auto()
    """The cluster has no policies."""
    INCOMPLETE = auto()
    """All pods are isolated, but some peers are missing."""
    COMPLETE = auto()


_WITHOUT_TABLE: Mapping[Progress, Mode] = {Progress.DISABLED: "disabled", Progress.EMPTY: "empty"}


class RuleFeed:
    """
    The updates of one node's rules.

    Args:
        ruleset: The desired rules. Call `advance` after it has changed.
        local_addresses: Returns the addresses of the pods on this node.
        file: The path of `FILE_NAME`.
    """

    def __init__(self, ruleset: Ruleset, local_addresses: Callable[[], set[str]], file: Path) -> None:
        self._ruleset = ruleset
        self._local_addresses = local_addresses
        self._file = file
        self._signal = Signal()
        self._progress = Progress.UNKNOWN
        self._was_complete = False
        self._epoch = secrets.token_hex(8)
        self._sent = self._confirmed = 0
        self._base: Mode | None = None
        """The mode of the last update that has replaced all rules."""
        self._waiting_pods = 0
        self.recorded: frozenset[str] = frozenset()
        """The content of the file."""
        with suppress(OSError, ValueError):
            self.recorded = frozenset(file.read_text().split())
        self._leftovers = dict.fromkeys(self.recorded, _UNKNOWN_ENTRY)
        """What the kernel may still have about the addresses in unconfirmed updates."""
        self.behind_since: float | None = None
        """Since when the routes process has confirmed nothing, although the kernel lacks some changes."""

    @property
    def _version(self) -> str:
        return f"{self._epoch}-{self._sent}"

    def advance(self, progress: Progress) -> None:
        """Notes that the ruleset or the daemon's knowledge may have changed."""
        self._progress = progress
        self._was_complete |= progress not in {Progress.UNKNOWN, Progress.INCOMPLETE}
        is_behind = progress in {Progress.INCOMPLETE, Progress.COMPLETE} and not self._is_installed()
        self.behind_since = (self.behind_since or time.monotonic()) if is_behind else None
        self._signal.notify()

    def has_leftovers(self, addresses: Iterable[str]) -> bool:
        """Returns whether the kernel may treat some addresses as those of their earlier holders."""
        if self._base in _WITHOUT_TABLE.values() and self._confirmed == self._sent:
            return False
        journal = self._ruleset.addresses
        for address in addresses:
            earlier = self._leftovers.get(address, NO_ENTRY) | (journal.earlier.get(address) or NO_ENTRY)
            if not earlier <= journal.values.get(address, NO_ENTRY):
                return True
        return False

    async def wait_until_installed(self, timeout_s: float) -> bool:
        """Waits until the kernel has the current rules, and returns whether that happened in time."""
        needed = self._sent if self._is_sent() else self._sent + 1
        self._waiting_pods += 1
        self._signal.notify()
        try:
            return await self._signal.wait_for(
                lambda: self._confirmed >= needed or self._is_installed(), timeout_s
            )
        finally:
            self._waiting_pods -= 1

    async def poll(self, after: str | None, wait_s: float) -> PolicyUpdate:
        """Notes that the kernel has the version `after`, and waits up to `wait_s` for the next update."""
        if after == self._version and self._confirmed != self._sent:
            self._confirmed, self._leftovers, self.behind_since = self._sent, {}, None
            journal = self._ruleset.addresses
            self._record({it for it in self.recorded if it in journal.values or it in journal.earlier})
            self.advance(self._progress)
        if await self._signal.wait_for(lambda: self._next_mode(after), wait_s):
            await self._signal.wait_for(
                lambda: self._progress is not Progress.INCOMPLETE or self._waiting_pods,
                HOLD_S if self._sent else FIRST_HOLD_S,
            )
        if (mode := self._next_mode(after)) is None:
            return empty_update(after or "", "changes")
        return self._take(mode)

    def _is_sent(self) -> bool:
        return self._progress is not Progress.UNKNOWN and self._next_mode(self._version) is None

    def _is_installed(self) -> bool:
        return self._is_sent() and self._confirmed == self._sent

    def _next_mode(self, after: str | None) -> Mode | None:
        """Returns the mode of the update that follows the version `after`, or None if none is due."""
        if self._progress is Progress.UNKNOWN:
            return None
        base = _WITHOUT_TABLE.get(self._progress, "whole" if self._was_complete else "partial")
        if after != self._version or base != self._base:
            return base
        if self._progress in _WITHOUT_TABLE or not self._ruleset.has_changes:
            return None
        return "changes" if base == "whole" else base

    def _take(self, mode: Mode) -> PolicyUpdate:
        for address, entry in self._ruleset.addresses.earlier.items():
            if entry:
                self._leftovers[address] = entry | self._leftovers.get(address, NO_ENTRY)
        local = self._local_addresses()
        self._record(
            (local & self._ruleset.addresses.values.keys()) | (self.recorded & self._leftovers.keys())
        )
        self._sent += 1
        if mode != "changes":
            self._base = mode
        update = self._ruleset.take(
            self._version, mode, {*local, *self._leftovers} if mode == "partial" else ()
        )
        self.advance(self._progress)
        return update

    def _record(self, addresses: Collection[str]) -> None:
        """Writes the file. It needs no sync, because the table does not survive a reboot either."""
        if addresses == self.recorded:
            return
        self.recorded = frozenset(addresses)
        with suppress(OSError), os.fdopen(os.open(self._file, os.O_WRONLY | os.O_CREAT, 0o600), "w") as file:
            file.write("".join(f"{address}\n" for address in addresses))
            file.truncate()


def empty_update(version: str, mode: Mode) -> PolicyUpdate:
    """Returns an update that mentions no rules."""
    return {"version": version, "mode": mode, "sets": {}, "chains": {}, "addresses": []}
