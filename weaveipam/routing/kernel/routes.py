"""Reads, looks up and encodes the kernel's routes. The functions raise OSError if netlink fails."""

from __future__ import annotations

import errno
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from pyroute2.netlink import NLM_F_CREATE, NLM_F_REPLACE
from pyroute2.netlink.rtnl import RTM_DELROUTE, RTM_GETROUTE, RTM_NEWROUTE

from weaveipam.routing.kernel.links import read_link
from weaveipam.routing.kernel.netlink import (
    FAMILIES,
    HOST_LENGTHS,
    Netlink,
    Request,
    attributes,
    integer,
    pack_change,
)
from weaveipam.routing.kernel.rules import word
from weaveipam.routing.model import Address, Device, Prefix

MAIN_TABLE = 254
RTN_UNICAST, RTN_LOCAL, RTN_UNREACHABLE = 1, 2, 7
RTPROT_KERNEL, RTPROT_BOOT, RTPROT_STATIC, RTPROT_RA, RTPROT_DHCP = 2, 3, 4, 9, 16

_RTMSG = struct.Struct("=BBxxBBxB4x")
_RTMSG_CHANGE = struct.Struct("=BB3xBBBI")
"""The fields of `rtmsg` that a change sets: family, prefix length, protocol, scope, type and flags."""
_NOWHERE = 255
"""The scope that, in a deletion, matches a route of any scope."""
_ONLINK = 4
_RTNEXTHOP = struct.Struct("=H2xi")
_RTA_DST, _RTA_OIF, _RTA_GATEWAY, _RTA_PRIORITY, _RTA_PREFSRC = 1, 4, 5, 6, 7
_RTA_METRICS, _RTA_MULTIPATH, _RTA_TABLE, _RTA_VIA, _RTAX_MTU = 8, 9, 15, 18, 2
_FIB_MATCH = {4: 0x3000, 6: 0x2000}
"""
Flags that request the matching route itself, by IP version. IPv4 needs an extra flag to report the table.
"""
_BLOCKED = frozenset({errno.EINVAL, errno.EACCES})
"""
The errors of a route lookup that hits a `blackhole` or `prohibit` route.

Such a route belongs to another program, because weaveipam rejects packets with `unreachable` routes instead.
"""


class RouteHeader(NamedTuple):
    """The part of a route that is cheap to decode. `table` is exact only below 256."""

    family: int
    length: int
    table: int
    protocol: int
    kind: int

    @property
    def is_default(self) -> bool:
        """Whether this is a default route of the main table."""
        return self.length == 0 and self.table == MAIN_TABLE

    @property
    def is_single(self) -> bool:
        """Whether the route is for a single address."""
        return self.length == HOST_LENGTHS.get(self.family)


class Route(NamedTuple):
    """A route. A number is 0 if the route does not specify it."""

    prefix: Prefix
    table: int
    protocol: int
    kind: int
    metric: int
    mtu: int
    source: Address | None
    hops: tuple[tuple[int, Address | None], ...]
    """The device index and the gateway of each next hop."""


class RouteLookup(NamedTuple):
    """The result of a route lookup in the kernel, as with `ip route get`."""

    device: Device = Device()
    """The outgoing device, which has an empty name if there is no usable route."""
    mtu: int = 0
    source: Address | None = None
    route: Prefix | None = None
    table: int = MAIN_TABLE
    protocol: int = 0
    is_local: bool = False
    is_blocked: bool = False
    """Whether a `blackhole` or `prohibit` route or rule rejects the packet."""


def dump_routes(
    netlink: Netlink, keep: Callable[[RouteHeader], bool], table: int = 0, **fields: int
) -> Iterator[Route]:
    """
    Yields the routes that `keep` accepts, IPv4 first.

    `table` and the header's `fields` only speed up the dump, because kernels before 4.20 ignore them.
    """
    for family in FAMILIES.values():
        # A kernel without IPv6 responds to that family with the routes of all other families.
        def is_wanted(entry: bytes, family: int = family) -> bool:
            return (header := route_header(entry)).family == family and keep(header)

        request = Request(RTM_GETROUTE, {"family": family, **fields}, [("RTA_TABLE", table)])
        yield from map(decode_route, netlink.read(request, is_wanted))


def default_hops(routes: Iterable[Route]) -> list[tuple[int, Address | None]]:
    """Returns the next hops of the default routes among `routes`: IPv4 first, and then by metric."""
    defaults = [route for route in routes if not route.prefix.prefixlen]
    defaults.sort(key=lambda route: (route.prefix.version, route.metric))
    return [hop for route in defaults for hop in route.hops]


def route_header(entry: bytes) -> RouteHeader:
    """Decodes the header of a route message."""
    return RouteHeader._make(_RTMSG.unpack_from(entry))


@lru_cache(maxsize=1 << 14)  # every reconciliation reads mostly the same routes
def decode_route(entry: bytes) -> Route:
    """Decodes the payload of a route message."""
    header = route_header(entry)
    values = attributes(entry, _RTMSG.size)
    hops = [(integer(values[_RTA_OIF]), _gateway(values))] if _RTA_OIF in values else []
    rest = values.get(_RTA_MULTIPATH)
    while rest:
        length, device = _RTNEXTHOP.unpack_from(rest)
        hops.append((device, _gateway(attributes(rest[:length], _RTNEXTHOP.size))))
        rest = rest[length:]
    network = values.get(_RTA_DST) or bytes(HOST_LENGTHS[header.family] // 8)
    return Route(
        ip_network((network, header.length), strict=False),
        integer(values.get(_RTA_TABLE)) or header.table,
        header.protocol,
        header.kind,
        integer(values.get(_RTA_PRIORITY)),
        integer(attributes(values.get(_RTA_METRICS, b"")).get(_RTAX_MTU)),
        ip_address(values[_RTA_PREFSRC]) if _RTA_PREFSRC in values else None,
        tuple(hops),
    )


def _gateway(values: Mapping[int, bytes]) -> Address | None:
    packed = values.get(_RTA_GATEWAY) or values.get(_RTA_VIA, b"")[2:]  # `rtvia` starts with its family
    return ip_address(packed) if packed else None


def encode_route(route: Route, *, is_present: bool) -> bytes:
    """
    Returns the request that replaces or deletes a route with at most one next hop, and without an MTU.

    A gateway with a device is declared on-link, so it need not be in a subnet of that device.
    """
    prefix, flags = route.prefix, 0
    values = {
        _RTA_DST: prefix.network_address.packed,
        _RTA_PRIORITY: word(route.metric),
        _RTA_TABLE: word(route.table),
    }
    device, gateway = route.hops[0] if route.hops else (0, None)
    if gateway and gateway.version == prefix.version:
        values[_RTA_GATEWAY] = gateway.packed
    elif gateway:
        values[_RTA_VIA] = struct.pack("=H", FAMILIES[gateway.version]) + gateway.packed
    if device:
        values[_RTA_OIF] = word(device)
        flags = _ONLINK if gateway and not gateway.is_link_local else 0
    if route.source:
        values[_RTA_PREFSRC] = route.source.packed
    family, scope = FAMILIES[prefix.version], 0 if is_present else _NOWHERE
    header = _RTMSG_CHANGE.pack(family, prefix.prefixlen, route.protocol, scope, route.kind, flags)
    if is_present:
        return pack_change(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, header, values)
    return pack_change(RTM_DELROUTE, 0, header, values)


def look_up(netlink: Netlink, address: Address, sender: Address | None = None) -> RouteLookup:
    """Asks the kernel how it routes this host's packets to an address, as `ip route get` does."""
    try:
        used = _get_route(netlink, address, sender, 0)
        route = _get_route(netlink, address, sender, _FIB_MATCH[address.version])
    except OSError as error:
        return RouteLookup(is_blocked=error.errno in _BLOCKED)
    if not (route and used and used.hops and (link := read_link(netlink, used.hops[0][0]))):
        return RouteLookup()
    return RouteLookup(
        device=Device(link.name, link.number),
        mtu=route.mtu or link.mtu,
        source=used.source,
        route=route.prefix,
        table=route.table,
        protocol=route.protocol,
        is_local=used.kind == RTN_LOCAL,
    )


def next_hops(netlink: Netlink, own: Address, target: Address) -> list[tuple[int, int]]:
    """Returns the device index and route MTU (0 if unset) of each next hop from `own` to `target`."""
    try:
        route = _get_route(netlink, target, own, _FIB_MATCH[target.version])
    except TimeoutError:
        raise
    except OSError:  # there is no route, or the route rejects packets
        return []
    return [(device, route.mtu) for device, _ in route.hops] if route and route.kind == RTN_UNICAST else []


def _get_route(netlink: Netlink, address: Address, sender: Address | None, flags: int) -> Route | None:
    fields = {"family": FAMILIES[address.version], "dst_len": address.max_prefixlen, "flags": flags}
    values = [("RTA_DST", str(address))]
    if sender is not None and sender.version == address.version:  # policy rules can select a table by source
        fields["src_len"] = sender.max_prefixlen
        values.append(("RTA_SRC", str(sender)))
    entry = netlink.get(Request(RTM_GETROUTE, fields, values))
    return None if entry is None else decode_route.__wrapped__(entry)  # a lookup would only fill the cache
