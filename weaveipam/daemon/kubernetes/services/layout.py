"""
Derives each node's addresses and networks from its profile. This module performs no I/O.

The election examines all nodes whenever one joins or fails. `ipaddress` would take most of that time, so a
node's layout is kept for as long as its links and gateways stay the same.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from ipaddress import ip_address
from typing import NamedTuple
from zlib import crc32

from weaveipam.core.protocol.node_profile import Address, Link, Network, NodeProfile


class CircleEntry(NamedTuple):
    """A node's link in the circle of its segment (see `watchers`). The circle is ordered by `position`."""

    position: int
    node: str
    link: Link
    address: Address


class Layout(NamedTuple):
    """The addresses and networks of one node. Strings are in canonical form."""

    source: object
    """The part of the profile that this was derived from."""
    gateways: list[str]
    addresses: dict[str, list[str]]
    """The node's addresses, each with all addresses of the first link that has it."""
    networks: list[tuple[Network, Link]]
    """Each network in which a link can announce addresses."""
    routes: list[tuple[Network, Link]]
    """Each network that a link only has a route to, in which it can announce `layer2` addresses."""
    probed: list[tuple[Network, CircleEntry]]
    """Each link that can be probed, with the network that identifies its segment."""
    stand_ins: dict[str, Link]
    """For the name of each link without a subnet, the link that is probed in its place."""


def layouts_of(profiles: Mapping[str, NodeProfile], earlier: Mapping[str, Layout]) -> dict[str, Layout]:
    """Returns the layout of each node, by name. The `earlier` ones are reused if they still apply."""
    layouts = {}
    for name, node in profiles.items():
        layout = earlier.get(name)
        if layout is None or layout.source != (node.links, node.gateways):
            layout = _derive(name, node)
        layouts[name] = layout
    return layouts


def _derive(name: str, node: NodeProfile) -> Layout:
    layout = Layout((node.links, node.gateways), [*map(str, node.gateways)], {}, [], [], [], {})
    uplink = max(node.links, key=lambda link: (bool(link.networks), link.is_default), default=None)
    for link in node.links:
        if uplink and not link.networks:
            layout.stand_ins[link.name] = uplink
        texts = [str(own.ip) for own in link.addresses]
        for text in texts:
            layout.addresses.setdefault(text, texts)
        if link.state != "unused":
            layout.networks.extend((_intern(network), link) for network in link.networks)
            layout.routes.extend((_intern(network), link) for network in link.routes)
        inside = [own for own in link.addresses if own.network.prefixlen < own.max_prefixlen]
        if inside and link.hardware and link.state in {"up", "recovering"}:
            own = min(inside, key=lambda own: (own.version, int(own.ip)))
            # Order by hash, because nodes with similar names often share a rack, and so a power supply.
            layout.probed.append(
                (_intern(own.network), CircleEntry(crc32(name.encode()), name, link, own.ip))
            )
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
