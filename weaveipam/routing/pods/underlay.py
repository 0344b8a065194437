"""
Reads how this host is connected to the *underlay*, the network between the nodes.

The host's addresses, subnets and default gateways determine which nodes it can reach without the tunnel, and
whether the routes for a pool would cut the host off from its own network.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.routing.kernel.addresses import read_addresses
from weaveipam.routing.kernel.links import name_of, read_link
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import (
    MAIN_TABLE,
    RTN_UNICAST,
    RTPROT_BOOT,
    RTPROT_DHCP,
    RTPROT_RA,
    RTPROT_STATIC,
    RouteHeader,
    default_hops,
    dump_routes,
)
from weaveipam.routing.model import IPVS_DEVICE, Address, DeviceAddress, Prefix

_CONFIGURED = frozenset({RTPROT_BOOT, RTPROT_STATIC, RTPROT_RA, RTPROT_DHCP})
"""The protocols of configured routes. Routing daemons, which know pods too, use others."""


class StaticRoute(NamedTuple):
    """A configured route to a specific network. It prints as in `ip route`."""

    prefix: Prefix
    gateway: Address | None
    device_name: str

    def __str__(self) -> str:
        via = f" via {self.gateway}" if self.gateway else ""
        return f"{self.prefix}{via} dev {self.device_name}"


@dataclass(frozen=True, slots=True)
class Underlay:
    """A snapshot of how this host reaches other hosts."""

    assigned: tuple[DeviceAddress, ...]
    """
    The host's addresses that have a subnet, and the node address. Excludes tunnel and Service addresses.
    """
    gateways: tuple[Address, ...]
    """The gateways of the default routes."""
    without_segment: frozenset[int] = frozenset()
    """The indexes of the devices in `assigned` that are not on a layer 2 segment, such as WireGuard's."""
    device_names: Mapping[int, str] = field(default_factory=dict)
    """The name of each device in `assigned`, by index."""
    routes: tuple[StaticRoute, ...] = ()
    """The configured routes of the main table, except default routes and routes to single local pods."""
    default_devices: frozenset[int] = frozenset()
    """The indexes of the devices of the default routes."""

    def is_neighbour(self, node: Address, *, on_segment: bool = False) -> bool:
        """
        Returns whether a node is in one of this host's subnets, and so is reachable without a router.

        With `on_segment`, subnets on devices that are not on a layer 2 segment, such as VPNs, do not count.
        """
        return any(
            node in assigned.interface.network and node != assigned.interface.ip
            for assigned in self.assigned
            if assigned.interface.version == node.version
            and not (on_segment and assigned.device in self.without_segment)
        )

    def device_of(self, node: Address) -> int | None:
        """Returns the index of the device that has this address, or None if this host does not have it."""
        return next((assigned.device for assigned in self.assigned if assigned.interface.ip == node), None)


def read_underlay(netlink: Netlink, own: Address | None, tunnel: int) -> Underlay:
    """
    Reads the current underlay from the kernel.

    Args:
        netlink: The netlink socket.
        own: The node's address, which is included even if it has no subnet.
        tunnel: The index of the tunnel, whose addresses are omitted.

    Raises:
        OSError: the kernel rejects a request.
    """
    ipvs = read_link(netlink, IPVS_DEVICE)  # it can have thousands of addresses
    skipped = {tunnel, ipvs and ipvs.number}
    assigned = tuple(
        entry.assigned
        for entry in read_addresses(netlink, lambda header: header.device not in skipped)
        if not entry.is_service and (entry.header.has_neighbours or entry.assigned.interface.ip == own)
    )
    links = {device: read_link(netlink, device) for device in {address.device for address in assigned}}
    without_segment = frozenset(device for device, link in links.items() if link and link.reach != "segment")
    routes = [*dump_routes(netlink, lambda header: header.is_default or _is_static(header), MAIN_TABLE)]
    gateways = tuple(gateway for _, gateway in default_hops(routes) if gateway)
    static = tuple(
        StaticRoute(route.prefix, gateway, name_of(device))
        for route in routes
        for device, gateway in route.hops
        if route.prefix.prefixlen and (gateway or route.prefix.num_addresses > 1)
    )
    names = {device: name_of(device) for device in links}
    default_devices = frozenset(device for device, _ in default_hops(routes))
    return Underlay(assigned, gateways, without_segment, names, static, default_devices)


def _is_static(header: RouteHeader) -> bool:
    return header.protocol in _CONFIGURED and header.table == MAIN_TABLE and header.kind == RTN_UNICAST


def api_service() -> Address | None:
    """
    Returns the cluster IP of the `kubernetes` Service, or None if this process does not run in a pod.

    This address lies in the Service CIDR, so a pool that contains it overlaps the Service CIDR.
    """
    try:
        return ip_address(os.environ.get("KUBERNETES_SERVICE_HOST", ""))
    except ValueError:
        return None


def contains(outer: Prefix, inner: Prefix) -> bool:
    """Returns whether `outer` contains `inner`, which is never the case if their IP versions differ."""
    return outer.version == inner.version and (
        outer.network_address <= inner.network_address  # type: ignore[operator] # the versions are equal
        and inner.broadcast_address <= outer.broadcast_address  # type: ignore[operator] # as above
    )
