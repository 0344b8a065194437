"""
Reads how this host is connected to the *underlay*, the network between the nodes.

The host's addresses, subnets and default gateways determine which nodes it can reach without the tunnel, and
whether the routes for a pool would cut the host off from its own network. An *entry* is the raw payload of
one netlink message.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface, ip_network
from typing import Any, NamedTuple, TypeAlias

from pyroute2.netlink import NLM_F_CREATE, NLM_F_REPLACE
from pyroute2.netlink.rtnl import RTM_GETADDR, RTM_GETLINK, RTM_GETROUTE, RTM_NEWADDR

from weaveipam.routing.model import Address, Prefix
from weaveipam.routing.netlink import FAMILIES, HOST_LENGTHS, Netlink, Request, attributes

Interface: TypeAlias = IPv4Interface | IPv6Interface

IFADDR = struct.Struct("=BBBBI")
"""`ifaddrmsg`: family, prefix length, flags, scope and device index."""
SERVICE_METRIC = 2087
"""The metric that marks an address in the kernel as a Service address."""
_ADDRESS, _LOCAL, _METRIC = 1, 2, 9
"""
The attribute numbers `IFA_ADDRESS`, `IFA_LOCAL` and `IFA_RT_PRIORITY`.

For an IPv6 address without a point-to-point peer, the kernel omits `IFA_LOCAL`, and reports the address
itself in `IFA_ADDRESS`.
"""
_LINK_SCOPE = 253
"""Addresses with this scope or a higher one are reachable only from the same link."""
_ROUTE_BYTES = 12
"""The size of an `rtmsg`, after which a route's attributes begin."""
_DESTINATION, _DEVICE, _GATEWAY, _PRIORITY, _VIA = 1, 4, 5, 6, 18
"""`RTA_*` attribute numbers."""
_MAIN_TABLE, _KERNEL, _UNICAST = 254, 2, 1
_CONFIGURED = frozenset({3, 4, 9, 16})
"""The route protocols `boot`, `static`, `ra` and `dhcp`. Routing daemons, which know pods too, use others."""
_LOOPBACK, _POINT_TO_POINT, _NO_ARP = 0x8, 0x10, 0x80
"""`IFF_*` flags."""


class DeviceState(NamedTuple):
    """The MTU and the `IFF_*` flags of a network device."""

    mtu: int
    flags: int

    @property
    def is_loopback(self) -> bool:
        """Whether the device is `lo`."""
        return bool(self.flags & _LOOPBACK)

    @property
    def is_segment(self) -> bool:
        """
        Whether the device is on a layer 2 segment, such as Ethernet.

        Only such a device delivers a packet to the gateway of its route, which direct routes to pods rely on.
        A VPN device ignores the gateway, and forwards by destination address.
        """
        return not self.flags & (_LOOPBACK | _POINT_TO_POINT | _NO_ARP)

    @property
    def can_reach_other_hosts(self) -> bool:
        """Whether the device can lead to other hosts. `lo` and dummy devices only hold addresses."""
        return self.is_segment or bool(self.flags & _POINT_TO_POINT)


class DeviceAddress(NamedTuple):
    """An address of this host, with its prefix length and the index of its device."""

    interface: Interface
    device: int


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


def is_service_address(entry: bytes) -> bool:
    """Returns whether a raw address entry is a Service address, rather than one of the host's own."""
    return attributes(entry, IFADDR.size).get(_METRIC) == struct.pack("=I", SERVICE_METRIC)


def read_addresses(netlink: Netlink, keep: Callable[[bytes], bool]) -> list[DeviceAddress]:
    """
    Returns the host's addresses for which `keep` accepts the raw entry, which begins with `IFADDR`.

    Raises:
        OSError: the kernel rejects the request.
    """
    return [decode_address(entry) for entry in netlink.read(Request(RTM_GETADDR, {}), keep)]


def decode_address(entry: bytes) -> DeviceAddress:
    """Decodes a raw address entry."""
    _, length, _, _, device = IFADDR.unpack_from(entry)
    values = attributes(entry, IFADDR.size)
    return _device_address(values.get(_LOCAL) or values[_ADDRESS], length, device)


@lru_cache(maxsize=1 << 12)  # a host can have thousands of Service addresses, which are read repeatedly
def _device_address(packed: bytes, length: int, device: int) -> DeviceAddress:
    return DeviceAddress(ip_interface((packed, length)), device)


def address_request(kind: int, assigned: DeviceAddress, *more: tuple[str, Any], **fields: int) -> Request:
    """
    Returns an `RTM_NEWADDR` or `RTM_DELADDR` request, with additional attributes and header fields.

    `RTM_NEWADDR` also renews an address that already exists.
    """
    interface, device = assigned
    fields.update(family=FAMILIES[interface.version], index=device, prefixlen=interface.network.prefixlen)
    values = [("IFA_LOCAL", str(interface.ip)), ("IFA_ADDRESS", str(interface.ip)), *more]
    return Request(kind, fields, values, NLM_F_CREATE | NLM_F_REPLACE if kind == RTM_NEWADDR else 0)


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
    packed = own.packed if own is not None else None

    def is_relevant(entry: bytes) -> bool:
        family, length, _, scope, device = IFADDR.unpack_from(entry)
        has_neighbours = length < HOST_LENGTHS.get(family, 0) and scope < _LINK_SCOPE
        is_own = packed is not None and packed in entry
        return device != tunnel and (has_neighbours or is_own) and not is_service_address(entry)

    assigned = tuple(
        address
        for address in read_addresses(netlink, is_relevant)
        if address.interface.network.num_addresses > 1 or address.interface.ip == own
    )
    links = {device: read_link(netlink, device) for device in {address.device for address in assigned}}
    without_segment = frozenset(device for device, link in links.items() if link and not link.is_segment)
    gateways = tuple(gateway for route in default_routes(netlink) if (gateway := gateway_of(route)))
    names = {device: _device_name(device) for device in links}
    return Underlay(assigned, gateways, without_segment, names, tuple(_static_routes(netlink)))


def _device_name(device: int) -> str:
    try:
        return socket.if_indextoname(device)
    except OSError:  # the device has just been deleted
        return f"if{device}"


def _static_routes(netlink: Netlink) -> Iterator[StaticRoute]:
    def is_static(entry: bytes) -> bool:
        # Bytes 1, 4, 5 and 7 of an `rtmsg` are the prefix length, the table, the protocol and the type.
        return entry[5] in _CONFIGURED and entry[1] > 0 and entry[4] == _MAIN_TABLE and entry[7] == _UNICAST

    for family in FAMILIES.values():
        for entry in netlink.read(Request(RTM_GETROUTE, {"family": family, "table": _MAIN_TABLE}), is_static):
            values = attributes(entry, _ROUTE_BYTES)
            if _DEVICE in values and (_GATEWAY in values or entry[1] < HOST_LENGTHS.get(entry[0], 0)):
                name = _device_name(struct.unpack("=i", values[_DEVICE])[0])
                yield StaticRoute(ip_network((values[_DESTINATION], entry[1])), gateway_of(values), name)


def read_link(netlink: Netlink, device: int) -> DeviceState | None:
    """Returns the state of the device with this index, or None if it does not exist."""
    link = netlink.get(Request(RTM_GETLINK, {"index": device}))
    return None if link is None else DeviceState(int(link.get_attr("IFLA_MTU")), int(link["flags"]))


def default_routes(netlink: Netlink) -> Iterator[dict[int, bytes]]:
    """Yields the attributes of each default route, IPv4 before IPv6, and otherwise by ascending metric."""
    for family in FAMILIES.values():
        request = Request(RTM_GETROUTE, {"family": family, "table": _MAIN_TABLE})
        yield from _by_metric(netlink.read(request, _is_default))


def _is_default(entry: bytes) -> bool:
    # Byte 1 of an `rtmsg` is the prefix length, and byte 4 is the table.
    return entry[1] == 0 and entry[4] == _MAIN_TABLE


def _by_metric(entries: Iterable[bytes]) -> list[dict[int, bytes]]:
    routes = (attributes(entry, _ROUTE_BYTES) for entry in entries)
    return sorted(routes, key=lambda values: struct.unpack("=I", values.get(_PRIORITY, bytes(4))))


class LinkRoutes(NamedTuple):
    """The unicast routes that show which networks the host's links lead to."""

    defaults: list[dict[int, bytes]]
    """The attributes of each default route, in the order of `default_routes`."""
    on_link: list[tuple[int, Prefix]]
    """The device index and the subnet of each configured route without a gateway, in any table."""


def read_link_routes(netlink: Netlink, own_protocol: int) -> LinkRoutes:
    """Reads the routes in one dump per IP version, without decoding our own routes to other nodes."""

    def is_subnet(entry: bytes) -> bool:
        # Bytes 0, 1 and 5 of an `rtmsg` are the family, the prefix length and the protocol.
        return entry[5] not in (own_protocol, _KERNEL) and 0 < entry[1] < HOST_LENGTHS.get(entry[0], 0)

    routes = LinkRoutes([], [])
    for family in FAMILIES.values():
        request = Request(RTM_GETROUTE, {"family": family, "type": _UNICAST})
        # Byte 7 is the type, by which old kernels do not filter.
        entries = netlink.read(request, lambda it: (is_subnet(it) or _is_default(it)) and it[7] == _UNICAST)
        routes.defaults.extend(_by_metric(filter(_is_default, entries)))
        for entry in filter(is_subnet, entries):
            values = attributes(entry, _ROUTE_BYTES)
            if _DEVICE in values and _GATEWAY not in values and _VIA not in values:
                (device,) = struct.unpack("=i", values[_DEVICE])
                routes.on_link.append((device, ip_network((values[_DESTINATION], entry[1]))))
    return routes


def gateway_of(values: dict[int, bytes]) -> Address | None:
    """Returns the gateway in the attributes of a route or a next hop, or None if it has none."""
    return ip_address(values[_GATEWAY]) if _GATEWAY in values else None


def why_unroutable(
    prefixes: Iterable[Prefix],
    underlay: Underlay,
    nodes: Iterable[Address],
    remedy: str = "Remove the pool from routes.pools, or give it ranges that are in no network of the hosts",
) -> str | None:
    """
    Returns why routing a pool would make hosts unreachable and how to fix that, or None if it is safe.

    Args:
        prefixes: The prefixes of the pool.
        underlay: This host's subnets and gateways.
        nodes: The addresses of all nodes.
        remedy: What to suggest if the pool overlaps the hosts' networks.
    """
    node_list, service = list(nodes), api_service()
    for prefix in prefixes:
        if service is not None and service in prefix:
            return (
                f"its range {prefix} contains {service}, the address of Kubernetes' own Service, so pods and "
                "Services would share addresses. Give the pool ranges that Services do not have"
            )
        overlaps = {
            f"{interface.network}, which this host is connected to on {underlay.device_names[device]}": True
            for interface, device in underlay.assigned
            if contains(prefix, interface.network)
        }
        overlaps |= {
            f"{gateway}, the default gateway of this host": gateway in prefix for gateway in underlay.gateways
        }
        overlaps |= {f"{node}, the address of a node": node in prefix for node in node_list}
        for overlap in (text for text, applies in overlaps.items() if applies):
            return f"its range {prefix} contains {overlap}, so routes would make hosts unreachable. {remedy}"
    return None


def find_shadowed_route(
    prefixes: Collection[Prefix], underlay: Underlay, nodes: Collection[Address]
) -> str | None:
    """
    Describes a route of the host to a network inside a pool, and the remedy. Returns None if there is none.

    Routes through a node, or through an address of the pool, belong to a pod network and are ignored. Other
    routes can lead to pods too, so unlike the result of `why_unroutable`, this must not stop the routing.
    """
    node_set = set(nodes)
    for route in underlay.routes:
        for prefix in prefixes:
            if not contains(prefix, route.prefix):
                continue
            if route.gateway is None or not (route.gateway in prefix or route.gateway in node_set):
                return (
                    f"its range {prefix} contains the destination of this host's route {route}, so routes to "
                    "pods can make that network unreachable. Give the pool ranges outside that network, or "
                    "delete the route if it only leads to pods"
                )
    return None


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
