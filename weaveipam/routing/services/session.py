"""Tracks the announcer's reports to the daemon, and the choices in the daemon's responses."""

from __future__ import annotations

import math
from collections.abc import Iterable

from weaveipam.core.protocol.node_profile import NodeProfile, profile_to_document
from weaveipam.routing.model import Address
from weaveipam.routing.services.choice import Choice, Response
from weaveipam.routing.services.messages import SendReport

REUSE_S = 4.0
"""Seconds for which a response also serves the timers of probes and announcements, unless it is outdated."""


class Session:
    """The latest election results, and whether the daemon has based them on this node's current profile."""

    def __init__(self) -> None:
        self.response = Response()
        self.choices: dict[Address, Choice] = {}
        self._polled: str | None = None
        """The latest version that the long poll has returned since the last report was sent."""
        self.is_waiting = False
        self._reported: NodeProfile | None = None
        self._reusable_until = -math.inf
        self._is_unused = False
        """Whether the response is new. It is then used even if it is outdated, which ensures progress."""

    @property
    def is_outdated(self) -> bool:
        """Whether the daemon may have newer results."""
        return self._polled not in {None, self.response.version}

    def note_version(self, version: str | None) -> None:
        """Takes a version from the long poll, or None if that has failed."""
        self._polled = version
        if version is None:
            self.expire()

    def use_response(self, profile: NodeProfile, now: float) -> bool:
        """Returns whether the choices may be applied now. If not, the daemon needs a report."""
        is_unused, self._is_unused = self._is_unused, False
        is_current = not self.is_outdated and now < self._reusable_until
        return profile == self._reported and (is_unused or is_current)

    def report(self, profile: NodeProfile, held: Iterable[str], now: float) -> SendReport:
        """Starts a report. `held` is the string form of its addresses, which is slow to compute."""
        self.is_waiting = True
        self._polled = None
        self._reported = profile
        self._reusable_until = now + REUSE_S
        document = profile_to_document(profile.with_local(held=frozenset())) | {"held": [*held]}
        return SendReport(document, self.response.version)

    def expire(self) -> None:
        """Prevents any further reuse of the response."""
        self._reusable_until = -math.inf

    def receive(self, response: Response | None) -> set[Address]:
        """Ends a report, which has failed without a response. Returns the addresses whose choice differs."""
        self.is_waiting = False
        if response is None:
            self._reported = None
            return set()
        self.response = response
        self._is_unused = True
        listed = {choice.address: choice for choice in response.choices}
        removed = self.choices.keys() - listed.keys() if response.removed is None else response.removed
        changed = {address for address in removed if self.choices.pop(address, None)}
        changed.update(address for address, choice in listed.items() if choice != self.choices.get(address))
        self.choices.update(listed)
        return changed
