"""
Reads and recreates the kernel entries that connect this host to its local pods.

`weaveipam-veth` and `ptp` both connect a pod with a veth pair. The host's end has the pod's gateway
addresses, and a host route to each address of the pod.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable
from ipaddress import ip_address, ip_interface
from typing import NamedTuple

from pyroute2.netlink import NLM_F_CREATE, NLM_F_EXCL
from pyroute2.netlink.rtnl import RTM_GETADDR, RTM_GETROUTE, RTM_NEWADDR, RTM_NEWROUTE

from weaveipam.routing.chains import POD_DEVICES
from weaveipam.routing.model import Address
from weaveipam.routing.netlink import FAMILIES, HOST_LENGTHS, Netlink, Request, attributes
from weaveipam.routing.route_table import MAIN_TABLE
from weaveipam.routing.underlay import IFADDR, DeviceAddress, address_request

_ROUTE = struct.Struct("=BBxxBBxB4x")
"""The family, prefix length, table, protocol and type in an `rtmsg`."""
_BOOT, _UNICAST = 3, 1
"""The protocol and the type of the routes that the CNI plugins create."""
_GLOBAL_SCOPE, _HOST_SCOPE = 0, 254
_DST, _OIF, _GATEWAY = 1, 4, 5
"""`RTA_*` attribute numbers."""
_ADDRESS = 1
"""The attribute number `IFA_ADDRESS`."""
_NODAD, _NOPREFIXROUTE = 0x2, 0x200
"""`IFA_F_*` flags."""
_INDEX = struct.Struct("=I")


class LinkPart(NamedTuple):
    """One part of a pod's link on the host: either a route to the pod, or one of its gateway addresses."""

    device: int
    address: Address
    is_route: bool

    def request(self) -> Request:
        """Returns the request that adds this part as the CNI plugins do. It never replaces another route."""
        if not self.is_route:
            assigned = DeviceAddress(ip_interface(self.address), self.device)
            return address_request(RTM_NEWADDR, assigned, ("IFA_FLAGS", _NODAD | _NOPREFIXROUTE))
        fields = {"family": FAMILIES[self.address.version], "dst_len": self.address.max_prefixlen}
        fields |= {"table": MAIN_TABLE, "proto": _BOOT, "scope": _HOST_SCOPE, "type": _UNICAST}
        values = [("RTA_DST", str(self.address)), ("RTA_OIF", self.device)]
        return Request(RTM_NEWROUTE, fields, values, NLM_F_CREATE | NLM_F_EXCL)


def may_be_route(entry: bytes) -> bool:
    """Returns whether a raw route entry looks like a route to a pod."""
    family, *rest = _ROUTE.unpack_from(entry)
    return rest == [HOST_LENGTHS.get(family), MAIN_TABLE, _BOOT, _UNICAST]


def may_be_gateway(entry: bytes) -> bool:
    """Returns whether a raw address entry looks like a pod's gateway address."""
    family, length, _, scope, _ = IFADDR.unpack_from(entry)
    return bool(length == HOST_LENGTHS.get(family) and scope == _GLOBAL_SCOPE)


def routes_of(entries: Iterable[bytes]) -> list[LinkPart]:
    """Decodes route entries that satisfy `may_be_route`, and skips routes via a gateway."""
    return [
        LinkPart(_INDEX.unpack(values[_OIF])[0], ip_address(values[_DST]), is_route=True)
        for values in (attributes(entry, _ROUTE.size) for entry in entries)
        if _OIF in values and _GATEWAY not in values
    ]


def read_parts(netlink: Netlink) -> list[LinkPart]:
    """
    Returns the routes, followed by the addresses, that look like parts of a pod's link, on any device.

    Raises:
        OSError: the kernel rejects the request.
    """
    parts = []
    for family in FAMILIES.values():
        request = Request(RTM_GETROUTE, {"family": family, "proto": _BOOT, "table": MAIN_TABLE})
        parts += routes_of(netlink.read(request, may_be_route))
    for entry in netlink.read(Request(RTM_GETADDR, {}), may_be_gateway):
        address = ip_address(attributes(entry, IFADDR.size)[_ADDRESS])
        parts.append(LinkPart(IFADDR.unpack_from(entry)[-1], address, is_route=False))
    return parts


def pod_device(device: int) -> str | None:
    """Returns the name of the device with this index, or None if it is gone or is not a pod's veth."""
    try:
        name = socket.if_indextoname(device)
    except OSError:
        return None
    return name if name.startswith(POD_DEVICES) else None
