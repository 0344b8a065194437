"""What one daemon knows about the nodes, and which of them may still have addresses. Without I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from weaveipam.core.protocol.node_profile import Address, Link, NodeProfile


class DaemonPod(NamedTuple):
    """The pod of the DaemonSet on one node."""

    addresses: Sequence[str]
    is_ready: bool = True
    """Whether that pod is ready, which includes its process `weaveipam routes`."""
    is_excluded: bool = False


class ClusterView(NamedTuple):
    """The nodes as one daemon knows them, by their names."""

    nodes: Mapping[str, DaemonPod]
    """Those with a profile, and just after the start of this daemon also those that may have one."""
    live: Collection[str]
    """The members that are alive."""
    profiles: Mapping[str, NodeProfile]
    """Also of dead members."""
    hosts: Mapping[str, Address] = {}
    """The address that each member advertises."""
    servers: Collection[Address] = ()
    """The addresses of the API server."""
    reported: Collection[Address] = ()
    """The addresses that the kubelet reports for this node."""
    gateways: Collection[Address] = ()
    """Those of this node, also before it has a profile."""
    abandoned: Collection[str] = ()
    """Members for which no node waits any more, even if they still answer for an address."""


class Presence:
    """The state of the nodes in the view of the daemon `me`."""

    def __init__(self, me: str, cluster: ClusterView) -> None:
        profiles, live = cluster.profiles, cluster.live
        self.own = profiles.get(me, NodeProfile())
        watchers = [node.probe_results for name, node in profiles.items() if node.is_running and name in live]
        self.unheard = frozenset(address for found in watchers for address in (*found.quiet, *found.silent))
        """The addresses of nodes that a watcher asks in vain."""
        # A node does not give way for its own silence: the link of the watcher may be the broken one.
        self.quiet = self.unheard - {own.ip for link in self.own.links for own in link.addresses}
        """Those of other nodes. They lose their fast addresses."""
        self.silent = self.quiet.intersection(address for found in watchers for address in found.silent)
        """Those that lose all addresses."""
        self.names = names_by_hardware(profiles)
        """The node of each hardware address."""
        deaf = {address for found in watchers for address in found.deaf}
        lost = profiles.keys() - live
        self.absent = frozenset(
            name
            for name, node in profiles.items()
            if name not in cluster.abandoned
            if (not _has_link(node, deaf) if name in lost else _pauses(node) or _has_link(node, self.quiet))
        )
        """The nodes that are not chosen now, but whose kernels may still serve addresses."""
        self._is_deaf = bool(lost) and self.own.probe_results.is_deaf
        self.is_outside = self._is_deaf or has_lost_majority(cluster)
        """Whether the others may have given this node up: it gets no IP packets, or has lost most nodes."""

    def gives_way_to(self, holder: str) -> bool:
        """Whether this node leaves an address to a node that has it, although it chooses itself."""
        return self._is_deaf or (self.is_outside and holder in self.absent)


def has_lost_majority(cluster: ClusterView) -> bool:
    """Whether more than half of the nodes are not alive, as on the smaller side of a network partition."""
    return 2 * len(cluster.profiles.keys() - cluster.live) > len(cluster.profiles)


def _pauses(node: NodeProfile) -> bool:
    """Whether a live node has no `weaveipam routes`, or keeps its addresses while its pod is replaced."""
    return not node.is_running or (node.is_holding and not node.is_ready)


def _has_link(node: NodeProfile, addresses: Collection[Address]) -> bool:
    return any(has_any(link, addresses) for link in node.links)


def has_any(link: Link, addresses: Collection[Address]) -> bool:
    """Whether a link has one of these addresses."""
    return bool(addresses) and any(own.ip in addresses for own in link.addresses)


def names_by_hardware(profiles: Mapping[str, NodeProfile]) -> dict[str, str]:
    """The node of each hardware address."""
    return {link.hardware: name for name, node in profiles.items() for link in node.links if link.hardware}


def with_relevant_conflicts(node: NodeProfile, cluster: ClusterView) -> NodeProfile:
    """
    The abilities of a node, without conflicts between an address that it has and a host that is no node.

    These would end the announcement. And a bond of a node can answer with the hardware address of a port.
    """
    if not node.conflicts:
        return node
    names = names_by_hardware(cluster.profiles)
    relevant = {
        address: hardware
        for address, hardware in node.conflicts.items()
        if hardware in names or address not in node.held
    }
    return node._replace(conflicts=relevant)
