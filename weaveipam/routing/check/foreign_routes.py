"""Finds the routes of other programs that lie inside the pools, such as those of a former pod network."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import islice

from ring.address import Family, Range
from weaveipam.config.routes import RoutesConfig
from weaveipam.routing.check.diagnosis import ROUTING_DAEMONS, PathToAddress
from weaveipam.routing.kernel.netlink import FAMILIES, Netlink
from weaveipam.routing.kernel.routes import MAIN_TABLE, RTN_UNICAST, Route, RouteHeader, dump_routes, look_up
from weaveipam.routing.model import Address, Prefix, View
from weaveipam.routing.pods.plan import overlapping
from weaveipam.routing.pods.prefixes import Stretch, flatten, overlay, prefix_of, range_of
from weaveipam.routing.pods.underlay import contains

_LOOKUPS_MAX = 16
"""The most addresses that are looked up for each pool prefix and routing table."""
_LOCAL_TABLE = 255
_INTERNET_LENGTHS = {FAMILIES[4]: 24, FAMILIES[6]: 48}
"""The longest prefixes in the Internet's routing table, which is too large to decode at every inspection."""


def find_hiding_routes(
    netlink: Netlink, config: RoutesConfig, view: View, prefixes: Sequence[Prefix]
) -> Iterator[tuple[Route, PathToAddress]]:
    """
    Yields routes that the kernel prefers to ours for another node's addresses, each with such an address.

    There is at most one result for each prefix and routing table. Raises OSError if netlink fails.
    """
    if not prefixes:
        return
    nodes = frozenset(filter(None, view.nodes.values()))
    suspects: dict[tuple[Prefix, int], list[Route]] = defaultdict(list)
    for route in dump_routes(netlink, lambda header: _is_foreign(header, config)):
        if _may_lead_to_pods(route) and nodes.isdisjoint(_gateways(route)):
            continue
        if prefix := next((it for it in prefixes if contains(it, route.prefix)), None):
            suspects[prefix, route.table].append(route)
    if not suspects:
        return
    ours = [*dump_routes(netlink, lambda it: it.protocol == config.protocol, proto=config.protocol)]
    for (prefix, table), routes in suspects.items():
        rivals = [it for it in ours if it.table == table and it.prefix.version == prefix.version]
        hidden = _hidden_addresses(view, Family(prefix.version), set(routes), rivals)
        for route, member, address in islice(hidden, _LOOKUPS_MAX):
            lookup = look_up(netlink, address)  # the routing rules decide whether the table is used
            is_used = (lookup.route, lookup.table) == (route.prefix, table)
            if is_used or (lookup.route is None and route.kind != RTN_UNICAST):
                yield route, PathToAddress(member, prefix, address, lookup, view.nodes[member])
                break


def _is_foreign(header: RouteHeader, config: RoutesConfig) -> bool:
    """Returns whether a route needs decoding. With `export_table`, BGP daemons carry our own routes."""
    if header.protocol in ROUTING_DAEMONS:
        return config.export_table is None and header.length > _INTERNET_LENGTHS[header.family]
    return header.protocol != config.protocol and header.table != _LOCAL_TABLE


def _may_lead_to_pods(route: Route) -> bool:
    """Returns whether a route is a pod's or a routing daemon's, and so is wrong only via the wrong node."""
    is_single = route.table == MAIN_TABLE and route.prefix.prefixlen == route.prefix.max_prefixlen
    return route.kind == RTN_UNICAST and (is_single or route.protocol in ROUTING_DAEMONS)


def _gateways(route: Route) -> list[Address | None]:
    return [gateway for _, gateway in route.hops]


def _hidden_addresses(
    view: View, family: Family, suspects: Collection[Route], ours: Iterable[Route]
) -> Iterator[tuple[Route, str, Address]]:
    """
    Yields the route, owner and first address of each remote range for which a suspect is the best match.

    The reserved parts of a range are skipped, because an unfinished import needs the old routes to them.
    """
    best = {route.prefix: route for route in sorted((*ours, *suspects), key=lambda it: -it.metric)}
    matches = flatten(_stretch(prefix, route) for prefix, route in best.items())
    reserved = (it for pool in view.pools for it in pool.reserved.difference(pool.prefixes))
    skipped = flatten(_stretch(prefix, None) for prefix in reserved if prefix.version == family)
    owners = {
        piece.range: piece.member
        for piece in view.owned
        if piece.family is family and piece.member != view.name and view.nodes.get(piece.member)
    }
    ranges = list(owners)
    for start, stop, route in overlay(matches, skipped):
        if route is None or route not in suspects:
            continue
        for owned in overlapping(ranges, Range(start, stop)):
            if not (_may_lead_to_pods(route) and view.nodes[owners[owned]] in _gateways(route)):
                first = max(start, owned.start)
                yield route, owners[owned], prefix_of(family, Range(first, first + 1)).network_address


def _stretch(prefix: Prefix, route: Route | None) -> Stretch[Route | None]:
    addresses = range_of(prefix)
    return Stretch(addresses.start, addresses.stop, route)
