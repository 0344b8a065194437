"""Keeps a newly started daemon from taking the addresses of other nodes. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_network

from weaveipam.core.protocol.node_profile import Network, NodeProfile
from weaveipam.daemon.kubernetes.services.model import AnnouncedService, parse_address
from weaveipam.daemon.kubernetes.services.presence import ClusterView
from weaveipam.daemon.kubernetes.services.ranking import Preferences, elect_node
from weaveipam.kube.service_status import Announced


class UnknownNodes:
    """
    The nodes whose profiles a daemon has not received yet, shortly after it has started.

    The daemon knows only the addresses of these nodes. If one of them may be the elected node or the
    incumbent of a Service address, the daemon leaves that address to it.
    """

    def __init__(self, me: str, cluster: ClusterView, *, elects_homes: bool) -> None:
        self._preferences = Preferences(needs_endpoint=not elects_homes)
        self._nodes = nodes = cluster.nodes
        self._live = frozenset(name for name in cluster.live if name in nodes and not nodes[name].is_excluded)
        self._ready = frozenset(name for name in self._live if nodes[name].is_ready)
        self.nodes = self._live.difference(cluster.profiles, [me])
        """The live nodes that have no profile and are not excluded."""
        self._in_gossip = self.nodes.intersection(cluster.hosts)
        """The subset of `nodes` that gossip already knows, so that their profiles are about to arrive."""
        links = cluster.profiles.get(me, NodeProfile()).links
        self._links = [link.networks for link in links if link.state != "unused"]
        self._all = frozenset(nodes)
        self._segments: dict[tuple[Network, ...], frozenset[str]] = {}
        self._ranks: dict[frozenset[str], list[frozenset[str]]] = {}
        """
        The nodes of each segment that are `_in_gossip`, ready and live, by the set of all its nodes.

        The addresses of a segment must share these sets, because `Rendezvous` keeps one for each address.
        """

    def has_subnets_of(self, earlier: UnknownNodes) -> bool:
        """Returns whether `segment_of` finds nodes in the same subnets as it did in an earlier view."""
        return all(bool(nodes) == bool(self._nodes_in(key)) for key, nodes in earlier._segments.items())

    def segment_of(self, announced: Announced) -> frozenset[str]:
        """
        Returns the nodes on the segment of an address.

        If this node has an interface on that segment, all networks of the interface identify the segment.
        Otherwise, the address's subnet does.
        """
        address = parse_address(announced.address)
        matching_links = [(net.prefixlen, link) for link in self._links for net in link if address in net]
        if matching_links:
            # No node address is known in the networks of a secondary interface, so all nodes count there.
            return self._nodes_in(max(matching_links, key=lambda entry: entry[0])[1]) or self._all
        return self._nodes_in((ip_network(announced.subnet),)) if announced.subnet else frozenset()

    def _nodes_in(self, networks: tuple[Network, ...]) -> frozenset[str]:
        """Returns the nodes that have an address in one of these networks."""
        if networks not in self._segments:
            self._segments[networks] = frozenset(
                name
                for name, node in self._nodes.items()
                if any(parse_address(text) in network for text in node.addresses for network in networks)
            )
        return self._segments[networks]

    def announcer(self, announced: Announced, services: Sequence[AnnouncedService]) -> str | None:
        """Returns the node without a profile that presumably announces a local address, or None."""
        if not self.nodes:
            return None
        segment = self.segment_of(announced)
        if segment not in self._ranks:
            self._ranks[segment] = [segment & nodes for nodes in (self._in_gossip, self._ready, self._live)]
        node = elect_node(announced.address, services, self._ranks[segment], {}, self._preferences)
        return node if node in self.nodes else None
