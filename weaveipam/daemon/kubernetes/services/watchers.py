"""
Chooses the hosts that `weaveipam routes` on this node probes, to detect power failures quickly.

If every node probed every other node, the traffic would grow quadratically. So the nodes on each network
segment are arranged in a *circle*, in which each node is the *watcher* of the `WATCHERS` nodes before it.
What it probes is a node's *link*, that is, its network interface on the segment.

If those nodes stop responding, the fault may be the watcher's own. So a watcher also probes *witnesses*: one
more node and the gateway. Their responses show that the watcher is still connected.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple
from zlib import crc32

from weaveipam.client import responses
from weaveipam.core.protocol.node_profile import Address, Link, Network
from weaveipam.daemon.kubernetes.services.presence import ClusterView, Presence, has_any

WATCHERS = 2
"""The number of nodes that probe each link. With two, a failure is detected even if one is down or slow."""


class WatchedLink(NamedTuple):
    """A link of another host that this node probes. `responses.WatchedLink` describes the fields."""

    node: str
    address: str
    hardware: str
    device: str
    source: str
    is_needed: bool
    is_fast: bool = False

    def document(self) -> responses.WatchedLink:
        """Returns the link in the format of the HTTP API."""
        return {
            "node": self.node,
            "address": self.address,
            "hardware": self.hardware,
            "device": self.device,
            "source": self.source,
            "is_needed": self.is_needed,
            "is_fast": self.is_fast,
        }


class _CircleEntry(NamedTuple):
    """A node's link in the circle of its segment. The circle is ordered by `position`."""

    position: int
    node: str
    link: Link
    address: Address


class Circles:
    """
    The circles of all segments that the node `me` shares with other nodes.

    An unreachable node stays in its circle until it is abandoned (see `ClusterView.abandoned`), so an
    isolated node keeps probing the same nodes.
    """

    def __init__(self, me: str, cluster: ClusterView, presence: Presence) -> None:
        self._me = me
        self._live = cluster.live
        self._presence = presence
        circles: dict[Network, list[_CircleEntry]] = {}
        for name, node in cluster.profiles.items():
            if name in cluster.abandoned:
                continue
            for link in node.links:
                if main_address := _main_address(link):
                    # Order by hash, because nodes with similar names often share a rack, and so a power
                    # supply.
                    circles.setdefault(main_address[0], []).append(
                        _CircleEntry(crc32(name.encode()), name, link, main_address[1])
                    )
        self._circles = {
            network: sorted(circle, key=lambda entry: entry[:2])
            for network, circle in circles.items()
            if {entry.node for entry in circle} > {me}
        }

    def watched(
        self, chosen: Collection[tuple[str | None, str | None]], fast: Collection[str | None]
    ) -> list[WatchedLink]:
        """
        Returns the links that this node probes.

        A segment is probed only if one of its links is elected for an address, or has stopped responding.

        Args:
            chosen: The elected node and interface of each local address.
            fast: The nodes that announce an address from a pool with `fast_failover`.
        """
        return [
            link
            for network, circle in self._circles.items()
            if any((entry.node, entry.link.name) in chosen for entry in circle)
            or any(has_any(entry.link, self._presence.quiet) for entry in circle)
            for link in self._links_to_probe(network, circle, fast)
        ]

    def _links_to_probe(
        self, network: Network, circle: Sequence[_CircleEntry], fast: Collection[str | None]
    ) -> Iterator[WatchedLink]:
        """Yields the watched links of one segment, and then the witnesses: another node and the gateway."""
        index, own = next((index, entry) for index, entry in enumerate(circle) if entry.node == self._me)
        # The others are ordered from this node's successor to its predecessor.
        others = [entry for entry in (*circle[index:], *circle[:index]) if entry.node != self._me]
        source = own.link.name, str(own.address)
        for entry in others[-WATCHERS:]:
            is_fast = entry.node in fast or entry.address in self._presence.own.probe_results.quiet
            target = entry.node, str(entry.address), entry.link.hardware
            yield WatchedLink(*target, *source, is_needed=True, is_fast=is_fast)
        for entry in [entry for entry in others[:-WATCHERS] if entry.node in self._live][:1]:
            yield WatchedLink(entry.node, str(entry.address), entry.link.hardware, *source, is_needed=False)
        for gateway in self._presence.own.gateways:
            is_near = gateway.is_link_local and gateway.version == network.version and own.link.is_default
            if (is_near or gateway in network) and all(entry.address != gateway for entry in circle):
                yield WatchedLink("", str(gateway), "", *source, is_needed=False)
                return


def _main_address(link: Link) -> tuple[Network, Address] | None:
    """
    Returns the network that identifies a link's segment, and the link's address in that network.

    Returns None if the link cannot be probed.
    """
    if not link.hardware or link.state not in {"up", "recovering"}:
        return None
    inside = (own for own in link.addresses if own.network.prefixlen < own.max_prefixlen)
    own = min(inside, key=lambda own: (own.version, int(own.ip)), default=None)
    return None if own is None else (own.network, own.ip)
