"""Tracks how long each Service address has been unannounced, for the finding `service-unannounced`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from weaveipam.client.documents import OUTAGE_S
from weaveipam.client.responses import Announcement

ROUTES_PROCESS = "weaveipam routes"
"""The start of each reason for an outage that a stopped routes process causes."""


class AnnouncementState(NamedTuple):
    """What one daemon knows about the announcements of the whole cluster."""

    outages: Sequence[Announcement] = ()
    """The addresses that have been unannounced for longer than a failover takes."""
    is_disabled: bool = False
    """Whether Services are disabled, so that the daemon may not watch them."""
    is_denied: bool = False
    """Whether Services are enabled, but the daemon has lacked the permission to watch them for a while."""
    unknown: Sequence[Announcement] = ()
    """The addresses that only nodes without a daemon may advertise, for longer than a restart takes."""


class OutageTimer:
    """Times the outages of addresses that have a ready endpoint, but that no node announces."""

    def __init__(self) -> None:
        self._entries: Sequence[Announcement] = ()
        self._since: dict[str, float] = {}

    def update(self, entries: Sequence[Announcement], now: float) -> None:
        """Records which addresses are unannounced after the latest election."""
        self._entries = entries
        self._since = {entry["address"]: self._since.get(entry["address"], now) for entry in entries}

    def lasting(self, now: float) -> list[Announcement]:
        """Returns the addresses that have been unannounced for longer than a failover takes."""
        return [entry for entry in self._entries if now - self._since[entry["address"]] >= OUTAGE_S]
