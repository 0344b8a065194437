"""
Reads and sets what connects this host to its own pods.

`weaveipam-veth` and `ptp` both give a pod a pair of devices. The host's end has the pod's gateways as its
addresses, and a route to each address of the pod.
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
"""Of `rtmsg`: family, prefix length, table, protocol, type."""
_BOOT, _UNICAST = 3, 1
"""The protocol and the type of the plugins' routes."""
_GLOBAL_SCOPE, _HOST_SCOPE = 0, 254
_DST, _OIF, _GATEWAY = 1, 4, 5
"""`RTA_...`."""
_ADDRESS = 1
"""`IFA_...`."""
_NODAD, _NOPREFIXROUTE = 0x2, 0x200
"""`IFA_F_...`."""
_INDEX = struct.Struct("=I")


class Part(NamedTuple):
    """A route to a pod, or a gateway of it."""

    device: int
    address: Address
    is_route: bool

    def request(self) -> Request:
        """The change that adds it as the plugins do. It replaces no other route to the address."""
        if not self.is_route:
            assigned = DeviceAddress(ip_interface(self.address), self.device)
            return address_request(RTM_NEWADDR, assigned, ("IFA_FLAGS", _NODAD | _NOPREFIXROUTE))
        fields = {"family": FAMILIES[self.address.version], "dst_len": self.address.max_prefixlen}
        fields |= {"table": MAIN_TABLE, "proto": _BOOT, "scope": _HOST_SCOPE, "type": _UNICAST}
        values = [("RTA_DST", str(self.address)), ("RTA_OIF", self.device)]
        return Request(RTM_NEWROUTE, fields, values, NLM_F_CREATE | NLM_F_EXCL)


def may_be_route(entry: bytes) -> bool:
    """Whether the kernel's entry for a route has the form of one to a pod."""
    family, *rest = _ROUTE.unpack_from(entry)
    return rest == [HOST_LENGTHS.get(family), MAIN_TABLE, _BOOT, _UNICAST]


def may_be_gateway(entry: bytes) -> bool:
    """Whether the kernel's entry for an address has the form of a pod's gateway."""
    family, length, _, scope, _ = IFADDR.unpack_from(entry)
    return bool(length == HOST_LENGTHS.get(family) and scope == _GLOBAL_SCOPE)


def routes_of(entries: Iterable[bytes]) -> list[Part]:
    """Decodes entries for which `may_be_route` holds. Leaves out routes through a gateway."""
    return [
        Part(_INDEX.unpack(values[_OIF])[0], ip_address(values[_DST]), is_route=True)
        for values in (attributes(entry, _ROUTE.size) for entry in entries)
        if _OIF in values and _GATEWAY not in values
    ]


def read_parts(netlink: Netlink) -> list[Part]:
    """
    Reads the routes, and then the addresses, that have the form of those of pods, on any device.

    Raises:
        OSError: the kernel refuses.
    """
    parts = []
    for family in FAMILIES.values():
        request = Request(RTM_GETROUTE, {"family": family, "proto": _BOOT, "table": MAIN_TABLE})
        parts += routes_of(netlink.read(request, may_be_route))
    for entry in netlink.read(Request(RTM_GETADDR, {}), may_be_gateway):
        address = ip_address(attributes(entry, IFADDR.size)[_ADDRESS])
        parts.append(Part(IFADDR.unpack_from(entry)[-1], address, is_route=False))
    return parts


def pod_device(device: int) -> str | None:
    """The name of the device with an index; None if it is gone, or cannot be that of a pod."""
    try:
        name = socket.if_indextoname(device)
    except OSError:
        return None
    return name if name.startswith(POD_DEVICES) else None
