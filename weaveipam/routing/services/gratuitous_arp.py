"""Schedules gratuitous ARP and unsolicited neighbour advertisements, which update the neighbours' caches."""

from __future__ import annotations

import heapq
import math
from collections.abc import Container, Iterable

from weaveipam.routing.model import Address
from weaveipam.routing.services.holdings import LIFETIME_S
from weaveipam.routing.services.messages import NOWHERE, Announce, Places

SEND_AT_S = (0.0, 0.5, 1.5, 3.0, 11.0, LIFETIME_S + 1.0)
"""
When to send announcements, in seconds after the first.

Packets can be lost, and the previous node may respond until its lease has expired.
"""


class GratuitousArp:
    """The schedule of announcements for each address that stays on this host."""

    def __init__(self) -> None:
        self.places: dict[Address, Places] = {}
        self._started_at: dict[Address, float] = {}
        self._queue: list[tuple[float, float, int, Address]] = []
        """A heap of due time, start time, IP version and address. An outdated start time voids an entry."""

    @property
    def due_at(self) -> float:
        """When `take_due` must be called again."""
        return self._queue[0][0] if self._queue else math.inf

    def update(self, address: Address, places: Places, now: float) -> bool:
        """Starts or ends the announcements if an address has other places now, and returns whether it has."""
        if places == self.places.get(address, NOWHERE):
            return False
        if places:
            self.places[address] = places
            self.repeat([address], now)
        else:
            del self.places[address], self._started_at[address]
        return True

    def repeat(self, addresses: Iterable[Address], now: float) -> None:
        """Restarts the announcements of some addresses."""
        for address in addresses:
            if address in self.places and self._started_at.get(address) != now:
                self._started_at[address] = now
                heapq.heappush(self._queue, (now, now, address.version, address))

    def repeat_on(self, devices: Container[str], now: float) -> None:
        """Restarts the announcements of the addresses on some devices."""
        self.repeat(
            (key for key, places in self.places.items() if any(it.device in devices for it in places)), now
        )

    def take_due(self, now: float) -> list[Announce]:
        """Returns the announcements that are due."""
        due: dict[str, list[Address]] = {}
        while self.due_at <= now:
            _, started_at, version, address = heapq.heappop(self._queue)
            if self._started_at.get(address) != started_at:
                continue
            for place in self.places[address]:
                due.setdefault(place.device, []).append(address)
            if later := [started_at + after_s for after_s in SEND_AT_S if now < started_at + after_s]:
                heapq.heappush(self._queue, (later[0], started_at, version, address))
        return [Announce(*entry) for entry in due.items()]
