"""
Chooses the nodes that announce the addresses of Services. It has no I/O and no state.

Daemons with the same input choose the same node, so they need no messages for it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import NamedTuple, TypeAlias

from weaveipam.kube.announced import Announced

EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
"""The label of nodes that announce nothing."""

Network: TypeAlias = IPv4Network | IPv6Network
Link: TypeAlias = tuple[Network, ...]
"""The networks of one interface."""


class Service(NamedTuple):
    """A Service with addresses to announce."""

    name: str
    """`NAMESPACE/NAME`."""
    addresses: Sequence[Announced]
    is_local: bool
    """Whether its `externalTrafficPolicy` is `Local`: nodes without an endpoint drop its packets."""
    endpoints: Collection[str]
    """The nodes of its ready endpoints. An empty name stands for endpoints outside the cluster."""
    ports: Sequence[str] | None = None
    """Such as `80/TCP`. None: not known, because an earlier release has stored the Service."""
    created: str = ""
    """Its `creationTimestamp`."""


class Node(NamedTuple):
    """A Kubernetes node with a pod of the DaemonSet."""

    addresses: Sequence[str]
    is_ready: bool = True
    """Whether that pod is ready, which includes its process `weaveipam routes`."""
    is_excluded: bool = False


class Choice(NamedTuple):
    """Who announces one address. docs/reference/http.md describes the fields."""

    address: str
    services: Sequence[str]
    mode: str
    node: str | None
    here: bool
    why: str
    length: int | None
    skips_dad: bool
    ports: Sequence[str] | None


@dataclass(frozen=True, slots=True)
class _Segment:
    """The nodes that can answer for the addresses of a network."""

    nodes: frozenset[str]
    live: frozenset[str]
    """Those that are alive and not excluded."""
    ready: frozenset[str]
    """Those of `live` with a ready pod."""


class Election:
    """
    The choices of one daemon at one moment.

    Args:
        me: The name of this node.
        links: The interfaces on which this node can announce.
        nodes: By name. Members of the cluster that are missing here are never chosen.
        live: Names of the members that are alive.
    """

    def __init__(
        self, me: str, links: Sequence[Link], nodes: Mapping[str, Node], live: Collection[str]
    ) -> None:
        self._me = me
        self._links = links
        self._nodes = nodes
        self._live = frozenset(name for name in live if name in nodes and not nodes[name].is_excluded)
        self._owners = {ip_address(text): name for name, node in nodes.items() for text in node.addresses}
        self._segments: dict[tuple[Link, bool], _Segment] = {}

    def choices(self, services: Iterable[Service]) -> list[Choice]:
        """One choice for each address, in the order of the Services' names."""
        sharers: dict[str, tuple[Announced, list[Service]]] = {}
        for service in sorted(services, key=lambda service: service.name):
            for announced in service.addresses:
                sharers.setdefault(announced.address, (announced, []))[1].append(service)
        return [self._choice(announced, users) for announced, users in sharers.values()]

    def _choice(self, announced: Announced, services: Sequence[Service]) -> Choice:
        segment = self._segment_of(announced)
        is_remote = announced.mode == "remote" or (announced.mode == "auto" and not segment.nodes)
        node, here = None, False
        if owner := self._owners.get(ip_address(announced.address)):
            why = f"it is the address of the node {owner}. Take it out of the pool"
        elif is_remote:
            here, why = self._remote(services)
        else:
            node, why = _local(announced.address, services, segment)
            here = node == self._me
        names = [service.name for service in services]
        mode = "remote" if is_remote else "local"
        return Choice(
            announced.address,
            names,
            mode,
            node,
            here,
            why,
            announced.length,
            announced.skips_dad,
            _ports(services),
        )

    def _remote(self, services: Sequence[Service]) -> tuple[bool, str]:
        """Whether this node has a remote address, and why."""
        if self._me in self._nodes and self._nodes[self._me].is_excluded:
            return False, f"this node has the label {EXCLUDED}"
        if not any(service.is_local for service in services):
            return True, "all nodes have it"
        required = _required(services)
        here = any(service.endpoints for service in services) and (required is None or self._me in required)
        return here, "nodes with a ready endpoint have it"

    def _segment_of(self, announced: Announced) -> _Segment:
        """
        The nodes on the segment of an address.

        All networks of the interface count, because nodes may know each other by one family only.
        """
        address = ip_address(announced.address)
        found = [(net.prefixlen, link) for link in self._links for net in link if address in net]
        if found:
            return self._segment(max(found, key=lambda entry: entry[0])[1], is_here=True)
        return self._segment((ip_network(announced.subnet),) if announced.subnet else (), is_here=False)

    def _segment(self, link: Link, *, is_here: bool) -> _Segment:
        if (link, is_here) not in self._segments:
            names = {name for address, name in self._owners.items() if any(address in net for net in link)}
            if is_here and not names:  # a second interface, on which the others' addresses are not known
                names = set(self._nodes)
            live = self._live & names
            ready = frozenset(name for name in live if self._nodes[name].is_ready)
            self._segments[link, is_here] = _Segment(frozenset(names), live, ready)
        return self._segments[link, is_here]


def _ports(services: Sequence[Service]) -> list[str] | None:
    """The ports that answer at the address of these Services; None if some are not known."""
    if any(service.ports is None for service in services):
        return None
    return sorted({port for service in services for port in service.ports or ()})


def _local(address: str, services: Sequence[Service], segment: _Segment) -> tuple[str | None, str]:
    """The node that answers for an address, and why."""
    endpoints = frozenset(node for service in services for node in service.endpoints)
    if not endpoints:
        return None, "no endpoint is ready"
    if not segment.nodes:
        return None, "this node is not in its network, and knows no node that is"
    if not segment.live:
        return None, f"all nodes in its network are down, or have the label {EXCLUDED}"
    required = _required(services)
    for nodes in (segment.ready, segment.live):
        if preferred := nodes & (endpoints if required is None else required):
            return _first(address, preferred), "it has a ready endpoint"
        if nodes and required is None:
            return _first(address, nodes), "it forwards to endpoints elsewhere"
    return None, "externalTrafficPolicy is Local, and no live node in its network has the endpoints"


def _required(services: Sequence[Service]) -> frozenset[str] | None:
    """
    The nodes that can serve all Services with the policy `Local`; None if any node can.

    A Service takes the address from no other one: not if it has no endpoints, and not if they are on other
    nodes than those of older Services.
    """
    required: frozenset[str] | None = None
    for service in sorted(services, key=lambda service: (service.created, service.name)):
        if service.is_local and service.endpoints:
            nodes = frozenset(service.endpoints)
            required = nodes if required is None else required & nodes or required
    return required


@lru_cache(maxsize=1 << 12)  # most addresses keep their candidates when something changes
def _first(address: str, nodes: frozenset[str]) -> str:
    """Rendezvous hashing: an address moves only if its node goes, or a better one comes."""
    return min(nodes, key=lambda node: hashlib.sha256(f"{node} {address}".encode()).digest())
