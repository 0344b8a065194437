"""
Rendezvous hashing, with which all daemons choose the same node for an address and addresses spread evenly.

This module performs no I/O.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache

ADDRESSES_MAX = 1 << 14
"""The maximum number of addresses whose last choice is cached."""


class Rendezvous:
    """Chooses a node for each address. Earlier choices are cached, but never affect the result."""

    def __init__(self) -> None:
        self._last: dict[str, tuple[frozenset[str], str]] = {}
        """The candidates and the winner of the last call, by address."""
        self.hashes = 0
        """The number of hashes computed so far."""

    def first(self, address: str, nodes: frozenset[str]) -> str:
        """Returns the node with the lowest hash for an address. `nodes` must not be empty."""
        before, node = self._last.get(address, (frozenset(), ""))
        # If the previous winner is still a candidate, only a newly added node can beat it.
        names = [node, *without(nodes, before)] if node in nodes and before else [*nodes]
        if len(names) > 1:
            self.hashes += len(names)
            names = [min(names, key=lambda name: hashlib.sha256(f"{name} {address}".encode()).digest())]
        if not before and len(self._last) >= ADDRESSES_MAX:
            self._last.clear()
        self._last[address] = nodes, names[0]
        return names[0]


@lru_cache(maxsize=64)  # many addresses have the same candidates
def without(nodes: frozenset[str], others: frozenset[str]) -> frozenset[str]:
    """Returns a difference that addresses share, because `Rendezvous` keeps the candidates of each."""
    return nodes - others
