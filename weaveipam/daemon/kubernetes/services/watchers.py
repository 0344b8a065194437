"""
Chooses the hosts that `weaveipam routes` on this node probes, to detect power failures quickly.

If every node probed every other node, the traffic would grow quadratically. So the nodes on each network
segment are arranged in a *circle*, in which each node is the *watcher* of the `WATCHERS` nodes before it.
What it probes is a node's *link*, that is, its network interface on the segment. A link without an address
cannot be probed, so the node's uplink stands in for it.

If those nodes stop responding, the fault may be the watcher's own. So a watcher also probes *witnesses*: one
more node and the gateway. Their responses show that the watcher is still connected.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from operator import itemgetter
from typing import NamedTuple

from weaveipam.client import responses
from weaveipam.core.protocol.node_profile import Network
from weaveipam.daemon.kubernetes.services.layout import CircleEntry, Layout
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


class Circles:
    """
    The circles of all segments that the node `me` shares with other nodes.

    An unreachable node stays in its circle until it is abandoned (see `ClusterView.abandoned`), so an
    isolated node keeps probing the same nodes.
    """

    def __init__(
        self, me: str, cluster: ClusterView, presence: Presence, layouts: Mapping[str, Layout]
    ) -> None:
        self._layouts = layouts
        circles: dict[Network, list[CircleEntry]] = {}
        for name, layout in layouts.items():
            if name in cluster.abandoned:
                continue
            for network, entry in layout.probed:
                circles.setdefault(network, []).append(entry)
        self._circles = [
            _Circle(me, network, sorted(entries, key=itemgetter(0, 1)), cluster.live, presence)
            for network, entries in circles.items()
            if any(entry.node == me for entry in entries) and any(entry.node != me for entry in entries)
        ]

    def watched(
        self, chosen: AbstractSet[tuple[str | None, str | None]], fast: Collection[str | None]
    ) -> list[WatchedLink]:
        """
        Returns the links that this node probes.

        A segment is probed only if one of its links is elected for an address, or has stopped responding.

        Args:
            chosen: The elected node and interface of each local address.
            fast: The nodes that announce an address from a pool with `fast_failover`.
        """
        stand_ins = {
            (node, link.name)
            for node, device in chosen
            if node and device and (link := self._layouts[node].stand_ins.get(device))
        }
        return [
            link
            for circle in self._circles
            if circle.has_quiet_link or not circle.links.isdisjoint(chosen | stand_ins)
            for link in circle.links_to_probe(fast)
        ]


class _Circle:
    """The circle of one segment, as the node `me` sees it. `entries` are sorted by position."""

    def __init__(
        self,
        me: str,
        network: Network,
        entries: Sequence[CircleEntry],
        live: Collection[str],
        presence: Presence,
    ) -> None:
        self.links = {(entry.node, entry.link.name) for entry in entries}
        self.has_quiet_link = bool(presence.quiet) and any(
            has_any(entry.link, presence.quiet) for entry in entries
        )
        index, self._own = next((index, entry) for index, entry in enumerate(entries) if entry.node == me)
        # The others are ordered from this node's successor to its predecessor.
        others = [entry for entry in (*entries[index:], *entries[:index]) if entry.node != me]
        self._watched = others[-WATCHERS:]
        self._witness = next((entry for entry in others[:-WATCHERS] if entry.node in live), None)
        self._quiet = presence.own.probe_results.quiet
        self._gateway = None
        for gateway in presence.own.gateways:
            is_near = (
                gateway.is_link_local and gateway.version == network.version and self._own.link.is_default
            )
            if (is_near or gateway in network) and all(entry.address != gateway for entry in entries):
                self._gateway = gateway
                break

    def links_to_probe(self, fast: Collection[str | None]) -> Iterator[WatchedLink]:
        """Yields the watched links, and then the witnesses: another node and the gateway."""
        source = self._own.link.name, str(self._own.address)
        for entry in self._watched:
            is_fast = entry.node in fast or entry.address in self._quiet
            target = entry.node, str(entry.address), entry.link.hardware
            yield WatchedLink(*target, *source, is_needed=True, is_fast=is_fast)
        if witness := self._witness:
            yield WatchedLink(
                witness.node, str(witness.address), witness.link.hardware, *source, is_needed=False
            )
        if self._gateway:
            yield WatchedLink("", str(self._gateway), "", *source, is_needed=False)
