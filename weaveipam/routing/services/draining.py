"""
Tracks the layer 2 addresses that this host has given up, while it may still serve connections to them.

The node's profile lists them, so that the daemons have the other nodes forward those connections here.
Conntrack holds the only lasting state, so a new process finds the addresses there.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable

from weaveipam.routing.model import Address
from weaveipam.routing.services.holdings import Holdings
from weaveipam.routing.services.messages import Connections, ReadConnections
from weaveipam.routing.services.session import Session

DRAINING_MIN_S = 120.0
"""The minimum seconds for which an address drains, because clients with a stale ARP cache still connect."""
POLL_S = 20.0
"""Seconds between reads of conntrack while an address has drained for longer than the minimum."""
FIRST_READ_S = 10.0
"""The maximum seconds for which the first report waits for conntrack, because renewals need a report."""
_RETRY_S = 1.0


class Draining:
    """The draining addresses. Call `step` at `due_at`. At most one `ReadConnections` is outstanding."""

    def __init__(self, holdings: Holdings, session: Session) -> None:
        self._holdings = holdings
        self._session = session
        self._until: dict[Address, float] = {}
        """For each address, when its minimum period ends."""
        self._is_recovered = False
        """Whether conntrack has been searched for the addresses of earlier processes."""
        self._is_reading = False
        self._paused_until = -math.inf
        self._started_at = math.inf
        self.due_at = -math.inf
        self.can_read = False
        """Whether the latest read of conntrack has succeeded."""

    @property
    def addresses(self) -> frozenset[Address]:
        """See `LocalReport.draining`."""
        return frozenset(self._until)

    @property
    def reportable_at(self) -> float:
        """When `addresses` may be reported. An unverified empty set would end the forwarding to this host."""
        return -math.inf if self._is_recovered else self._started_at + FIRST_READ_S

    def add(self, addresses: Iterable[Address], now: float) -> None:
        """Starts to drain those of the addresses that this host does not hold, and a Service may have."""
        self._until |= dict.fromkeys(filter(self._may_drain, addresses), now + DRAINING_MIN_S)
        self._schedule()

    def review(self, addresses: Iterable[Address]) -> None:
        """Drops those of the addresses that this host holds again, or that no Service has any more."""
        for address in addresses:
            if address in self._until and not self._may_drain(address):
                del self._until[address]
        self._schedule()

    def step(self, now: float) -> list[ReadConnections]:
        """Returns the request to read conntrack, if one is due."""
        if now < self.due_at:
            return []
        self._started_at = min(self._started_at, now)
        self._is_reading = True
        self._schedule()
        if not self._is_recovered:
            return [ReadConnections(None)]
        return [ReadConnections(frozenset(address for address, at in self._until.items() if at <= now))]

    def note_connections(
        self, request: ReadConnections, result: Connections | None, own: Collection[Address], now: float
    ) -> None:
        """Takes the result of a request, or None if that has failed. `own` are the host's own addresses."""
        self._is_reading = False
        self._paused_until = now + (_RETRY_S if result is None and now < self.reportable_at else POLL_S)
        self.can_read = result is not None and result.is_supported
        if result is not None and request.addresses is None:
            self._is_recovered = True
            self.add((address for address in result.addresses if address not in own), now)
        elif result is not None and request.addresses is not None:
            for address in request.addresses - result.addresses:
                if self._until.get(address, math.inf) <= now:  # it may have come and gone during the read
                    del self._until[address]
        self._schedule()

    def _may_drain(self, address: Address) -> bool:
        if address in self._holdings.texts:
            return False
        if not self._session.response.known:
            return True
        choice = self._session.choices.get(address)
        return choice is not None and not choice.is_routed

    def _schedule(self) -> None:
        needed_at = min(self._until.values(), default=math.inf) if self._is_recovered else -math.inf
        self.due_at = math.inf if self._is_reading else max(needed_at, self._paused_until)
