"""
Decides for which addresses this host passes open connections on to the previous node. Without I/O.

Only that node has their state: kube-proxy there has chosen the pod. This one would reset them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from weaveipam.routing.model import Address
from weaveipam.routing.services.choice import Choice

PASSING_S = 120.0
"""Seconds for which they are passed on. A pod has 30 to end, unless it asks for more."""


class Handovers:
    """The addresses that have come from a running node."""

    def __init__(self) -> None:
        self._until: dict[Address, float] = {}

    def previous(
        self, choices: Iterable[Choice], held: Collection[Address], now: float
    ) -> dict[Address, Address]:
        """The previous node's own address for each of them. `held` are those that the host has already."""
        moved = {choice.address: choice.previous for choice in choices if choice.here and choice.previous}
        self._until = {
            address: self._until.get(address, now) if address in held else now + PASSING_S
            for address in moved
        }
        return {address: node for address, node in moved.items() if now < self._until[address]}
