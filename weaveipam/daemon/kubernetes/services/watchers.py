"""Which nodes `weaveipam routes` asks whether they have power, and what the answers mean. Without I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple
from zlib import crc32

from weaveipam.core.protocol.abilities import Abilities, Address, Link, Network

WATCHERS = 2
"""Nodes that ask each link. So one of them can be off or late too."""


class WatchedLink(NamedTuple):
    """A link of another node that this one asks. `openapi.json` describes the fields."""

    node: str
    address: str
    hardware: str
    device: str
    source: str
    is_needed: bool


class _Place(NamedTuple):
    """A link in the circle of its segment. The first field gives the order."""

    position: int
    node: str
    link: Link
    address: Address


def silent_addresses(profiles: Mapping[str, Abilities], live: Collection[str]) -> frozenset[Address]:
    """The addresses of nodes that a running watcher asks in vain."""
    watchers = (node for name, node in profiles.items() if node.silent and node.is_running and name in live)
    return frozenset(address for node in watchers for address in node.silent)


def is_silent(link: Link, silent: Collection[Address]) -> bool:
    """Whether a link has one of these addresses."""
    return bool(silent) and any(own.ip in silent for own in link.addresses)


class Circles:
    """The running nodes of each segment of the node `me`, in a circle. Each asks those before it."""

    def __init__(self, me: str, profiles: Mapping[str, Abilities], live: Collection[str]) -> None:
        self._me = me
        self._silent = silent_addresses(profiles, live)
        circles: dict[Network, list[_Place]] = {}
        for name, node in profiles.items():
            for link in node.links if node.is_running and name in live else ():
                if found := _main_address(link):
                    # Nodes with similar names often share a rack, and so their power.
                    circles.setdefault(found[0], []).append(
                        _Place(crc32(name.encode()), name, link, found[1])
                    )
        self._circles = [
            sorted(circle, key=lambda place: place[:2])
            for circle in circles.values()
            if any(place.node == me for place in circle)
        ]

    def watched(self, announcing: Collection[tuple[str | None, str | None]]) -> list[WatchedLink]:
        """The links that this node asks. `announcing` has the node and interface of each local address."""

        def is_needed(place: _Place) -> bool:
            return (place.node, place.link.name) in announcing or is_silent(place.link, self._silent)

        found = []
        for circle in (circle for circle in self._circles if any(map(is_needed, circle))):
            at, own = next((at, place) for at, place in enumerate(circle) if place.node == self._me)
            others = [place for place in (*circle[at:], *circle[:at]) if place.node != self._me]
            for place in others[-WATCHERS:]:
                ends = (str(place.address), place.link.hardware, own.link.name, str(own.address))
                found.append(WatchedLink(place.node, *ends, is_needed(place)))
        return found


def _main_address(link: Link) -> tuple[Network, Address] | None:
    """The network that stands for the segment of a link, and its address there. None: it cannot be asked."""
    if not link.hardware or link.state not in {"up", "recovering"}:
        return None
    inside = (own for own in link.addresses if own.network.prefixlen < own.max_prefixlen)
    own = min(inside, key=lambda own: (own.version, int(own.ip)), default=None)
    return None if own is None else (own.network, own.ip)
