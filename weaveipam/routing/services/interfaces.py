"""Tracks which of this host's interfaces can hold Service addresses, and whether their links are up."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from ipaddress import IPv4Address

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import Link, LinkState
from weaveipam.routing.kernel.links import read_links
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import RTN_UNICAST, RTPROT_KERNEL, RouteHeader, default_hops, dump_routes
from weaveipam.routing.kernel.sysctls import device_sysctl
from weaveipam.routing.model import (
    IPVS_DEVICE,
    POD_DEVICES,
    TUNNEL_DEVICE,
    Address,
    DeviceAddress,
    DeviceState,
    Interface,
    Prefix,
)

CARRIER_S = 3.0
"""Seconds without a carrier before a link counts as down. TCP connections survive a shorter outage."""
RECOVERY_S = 10.0
"""Seconds for which a recovered link has the lowest priority, so that a flapping link moves no addresses."""
ROUTES_S = 30.0
"""The maximum seconds between reads of the routes. A read is costly, with a route for each node."""
LINK_ROUTES_MAX = 16
"""The most on-link routes that a link reports."""
SKIPPED_DEVICE = "dummy-lb0"
"""The device that replaces `service_device` for addresses that Calico could choose. Calico skips its name."""

_POD_INTERFACE_PREFIXES = (POD_DEVICES, "cali", "lxc")
"""The name prefixes of pod interfaces: ours, Calico's and Cilium's."""


class Interfaces:
    """The host's interfaces, as of the last `read`."""

    def __init__(self, config: RoutesConfig, netlink: Netlink) -> None:
        self._config = config
        self._netlink = netlink
        self.indices: dict[str, int] = {}
        """The index of every device, by name."""
        self.links: dict[int, Link] = {}
        """
        The candidate links by index, excluding our own devices, pod interfaces, and bridge and bond ports.
        """
        self.hardware: set[str] = set()
        """The MAC addresses of all devices, because a bond can send with those of its ports."""
        self.bond_ports: tuple[str, ...] = ()
        """See `NodeProfile.bond_ports`."""
        self._routes: dict[tuple[int, Prefix], float] = {}
        """The device index and subnet of each on-link route, with the time from which it counts as gone."""
        self.gateways: tuple[Address, ...] = ()
        """The gateways of the default routes."""
        self._default = 0
        """
        The device index of the best default route. It is kept while there is none, as during a link outage.
        """
        self._routes_read_at = -math.inf
        self._recovered_at: dict[int, float] = {}
        """When each link that has come back up stops being `recovering`."""
        self._down_at: dict[int, float] = {}
        """When each link that has lost its carrier will count as down."""

    @property
    def unplugged(self) -> tuple[str, ...]:
        """The names of the links that have no carrier but do not count as down yet."""
        return tuple(self.links[index].name for index in self._down_at)

    @property
    def has_ipvs(self) -> bool:
        """Whether kube-proxy runs in IPVS mode, in which it adds all Service addresses to the host."""
        return IPVS_DEVICE in self.indices

    @property
    def due_at(self) -> float:
        """The next time at which a timer changes the state of a link."""
        return min([math.inf, *self._recovered_at.values(), *self._down_at.values()])

    def usable(self, names: Iterable[str], address: Address) -> list[int]:
        """
        Returns the indexes of those of the named links that could serve an address without a route to it.

        `rp_filter` drops all IPv4 packets on such a link, even in loose mode. Responding there would take
        clients away from the uplink, if both links are on one segment.
        """
        indexes = (self.indices.get(name, 0) for name in names)
        return [
            index
            for index in indexes
            if (link := self.links.get(index)) and link.hardware and link.state != "down"
            if not (isinstance(address, IPv4Address) and device_sysctl(link.name, "rp_filter"))
        ]

    def forget_routes(self) -> None:
        """Makes the next `read` reload the routes."""
        self._routes_read_at = -math.inf

    def read(self, own: Iterable[DeviceAddress], now: float) -> None:
        """
        Reads the devices from the kernel. `own` are the host's own addresses.

        Raises:
            OSError: the kernel rejects a request.
        """
        if now >= self._routes_read_at + ROUTES_S:
            routes = [*dump_routes(self._netlink, self._is_relevant, type=RTN_UNICAST)]
            hops, self._routes_read_at = default_hops(routes), now
            self.gateways = tuple(dict.fromkeys(gateway for _, gateway in hops if gateway is not None))
            self._default = hops[0][0] if hops else self._default
            self._note_subnets(
                (
                    (hop[0], it.prefix)
                    for it in routes
                    for hop in it.hops
                    if it.prefix.prefixlen and not hop[1]
                ),
                now,
            )
        addresses: dict[int, list[Interface]] = {}
        for assigned in own:
            addresses.setdefault(assigned.device, []).append(assigned.interface)
        indices, links, macs, ports = {}, {}, set(), set()
        for device in read_links(self._netlink):
            name, index, hardware = device[:3]
            indices[name] = index
            macs.add(hardware)
            if hardware and device.port_of == "bond":
                ports.add(hardware)
            link = Link(name, tuple(addresses.get(index, ())), hardware, is_default=index == self._default)
            is_port_or_pod = device.port_of or name.startswith(_POD_INTERFACE_PREFIXES)
            is_ours = name in {TUNNEL_DEVICE, IPVS_DEVICE, SKIPPED_DEVICE, self._config.service_device}
            if not is_ours and (link.networks or (not is_port_or_pod and (hardware or link.addresses))):
                links[index] = self._with_state(self._with_routes(link, index), index, device, now)
        self.indices, self.links, self.hardware = indices, links, macs - {""}
        self.bond_ports = tuple(sorted(ports.difference(link.hardware for link in links.values())))
        self._recovered_at = {
            index: at for index, at in self._recovered_at.items() if index in links and now < at
        }
        self._down_at = {index: at for index, at in self._down_at.items() if index in links}

    def _is_relevant(self, header: RouteHeader) -> bool:
        is_configured = header.protocol not in {self._config.protocol, RTPROT_KERNEL}
        is_subnet = is_configured and header.length > 0 and not header.is_single
        return header.kind == RTN_UNICAST and (is_subnet or header.is_default)

    def _note_subnets(self, routes: Iterable[tuple[int, Prefix]], now: float) -> None:
        """Notes the on-link routes. A missing one stays for now, as a network manager may be replacing it."""
        kept = {route: min(until, now + RECOVERY_S) for route, until in self._routes.items() if now < until}
        present = (route for route in routes if not route[1].is_link_local)
        self._routes = kept | dict.fromkeys(present, math.inf)

    def _with_routes(self, link: Link, index: int) -> Link:
        """Returns the link with the on-link routes that do not follow from its addresses."""
        subnets = (subnet for device, subnet in self._routes if device == index and link.hardware)
        routes = [subnet for subnet in subnets if subnet not in link.networks]
        return link._replace(routes=tuple(routes[:LINK_ROUTES_MAX]))

    def _with_state(self, link: Link, index: int, device: DeviceState, now: float) -> Link:
        """Returns the link with its state, which is debounced with `CARRIER_S` and `RECOVERY_S`."""
        patterns = self._config.interfaces
        if patterns and not any(re.fullmatch(pattern, link.name) for pattern in patterns):
            return link._replace(state="unused")
        before, down_at = self.links.get(index, link), self._down_at.pop(index, now + CARRIER_S)
        if not device.has_carrier:
            # Linux and network managers remove the addresses of such a link. Remember them, because the link
            # still belongs to the same segment.
            addresses = tuple(dict.fromkeys((*before.addresses, *link.addresses)))
            link = link._replace(addresses=addresses, routes=before.routes)
            if device.is_up and index in self.links and before.state != "down" and now < down_at:
                self._down_at[index] = down_at
                return link._replace(state=before.state)
            return link._replace(state="down")
        if before.state == "down":
            self._recovered_at[index] = now + RECOVERY_S
        state: LinkState = "recovering" if now < self._recovered_at.get(index, now) else "up"
        return link._replace(state=state)
