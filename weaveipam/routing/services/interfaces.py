"""Reads which interfaces of this host can get the addresses of Services, and whether their links are up."""

from __future__ import annotations

import math
import re
import socket
import struct
from collections.abc import Collection, Iterable, Iterator
from ipaddress import ip_address

from pyroute2.netlink.rtnl import (
    RTM_DELLINK,
    RTM_GETLINK,
    RTM_GETROUTE,
    RTM_NEWLINK,
    RTMGRP_IPV4_IFADDR,
    RTMGRP_IPV6_IFADDR,
    RTMGRP_LINK,
)

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.abilities import Link, LinkState
from weaveipam.routing.chains import POD_DEVICES
from weaveipam.routing.model import Address
from weaveipam.routing.netlink import FAMILIES, Netlink, Request, attributes, parsed
from weaveipam.routing.services.gratuitous_arp import ETHERNET
from weaveipam.routing.tunnel import DEVICE as TUNNEL
from weaveipam.routing.underlay import Assigned, Interface, is_of_service

RECOVERY_S = 10.0
"""Seconds for which a link that was down comes last, so that a loose cable does not move addresses about."""
ROUTES_S = 30.0
"""Most seconds between two looks at the default routes. The table has a route for each node."""
IPVS_DEVICE = "kube-ipvs0"
"""In IPVS mode, kube-proxy puts the addresses of all Services on this device."""

_OF_PODS = (POD_DEVICES, "cali", "lxc")
"""How the interfaces to pods begin: ours, Calico's and Cilium's."""
_IFINFO = struct.Struct("=2xHiI4x")
"""`ifinfomsg`: kind of hardware, index, flags."""
_RUNNING, _CARRIER, _NO_ARP = 0x40, 0x10000, 0x80
"""`IFF_...`. The kernel clears the first up to a second after the second."""
_HARDWARE, _NAME, _MASTER = 1, 3, 10
"""`IFLA_...`."""
_ROUTE_BYTES, _MAIN_TABLE = 12, 254
_DEVICE, _GATEWAY, _METRIC, _MULTIPATH = 4, 5, 6, 9
"""`RTA_...`."""
_NEXT_HOP = struct.Struct("=H2xi")
"""`rtnexthop`: length, index of the device."""
_INDEX = struct.Struct("=4xi")
"""Index of the device, in messages about links and addresses."""


class Interfaces:
    """The interfaces at the last `read`."""

    def __init__(self, config: RoutesConfig, netlink: Netlink) -> None:
        self._config = config
        self._netlink = netlink
        self.indices: dict[str, int] = {}
        """Of all devices, by name."""
        self.links: dict[int, Link] = {}
        """By index; without our own devices, those of pods, and the ports of bridges and bonds."""
        self.gateways: tuple[Address, ...] = ()
        """Of the default routes."""
        self._default = 0
        """The device of the best default route. It stays while there is none, as when its link is down."""
        self._routes_at = -math.inf
        self._recovered_at: dict[int, float] = {}

    def forget_routes(self) -> None:
        """Makes the next `read` look at the default routes."""
        self._routes_at = -math.inf

    def read(self, own: Iterable[Assigned], now: float) -> None:
        """
        Reads the devices. `own` are the host's addresses.

        Raises:
            OSError: the kernel refuses.
        """
        if now >= self._routes_at + ROUTES_S:
            hops, self._routes_at = list(_default_hops(self._netlink)), now
            self.gateways = tuple(dict.fromkeys(gateway for _, gateway in hops if gateway is not None))
            self._default = hops[0][0] if hops else self._default
        addresses: dict[int, list[Interface]] = {}
        for assigned in own:
            addresses.setdefault(assigned.device, []).append(assigned.interface)
        indices, links = {}, {}
        for entry in self._netlink.read(Request(RTM_GETLINK, {})):
            kind, index, flags = _IFINFO.unpack_from(entry)
            values = attributes(entry, _IFINFO.size)
            name = values[_NAME].rstrip(b"\0").decode(errors="replace")
            indices[name] = index
            hardware = values[_HARDWARE].hex(":") if kind == ETHERNET and not flags & _NO_ARP else ""
            link = Link(name, tuple(addresses.get(index, ())), hardware, is_default=index == self._default)
            is_part = _MASTER in values or name.startswith(_OF_PODS)
            is_ours = name in {TUNNEL, IPVS_DEVICE, self._config.service_device}
            if not is_ours and (link.networks or (not is_part and (hardware or link.addresses))):
                links[index] = self._with_state(link, index, flags, now)
        self.indices, self.links = indices, links
        self._recovered_at = {index: at for index, at in self._recovered_at.items() if index in links}

    def _with_state(self, link: Link, index: int, flags: int, now: float) -> Link:
        patterns = self._config.interfaces
        if patterns and not any(re.fullmatch(pattern, link.name) for pattern in patterns):
            return link._replace(state="unused")
        before = self.links.get(index, link)
        if not (flags & _RUNNING and flags & _CARRIER):
            # Linux and network managers remove addresses then, but the segment is still that of this link.
            addresses = tuple(dict.fromkeys((*before.addresses, *link.addresses)))
            return link._replace(state="down", addresses=addresses)
        if before.state == "down":
            self._recovered_at[index] = now + RECOVERY_S
        state: LinkState = "recovering" if now < self._recovered_at.get(index, now) else "up"
        return link._replace(state=state)


def _default_hops(netlink: Netlink) -> Iterator[tuple[int, Address | None]]:
    """The device and gateway of each default route. IPv4 comes first, and then the lowest metric."""
    for family in FAMILIES.values():
        request = Request(RTM_GETROUTE, {"family": family, "table": _MAIN_TABLE})
        entries = netlink.read(request, lambda entry: entry[1] == 0 and entry[4] == _MAIN_TABLE)
        routes = [attributes(entry, _ROUTE_BYTES) for entry in entries]
        for values in sorted(routes, key=lambda values: struct.unpack("=I", values.get(_METRIC, bytes(4)))):
            if _DEVICE in values:
                yield struct.unpack("=i", values[_DEVICE])[0], _gateway(values)
            rest = values.get(_MULTIPATH, b"")
            while rest:
                length, device = _NEXT_HOP.unpack_from(rest)
                yield device, _gateway(attributes(rest[:length], _NEXT_HOP.size))
                rest = rest[length:]


def _gateway(values: dict[int, bytes]) -> Address | None:
    return ip_address(values[_GATEWAY]) if _GATEWAY in values else None


class Changes(socket.socket):
    """Changes of links and addresses in the present network namespace. Readable when there are some."""

    def __init__(self) -> None:
        """Starts to listen. Raises an OSError if the kernel refuses."""
        super().__init__(socket.AF_NETLINK, socket.SOCK_RAW)
        self.setblocking(False)
        self.bind((0, RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR))

    def take(self, devices: Collection[int]) -> bool:
        """Reads all changes. Returns whether the link or an own address of these devices may have changed."""
        is_changed = False
        while True:
            try:
                data = self.recv(1 << 16)
            except BlockingIOError:
                return is_changed
            except OSError:  # the buffer was too small for all changes
                is_changed = True
                continue
            for kind, *_, entry in parsed(data):
                if _INDEX.unpack_from(entry)[0] in devices:
                    is_changed |= kind in {RTM_NEWLINK, RTM_DELLINK} or not is_of_service(entry)
