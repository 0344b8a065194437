"""
Reads and changes this program's routes in the kernel.

They have their own protocol number and metric.  After a restart they are found by the number. The metric is
higher than that of routes which hosts and pods usually have, so our routes never replace those.
"""

from __future__ import annotations

import errno
import struct
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Address, ip_address, ip_network
from socket import AF_INET
from typing import Any, NamedTuple

from pyroute2.netlink import NLM_F_CREATE, NLM_F_REPLACE
from pyroute2.netlink.rtnl import RTM_DELROUTE, RTM_GETROUTE, RTM_NEWROUTE

from weaveipam.core.protocol.reports import Level, Report
from weaveipam.routing.model import Address, NodeRoute, Prefix, RouteChange
from weaveipam.routing.netlink import FAMILIES, Netlink, Request, attributes
from weaveipam.routing.plan import changes
from weaveipam.system.log import PlainLog

MAIN_TABLE = 254

_UNICAST, _UNREACHABLE = 1, 7
"""`rtm_type` (rtnetlink(7))."""
_NOWHERE = 255
"""In a deletion, this scope matches all."""
_ONLINK = 4
_DST, _OIF, _GATEWAY, _PRIORITY, _PREFSRC, _TABLE, _VIA = 1, 4, 5, 6, 7, 15, 18
"""`RTA_...`."""
_ROUTE = struct.Struct("=BBBBBBBBI")
"""`rtmsg`: family, prefix lengths, tos, table, protocol, scope, type, flags."""
_PROTOCOL_AT = 5
_SHORT_MAX = 255
_OTHER = IPv4Address(0)
"""Stands for a missing gateway, and for the node of a route to delete, which does not matter."""


class Hop(NamedTuple):
    """Where the kernel sends packets for a prefix."""

    gateway: Address | None
    """None: the address is unreachable, and the sender gets an error."""
    device: int = 0
    """The index of the tunnel. 0: the kernel finds the device on which the gateway is a neighbour."""
    source: Address | None = None
    """The source address of this host's own packets. None: the kernel chooses."""


class RouteMark(NamedTuple):
    """Table, protocol and metric, which identify this program's routes."""

    protocol: int
    metric: int
    table: int


class KernelRoute(NamedTuple):
    """A route as the kernel has it."""

    prefix: Prefix
    metric: int
    hop: Hop


def read_routes(netlink: Netlink, mark: RouteMark, tunnel: int) -> list[KernelRoute]:
    """
    Reads the routes in the mark's table with its protocol, and any metric.

    Args:
        netlink: The netlink socket.
        mark: Of the routes.
        tunnel: The index of the tunnel. Hops through other devices have 0 as their device.

    Raises:
        OSError: the kernel refuses.
    """
    found = []
    for family in FAMILIES.values():
        fields = {"family": family, "proto": mark.protocol, "table": _short(mark.table)}
        request = Request(RTM_GETROUTE, fields, [("RTA_TABLE", mark.table)])
        for entry in netlink.read(request, lambda entry: entry[_PROTOCOL_AT] == mark.protocol):
            table, route = _read(entry, tunnel)
            # Asked for IPv6, a kernel without it sends the routes of all other families.
            if table == mark.table and entry[0] == family:
                found.append(route)
    return found


def marked_tables(netlink: Netlink, protocol: int) -> list[int]:
    """
    All tables that have routes with a protocol, sorted. Includes those of an earlier configuration.

    Raises:
        OSError: the kernel refuses.
    """
    requests = [Request(RTM_GETROUTE, {"family": family, "proto": protocol}) for family in FAMILIES.values()]
    return sorted(
        {
            _read(entry, 0)[0]
            for request in requests
            for entry in netlink.read(request, lambda entry: entry[_PROTOCOL_AT] == protocol)
        }
    )


def set_route(prefix: Prefix, hop: Hop, mark: RouteMark) -> Request:
    """The change that sets the route to a prefix, and replaces an existing one with the mark's metric."""
    extra: list[tuple[str, Any]] = []
    if hop.gateway is not None:
        via = {"family": FAMILIES[hop.gateway.version], "addr": str(hop.gateway)}
        same_family = hop.gateway.version == prefix.version
        extra.append(("RTA_GATEWAY", str(hop.gateway)) if same_family else ("RTA_VIA", via))
    if hop.device:
        extra.append(("RTA_OIF", hop.device))
    if hop.source is not None:
        extra.append(("RTA_PREFSRC", str(hop.source)))
    # Marks the gateway as reachable, because no address of the tunnel has a network that contains other
    # nodes.
    onlink = hop.device and hop.gateway is not None and not hop.gateway.is_link_local
    fields = {"type": _UNREACHABLE if hop.gateway is None else _UNICAST, "flags": _ONLINK if onlink else 0}
    return _request(RTM_NEWROUTE, prefix, mark, fields, extra)


def delete_route(prefix: Prefix, mark: RouteMark) -> Request:
    """The change that deletes the route with this mark to a prefix."""
    return _request(RTM_DELROUTE, prefix, mark, {"scope": _NOWHERE}, [])


def _request(
    kind: int, prefix: Prefix, mark: RouteMark, fields: Mapping[str, int], extra: Iterable[tuple[str, Any]]
) -> Request:
    common = {
        "family": FAMILIES[prefix.version],
        "dst_len": prefix.prefixlen,
        "proto": mark.protocol,
        "table": _short(mark.table),
    }
    attached = [
        ("RTA_DST", str(prefix.network_address)),
        ("RTA_PRIORITY", mark.metric),
        ("RTA_TABLE", mark.table),
        *extra,
    ]
    flags = NLM_F_CREATE | NLM_F_REPLACE if kind == RTM_NEWROUTE else 0
    return Request(kind, {**common, **fields}, attached, flags)


@lru_cache(maxsize=1 << 13)  # the same routes are read again and again
def _read(entry: bytes, tunnel: int) -> tuple[int, KernelRoute]:
    """A route, and the number of its table."""
    values = attributes(entry, _ROUTE.size)
    family, length, _, _, _, _, _, kind, _ = _ROUTE.unpack_from(entry)
    network = values.get(_DST, bytes(4 if family == AF_INET else 16))
    if kind == _UNREACHABLE:
        hop = Hop(None)
    else:
        gateway = values.get(_GATEWAY) or values.get(_VIA, b"")[2:]  # after the family of `rtvia`
        device = _number(values.get(_OIF, bytes(4)))
        source = values.get(_PREFSRC)
        hop = Hop(
            ip_address(gateway) if gateway else _OTHER,
            device if device == tunnel else 0,
            ip_address(source) if source else None,
        )
    metric, table = (_number(values.get(number, bytes(4))) for number in (_PRIORITY, _TABLE))
    return table, KernelRoute(ip_network((network, length)), metric, hop)


def _short(table: int) -> int:
    """A table's number in the fixed part, which has only one byte. The full number is an attribute."""
    return table if table <= _SHORT_MAX else 0


def _number(value: bytes) -> int:
    return int.from_bytes(value, sys.byteorder)


_GONE = frozenset({errno.ESRCH, errno.ENOENT})
"""Errors of the kernel if a route to delete does not exist."""


@dataclass(frozen=True, slots=True)
class RouteTable:
    """The routes with our mark."""

    netlink: Netlink
    mark: RouteMark
    log: PlainLog

    def read(self, tunnel: int = 0) -> list[KernelRoute]:
        """
        Reads the present routes, also those with an older metric. `tunnel` is as in `read_routes`.

        Raises:
            OSError: the kernel refuses.
        """
        return read_routes(self.netlink, self.mark, tunnel)

    def settle(
        self,
        present: Collection[KernelRoute],
        wanted: Collection[NodeRoute],
        hop: Callable[[NodeRoute], Hop],
        why: str,
    ) -> int:
        """
        Makes the routes those that are wanted. Returns how many changes the kernel refused.

        Args:
            present: The result of `read`.
            wanted: At most one to each prefix.
            hop: Returns the kernel's next hop for a route.
            why: The reason for this comparison, for the log.

        Raises:
            OSError: the kernel does not answer.
        """
        # A route with an older metric is useless beside the wanted one, and is deleted last.
        hops = {
            installed.prefix: installed.hop for installed in present if installed.metric == self.mark.metric
        }
        strays = [installed for installed in present if installed.metric != self.mark.metric]
        fresh = [route for route in wanted if hops.pop(route.prefix, None) != hop(route)]
        steps = changes([NodeRoute(prefix, _OTHER) for prefix in hops], fresh)
        requests = [
            set_route(step.route.prefix, hop(step.route), self.mark)
            if step.present
            else delete_route(step.route.prefix, self.mark)
            for step in steps
        ]
        requests += [delete_route(stray.prefix, self.mark._replace(metric=stray.metric)) for stray in strays]
        errors = self.netlink.change(requests)
        refused = self._refused(steps, errors[: len(steps)])
        if len(requests) > refused:
            fields = (
                ("set", len(fresh)),
                ("deleted", len(requests) - len(fresh)),
                ("routes", len(wanted)),
                ("why", why),
            )
            self.log(Report(Level.INFO, "routes-changed", (("table", self.mark.table), *fields)))
        return refused

    def _refused(self, steps: Sequence[RouteChange], errors: Sequence[OSError | None]) -> int:
        refused = [
            (step.route, error)
            for step, error in zip(steps, errors, strict=True)
            if error is not None and (step.present or error.errno not in _GONE)
        ]
        report = None
        if refused:
            route, error = refused[0]
            fields = (("prefix", str(route.prefix)), ("node", str(route.node)), ("why", str(error.strerror)))
            report = Report(Level.WARNING, "routes-refused", (("routes", len(refused)), *fields))
        self.log.update(f"refused {self.mark.table}", report)
        return len(refused)
