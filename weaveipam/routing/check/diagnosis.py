"""
Finds out from the facts about a host why pods lose packets, and which command helps. Without I/O.

`weaveipam.routing.check.facts` reads them. A healthy host must have no finding, so a doubt counts as health.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.chains import POD_DEVICES
from weaveipam.routing.check.allow_rules import NODES, Drop, for_gossip, for_pods, for_tunnel
from weaveipam.routing.check.verdicts import Device, Packet
from weaveipam.routing.model import Address, Prefix
from weaveipam.routing.tunnel import DEVICE, OVERHEAD_BYTES

MAIN_TABLE = 254
_ROUTING_DAEMONS = frozenset({11, 12, 186, 187, 188})
"""Protocols of routes: zebra, bird, bgp, isis, ospf. Such routes can come from `routes.export_table`."""
_POD = Device(f"{POD_DEVICES}0a1b2c3d", (1 << 31) - 1)
_POD_PORT = 49732
"""A port for which no firewall has a rule."""
_PREFIXES_MAX = 8
NODES_MAX = 3
"""Nodes whose packets are followed through the firewalls."""
_FULL = 0.95
"""The share from which the conntrack table counts as full. Entries end all the time, also in a full one."""


class RouteLookup(NamedTuple):
    """The kernel's answer to the question where it sends a packet."""

    device: Device = Device()
    """Empty if the packet is refused."""
    mtu: int = 0
    source: Address | None = None
    route: Prefix | None = None
    table: int = MAIN_TABLE
    protocol: int = 0
    is_local: bool = False
    is_blocked: bool = False
    """Whether a route or rule of type `blackhole` or `prohibit` refuses the packet."""


class PathToAddress(NamedTuple):
    """How this host reaches an address of a pool."""

    member: str
    """The owner of the address."""
    prefix: Prefix
    """The range of the pool that contains the address."""
    address: Address
    to_address: RouteLookup
    node: Address | None = None
    """The address of the owner; None if that is this node."""
    to_node: RouteLookup = RouteLookup()

    @property
    def is_tunnelled(self) -> bool:
        """Whether packets go through the tunnel."""
        return self.node is not None and self.to_address.device.name == DEVICE


class Duplicate(NamedTuple):
    """Another host that answers for an address of this one."""

    address: Address
    device: str
    hardware: str
    """The hardware address of the other host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """The state of a host."""

    own: Address | None
    """The address that this node uses between the nodes."""
    has_own: bool = True
    """Whether a device has this address."""
    port: int
    mtu: int
    """The MTU of the tunnel and of new pods."""
    protocol: int
    """The protocol number of our routes."""
    prefixes: Sequence[Prefix]
    ways: Sequence[PathToAddress]
    """The paths to a sample of addresses from all over the pools."""
    borrows: bool = False
    """Whether pods here use IPv4 addresses that other nodes own."""
    not_forwarding: Collection[str] = ()
    """The devices of the ways that do not forward IPv4 although the host does."""
    strict: Collection[str] = ()
    """The devices of the ways whose reverse path filter is strict."""
    strict_for_services: Collection[str] = ()
    """Devices with a strict filter and addresses of Services, if the default route uses another device."""
    ipvs_answers_arp: bool = False
    """Whether this node announces an address, and kube-proxy's IPVS device would answer ARP for it anyway."""
    filtered: int = 0
    """The packets that reverse path filters have dropped since the host started."""
    connections: int = 0
    """The entries of the conntrack table."""
    connections_max: int = 0
    """0: there is no limit."""
    nodes: Collection[Address] = ()
    """The addresses of all nodes."""
    peers: Mapping[Address, RouteLookup] = field(default_factory=dict)
    """The paths from this daemon to a sample of the others."""
    gossip_ports: Collection[int] = ()
    """The ports that the daemon listens on and advertises."""
    duplicates: Sequence[Duplicate] = ()
    drops: Mapping[Packet, Drop] = field(default_factory=dict)
    """The entries of `packets` that a firewall drops."""


def diagnose(facts: Facts) -> list[Report]:
    """The findings of a host."""
    of_kernel = (_forwarding, _reverse_paths, _routed_clients, _ipvs, _conntrack, _other_routes, _mtu)
    judges = (*of_kernel, _nat, _duplicates, _dropped_pods, _dropped_tunnel, _dropped_gossip)
    return list(dict.fromkeys(report for judge in judges for report in judge(facts)))


def packets(facts: Facts) -> list[Packet]:
    """The packets that the firewalls of this host must let pass."""
    pairs = (*_of_pods(facts), *_of_nodes(facts))
    gossip = (packet for alike in _of_gossip(facts) for packet in alike)
    return [*(packet for _, pair in pairs for packet in pair), *_of_tunnel(facts), *gossip]


def _of_pods(facts: Facts) -> Iterator[tuple[Prefix, tuple[Packet, Packet]]]:
    """Pairs of packets with swapped addresses. A network policy for a single pod does not drop both."""
    for prefix in sorted(facts.prefixes, key=lambda prefix: -prefix.num_addresses)[:_PREFIXES_MAX]:
        devices = {way.to_address.device for way in facts.ways if way.node and way.prefix == prefix} - {
            Device()
        }
        passages = [passage for device in sorted(devices) for passage in ((device, _POD), (_POD, device))]
        for incoming, outgoing in (*passages, (_POD, _POD)):
            packet = Packet("forward", prefix[0], prefix[-1], "tcp", _POD_PORT, incoming, outgoing)
            yield prefix, (packet, packet._replace(source=prefix[-1], destination=prefix[0]))


def _of_nodes(facts: Facts) -> Iterator[tuple[Prefix, tuple[Packet, Packet]]]:
    """Without the tunnel, a node sends to pods from its own address."""
    direct = {
        way.prefix: way
        for way in facts.ways
        if way.to_address.device.name and way.node and not way.is_tunnelled
    }
    for prefix, way in direct.items():
        if way.node is not None and way.node.version == prefix.version:
            packet = Packet("forward", way.node, prefix[0], "tcp", _POD_PORT, way.to_address.device, _POD)
            yield prefix, (packet, packet._replace(destination=prefix[-1]))


def _of_tunnel(facts: Facts) -> Iterator[Packet]:
    far = {way.node: way.to_node.device for way in facts.ways if way.node and way.is_tunnelled}
    for node, device in list(far.items())[:NODES_MAX]:
        if facts.own is not None and facts.own.version == node.version and device.name:
            yield Packet("input", node, facts.own, "udp", facts.port, incoming=device)
            yield Packet("output", facts.own, node, "udp", facts.port, outgoing=device)


def _of_gossip(facts: Facts) -> Iterator[list[Packet]]:
    """Lists of packets that differ in the port. Behind NAT, only one of the ports must be open."""
    ports = sorted(facts.gossip_ports)
    for node, path in facts.peers.items():
        if path.source is not None and not path.is_local:
            for packet in (
                Packet("input", node, path.source, "tcp", 0, incoming=path.device),
                Packet("output", path.source, node, "tcp", 0, outgoing=path.device),
            ):
                yield [packet._replace(port=port) for port in ports]
                yield [packet._replace(protocol="udp", port=port, source_port=port) for port in ports]


def _forwarding(facts: Facts) -> Iterator[Report]:
    for device in sorted(facts.not_forwarding):
        why = (
            f"the kernel does not forward packets from the device {device}. Turn it on, also in "
            "/etc/sysctl.d or in the network's configuration: "
            f"sysctl -w net.ipv4.conf.{device.replace('.', '/')}.forwarding=1"
        )
        yield Report.warning("forwarding-off", why=why)


def _reverse_paths(facts: Facts) -> Iterator[Report]:
    """Packets to a borrowed address come by way of its owner, and so on another device than answers leave."""
    devices = {way.to_address.device.name for way in facts.ways if way.node and way.to_address.device.name}
    if facts.borrows and len(devices) > 1 and facts.strict:
        why = (
            "pods here have addresses that other nodes own, so their packets take two ways, and the strict "
            f"reverse path filter of {', '.join(sorted(facts.strict))} drops some. On all nodes, run: "
            "sysctl -w net.ipv4.conf.all.rp_filter=2"
        )
        yield Report.warning("reverse-path-strict", why=why)


def _routed_clients(facts: Facts) -> Iterator[Report]:
    """If the filter has dropped nothing, all clients may be neighbours."""
    if not facts.filtered:
        return
    for device in sorted(facts.strict_for_services):
        why = (
            f"Services have addresses on {device}, but the default route uses another device. So the strict "
            "reverse path filter drops the packets of clients behind a router. Loosen it on all nodes with "
            f"that network, also in /etc/sysctl.d: sysctl -w net.ipv4.conf.{device.replace('.', '/')}"
            ".rp_filter=2"
        )
        yield Report.warning("reverse-path-strict", why=why)


def _ipvs(facts: Facts) -> Iterator[Report]:
    if facts.ipvs_answers_arp:
        why = (
            "kube-proxy runs in IPVS mode without strictARP, so every node answers ARP for the addresses of "
            "Services, and connections break when a client switches nodes. Set ipvs.strictARP to true and "
            "restart kube-proxy. With kubeadm: kubectl -n kube-system edit configmap kube-proxy && "
            "kubectl -n kube-system rollout restart daemonset kube-proxy"
        )
        yield Report.warning("ipvs-without-strict-arp", why=why)


def _conntrack(facts: Facts) -> Iterator[Report]:
    if facts.connections >= _FULL * facts.connections_max > 0:
        why = (
            f"the conntrack table is full or nearly full (limit {facts.connections_max}). At the limit, the "
            "kernel drops new connections of pods, Services, the tunnel and the daemon. Raise it, also in "
            "/etc/sysctl.d and in conntrack.min of kube-proxy: "
            f"sysctl -w net.netfilter.nf_conntrack_max={2 * facts.connections_max}"
        )
        yield Report.warning("conntrack-full", why=why)


def _duplicates(facts: Facts) -> Iterator[Report]:
    """The finding has no command that deletes the address, because it may be the only way to a host."""
    for address, device, hardware in facts.duplicates:
        why = (
            f"two hosts have the node address {address}: this one on {device}, and the one with the hardware "
            f"address {hardware}. So nodes that run can seem dead. Do not remove them. Give one of the two "
            "hosts another address. To see the hardware addresses of a host: ip -brief link"
        )
        yield Report.warning("node-address-duplicate", why=why)


def _other_routes(facts: Facts) -> Iterator[Report]:
    causes: dict[Prefix, str] = {}
    for way in facts.ways:
        if cause := _other_route(way, facts.protocol):
            causes.setdefault(way.prefix, cause)
    for prefix, cause in causes.items():
        yield Report.warning("route-overridden", why=f"packets to pods in {prefix} {cause}")


def _other_route(way: PathToAddress, protocol: int) -> str:
    """Where the packets go instead, and what to do; empty if they follow our routes."""
    found, ip = way.to_address, {4: "ip", 6: "ip -6"}[way.prefix.version]
    if found.is_blocked and way.node is not None:  # BGP daemons block the node's own ranges
        return f"are refused by a foreign rule or route. To find it: {ip} rule; {ip} route show table all"
    if found.route is None or found.is_local or found.protocol in {protocol, *_ROUTING_DAEMONS}:
        return ""
    if found.table != MAIN_TABLE:
        return (
            f"go to {found.device.name or 'another way'}, because table {found.table} comes before our "
            f"routes and has a route to {found.route}. VPNs make such tables. Put a rule before it: "
            f"{ip} rule add to {way.prefix} lookup main priority 100"
        )
    is_pod = found.route.num_addresses == 1
    if way.node is None or is_pod or found.route.prefixlen < way.prefix.prefixlen:  # ours are not set yet
        return ""
    return (
        f"on {way.member} go to {found.device.name or 'another way'}, because another program's route to "
        f"{found.route} comes before ours. Stop that program, and run: {ip} route del {found.route} "
        f"proto {found.protocol}"
    )


def _mtu(facts: Facts) -> Iterator[Report]:
    room = [
        (way.to_node.mtu - (OVERHEAD_BYTES[way.node.version] if way.is_tunnelled else 0), way.to_node)
        for way in facts.ways
        if way.node is not None and way.to_node.mtu and not way.to_node.is_local
    ]
    most, narrowest = min(room, key=lambda entry: entry[0], default=(facts.mtu, RouteLookup()))
    if most < facts.mtu:
        why = (
            f"pods have the MTU {facts.mtu}, but the way to other nodes over {narrowest.device.name} has "
            f"room for {most}. Set mtu = {most} in [routes] on all nodes, and create the pods again"
        )
        yield Report.warning("mtu-too-large", why=why)


def _nat(facts: Facts) -> Iterator[Report]:
    sources = [way.to_node.source for way in facts.ways if way.is_tunnelled and way.to_node.source]
    if not facts.has_own and sources:
        why = (
            f"the tunnel sends from {facts.own}, which is no address of this host. If the node is behind "
            f"NAT, forward UDP port {facts.port} to it, and run weaveipam routes with --node-address "
            f"{sources[0]}. If not, correct the daemon's --advertise, or routes.node_address"
        )
        yield Report.warning("node-behind-nat", why=why)


def _dropped_pods(facts: Facts) -> Iterator[Report]:
    """If both kinds of packets are dropped, those of nodes are reported after those of pods pass."""
    between = [(prefix, pair) for prefix, pair in _of_pods(facts) if facts.drops.keys() >= set(pair)]
    for prefix, pair in between:
        drop = facts.drops[pair[0]]
        helps = for_pods(drop, prefix, str(prefix))
        why = f"{drop.place} drops packets between pods in {prefix}. Let them pass: {helps}"
        yield Report.warning("firewall-drops-pods", why=why)
    if between:
        return
    for prefix, pair in _of_nodes(facts):
        if facts.drops.keys() >= set(pair):
            drop = facts.drops[pair[0]]
            helps = for_pods(drop, prefix, NODES)
            why = (
                f"{drop.place} drops packets from other nodes to pods in {prefix}, as those of the API "
                f"server to webhooks. Let them pass: {helps}"
            )
            yield Report.warning("firewall-drops-pods", why=why)


def _dropped_tunnel(facts: Facts) -> Iterator[Report]:
    for packet in _of_tunnel(facts):
        if (drop := facts.drops.get(packet)) is not None:
            side, helps = "from" if packet.hook == "input" else "to", for_tunnel(drop, packet)
            why = f"{drop.place} drops the tunnel's packets {side} other nodes. Open its port: {helps}"
            yield Report.warning("firewall-drops-tunnel", why=why)


def _dropped_gossip(facts: Facts) -> Iterator[Report]:
    for alike in _of_gossip(facts):
        if not facts.drops.keys() >= set(alike):
            continue
        for packet in alike:
            drop, side = facts.drops[packet], "from" if packet.hook == "input" else "to"
            why = (
                f"{drop.place} drops packets {side} other daemons at port {packet.port}, so nodes that run "
                f"can seem dead. Do not remove them. Open the port: {for_gossip(drop, packet, facts.nodes)}"
            )
            yield Report.warning("firewall-drops-gossip", why=why)
