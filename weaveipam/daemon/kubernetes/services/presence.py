"""
Derives from one daemon's view which nodes are reachable, and which may still hold Service addresses.

Gossip only shows whether a node's daemon is running. A node whose daemon is down can still serve its
addresses, because its kernel does that. So other nodes, its *watchers*, also probe the node's network
interfaces (*links*) directly, and publish the results in their *profiles*. A link is:

- *quiet* if it has recently stopped responding to probes,
- *silent* if it has not responded for longer, and
- *deaf* if it still responds to ARP or NDP, but not to pings.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from weaveipam.core.protocol.fitness import API
from weaveipam.core.protocol.node_profile import Address, Link, NodeProfile


class DaemonPod(NamedTuple):
    """The weaveipam DaemonSet's pod on one node."""

    addresses: Sequence[str]
    is_ready: bool = True
    """Whether the pod is ready, including its `weaveipam routes` process."""
    is_excluded: bool = False


class ClusterView(NamedTuple):
    """The nodes as one daemon sees them. All mappings are keyed by node name, and strings are canonical."""

    nodes: Mapping[str, DaemonPod]
    """
    The nodes that have a profile. Just after this daemon's start, also those whose profile may yet arrive.
    """
    live: Collection[str]
    """The members that are alive."""
    profiles: Mapping[str, NodeProfile]
    """The published profiles, including those of dead members."""
    hosts: Mapping[str, str] = {}
    """The address that each member advertises."""
    servers: Collection[Address] = ()
    """The addresses of the API server."""
    reported: Collection[str] = ()
    """The addresses that the kubelet reports for this node."""
    gateways: Collection[Address] = ()
    """The gateways of this node, which are known even before it has a profile."""
    abandoned: Collection[str] = ()
    """
    The members that have been dead for so long that their addresses are taken over even if they respond.
    """
    stalled: Collection[str] = ()
    """The members that have been suspected for too long to be `live`, but are not dead."""
    hops: Mapping[str, str] = {}
    """By Service address, the IP to which this node forwarded before a restart, until its profile arrives."""


class Presence:
    """The reachability of all nodes, as the daemon `me` sees it."""

    def __init__(self, me: str, cluster: ClusterView) -> None:
        profiles, live = cluster.profiles, cluster.live
        self._profiles, self.live = profiles, live
        self.own = profiles.get(me, NodeProfile())
        watchers = [node.probe_results for name, node in profiles.items() if node.is_running and name in live]
        self.unresponsive = frozenset(
            address for results in watchers for address in (*results.quiet, *results.silent)
        )
        """The node addresses that any watcher reports as quiet or silent."""
        # A node ignores reports about itself, because the watcher's link may be the broken one.
        self.quiet = self.unresponsive - {own.ip for link in self.own.links for own in link.addresses}
        """The `unresponsive` addresses of other nodes. Those nodes lose their `fast_failover` addresses."""
        self.silent = self.quiet.intersection(address for results in watchers for address in results.silent)
        """The subset of `quiet` that is reported as silent. Those nodes lose all their Service addresses."""
        self.cut_off = frozenset(address for results in watchers for address in results.cut_off)
        """The node addresses that do not respond to a watcher whose own link works (see `link_health`)."""
        others = [node for name, node in profiles.items() if name in live and name != me]
        self.elsewhere = {name for node in others for name in node.prerequisites}
        """The prerequisites that any other live node has."""
        self.faults = {name: node.faults for name, node in profiles.items() if node.faults and name in live}
        """The faults of each live node that has any."""
        self.is_stale = self.own.faults is not None and API not in self.own.prerequisites
        """Whether this daemon may have missed changes to the Services."""
        self.names = names_by_hardware(profiles)
        """The name of the node that has each MAC address."""
        deaf = {address for results in watchers for address in results.deaf}
        lost = profiles.keys() - live
        self.absent = frozenset(
            name
            for name, node in profiles.items()
            if name not in cluster.abandoned
            if (
                not _has_link(node, deaf) if name in lost else _is_paused(node) or _has_link(node, self.quiet)
            )
        )
        """
        The nodes that have dropped out of the election, but whose kernels may still serve their addresses.

        These are dead members that are not deaf, and live members that are paused or have a quiet link.
        """
        dead = lost.difference(cluster.stalled)
        self.unreachable = frozenset(
            name for name in self.absent if name in dead or _has_link(profiles[name], self.quiet)
        )
        """The subset of `absent` that may have lost power. On the others, only weaveipam is unresponsive."""
        self.elects_homes = all(node.knows_homes for node in profiles.values())
        """Whether all daemons elect by homes. Two rules in one cluster could leave an address unannounced."""
        self._is_deaf = bool(lost) and self.own.local.is_deaf
        self.has_lost_majority = 2 * len(lost) > len(profiles)
        """Whether more than half of the nodes are not alive, as on the minority side of a partition."""
        self.may_seem_dead = self._is_deaf or self.has_lost_majority
        """
        Whether the other nodes may consider this node dead, because it is deaf or cannot reach most of them.
        """

    def gateways_of(self, name: str) -> Collection[Address]:
        """Returns the gateways of a node."""
        return self._profiles.get(name, NodeProfile()).gateways

    def is_reachable(self, name: str) -> bool:
        """Returns whether nothing suggests that a node has lost power."""
        return name not in self.unreachable and (name in self.live or name in self.absent)

    def is_down(self, name: str) -> bool:
        """Returns whether a node's kernel has stopped serving, as opposed to only its daemon."""
        node = self._profiles[name]
        if _has_link(node, self.silent):
            return True
        return name not in self.live and (name not in self.absent or _has_link(node, self.own.local.unheard))

    def has_own_state_of(self, other: Presence) -> bool:
        """Returns whether this node is as isolated as in another view."""
        return (self._is_deaf, self.may_seem_dead) == (other._is_deaf, other.may_seem_dead)

    def yields_to(self, holder: str) -> bool:
        """Returns whether this node, although it has elected itself, leaves an address with `holder`."""
        return self._is_deaf or (self.may_seem_dead and holder in self.absent)


def _is_paused(node: NodeProfile) -> bool:
    """
    Returns whether `weaveipam routes` is down on a live node, or its pod is being replaced.

    A node whose pod is being replaced is not ready, but still holds its addresses.
    """
    return not node.is_running or (node.is_holding and not node.is_ready)


def _has_link(node: NodeProfile, addresses: Collection[Address]) -> bool:
    return bool(addresses) and any(has_any(link, addresses) for link in node.links)


def has_any(link: Link, addresses: Collection[Address]) -> bool:
    """Returns whether a link has any of these addresses."""
    return bool(addresses) and any(own.ip in addresses for own in link.addresses)


def names_by_hardware(profiles: Mapping[str, NodeProfile]) -> dict[str, str]:
    """Returns the name of the node that has each MAC address."""
    names = {link.hardware: name for name, node in profiles.items() for link in node.links if link.hardware}
    return names | {hardware: name for name, node in profiles.items() for hardware in node.bond_ports}


def with_relevant_conflicts(node: NodeProfile, names: Mapping[str, str]) -> NodeProfile:
    """
    Returns a node's profile without conflicts between an address that it holds and a host that is not a node.

    Such a conflict would end the announcement. `names` is the result of `names_by_hardware`.
    """
    if not node.conflicts:
        return node
    relevant = {
        address: hardware
        for address, hardware in node.conflicts.items()
        if hardware in names or address not in node.local.held
    }
    return node._replace(conflicts=relevant)
