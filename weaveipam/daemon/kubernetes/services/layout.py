"""
Derives a node's addresses and networks from its links, and caches them. This module performs no I/O.

The election examines all nodes whenever one joins or fails, and `ipaddress` would take most of that time.
"""

from __future__ import annotations

from functools import lru_cache
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.core.protocol.node_profile import Address, Link, Network


class Layout(NamedTuple):
    """The addresses and networks of one node."""

    addresses: list[str]
    """The addresses of all links, in canonical form."""
    networks: list[tuple[Network, Link]]
    """Each network in which a link can announce addresses."""
    probed: list[tuple[Network, Link, Address]]
    """Each link that can be probed, with the network that identifies its segment and its address there."""


@lru_cache(maxsize=1 << 13)
def layout_of(links: tuple[Link, ...]) -> Layout:
    """Returns the layout of a node with these links. Do not modify it."""
    layout = Layout([], [], [])
    for link in links:
        layout.addresses.extend(str(own.ip) for own in link.addresses)
        if link.state != "unused":
            layout.networks.extend((_intern(network), link) for network in link.networks)
        inside = [own for own in link.addresses if own.network.prefixlen < own.max_prefixlen]
        if inside and link.hardware and link.state in {"up", "recovering"}:
            own = min(inside, key=lambda own: (own.version, int(own.ip)))
            layout.probed.append((_intern(own.network), link, own.ip))
    return layout


@lru_cache(maxsize=1 << 8)
def _intern(network: Network) -> Network:
    """Returns one object for equal networks, which dictionaries then compare by identity."""
    return network


@lru_cache(maxsize=1 << 13)
def canonical(text: str) -> str | None:
    """Returns an IP address in canonical form, or None for a host name."""
    try:
        return str(ip_address(text))
    except ValueError:
        return None
