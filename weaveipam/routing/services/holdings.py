"""Records where this host holds Service addresses, and until when."""

from __future__ import annotations

import math
from collections.abc import Mapping
from ipaddress import ip_network

from weaveipam.routing.model import Address, Prefix
from weaveipam.routing.services.messages import NOWHERE, HostFacts, Places

LIFETIME_S = 60
"""
Seconds for which the kernel holds an address that is not renewed.

This is long enough for the address to survive an upgrade of this process. The drawback is that if the process
dies, another node may have to wait this long before it can take the address over.
"""
RENEWAL_S = 54
"""All addresses are renewed together when the lease has fewer seconds left."""


class Holdings:
    """The places that the host should have. All of them share one lease."""

    def __init__(self) -> None:
        self.places: dict[Address, Places] = {}
        self.texts: dict[Address, str] = {}
        """The string form of each `layer2` or `local` address."""
        self.remote: dict[Address, Prefix] = {}
        """The prefix of each `remote` address."""
        self.inherited: Mapping[Address, Places] | None = None
        """The places that the previous process has left, or None before the host has been read."""
        self.expires_at = -math.inf

    def __getitem__(self, address: Address) -> Places:
        return self.places.get(address, NOWHERE)

    def inherit(self, facts: HostFacts, now: float) -> None:
        """Takes over the addresses of the previous process, for the rest of their lease."""
        self.inherited = facts.places
        self.expires_at = now + min(facts.lease_s, LIFETIME_S)
        self.record(facts.places)

    def record(self, changes: Mapping[Address, Places]) -> None:
        """Replaces the places of some addresses."""
        for address, places in changes.items():
            for index in (self.places, self.texts, self.remote):
                index.pop(address, None)
            for place in places:
                self.places[address] = places
                if place.mode == "remote":
                    self.remote[address] = ip_network((address, place.length), strict=False)
                else:
                    self.texts[address] = str(address)

    def renew(self, now: float) -> bool:
        """Extends the lease if that is due, and returns whether the kernel must be told."""
        if self.places and not now < self.expires_at < now + RENEWAL_S:
            return False
        self.expires_at = now + LIFETIME_S
        return bool(self.places)
