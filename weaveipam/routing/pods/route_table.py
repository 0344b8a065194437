"""
Reads and changes weaveipam's routes in the kernel's routing tables.

Our routes have their own protocol number, by which they are found after a restart, and their own metric. The
metric is higher than that of the usual host and pod routes, so our routes never replace those.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import Any, NamedTuple

from pyroute2.netlink import NLM_F_CREATE, NLM_F_REPLACE
from pyroute2.netlink.rtnl import RTM_DELROUTE, RTM_NEWROUTE

from weaveipam.core.protocol.reports import Level, Report
from weaveipam.routing.kernel.netlink import FAMILIES, Netlink, Request
from weaveipam.routing.kernel.routes import RTN_UNICAST, RTN_UNREACHABLE, Route, dump_routes
from weaveipam.routing.model import Address, NodeRoute, Prefix, RouteChange
from weaveipam.routing.pods.plan import changes
from weaveipam.system.log import PlainLog

_NOWHERE = 255
"""The scope that, in a deletion, matches a route of any scope."""
_ONLINK = 4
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
    routes = dump_routes(netlink, lambda it: it.protocol == mark.protocol, mark.table, proto=mark.protocol)
    return [KernelRoute(it.prefix, it.metric, _hop_of(it, tunnel)) for it in routes if it.table == mark.table]


def _hop_of(route: Route, tunnel: int) -> Hop:
    if route.kind == RTN_UNREACHABLE:
        return Hop(None)
    device, gateway = route.hops[0] if len(route.hops) == 1 else (0, None)
    return Hop(gateway or _PLACEHOLDER, device if device == tunnel else 0, route.source)


def marked_tables(netlink: Netlink, protocol: int) -> list[int]:
    """
    Returns the sorted numbers of all tables with routes of `protocol`, even those no longer configured.

    Raises:
        OSError: the kernel rejects the request.
    """
    return sorted(
        {route.table for route in dump_routes(netlink, lambda it: it.protocol == protocol, proto=protocol)}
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
    fields = {
        "type": RTN_UNREACHABLE if hop.gateway is None else RTN_UNICAST,
        "flags": _ONLINK if onlink else 0,
    }
    return _request(RTM_NEWROUTE, prefix, mark, fields, extra)


def delete_route(prefix: Prefix, mark: RouteMark) -> Request:
    """Returns the request that deletes the route to `prefix` that has this mark."""
    return _request(RTM_DELROUTE, prefix, mark, {"scope": _NOWHERE}, [])


def _request(
    kind: int, prefix: Prefix, mark: RouteMark, fields: Mapping[str, int], extra: Iterable[tuple[str, Any]]
) -> Request:
    common = {"family": FAMILIES[prefix.version], "dst_len": prefix.prefixlen, "proto": mark.protocol}
    attached = [
        ("RTA_DST", str(prefix.network_address)),
        ("RTA_PRIORITY", mark.metric),
        ("RTA_TABLE", mark.table),
        *extra,
    ]
    flags = NLM_F_CREATE | NLM_F_REPLACE if kind == RTM_NEWROUTE else 0
    return Request(kind, {**common, **fields}, attached, flags)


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
