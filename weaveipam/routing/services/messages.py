"""The facts that the announcer receives, and the actions that it returns."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Literal, NamedTuple, TypeAlias

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.node_profile import Link
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import Address, DeviceAddress, DeviceState, Prefix, ServicePorts

Mode: TypeAlias = Literal["layer2", "bgp", "local", "remote"]

SKIPPED_DEVICE = "dummy-lb0"
"""The device that replaces `service_device` for addresses that Calico could choose. Calico skips its name."""


class Place(NamedTuple):
    """How and where the host holds a Service address. `length` is the prefix length."""

    mode: Mode
    device: str
    length: int


Places: TypeAlias = frozenset[Place]
NOWHERE: Places = frozenset()


def is_on_interface(places: Places) -> bool:
    """Returns whether an address in these places is visible to the host's programs."""
    return any(place.mode != "layer2" for place in places)


class LinkRoutes(NamedTuple):
    """The routes that show which networks the host's devices lead to."""

    default_hops: Sequence[tuple[int, Address | None]]
    """The device index and the gateway of each next hop of the default routes, best first."""
    on_link: Sequence[tuple[int, Prefix]] = ()
    """The device index and the subnet of each configured route without a gateway, in any table."""


class KernelSupport(NamedTuple):
    """Which of the two nftables tables for `layer2` addresses the kernel supports."""

    responds: bool = True
    filters: bool = True


class HostFacts(NamedTuple):
    """The result of `ReadHost`."""

    devices: Sequence[DeviceState]
    own: Mapping[DeviceAddress, bool]
    """The host's global addresses, except Service addresses, each with whether it is permanent."""
    routes: LinkRoutes | None
    places: Mapping[Address, Places]
    lease_s: float
    """For how long the host keeps the `places`. Only the first result needs this, to inherit them."""
    filtering: Collection[str] = ()
    """The devices that have `rp_filter`, but no IPv4 address."""
    can_probe: bool = True
    """Whether the process has the capability NET_RAW."""
    support: KernelSupport = KernelSupport()
    bridged: Collection[tuple[str, int, Address]] = ()
    """The bridge, IP version and gateway of the routes on which `br_netfilter` drops translated packets."""
    default_versions: Collection[int] = ()
    """The IP versions that have a default route, in the main table or in one that a policy rule selects."""
    foreign: Collection[Address] = ()
    """The addresses that other programs have added, in any scope, except those on kube-proxy's device."""
    tracks_midstream: bool = True
    """Whether conntrack calls a packet of an unknown TCP connection new, which the forwarding rules need."""


class ReadHost(NamedTuple):
    """Reads the host, for `note_facts`. The routes are optional, because there is one for each node."""

    reads_routes: bool
    probed: Collection[str] = ()
    """The devices that lead to other nodes. Only these count for `HostFacts.bridged`."""


class Hold(NamedTuple):
    """Gives some addresses these places and no others, for `note_held`."""

    places: Mapping[Address, Places]
    links: Mapping[int, Link]
    lease_s: float
    """The seconds after which the new places expire. With `renews`, this applies to all places."""
    renews: bool = False
    is_repair: bool = False
    proxied: Collection[Address] = ()
    """The addresses that IPVS still serves after they have left their interface."""
    macvlans: Mapping[str, str] = {}
    """The parent of each link that is a macvlan."""


class Held(NamedTuple):
    """The places that the addresses of a `Hold` have now, and why the kernel has rejected some."""

    places: Mapping[Address, Places]
    errors: Mapping[Address, str] = {}


class Channel(NamedTuple):
    """One kind of packet in one IP version on one device. The first two kinds are ARP or NDP."""

    kind: Literal["addresses", "nodes", "pings"]
    device: str
    version: int


class Listen(NamedTuple):
    """Passes the packets of these channels to `hear`. Only senders in a range matter, unless it is None."""

    channels: Mapping[Channel, range | None]


class Probe(NamedTuple):
    """Asks who has an address."""

    channel: Channel
    address: Address
    source: Address | None
    """The sender's IP address, which can be unspecified. With None, the kernel chooses one."""
    sender: str
    """This host's MAC address. The receiver sends all traffic for `source` there."""
    receiver: str = ""
    """The MAC address of the only host that may respond, or empty to ask the whole segment."""


class Announce(NamedTuple):
    """Sends gratuitous ARP or unsolicited neighbour advertisements."""

    device: str
    addresses: Sequence[Address]


class SendReport(NamedTuple):
    """Sends this node's profile to the daemon, for `note_response`."""

    document: dict[str, Any]
    since: str | None


class SetRules(NamedTuple):
    """Changes the firewall, whose `FirewallInputs` document the fields. `note_rules` takes the `serial`."""

    serial: int = 0
    services: ServicePorts | None = None
    moved: Mapping[Address, Address] = {}
    own: frozenset[Address] = frozenset()
    unserved: frozenset[Address] = frozenset()


class ReadProxyRules(NamedTuple):
    """Finds the IP versions in which kube-proxy has rules, for `note_proxy_rules`."""


class ReadConnections(NamedTuple):
    """Finds which addresses have open connections, for `note_connections`. None asks for any address."""

    addresses: frozenset[Address] | None


class Connections(NamedTuple):
    """The result of `ReadConnections`."""

    addresses: frozenset[Address]
    """The destinations of the open TCP connections that this host has translated for outside clients."""
    is_supported: bool = True
    """Whether the kernel can list its connections at all."""


class TryForwarding(NamedTuple):
    """Tests whether the kernel accepts the rules that forward connections, for `note_forwarding`."""

    version: int


class ProbeFilter(NamedTuple):
    """
    Finds which addresses the network drops as senders, for `note_filtered`.

    The others are probed only if the first is dropped. `peers` has the MAC address of each node to ask.
    """

    device: str
    addresses: Sequence[Address]
    own: Address
    peers: Mapping[Address, str]


class Export(NamedTuple):
    """Puts the prefixes of the `remote` addresses into the `export_table`."""

    prefixes: frozenset[Prefix]


class Warn(NamedTuple):
    """Replaces the ongoing problems with addresses, which `weaveipam check` shows."""

    problems: Sequence[Problem]


Action: TypeAlias = (
    ReadHost
    | Hold
    | Listen
    | Probe
    | Announce
    | SendReport
    | SetRules
    | ReadProxyRules
    | ReadConnections
    | TryForwarding
    | ProbeFilter
    | Export
    | Warn
    | Report
)
"""A `Report` is logged."""
