"""
Checks that, in a settled cluster, every daemon routes each live allocation to the member that holds it.

A node sends a packet to the address's owner. If the owner has lent the address, it forwards the packet to the
borrower. The checker follows these hops through the routes that each daemon gives to `weaveipam routes`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ring.address import Family, Range, format_range
from simulations.simulator.facts import Fact, RoutesObserved
from weaveipam.core.protocol.requests.routing import RoutingView

HOPS_MAX = 2
"""The longest path: to the owner, and from there to the borrower."""


class Routes:
    """Follows each daemon's routes to each address in use."""

    name = "routes"

    def on_fact(self, fact: Fact) -> Iterator[str]:
        if not isinstance(fact, RoutesObserved):
            return
        for machine, view in fact.routes.items():
            for member in view.members:
                host = fact.hosts.get(member.name, member.host)
                if member.host != host:
                    yield f"{machine} routes to {member.name} via {member.host}, but its address is {host}"
            for (family, addresses), holders in fact.holders.items():
                if _is_routed(view, family, addresses):
                    yield from _check_path(machine, family, addresses, holders, fact.routes)


def _is_routed(view: RoutingView, family: Family, addresses: Range) -> bool:
    parts = (part for pool in view.pools for part in pool.ranges)
    return any(part.family is family and part.range.covers(addresses) for part in parts)


def _check_path(
    start: str, family: Family, addresses: Range, holders: frozenset[str], routes: Mapping[str, RoutingView]
) -> Iterator[str]:
    """Reports a path that ends at none of the holders. An owner that is lost cannot forward anything."""
    machine = start
    for _ in range(HOPS_MAX + 1):
        hop = _next_hop(routes[machine], family, addresses.start)
        if hop == machine and machine in holders:
            return
        if hop is None or hop == machine:
            break
        if hop not in routes:
            return
        machine = hop
    text = format_range(family, addresses)
    yield f"a packet from {start} for {text} ends at {machine}, but {', '.join(sorted(holders))} has it"


def _next_hop(view: RoutingView, family: Family, address: int) -> str | None:
    """Returns the member to which a daemon routes an address, or None. A loan overrides the ownership."""
    lent = ((member.name, member.lent) for member in view.members)
    owned = ((member.name, member.owned) for member in view.members)
    for name, ranges in (*lent, *owned):
        if any(of is family and address in part for of, part in ranges):
            return name
    return None
