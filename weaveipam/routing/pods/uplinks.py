"""
Finds the uplinks, which are the devices that lead to other nodes, and the MTU of those paths.

The uplinks come from route lookups. The device that has the node's address is not a reliable guide, because
with BGP to each host it is `lo` or a dummy device.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import cache, partial
from ipaddress import ip_address

from weaveipam.routing.kernel.links import read_link
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import next_hops
from weaveipam.routing.model import Address

LOOKUPS_MAX = 16
"""The most nodes whose routes are looked up in one reconciliation."""
_HOST_BITS = {4: 8, 6: 64}
"""Nodes whose addresses differ only in this many low bits are assumed to share a route, by IP version."""
_VIA_DEFAULT_ROUTE = {4: ip_address("198.51.100.1"), 6: ip_address("2001:db8::1")}
"""Documentation addresses, which only a default route matches. No packet is sent to them."""


def read_uplinks(
    netlink: Netlink, own: Address, device: int, nodes: Iterable[Address], tunnel: int
) -> dict[int, int]:
    """
    Returns the MTU in bytes of each uplink, by device index. The result is empty if no route is known.

    If there is no route to any other node yet, the result contains the device on which nodes are expected to
    appear.

    Args:
        netlink: The netlink socket.
        own: This node's address.
        device: The index of the device that has this address.
        nodes: The addresses of the other nodes.
        tunnel: The index of the tunnel, which never counts as an uplink.

    Raises:
        OSError: the kernel rejects a request.
    """
    link_of = cache(partial(read_link, netlink))

    def uplinks_to(targets: Iterable[Address]) -> dict[int, int]:
        mtus: dict[int, int] = {}
        for target in targets:
            for index, route_mtu in next_hops(netlink, own, target):
                link = link_of(index)
                if index != tunnel and link is not None and link.reach != "loopback":
                    mtus[index] = min(mtus.get(index, link.mtu), route_mtu or link.mtu)
        return mtus

    if mtus := uplinks_to(_sample([node for node in nodes if node.version == own.version])):
        return mtus
    link = link_of(device)
    return (
        {device: link.mtu}
        if link is not None and link.can_reach_other_hosts
        else uplinks_to([_VIA_DEFAULT_ROUTE[own.version]])
    )


def _sample(nodes: Collection[Address]) -> list[Address]:
    """Returns one node per subnet, from an evenly spread sample of the subnets if there are many."""
    networks = {int(node) >> _HOST_BITS[node.version]: node for node in sorted(nodes, key=int)}
    return [*networks.values()][:: len(networks) // LOOKUPS_MAX + 1]
