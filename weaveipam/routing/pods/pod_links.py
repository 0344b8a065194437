"""
Reads and recreates the kernel entries that connect this host to its local pods.

`weaveipam-veth` and `ptp` both connect a pod with a veth pair. The host's end has the pod's gateway
addresses, and a host route to each address of the pod.
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_interface
from typing import NamedTuple

from pyroute2.netlink import NLM_F_CREATE, NLM_F_EXCL
from pyroute2.netlink.rtnl import RTM_NEWADDR, RTM_NEWROUTE

from weaveipam.routing.kernel.addresses import (
    IFA_F_NODAD,
    IFA_F_NOPREFIXROUTE,
    RT_SCOPE_HOST,
    AddressHeader,
    address_request,
    is_global,
    read_addresses,
)
from weaveipam.routing.kernel.links import name_of
from weaveipam.routing.kernel.netlink import FAMILIES, Netlink, Request
from weaveipam.routing.kernel.routes import (
    MAIN_TABLE,
    RTN_UNICAST,
    RTPROT_BOOT,
    Route,
    RouteHeader,
    dump_routes,
)
from weaveipam.routing.model import POD_DEVICES, Address, DeviceAddress


class LinkPart(NamedTuple):
    """One part of a pod's link on the host: either a route to the pod, or one of its gateway addresses."""

    device: int
    address: Address
    is_route: bool

    def request(self) -> Request:
        """Returns the request that adds this part as the CNI plugins do. It never replaces another route."""
        if not self.is_route:
            assigned = DeviceAddress(ip_interface(self.address), self.device)
            return address_request(RTM_NEWADDR, assigned, ("IFA_FLAGS", IFA_F_NODAD | IFA_F_NOPREFIXROUTE))
        fields = {"family": FAMILIES[self.address.version], "dst_len": self.address.max_prefixlen}
        fields |= {"table": MAIN_TABLE, "proto": RTPROT_BOOT, "scope": RT_SCOPE_HOST, "type": RTN_UNICAST}
        values = [("RTA_DST", str(self.address)), ("RTA_OIF", self.device)]
        return Request(RTM_NEWROUTE, fields, values, NLM_F_CREATE | NLM_F_EXCL)


def may_be_route(header: RouteHeader) -> bool:
    """Returns whether a route looks like those that the CNI plugins create."""
    return header.is_single and (header.table, header.protocol, header.kind) == (
        MAIN_TABLE,
        RTPROT_BOOT,
        RTN_UNICAST,
    )


def may_be_gateway(header: AddressHeader) -> bool:
    """Returns whether an address looks like a pod's gateway address."""
    return is_global(header) and not header.has_neighbours


def routes_of(routes: Iterable[Route]) -> list[LinkPart]:
    """Converts routes that satisfy `may_be_route`, and skips routes via a gateway."""
    return [
        LinkPart(device, route.prefix.network_address, is_route=True)
        for route in routes
        for device, gateway in route.hops
        if gateway is None
    ]


def read_parts(netlink: Netlink) -> list[LinkPart]:
    """
    Returns the routes, followed by the addresses, that look like parts of a pod's link, on any device.

    Raises:
        OSError: the kernel rejects the request.
    """
    parts = routes_of(dump_routes(netlink, may_be_route, MAIN_TABLE, proto=RTPROT_BOOT))
    gateways = (entry.assigned for entry in read_addresses(netlink, may_be_gateway))
    return parts + [LinkPart(device, interface.ip, is_route=False) for interface, device in gateways]


def pod_device(device: int) -> str | None:
    """Returns the name of the device with this index, or None if it is gone or is not a pod's veth."""
    name = name_of(device)
    return name if name.startswith(POD_DEVICES) else None
