"""
Reads and changes weaveipam's routes in the kernel's routing tables.

Our routes have their own protocol number, by which they are found after a restart, and their own metric. The
metric is higher than that of the usual host and pod routes, so our routes never replace those.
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
"""Values of `rtm_type`. See rtnetlink(7)."""
_NOWHERE = 255
"""The scope that, in a deletion, matches a route of any scope."""
_ONLINK = 4
_DST, _OIF, _GATEWAY, _PRIORITY, _PREFSRC, _TABLE, _VIA = 1, 4, 5, 6, 7, 15, 18
"""`RTA_*` attribute numbers."""
_ROUTE = struct.Struct("=BBBBBBBBI")
"""`rtmsg`: family, destination and source prefix lengths, TOS, table, protocol, scope, type and flags."""
_PROTOCOL_OFFSET = 5
"""The byte offset of the protocol in an `rtmsg`."""
_HEADER_TABLE_MAX = 255
_PLACEHOLDER = IPv4Address(0)
"""
A dummy address, which stands in for a missing gateway, and for the irrelevant node of a route to delete.
"""


class Hop(NamedTuple):
    """The next hop of a kernel route."""

    gateway: Address | None
    """The gateway, or None for an `unreachable` route, which returns an error to the sender."""
    device: int = 0
    """The index of the tunnel, or 0 to let the kernel choose the device on which the gateway is on-link."""
    source: Address | None = None
    """The source address for this host's own packets, or None to let the kernel choose."""


class RouteMark(NamedTuple):
    """The protocol number, metric and table that identify our routes."""

    protocol: int
    metric: int
    table: int


class KernelRoute(NamedTuple):
    """A route that is installed in the kernel."""

    prefix: Prefix
    metric: int
    hop: Hop


def read_routes(netlink: Netlink, mark: RouteMark, tunnel: int) -> list[KernelRoute]:
    """
    Returns the routes that have the table and protocol of `mark`, whatever their metric.

    Args:
        netlink: The netlink socket.
        mark: Selects the routes.
        tunnel: The index of the tunnel. Hops through any other device are returned with the device 0.

    Raises:
        OSError: the kernel rejects the request.
    """
    routes = []
    for family in FAMILIES.values():
        fields = {"family": family, "proto": mark.protocol, "table": _header_table(mark.table)}
        request = Request(RTM_GETROUTE, fields, [("RTA_TABLE", mark.table)])
        for entry in netlink.read(request, lambda entry: entry[_PROTOCOL_OFFSET] == mark.protocol):
            table, route = _decode_route(entry, tunnel)
            # A kernel without IPv6 responds to an IPv6 dump request with the routes of all other families.
            if table == mark.table and entry[0] == family:
                routes.append(route)
    return routes


def marked_tables(netlink: Netlink, protocol: int) -> list[int]:
    """
    Returns the sorted numbers of all tables with routes of `protocol`, even those no longer configured.

    Raises:
        OSError: the kernel rejects the request.
    """
    requests = [Request(RTM_GETROUTE, {"family": family, "proto": protocol}) for family in FAMILIES.values()]
    return sorted(
        {
            _decode_route(entry, 0)[0]
            for request in requests
            for entry in netlink.read(request, lambda entry: entry[_PROTOCOL_OFFSET] == protocol)
        }
    )


def set_route(prefix: Prefix, hop: Hop, mark: RouteMark) -> Request:
    """Returns the request that installs a route, replacing any route with the same prefix and metric."""
    extra: list[tuple[str, Any]] = []
    if hop.gateway is not None:
        via = {"family": FAMILIES[hop.gateway.version], "addr": str(hop.gateway)}
        same_family = hop.gateway.version == prefix.version
        extra.append(("RTA_GATEWAY", str(hop.gateway)) if same_family else ("RTA_VIA", via))
    if hop.device:
        extra.append(("RTA_OIF", hop.device))
    if hop.source is not None:
        extra.append(("RTA_PREFSRC", str(hop.source)))
    # The gateway must be declared on-link, because the tunnel has no subnet that contains other nodes.
    onlink = hop.device and hop.gateway is not None and not hop.gateway.is_link_local
    fields = {"type": _UNREACHABLE if hop.gateway is None else _UNICAST, "flags": _ONLINK if onlink else 0}
    return _request(RTM_NEWROUTE, prefix, mark, fields, extra)


def delete_route(prefix: Prefix, mark: RouteMark) -> Request:
    """Returns the request that deletes the route to `prefix` that has this mark."""
    return _request(RTM_DELROUTE, prefix, mark, {"scope": _NOWHERE}, [])


def _request(
    kind: int, prefix: Prefix, mark: RouteMark, fields: Mapping[str, int], extra: Iterable[tuple[str, Any]]
) -> Request:
    common = {
        "family": FAMILIES[prefix.version],
        "dst_len": prefix.prefixlen,
        "proto": mark.protocol,
        "table": _header_table(mark.table),
    }
    attached = [
        ("RTA_DST", str(prefix.network_address)),
        ("RTA_PRIORITY", mark.metric),
        ("RTA_TABLE", mark.table),
        *extra,
    ]
    flags = NLM_F_CREATE | NLM_F_REPLACE if kind == RTM_NEWROUTE else 0
    return Request(kind, {**common, **fields}, attached, flags)


@lru_cache(maxsize=1 << 14)  # every reconciliation reads mostly the same routes
def _decode_route(entry: bytes, tunnel: int) -> tuple[int, KernelRoute]:
    """Decodes a raw route entry, and returns its table number and the route."""
    values = attributes(entry, _ROUTE.size)
    family, length, _, _, _, _, _, kind, _ = _ROUTE.unpack_from(entry)
    network = values.get(_DST, bytes(4 if family == AF_INET else 16))
    if kind == _UNREACHABLE:
        hop = Hop(None)
    else:
        gateway = values.get(_GATEWAY) or values.get(_VIA, b"")[2:]  # skip the family field of `rtvia`
        device = _number(values.get(_OIF, bytes(4)))
        source = values.get(_PREFSRC)
        hop = Hop(
            ip_address(gateway) if gateway else _PLACEHOLDER,
            device if device == tunnel else 0,
            ip_address(source) if source else None,
        )
    metric, table = (_number(values.get(number, bytes(4))) for number in (_PRIORITY, _TABLE))
    return table, KernelRoute(ip_network((network, length)), metric, hop)


def _header_table(table: int) -> int:
    """Returns the table number for the one-byte field of `rtmsg`. `RTA_TABLE` carries the full number."""
    return table if table <= _HEADER_TABLE_MAX else 0


def _number(value: bytes) -> int:
    return int.from_bytes(value, sys.byteorder)


_GONE = frozenset({errno.ESRCH, errno.ENOENT})
"""The errors with which the kernel reports that a route to delete does not exist."""


@dataclass(frozen=True, slots=True)
class RouteTable:
    """Our routes in one of the kernel's routing tables."""

    netlink: Netlink
    mark: RouteMark
    log: PlainLog

    def read(self, tunnel: int = 0) -> list[KernelRoute]:
        """
        Returns the installed routes, including those with an outdated metric. See `read_routes` for `tunnel`.

        Raises:
            OSError: the kernel rejects the request.
        """
        return read_routes(self.netlink, self.mark, tunnel)

    def reconcile(
        self,
        present: Collection[KernelRoute],
        desired: Collection[NodeRoute],
        hop: Callable[[NodeRoute], Hop],
        why: str,
        total: int | None = None,
    ) -> int:
        """
        Reconciles the table with the desired routes. Returns how many changes the kernel rejected.

        Args:
            present: The installed routes, as returned by `read`.
            desired: The desired routes, at most one per prefix.
            hop: Returns the kernel's next hop for a desired route.
            why: The reason for this reconciliation, for the log.
            total: The number of all routes, for the log, if `present` and `desired` are only a part of them.

        Raises:
            OSError: the kernel does not respond.
        """
        # A route with an outdated metric is redundant once the desired route exists, so it is deleted last.
        hops = {
            installed.prefix: installed.hop for installed in present if installed.metric == self.mark.metric
        }
        outdated = [installed for installed in present if installed.metric != self.mark.metric]
        # Popping the desired prefixes leaves only the routes to delete in `hops`.
        to_install = [route for route in desired if hops.pop(route.prefix, None) != hop(route)]
        steps = changes([NodeRoute(prefix, _PLACEHOLDER) for prefix in hops], to_install)
        requests = [
            set_route(step.route.prefix, hop(step.route), self.mark)
            if step.present
            else delete_route(step.route.prefix, self.mark)
            for step in steps
        ]
        requests += [
            delete_route(route.prefix, self.mark._replace(metric=route.metric)) for route in outdated
        ]
        errors = self.netlink.change(requests)
        refused = self._report_refused(steps, errors[: len(steps)])
        if len(requests) > refused:
            fields = (
                ("set", len(to_install)),
                ("deleted", len(requests) - len(to_install)),
                ("routes", len(desired) if total is None else total),
                ("why", why),
            )
            self.log(Report(Level.INFO, "routes-changed", (("table", self.mark.table), *fields)))
        return refused

    def _report_refused(self, steps: Sequence[RouteChange], errors: Sequence[OSError | None]) -> int:
        """Reports the steps that the kernel rejected, and returns their number."""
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
