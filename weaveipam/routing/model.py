"""The data types that the parts of the routes process share. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from typing import Literal, NamedTuple, TypeAlias

from ring.address import Family, Range

Address: TypeAlias = IPv4Address | IPv6Address
Prefix: TypeAlias = IPv4Network | IPv6Network
Interface: TypeAlias = IPv4Interface | IPv6Interface

TUNNEL_DEVICE = "weaveipam0"
IPVS_DEVICE = "kube-ipvs0"
"""The device on which kube-proxy puts all Service addresses in IPVS mode."""
TRACEROUTE_PORT = 33434
"""The UDP port to which probes are sent."""
POD_DEVICES = "veth"
"""The name prefix that `weaveipam-veth` and `ptp` give to the host's end of each pod's veth pair."""


class Port(NamedTuple):
    """A port of a node or Service."""

    protocol: str
    """`tcp`, `udp` or `sctp`."""
    number: int


class PortMapping(NamedTuple):
    """A host port, and where it leads."""

    host: Address | None
    """The port's `hostIP`, or None if it is open on all addresses."""
    port: Port
    target: Address
    target_port: int


ServicePorts: TypeAlias = Mapping[Address, Collection[Port]]
"""The open ports of each Service address."""


class Device(NamedTuple):
    """A network interface."""

    name: str = ""
    number: int = 0
    """The interface index."""


class DeviceState(NamedTuple):
    """A network interface, as the kernel describes it."""

    name: str
    number: int
    hardware: str = ""
    """The MAC address, or empty if the device does not use ARP."""
    mtu: int = 0
    reach: Literal["segment", "peer", "loopback", "nothing"] = "segment"
    """Where the device leads. Only a segment uses a route's gateway, whereas a VPN's peer ignores it."""
    is_up: bool = True
    has_carrier: bool = True
    port_of: Literal["", "bond", "other"] = ""
    kind: str = ""
    alias: str = ""
    settings: Mapping[str, bytes] = {}
    """Some attributes that are specific to the `kind`."""
    parent: int = 0
    """For a macvlan in bridge mode, the index of its parent, if that is on this host."""

    @property
    def can_reach_other_hosts(self) -> bool:
        """Whether the device can lead to other hosts. `lo` and dummy devices only hold addresses."""
        return self.reach in {"segment", "peer"}


class DeviceAddress(NamedTuple):
    """An address of this host, with its prefix length and the index of its device."""

    interface: Interface
    device: int


class NodeRoute(NamedTuple):
    """A planned route from a prefix to a node. As usual, a route with a longer prefix takes precedence."""

    prefix: Prefix
    node: Address | None
    """
    The underlay address of the node to forward to. Its IP version may differ from that of the prefix.

    None means that no other node has these addresses, so they are unreachable unless a local pod has one.
    """


class RouteChange(NamedTuple):
    """One step from the current routes to the desired routes."""

    route: NodeRoute
    present: bool
    """True to install the route, replacing any other route for its prefix, or False to delete it."""


class RoutedPool(NamedTuple):
    """A pool to route."""

    name: str
    prefixes: tuple[Prefix, ...]
    """The prefixes that cover the pool's addresses, sorted, with IPv4 first."""
    masquerade: bool | None = None
    """Whether to masquerade the pool's traffic, or None to follow this node's configuration."""
    manual: bool = False
    """Whether no pod gets an address of the pool automatically, because it is manual or for Services."""
    reserved: frozenset[Prefix] = frozenset()
    """
    The reserved prefixes, whose addresses are allocated only to requests that specify them.

    If a whole range is reserved, its prefixes appear both here and in `prefixes`.
    """


class MemberRange(NamedTuple):
    """A range of addresses that one node owns or uses."""

    family: Family
    range: Range
    member: str
    """The name of the node's daemon, which is a key of `View.nodes`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """The routing view: a snapshot from the local daemon of the pools, the nodes and their addresses."""

    version: str
    """The version of the last complete response. Changes that are applied later keep it."""
    name: str
    """The name of this node's daemon."""
    state: str
    """The daemon's state: `forming`, `joining`, `syncing`, `ready`, `leaving` or `left`."""
    ready: bool
    """Whether the daemon can allocate."""
    known: bool
    """
    Whether the daemon knows the address owners.

    If not, the daemon has just started or belongs to no cluster, and this view must not change any route.
    """
    pools: tuple[RoutedPool, ...]
    """The requested pools that exist and can be routed."""
    unrouted: Mapping[str, str]
    """The reason why each of the other requested pools is not routed, by pool name."""
    nodes: Mapping[str, Address | None]
    """The underlay address of each member, including this node, by name. None if the address is unknown."""
    owned: tuple[MemberRange, ...]
    """The ranges of the pools with their owners, sorted and disjoint. Other addresses have no owner."""
    lent: tuple[MemberRange, ...]
    """
    The addresses that are in use on a node other than their owner, each with the member that uses it.

    There are two cases: this node owns the address and a pod on another node uses it, or another node owns
    the address and a local pod uses it. In both cases, the owner forwards the packets.
    """
    missing: frozenset[str] = frozenset()
    """The names in `unrouted` for which no pool exists."""
    draining: tuple[Prefix, ...] = ()
    """The prefixes that a pending change removes from their pools, once nothing uses them."""
