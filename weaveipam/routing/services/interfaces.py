"""Reads which interfaces of this host can get the addresses of Services, and whether their links are up."""

from __future__ import annotations

import math
import re
import struct
from collections.abc import Iterable, Iterator

from pyroute2.netlink.rtnl import RTM_GETLINK

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import Link, LinkState
from weaveipam.routing.chains import POD_DEVICES
from weaveipam.routing.model import TUNNEL_DEVICE, Address
from weaveipam.routing.netlink import Netlink, Request, attributes
from weaveipam.routing.services.gratuitous_arp import ETHERNET
from weaveipam.routing.underlay import DeviceAddress, Interface, default_routes, gateway_of

CARRIER_S = 3.0
"""Seconds without a carrier after which a link is down. TCP connections survive a shorter gap."""
RECOVERY_S = 10.0
"""Seconds for which a link that was down comes last, so that a loose cable does not move addresses about."""
ROUTES_S = 30.0
"""Most seconds between two reads of the default routes. The table has a route for each node."""
IPVS_DEVICE = "kube-ipvs0"
"""In IPVS mode, kube-proxy puts the addresses of all Services on this device."""
SKIPPED_DEVICE = "dummy-lb0"
"""Replaces `service_device` for addresses that Calico could choose there. Calico skips this name."""

_OF_PODS = (POD_DEVICES, "cali", "lxc")
"""How the interfaces to pods begin: ours, Calico's and Cilium's."""
_IFINFO = struct.Struct("=2xHiI4x")
"""`ifinfomsg`: kind of hardware, index, flags."""
_RUNNING, _CARRIER, _NO_ARP, _UP = 0x40, 0x10000, 0x80, 0x1
"""`IFF_...`. The kernel clears the first up to a second after the second."""
_HARDWARE, _NAME, _MASTER = 1, 3, 10
"""`IFLA_...`."""
_DEVICE, _MULTIPATH = 4, 9
"""`RTA_...`."""
_NEXT_HOP = struct.Struct("=H2xi")
"""`rtnexthop`: length, index of the device."""


class Interfaces:
    """The interfaces at the last `read`."""

    def __init__(self, config: RoutesConfig, netlink: Netlink) -> None:
        self._config = config
        self._netlink = netlink
        self.indices: dict[str, int] = {}
        """The indices of all devices, by name."""
        self.links: dict[int, Link] = {}
        """The links by index, without our own devices, those of pods, and ports of bridges and bonds."""
        self.gateways: tuple[Address, ...] = ()
        """The gateways of the default routes."""
        self._default = 0
        """The device of the best default route. It stays while there is none, as when its link is down."""
        self._routes_at = -math.inf
        self._recovered_at: dict[int, float] = {}
        self._down_at: dict[int, float] = {}
        """When each link that has lost its carrier counts as down."""

    @property
    def unplugged(self) -> tuple[str, ...]:
        """The links without a carrier that do not count as down yet."""
        return tuple(self.links[index].name for index in self._down_at)

    @property
    def due_at(self) -> float:
        """When the state of a link changes by itself."""
        return min([math.inf, *self._recovered_at.values(), *self._down_at.values()])

    def forget_routes(self) -> None:
        """Makes the next `read` look at the default routes."""
        self._routes_at = -math.inf

    def read(self, own: Iterable[DeviceAddress], now: float) -> None:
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
            is_ours = name in {TUNNEL_DEVICE, IPVS_DEVICE, SKIPPED_DEVICE, self._config.service_device}
            if not is_ours and (link.networks or (not is_part and (hardware or link.addresses))):
                links[index] = self._with_state(link, index, flags, now)
        self.indices, self.links = indices, links
        self._recovered_at = {
            index: at for index, at in self._recovered_at.items() if index in links and now < at
        }
        self._down_at = {index: at for index, at in self._down_at.items() if index in links}

    def _with_state(self, link: Link, index: int, flags: int, now: float) -> Link:
        patterns = self._config.interfaces
        if patterns and not any(re.fullmatch(pattern, link.name) for pattern in patterns):
            return link._replace(state="unused")
        before, down_at = self.links.get(index, link), self._down_at.pop(index, now + CARRIER_S)
        if not (flags & _RUNNING and flags & _CARRIER):
            # Linux and network managers remove addresses then, but the segment is still that of this link.
            addresses = tuple(dict.fromkeys((*before.addresses, *link.addresses)))
            if flags & _UP and index in self.links and before.state != "down" and now < down_at:
                self._down_at[index] = down_at
                return link._replace(state=before.state, addresses=addresses)
            return link._replace(state="down", addresses=addresses)
        if before.state == "down":
            self._recovered_at[index] = now + RECOVERY_S
        state: LinkState = "recovering" if now < self._recovered_at.get(index, now) else "up"
        return link._replace(state=state)


def _default_hops(netlink: Netlink) -> Iterator[tuple[int, Address | None]]:
    """The device and gateway of each hop of `default_routes`."""
    for values in default_routes(netlink):
        if _DEVICE in values:
            yield struct.unpack("=i", values[_DEVICE])[0], gateway_of(values)
        rest = values.get(_MULTIPATH, b"")
        while rest:
            length, device = _NEXT_HOP.unpack_from(rest)
            yield device, gateway_of(attributes(rest[:length], _NEXT_HOP.size))
            rest = rest[length:]
