"""
Reads and changes weaveipam's routes in the kernel's routing tables.

Our routes have their own protocol number, by which they are found after a restart, and their own metric. The
metric is higher than that of the usual host and pod routes, so our routes never replace those.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import NamedTuple

from weaveipam.core.protocol.reports import Level, LoggedProblem, Report
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import RTN_UNICAST, RTN_UNREACHABLE, Route, dump_routes, encode_route
from weaveipam.routing.model import Address, NodeRoute, Prefix, RouteChange
from weaveipam.routing.pods.plan import changes
from weaveipam.system.log import PlainLog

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


def set_route(prefix: Prefix, hop: Hop, mark: RouteMark) -> bytes:
    """Returns the request that installs a route, replacing any route with the same prefix and metric."""
    kind, hops = RTN_UNREACHABLE if hop.gateway is None else RTN_UNICAST, ((hop.device, hop.gateway),)
    route = Route(prefix, mark.table, mark.protocol, kind, mark.metric, mtu=0, source=hop.source, hops=hops)
    return encode_route(route, is_present=True)


def delete_route(prefix: Prefix, mark: RouteMark) -> bytes:
    """Returns the request that deletes the route to `prefix` that has this mark, whatever its kind."""
    route = Route(prefix, mark.table, mark.protocol, kind=0, metric=mark.metric, mtu=0, source=None, hops=())
    return encode_route(route, is_present=False)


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
        problem = None
        if refused:
            route, error = refused[0]
            problem = LoggedProblem(
                "routes-refused",
                str(error.strerror),
                fields={"routes": len(refused), "prefix": str(route.prefix), "node": str(route.node)},
            )
        self.log.update(f"refused {self.mark.table}", problem)
        return len(refused)
