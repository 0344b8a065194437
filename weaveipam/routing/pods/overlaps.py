"""
Decides which ranges of the pools this host routes, and describes their overlaps with other networks.

The decision uses only the present host and view, so it is the same before and after a reboot. Running pods
depend on their routes, so a range is refused only if the node itself could not work with it. Other overlaps
are reported. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from ipaddress import ip_network

from ring.address import Family, blocks, subtract
from weaveipam.routing.model import Address, Prefix, RoutedPool, View
from weaveipam.routing.pods.prefixes import prefix_of, range_of
from weaveipam.routing.pods.underlay import Underlay, api_service, contains

NEW_RANGE = "NEW_CIDR"
"""A placeholder in a command, which the operator must replace."""


@dataclass(frozen=True, slots=True)
class Surroundings:
    """The addresses and networks that a pool's ranges must not disturb."""

    underlay: Underlay
    own: Collection[Address]
    """The addresses of this node."""
    nodes: Collection[Address]
    """The addresses of the other nodes."""

    def why_refused(self, prefix: Prefix, *, is_named: bool) -> str | None:
        """
        Returns why a range must not be routed, or None if it can be.

        A pool that only `*` selects, so that `is_named` is false, may be meant for one of the hosts'
        networks. Its range is therefore also refused if it contains any node, or is a subnet of this host.
        """
        if (service := api_service()) is not None and service in prefix:
            return (
                f"its range {prefix} contains {service}, the address of Kubernetes' own Service, so pods and "
                "Services would share addresses"
            )
        nodes = self.own if is_named else (*self.own, *self.nodes)
        threats = [f"{node}, the address of a node" for node in nodes if node in prefix]
        threats += [
            f"{it}, the default gateway of this host" for it in self.underlay.gateways if it in prefix
        ]
        if not is_named:
            threats += [text for subnet, text in self._subnets() if subnet == prefix]
        if not threats:
            return None
        return f"its range {prefix} contains {min(threats)}, so routes would make hosts unreachable"

    def describe_overlap(self, prefix: Prefix) -> str | None:
        """
        Describes a node or network inside a routed range, and its simplest remedy. None if there is none.

        Routes through a node, or through an address of the range, belong to a pod network and are ignored.
        """
        if inside := [node for node in self.nodes if node in prefix]:
            return (
                f"its range {prefix} contains {min(inside)}, the address of a node. That node runs no pods "
                "of the range, and other hosts of its network can be unreachable. Give it another address"
            )
        harm = "so routes to pods can make that network unreachable"
        for subnet, text in self._subnets():
            if contains(prefix, subnet):
                return (
                    f"its range {prefix} contains {text}, {harm}, and this host may not reach pods with its "
                    "addresses. Give that network another subnet"
                )
        for route in self.underlay.routes:
            via = route.gateway
            if contains(prefix, route.prefix) and (via is None or not (via in prefix or via in self.nodes)):
                return (
                    f"its range {prefix} contains the destination of this host's route {route}, {harm}. "
                    "Delete the route if it only leads to pods"
                )
        return None

    def _subnets(self) -> Iterator[tuple[Prefix, str]]:
        for interface, device in self.underlay.assigned:
            name = self.underlay.device_names[device]
            yield interface.network, f"{interface.network}, which this host is connected to on {name}"


def is_named(pool: RoutedPool, selection: Collection[str]) -> bool:
    """Returns whether the setting `routes.pools` selects a pool without relying on the wildcard `*`."""
    return "*" not in selection or pool.name in selection


def filter_routable(
    view: View, surroundings: Surroundings, selection: Collection[str]
) -> tuple[View, dict[str, str]]:
    """
    Returns the view without the refused ranges, and the overlap of each pool that has one, by pool name.

    `selection` is the setting `routes.pools`. A pool with a refused range is listed in `View.unrouted`, even
    if its other ranges are routed.
    """
    pools, unrouted = [], dict(view.unrouted)
    overlaps: dict[str, str] = {}
    for pool in view.pools:
        named, routed = is_named(pool, selection), []
        for prefix in pool.prefixes:
            if why := surroundings.why_refused(prefix, is_named=named):
                unrouted.setdefault(pool.name, f"{why}. {_remedy(pool, prefix, is_named=named)}")
                continue
            routed.append(prefix)
            if overlap := surroundings.describe_overlap(prefix):
                overlaps.setdefault(pool.name, f"{overlap}. Otherwise {_how_to_move(pool, prefix)}")
        if routed:
            pools.append(pool._replace(prefixes=tuple(routed)))
    return replace(view, pools=tuple(pools), unrouted=unrouted), overlaps


def without_nodes(view: View) -> View:
    """Returns the view with a hole in the pools for each node's address, so that no route covers a node."""
    nodes = [node for node in view.nodes.values() if node is not None]

    def parts(prefix: Prefix) -> list[Prefix]:
        holes = [range_of(ip_network(node)) for node in nodes if node in prefix]
        rest = subtract([range_of(prefix)], holes)
        return [prefix_of(Family(prefix.version), block) for part in rest for block in blocks(part)]

    pools = (
        pool._replace(prefixes=tuple(part for prefix in pool.prefixes for part in parts(prefix)))
        for pool in view.pools
    )
    return replace(view, pools=tuple(pools))


def _remedy(pool: RoutedPool, prefix: Prefix, *, is_named: bool) -> str:
    move = _how_to_move(pool, prefix)
    if is_named or ((service := api_service()) is not None and service in prefix):
        return f"If pods do not need the pool, remove it from routes.pools. Otherwise {move}"
    if pool.manual:
        return "Use it only for secondary pod interfaces"
    return f"If it is for a second network, run: weaveipam pool change {pool.name} --manual. Otherwise {move}"


def _how_to_move(pool: RoutedPool, prefix: Prefix) -> str:
    """Returns the next step of moving a pool. Without another range, a drain would stop all new pods."""
    if any(contains(reserved, prefix) for reserved in pool.reserved):
        return (
            "finish moving the pool. Create the pods of this range again, and then delete the range from the "
            "pool's definition. Unless a WeavePool or a configuration file has that definition, save it with "
            f"`weaveipam pool show {pool.name} -o json | jq .definition > pool.json`, edit it, and run: "
            f"weaveipam pool change {pool.name} --file pool.json --drain"
        )
    return (
        "move the pool. First add a range that no host or Service uses, and reserve the old one, which "
        "running pods keep. If a WeavePool or a configuration file defines the pool, make this change there: "
        f"weaveipam pool change {pool.name} --add-range {NEW_RANGE} --add-reserve {prefix}"
    )
