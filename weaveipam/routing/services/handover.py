"""
Decides for which Service addresses this host forwards open connections to the previous node.

Only the previous node has the state of those connections, because its kube-proxy chose their pods. This node
would reset them. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from weaveipam.routing.model import Address
from weaveipam.routing.services.choice import Choice

FORWARDING_S = 120.0
"""Seconds for which connections are forwarded. A pod's default termination grace period is 30 seconds."""


class Handovers:
    """The Service addresses that have recently moved here from a running node."""

    def __init__(self) -> None:
        self._until: dict[Address, float] = {}
        """When the forwarding ends, for each address."""
        self._nodes: dict[Address, Address] = {}
        """The previous node's IP, for each address."""

    def previous(
        self, choices: Iterable[Choice], held: Collection[Address], now: float
    ) -> dict[Address, Address]:
        """
        Returns the previous node's IP for each Service address whose connections must be forwarded now.

        `held` are the addresses that this host already has. The forwarding period starts when an address is
        among them. If the address moves again, clients still use this host until it gives up the address, so
        the forwarding continues until then.
        """
        moved: dict[Address, Address] = {}
        for choice in choices:
            if choice.here and choice.previous:
                moved[choice.address] = choice.previous
            elif not choice.here and choice.address in held and choice.address in self._nodes:
                moved[choice.address] = self._nodes[choice.address]
        self._nodes = moved
        self._until = {
            address: self._until.get(address, now) if address in held else now + FORWARDING_S
            for address in moved
        }
        return {address: node for address, node in moved.items() if now < self._until[address]}
