"""
Chooses how packets reach each node: directly, or through the VXLAN tunnel.

A direct route uses the other node as its gateway, which works only if that node is a neighbour, on one of
this host's subnets. Nodes that need the tunnel are called *far*.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv6Address

from weaveipam.routing.model import Address, NodeRoute
from weaveipam.routing.pods.route_table import Hop
from weaveipam.routing.pods.tunnel_peers import TunnelPeers, hop_through
from weaveipam.routing.pods.underlay import Underlay


@dataclass(slots=True)
class NextHops:
    """The next hops from this host to other nodes."""

    mode: str
    """The `routes.mode` setting: `auto`, `direct` or `vxlan`."""
    underlay: Underlay
    own: Address | None
    """This node's address, or None if it is not known."""
    sources: Mapping[int, Address]
    """This node's tunnel addresses, by IP version."""
    tunnel: int = 0
    """The index of the tunnel, or 0 if there is none."""
    peers: TunnelPeers | None = None
    """The tunnel's neighbour and forwarding entries, or None if there is no tunnel."""
    _direct: dict[tuple[Address, int], bool] = field(default_factory=dict)

    def is_direct(self, node: Address, version: int) -> bool:
        """Returns whether packets of an IP version can reach a node without the tunnel."""
        result = self._direct.get((node, version))
        if result is None:
            # Linux can route IPv4 via an IPv6 gateway, but not IPv6 via an IPv4 gateway.
            can_carry = isinstance(node, IPv6Address) or version == node.version
            is_neighbour = self.underlay.is_neighbour(node, on_segment=self.mode == "auto")
            result = self.mode != "vxlan" and can_carry and is_neighbour
            self._direct[node, version] = result
        return result

    def far(self, nodes: Iterable[Address], versions: Collection[int]) -> frozenset[Address]:
        """Returns the nodes that need the tunnel for at least one of these IP versions."""
        return frozenset(
            node for node in nodes if any(not self.is_direct(node, version) for version in versions)
        )

    def reaches(self, node: Address, version: int) -> bool:
        """Returns whether a node is reachable. The tunnel only connects nodes of the same IP version."""
        via_tunnel = self.tunnel and self.own is not None and self.own.version == node.version
        return bool(via_tunnel) or self.is_direct(node, version)

    def hop(self, route: NodeRoute) -> Hop:
        """Returns the kernel's next hop for a route, which is `unreachable` if its node cannot be reached."""
        version = route.prefix.version
        if route.node is None or not self.reaches(route.node, version):
            return Hop(None)
        if self.is_direct(route.node, version):
            return Hop(route.node)
        hop = hop_through(self.tunnel, route.node, version, self.sources.get(version))
        if self.peers is not None and not self.peers.has_ipv6:
            return hop._replace(gateway=self.peers.ipv4_gateway(route.node))
        return hop
