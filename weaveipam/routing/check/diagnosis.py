"""
Diagnoses why pods lose packets, and suggests a command that fixes each problem.

The input is `Facts`, a snapshot of the host's network state that the module `facts` collects. Firewalls are
checked with *test packets*, which are never sent: `packets` lists packets that must be allowed, and `facts`
evaluates the firewall rules for them. A healthy host must produce no findings, so a check reports nothing if
the evidence is inconclusive. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv6Network, ip_address
from typing import Final, NamedTuple

from weaveipam.config.cluster_facts import NO_STRICT_ARP, how_to_configure_proxy
from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.check.allow_rules import (
    NODES,
    PODS,
    Drop,
    for_nodes,
    for_pod_replies,
    for_pods,
    for_service_port,
    for_services,
)
from weaveipam.routing.check.verdicts import Insiders, Packet
from weaveipam.routing.kernel.routes import MAIN_TABLE, Route, RouteLookup
from weaveipam.routing.model import POD_DEVICES, Address, Device, Port, Prefix
from weaveipam.routing.pods.ipv6 import MTU_MIN_BYTES, how_to_set_mtu
from weaveipam.routing.pods.tunnel import DEVICE, OVERHEAD_BYTES

ROUTING_DAEMONS = frozenset({11, 12, 186, 187, 188})
"""
The route protocols of routing daemons: zebra, bird, bgp, isis and ospf.

Their routes may be the ones that other nodes publish via `routes.export_table`.
"""
_POD = Device(f"{POD_DEVICES}0a1b2c3d", (1 << 31) - 1)
"""A fictitious pod interface for the test packets."""
_IP = {4: "ip", 6: "ip -6"}
_PROTOCOLS: Final = "tcp", "udp"
_POD_PORT = 49732
"""An arbitrary port, for which no firewall is expected to have a rule."""
FAR_CLIENTS: Mapping[int, Address] = {4: ip_address("192.0.0.8"), 6: ip_address("2001:2::8")}
"""Dummy addresses (RFC 7600, RFC 5180), which only a default route matches. No packet is sent to them."""
_PREFIXES_MAX = 8
"""The most pool prefixes for which pod-to-pod packets are traced. The largest prefixes are chosen."""
NODES_MAX = 3
"""The most nodes whose packets are traced through the firewalls."""
_ENABLE_FORWARDING = {
    4: ": sysctl -w net.ipv4.ip_forward=1",
    6: ", after you have set accept_ra=2 on each device that relies on router advertisements: "
    "sysctl -w net.ipv6.conf.all.forwarding=1",
}
_CONNTRACK_FULL_RATIO = 0.95
"""
The fraction of its capacity at which the conntrack table counts as full.

It is below 1, because entries constantly expire even while the table overflows.
"""


class PathToAddress(NamedTuple):
    """The path from this host to one pool address, and to the node that owns it."""

    member: str
    """The name of the member that owns the address."""
    prefix: Prefix
    """The pool prefix that contains the address."""
    address: Address
    to_address: RouteLookup
    node: Address | None = None
    """The owner's node address, or None if this node is the owner."""
    to_node: RouteLookup = RouteLookup()

    @property
    def is_tunnelled(self) -> bool:
        """Whether packets to the address go through the tunnel."""
        return self.node is not None and self.to_address.device.name == DEVICE


class Duplicate(NamedTuple):
    """Another host that responds to ARP for an address of this host."""

    address: Address
    device: str
    hardware: str
    """The MAC address of the other host."""


class ServicePort(NamedTuple):
    """A port of a Service address on this host, with the device on which its clients arrive."""

    address: Address
    port: Port
    device: Device


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """The observed network state of a host."""

    own: Address | None
    """This node's underlay address, or None if it is not known."""
    has_own_address: bool = True
    """Whether a device of this host has the address `own`."""
    port: int
    """The UDP port of the tunnel."""
    mtu: int
    """The MTU of the tunnel and of new pods."""
    protocol: int
    """The protocol number of our routes."""
    prefixes: Sequence[Prefix]
    paths: Sequence[PathToAddress]
    """The paths to a sample of addresses from across the pools."""
    hiding_routes: Sequence[tuple[Route, PathToAddress]] = ()
    """A sample of the foreign routes inside the pools that win against ours, each with a hidden address."""
    runs_calico: bool = False
    """Whether calico-node still runs on this node, so that its pods need its routes."""
    uses_borrowed_addresses: bool = False
    """Whether local pods use IPv4 addresses that other nodes own."""
    non_forwarding_devices: Collection[str] = ()
    """The devices of these paths and of Services without IPv4 forwarding, although the host has it."""
    other_pods: Mapping[int, Sequence[Prefix]] = field(default_factory=dict)
    """
    The IP versions in which the kernel must forward clients to another pod network, with its CIDR if known.
    """
    non_forwarding_versions: Collection[int] = ()
    """The versions in `other_pods` for which the host has forwarding disabled."""
    strict: Collection[str] = ()
    """The devices on these paths that have a strict reverse path filter."""
    rp_filter_remedies: Mapping[str, int] = field(default_factory=dict)
    """
    The value that `rp_filter` needs on each device where it drops the packets of a Service's routed clients.
    """
    announced: Mapping[Address, Device] = field(default_factory=dict)
    """A sample of this node's Service addresses, each with the device on which its clients arrive."""
    ipvs_ports: Sequence[ServicePort] = ()
    """A sample of the ports of this node's Services in IPVS mode, in which clients pass the input hook."""
    ipvs_answers_arp: bool = False
    """Whether kube-proxy's IPVS device makes this node respond to ARP even where it is not elected."""
    rp_filter_drops: int = 0
    """The number of packets that reverse path filters have dropped since the host booted."""
    connections: int = 0
    """The number of entries in the conntrack table."""
    connections_max: int = 0
    """The capacity of the conntrack table, or 0 if it is unlimited."""
    nodes: Collection[Address] = ()
    """The addresses of all nodes."""
    peers: Mapping[Address, RouteLookup] = field(default_factory=dict)
    """The routes from this daemon to a sample of the other daemons, by node address."""
    gossip_ports: Collection[int] = ()
    """The ports that the daemon listens on and advertises."""
    duplicates: Sequence[Duplicate] = ()
    drops: Mapping[Packet, Drop] = field(default_factory=dict)
    """Where each test packet from `packets` is dropped. Packets that may pass are omitted."""


def diagnose(facts: Facts) -> list[Problem]:
    """Runs all checks on a host's facts, and returns the findings without duplicates."""
    checks = (
        _check_forwarding,
        _check_reverse_paths,
        _check_routed_clients,
        _check_ipvs,
        _check_conntrack,
        _check_foreign_routes,
        _check_mtu,
        _check_nat,
        _check_duplicates,
        _check_pod_firewall,
        _check_input_firewall,
        _check_service_firewall,
        _check_ipvs_firewall,
        _check_tunnel_firewall,
        _check_gossip_firewall,
    )
    return list(dict.fromkeys(problem for check in checks for problem in check(facts)))


def packets(facts: Facts) -> list[Packet]:
    """Returns test packets that this host's firewalls must allow."""
    pairs = (*_pod_packets(facts), *_node_packets(facts), *_reply_packets(facts))
    groups = (
        *(pair for _, pair in pairs),
        *_client_packets(facts),
        *_ipvs_packets(facts),
        *_gossip_packets(facts),
    )
    return [*(packet for group in groups for packet in group), *_tunnel_packets(facts)]


def _pod_packets(facts: Facts) -> Iterator[tuple[Prefix, tuple[Packet, Packet]]]:
    """
    Yields pairs of pod-to-pod test packets, each with its prefix.

    The two packets of a pair have swapped addresses. A problem is reported only if both are dropped, so a
    network policy that isolates a single pod causes no finding.
    """
    for prefix in sorted(facts.prefixes, key=lambda prefix: -prefix.num_addresses)[:_PREFIXES_MAX]:
        devices = {path.to_address.device for path in facts.paths if path.node and path.prefix == prefix} - {
            Device()
        }
        device_pairs = [pair for device in sorted(devices) for pair in ((device, _POD), (_POD, device))]
        for incoming, outgoing in (*device_pairs, (_POD, _POD)):
            packet = Packet("forward", prefix[0], prefix[-1], "tcp", _POD_PORT, incoming, outgoing)
            yield prefix, (packet, packet._replace(source=prefix[-1], destination=prefix[0]))


def _node_packets(facts: Facts) -> Iterator[tuple[Prefix, tuple[Packet, Packet]]]:
    """Yields pairs of node-to-pod test packets. Without the tunnel, a node sends from its own address."""
    direct = {
        path.prefix: path
        for path in facts.paths
        if path.to_address.device.name and path.node and not path.is_tunnelled
    }
    for prefix, path in direct.items():
        if path.node is not None and path.node.version == prefix.version:
            packet = Packet("forward", path.node, prefix[0], "tcp", _POD_PORT, path.to_address.device, _POD)
            yield prefix, (packet, packet._replace(destination=prefix[-1]))


def _reply_packets(facts: Facts) -> Iterator[tuple[Prefix, tuple[Packet, Packet]]]:
    """Yields pairs of replies from local pods to this node, such as those to the kubelet's probes."""
    for prefix in sorted(facts.prefixes, key=lambda prefix: -prefix.num_addresses)[:_PREFIXES_MAX]:
        node = facts.own if facts.own is not None and facts.own.version == prefix.version else prefix[0]
        packet = Packet("input", prefix[0], node, "tcp", _POD_PORT, _POD, is_reply=True)
        yield prefix, (packet, packet._replace(source=prefix[-1]))


def _client_packets(facts: Facts) -> Iterator[list[Packet]]:
    """
    Yields groups of test packets from a Service's outside clients, after kube-proxy has sent them to a pod.

    A group has a client in the Service's subnet and a distant one, and pods of several prefixes. A problem is
    reported only if all are dropped, because a firewall may admit only some clients on purpose.
    """
    largest = sorted(facts.prefixes, key=lambda prefix: -prefix.num_addresses)[:_PREFIXES_MAX]
    if facts.ipvs_ports:
        return
    insiders = _insiders(facts)
    for address, device in facts.announced.items():
        packet = Packet("forward", address, address, "tcp", 0, device, _POD, is_dnat=True, insiders=insiders)
        to_pods = [packet._replace(destination=it[-1]) for it in largest if it.version == address.version]
        if address.version in facts.other_pods:
            to_pods.append(packet._replace(is_to_any_pod=True))
        yield [*to_pods, *(it._replace(source=FAR_CLIENTS[address.version]) for it in to_pods)]


def _ipvs_packets(facts: Facts) -> Iterator[list[Packet]]:
    """Yields groups like `_client_packets`, but for IPVS, which takes packets after the input hook."""
    insiders = _insiders(facts)
    for address, port, device in facts.ipvs_ports:
        for protocol in _PROTOCOLS:
            if protocol == port.protocol:
                clients = address, FAR_CLIENTS[address.version]
                yield [
                    Packet("input", client, address, protocol, port.number, device, insiders=insiders)
                    for client in clients
                ]


def _insiders(facts: Facts) -> Insiders:
    return Insiders(frozenset(facts.prefixes).union(*facts.other_pods.values()), frozenset(facts.nodes))


def _tunnel_packets(facts: Facts) -> Iterator[Packet]:
    """Yields incoming and outgoing VXLAN test packets for a sample of the nodes behind the tunnel."""
    tunnelled = {path.node: path.to_node.device for path in facts.paths if path.node and path.is_tunnelled}
    for node, device in list(tunnelled.items())[:NODES_MAX]:
        if facts.own is not None and facts.own.version == node.version and device.name:
            yield Packet("input", node, facts.own, "udp", facts.port, incoming=device)
            yield Packet("output", facts.own, node, "udp", facts.port, outgoing=device)


def _gossip_packets(facts: Facts) -> Iterator[list[Packet]]:
    """
    Yields groups of gossip test packets that differ only in their port.

    Behind NAT, the daemon's listening port and advertised port can differ, and only one of them has to be
    open. So a problem is reported only if all packets of a group are dropped.
    """
    ports = sorted(facts.gossip_ports)
    for node, path in facts.peers.items():
        if path.source is not None and not path.is_local:
            for packet in (
                Packet("input", node, path.source, "tcp", 0, incoming=path.device),
                Packet("output", path.source, node, "tcp", 0, outgoing=path.device),
            ):
                yield [packet._replace(port=port) for port in ports]
                yield [packet._replace(protocol="udp", port=port, source_port=port) for port in ports]


def _check_forwarding(facts: Facts) -> Iterator[Problem]:
    for version in facts.non_forwarding_versions:
        summary = (
            f"IPv{version} forwarding is off, so the clients of the Services that this node announces do not "
            "reach pods."
        )
        step = f"Turn it on, also in /etc/sysctl.d{_ENABLE_FORWARDING[version]}"
        yield Problem("forwarding-off", summary, steps=(step,))
    for device in sorted(facts.non_forwarding_devices):
        summary = f"the kernel does not forward packets from the device {device}."
        step = (
            "Turn it on, also in /etc/sysctl.d or in the network's configuration: sysctl -w "
            f"net.ipv4.conf.{device.replace('.', '/')}.forwarding=1"
        )
        yield Problem("forwarding-off", summary, steps=(step,))


def _check_reverse_paths(facts: Facts) -> Iterator[Problem]:
    """
    Reports a strict reverse path filter that drops packets to borrowed addresses.

    A borrowed address is one that a local pod uses, but another node owns. Packets to it are routed via that
    node, so they can arrive on a different device than the one through which the replies leave.
    """
    devices = {
        path.to_address.device.name for path in facts.paths if path.node and path.to_address.device.name
    }
    if facts.uses_borrowed_addresses and len(devices) > 1 and facts.strict:
        settings = (f"net.ipv4.conf.{name.replace('.', '/')}.rp_filter=2" for name in sorted(facts.strict))
        summary = (
            "pods here have addresses that other nodes own, so their packets take asymmetric paths, and the "
            f"strict reverse path filter of {', '.join(sorted(facts.strict))} drops some."
        )
        step = f"On all nodes, run: sysctl -w {' '.join(settings)}"
        yield Problem("reverse-path-strict", summary, steps=(step,))


def _check_routed_clients(facts: Facts) -> Iterator[Problem]:
    """Reports strict reverse path filters that drop packets from Service clients behind a router."""
    # If the filters have dropped nothing, all clients may be on the local segment.
    if not facts.rp_filter_drops:
        return
    for device, value in sorted(facts.rp_filter_remedies.items()):
        settings = f"net.ipv4.conf.{device.replace('.', '/')}.rp_filter={value}"
        caution = ""
        if not value:
            caution = ", after you have set rp_filter on each other device that relies on conf.all"
            settings += " net.ipv4.conf.all.rp_filter=0"
        summary = f"Services have addresses on {device}, but the default route uses another device."
        steps = (
            "So the strict reverse path filter drops the packets of clients behind a router.",
            f"Loosen it on all nodes with that network, also in /etc/sysctl.d{caution}: sysctl -w {settings}",
        )
        yield Problem("reverse-path-strict", summary, steps=steps)


def _check_ipvs(facts: Facts) -> Iterator[Problem]:
    if facts.ipvs_answers_arp:
        summary, *steps = *NO_STRICT_ARP, *how_to_configure_proxy("ipvs-strict-arp=true")
        yield Problem("ipvs-without-strict-arp", summary, steps=tuple(steps))


def _check_conntrack(facts: Facts) -> Iterator[Problem]:
    if facts.connections >= _CONNTRACK_FULL_RATIO * facts.connections_max > 0:
        summary = f"the conntrack table is full or nearly full (limit {facts.connections_max})."
        steps = (
            "At the limit, the kernel drops new connections of pods, Services, the tunnel and the daemon.",
            (
                "Raise it, also in /etc/sysctl.d and in conntrack.min of kube-proxy: sysctl -w "
                f"net.netfilter.nf_conntrack_max={2 * facts.connections_max}"
            ),
        )
        yield Problem("conntrack-full", summary, steps=steps)


def _check_duplicates(facts: Facts) -> Iterator[Problem]:
    """
    Reports duplicate node addresses.

    The finding does not suggest deleting the address, because it may be the only way to reach a host.
    """
    for address, device, hardware in facts.duplicates:
        summary = (
            f"two hosts have the node address {address}: this one on {device}, and the one with the hardware "
            f"address {hardware}."
        )
        steps = (
            "So running nodes can appear dead.",
            "Do not remove them.",
            "Give one of the two hosts another address.",
            "To see the hardware addresses of a host: ip -brief link",
        )
        yield Problem("node-address-duplicate", summary, steps=steps, addresses=(str(address),))


def _check_foreign_routes(facts: Facts) -> Iterator[Problem]:
    causes: dict[Prefix, tuple[str, ...]] = {}
    for route, path in facts.hiding_routes:
        if not facts.runs_calico:
            causes.setdefault(path.prefix, _describe_hiding_route(route, path))
    for path in facts.paths:
        if facts.runs_calico and path.to_address.is_blocked:  # Calico blackholes this node's blocks
            continue
        if cause := _describe_foreign_rule(path, facts.protocol):
            causes.setdefault(path.prefix, cause)
    for prefix, (outcome, *steps) in causes.items():
        yield Problem("route-overridden", f"packets to pods in {prefix} {outcome}", steps=tuple(steps))


def _describe_foreign_rule(path: PathToAddress, protocol: int) -> tuple[str, ...]:
    """Describes how another program's rule diverts packets to pods, and the remedy. Empty if none does."""
    lookup, ip = path.to_address, _IP[path.prefix.version]
    if lookup.is_blocked and path.node is not None:  # BGP daemons blackhole the node's own ranges
        return (
            "are refused by a foreign rule or route.",
            f"To find it: {ip} rule; {ip} route show table all",
        )
    if lookup.table == MAIN_TABLE or lookup.is_local or lookup.protocol in {protocol, *ROUTING_DAEMONS}:
        return ()
    return _describe_foreign_table(path, lookup.table, lookup.route)


def _describe_foreign_table(path: PathToAddress, table: int, destination: Prefix | None) -> tuple[str, ...]:
    return (
        (
            f"{_describe_outcome(path)}, because table {table} comes before our routes and has a route to "
            f"{destination}."
        ),
        "VPNs create such tables.",
        f"Put a rule before it: {_IP[path.prefix.version]} rule add to {path.prefix} lookup main priority 1",
    )


def _describe_hiding_route(route: Route, path: PathToAddress) -> tuple[str, ...]:
    if route.table != MAIN_TABLE:
        return _describe_foreign_table(path, route.table, route.prefix)
    return (
        (
            f"on {path.member} {_describe_outcome(path)}, because another program's route to {route.prefix} "
            "comes before ours."
        ),
        (
            "If that program is a pod network that you use, such as Flannel, its pods need the route, so "
            "give weaveipam another range."
        ),
        (
            f"Otherwise stop the program, and delete each such route: {_IP[path.prefix.version]} route del "
            f"{route.prefix} proto {route.protocol}"
        ),
    )


def _describe_outcome(path: PathToAddress) -> str:
    device = path.to_address.device.name
    return f"go to {device}" if device else "are refused"


def _check_mtu(facts: Facts) -> Iterator[Problem]:
    limits = [
        (path.to_node.mtu - (OVERHEAD_BYTES[path.node.version] if path.is_tunnelled else 0), path.to_node)
        for path in facts.paths
        if path.node is not None and path.to_node.mtu and not path.to_node.is_local
    ]
    limit, narrowest = min(limits, key=lambda entry: entry[0], default=(facts.mtu, RouteLookup()))
    # A smaller MTU would turn IPv6 off. If the fragments are lost, the probes report that.
    has_ipv6 = any(isinstance(prefix, IPv6Network) for prefix in facts.prefixes)
    advised = max(limit, MTU_MIN_BYTES) if has_ipv6 else limit
    if advised < facts.mtu:
        summary = (
            f"pods have the MTU {facts.mtu}, but the path to other nodes over {narrowest.device.name} has "
            f"room for {limit}."
        )
        step = (
            f"Unless you can raise the MTU of that path, {how_to_set_mtu(advised)}, and create the pods again"
        )
        yield Problem("mtu-too-large", summary, steps=(step,))


def _check_nat(facts: Facts) -> Iterator[Problem]:
    sources = [path.to_node.source for path in facts.paths if path.is_tunnelled and path.to_node.source]
    if not facts.has_own_address and sources:
        summary = f"the tunnel sends from {facts.own}, which is not an address of this host."
        steps = (
            (
                f"If the node is behind NAT, forward UDP port {facts.port} to it, and run weaveipam routes "
                f"with --node-address {sources[0]}."
            ),
            "If not, correct the daemon's --advertise, or routes.node_address",
        )
        yield Problem("node-behind-nat", summary, steps=steps)


def _check_pod_firewall(facts: Facts) -> Iterator[Problem]:
    """Reports firewalls that drop pod-to-pod packets or, only if those pass, node-to-pod packets."""
    dropped = [(prefix, pair) for prefix, pair in _pod_packets(facts) if facts.drops.keys() >= set(pair)]
    for prefix, pair in dropped:
        drop = facts.drops[pair[0]]
        is_alone = sum(other.version == prefix.version for other in facts.prefixes) == 1
        pods = str(prefix) if is_alone else PODS
        command = for_pods(drop, prefix.version, [(pods, pods), (NODES, pods), (pods, NODES)])
        summary = f"{drop.place} drops packets between pods in {prefix}."
        step = (
            "Add rules of your own for what pods need on this host and outside the cluster, and let the "
            f"cluster's packets pass: {command}"
        )
        yield Problem("firewall-drops-pods", summary, steps=(step,))
    if dropped:
        return
    for prefix, pair in _node_packets(facts):
        if facts.drops.keys() >= set(pair):
            drop = facts.drops[pair[0]]
            command = for_pods(drop, prefix.version, [(NODES, str(prefix)), (str(prefix), NODES)])
            summary = (
                f"{drop.place} drops packets from other nodes to pods in {prefix}, such as those from the "
                "API server to webhooks."
            )
            step = f"Let them pass: {command}"
            yield Problem("firewall-drops-pods", summary, steps=(step,))


def _check_input_firewall(facts: Facts) -> Iterator[Problem]:
    for prefix, pair in _reply_packets(facts):
        if not facts.drops.keys() >= set(pair):
            continue
        drop = facts.drops[pair[0]]
        summary = (
            f"{drop.place} drops the replies of pods in {prefix} to their own node, so the kubelet's probes "
            "fail"
        )
        command = for_pod_replies(drop, prefix)
        steps: tuple[str, ...] = (f"Let them pass: {command}",)
        if drop.is_tailscale:
            steps = (
                "Tailscale claims 100.64.0.0/10, so move the pool to another range.",
                f"Until then, exempt the pods after each start of Tailscale: {command}",
            )
        yield Problem("firewall-drops-pods", summary, steps=steps)


def _check_service_firewall(facts: Facts) -> Iterator[Problem]:
    for group in _client_packets(facts):
        if group and facts.drops.keys() >= set(group):
            drop, address = facts.drops[group[0]], group[0].source
            summary = (
                f"{drop.place} drops packets from outside clients to the Services that this node announces."
            )
            step = f"Admit your clients, to this address or its pool: {for_services(drop, address)}"
            yield Problem("firewall-drops-services", summary, steps=(step,))


def _check_ipvs_firewall(facts: Facts) -> Iterator[Problem]:
    """Reports each closed port once for each IP version, however many Service addresses have it."""
    dropped = (group[0] for group in _ipvs_packets(facts) if facts.drops.keys() >= set(group))
    for packet in {(it.destination.version, it.protocol, it.port): it for it in dropped}.values():
        drop = facts.drops[packet]
        summary = (
            f"{drop.place} drops packets to port {packet.port}/{packet.protocol} of the Service address "
            f"{packet.destination}, because in kube-proxy's IPVS mode they count as input to the host."
        )
        step = (
            f"Admit your clients on all nodes, to this address or its pool: {for_service_port(drop, packet)}"
        )
        yield Problem("firewall-drops-services", summary, steps=(step,))


def _check_tunnel_firewall(facts: Facts) -> Iterator[Problem]:
    for packet in _tunnel_packets(facts):
        if (drop := facts.drops.get(packet)) is not None:
            side, command = "from" if packet.hook == "input" else "to", for_nodes(drop, packet, "udp")
            summary = f"{drop.place} drops the tunnel's packets {side} other nodes."
            step = f"Open its port: {command}"
            yield Problem("firewall-drops-tunnel", summary, steps=(step,))


def _check_gossip_firewall(facts: Facts) -> Iterator[Problem]:
    for group in _gossip_packets(facts):
        if not facts.drops.keys() >= set(group):
            continue
        for packet in group:
            drop, side = facts.drops[packet], "from" if packet.hook == "input" else "to"
            summary = (
                f"{drop.place} drops packets {side} other daemons at port {packet.port}, so running nodes "
                "can appear dead."
            )
            steps = ("Do not remove them.", f"Open the port: {for_nodes(drop, packet, 'udp', 'tcp')}")
            yield Problem("firewall-drops-gossip", summary, steps=steps)
