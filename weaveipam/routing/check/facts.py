"""Collects the facts about this host that `diagnosis` evaluates. This module only reads from the host."""

from __future__ import annotations

import re
import socket
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path

from ring.address import Family
from weaveipam.config.routes import RoutesConfig
from weaveipam.routing.check.diagnosis import FAR_CLIENTS, NODES_MAX, Facts, PathToAddress, ServicePort
from weaveipam.routing.check.foreign_routes import find_hiding_routes
from weaveipam.routing.kernel.addresses import AddressEntry, read_addresses
from weaveipam.routing.kernel.links import read_link
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.proxy_rules import has_ebpf_device, has_rules, read_detector
from weaveipam.routing.kernel.routes import RouteLookup, look_up, next_hops
from weaveipam.routing.kernel.sysctls import device_sysctl, read_sysctl
from weaveipam.routing.model import IPVS_DEVICE, Address, Device, Prefix, View
from weaveipam.routing.services.choice import Choice

PATHS_MAX = 16
"""The most pool addresses that are looked up per family, so that the cost does not grow with the cluster."""
PORTS_MAX = 64
"""The most Service ports whose packets are traced through the firewalls."""
_COUNTERS = Path("/proc/thread-self/net")
_ARP_BY_DEVICE = (1, 2, 8)
"""The `arp_ignore` values with which a device does not respond for the addresses of other devices."""


def read_facts(
    config: RoutesConfig,
    view: View,
    prefixes: Sequence[Prefix],
    mtu: int,
    choices: Mapping[Address, Choice],
    responding: Collection[Address] = (),
) -> Facts:
    """
    Returns all facts except the gossip ports, firewall drops, duplicate addresses and `runs_calico`.

    `prefixes` are the routed prefixes, `mtu` is the pod MTU, and `choices` describe the Service addresses.
    `responding` includes the addresses that this host holds without an interface.

    Raises:
        OSError: a netlink request fails.
    """
    own_address = config.node_address or view.nodes.get(view.name)
    with Netlink() as netlink:
        has_own_address = own_address is None or look_up(netlink, own_address).is_local
        source = own_address if has_own_address else None
        paths = [path for family in Family for path in _sample_paths(netlink, view, prefixes, family, source)]
        hiding_routes = list(find_hiding_routes(netlink, config, view, prefixes))
        peers = _peer_routes(netlink, view)
        addresses = read_addresses(netlink)
        present = {*responding, *(it.assigned.interface.ip for it in addresses if it.is_service)}
        present.update(it.address for it in choices.values() if it.mode == "bgp" and it.here)
        held = _held_services(netlink, present, choices)
        rp_filter_remedies = _rp_filter_remedies(netlink, addresses, held)
    ipvs = next((index for index, name in socket.if_nameindex() if name == IPVS_DEVICE), None)
    proxied = {it.assigned.interface.ip for it in addresses if it.header.device == ipvs and not it.is_service}
    samples = {(device, address.version): (address, device) for address, device in held.items()}
    remote = [path for path in paths if path.node is not None and isinstance(path.address, IPv4Address)]
    devices = {path.to_address.device.name for path in remote} - {""}
    facts = Facts(
        own=own_address,
        has_own_address=has_own_address,
        port=config.port,
        mtu=mtu,
        protocol=config.protocol,
        prefixes=prefixes,
        paths=paths,
        hiding_routes=hiding_routes,
        uses_borrowed_addresses=any(
            piece.member == view.name and piece.family is Family.V4 for piece in view.lent
        ),
        strict=[name for name in devices if _is_strict(name)],
        rp_filter_remedies=rp_filter_remedies,
        announced=dict(samples.values()),
        ipvs_ports=_sample_ports(held, choices) if proxied else (),
        ipvs_answers_arp=_ipvs_answers_arp(addresses, [choices[key] for key in choices.keys() & proxied]),
        rp_filter_drops=_read_counter("netstat", "IPReversePathFilter"),
        connections=read_sysctl("nf_conntrack_count", "netfilter") or 0,
        connections_max=read_sysctl("nf_conntrack_max", "netfilter") or 0,
        nodes=frozenset(filter(None, view.nodes.values())),
        peers=peers,
    )
    return _add_forwarding(facts, devices, choices)


def _add_forwarding(facts: Facts, to_pods: set[str], choices: Mapping[Address, Choice]) -> Facts:
    """Returns the facts with those about IP forwarding. `to_pods` are the devices that lead to IPv4 pods."""
    own_versions = {prefix.version for prefix in facts.prefixes}
    other_pods = _other_pod_networks({address.version for address in facts.announced} - own_versions)
    # Endpoints on the host network need no forwarding, so only a dropped packet shows that a Service does.
    needed = own_versions.union(filter(_has_refused_to_forward, other_pods))
    blocked = {
        address: device.name
        for address, device in facts.announced.items()
        if address.version in needed and not _forwards(address.version, device.name)
    }
    # IPVS forwards only the replies, and the clients of a `remote` address can arrive on any device.
    to_clients = {
        name
        for address, name in blocked.items()
        if isinstance(address, IPv4Address) and not facts.ipvs_ports and not choices[address].is_routed
    }
    devices = [name for name in to_pods | to_clients if _forwards(4, "all") and not _forwards(4, name)]
    # For its own pod network, this process enables the host's forwarding itself.
    versions = {it.version for it in blocked if not _forwards(it.version, "all")} - own_versions
    return replace(
        facts, other_pods=other_pods, non_forwarding_devices=devices, non_forwarding_versions=versions
    )


def _other_pod_networks(versions: Iterable[int]) -> dict[int, list[Prefix]]:
    """Returns `Facts.other_pods`, for those of the IP versions in which kube-proxy handles the clients."""
    if has_ebpf_device():
        return {}
    detectors = {version: read_detector(version) for version in versions if has_rules(version)}
    return {version: [it] if isinstance(it, Prefix) else [] for version, it in detectors.items()}


def _has_refused_to_forward(version: int) -> bool:
    """Returns whether the kernel has dropped a packet for another host since the boot."""
    if version == Family.V4:
        return _read_counter("snmp", "InAddrErrors") > 0
    with suppress(OSError):
        return bool(re.search(r"Ip6InAddrErrors\s+[1-9]", (_COUNTERS / "snmp6").read_text()))
    return False


def _forwards(version: int, device: str) -> bool:
    """Returns whether the kernel forwards packets that arrive on a device. `all` is the host's setting."""
    if version == Family.V4:
        return read_sysctl(f"conf/{device}/forwarding") != 0
    is_forced = read_sysctl(f"conf/{device}/force_forwarding", "ipv6") == 1  # since Linux 6.17
    return is_forced or read_sysctl("conf/all/forwarding", "ipv6") != 0


def _peer_routes(netlink: Netlink, view: View) -> dict[Address, RouteLookup]:
    """
    Returns the routes to a sample of the other daemons, by node address.

    The routes are looked up from the daemon's advertised address, unless the host does not have that address
    because it is behind NAT.
    """
    own_address = view.nodes.get(view.name)
    source = own_address if own_address is not None and look_up(netlink, own_address).is_local else None
    others = [node for node in view.nodes.values() if node is not None and node != own_address]
    # Take evenly spaced nodes from the list.
    sample = others[:: len(others) // NODES_MAX or 1][:NODES_MAX]
    paths = {node: look_up(netlink, node, source) for node in sample}
    return {
        node: path._replace(source=path.source or source) for node, path in paths.items() if path.device.name
    }


def _ipvs_answers_arp(addresses: Sequence[AddressEntry], proxied: Iterable[Choice]) -> bool:
    """
    Returns whether the host responds to ARP for the Service addresses on kube-proxy's IPVS device.

    kube-proxy's `strictARP` prevents that by setting `arp_ignore`. `remote` (BGP) addresses and IPv6
    addresses do not need the setting.
    """
    local = [it.address for it in proxied if isinstance(it.address, IPv4Address) and not it.is_routed]
    if not local:
        return False
    subnets = (it.assigned for it in addresses if it.header.has_neighbours and not it.is_service)
    devices = [socket.if_indextoname(own.device) for own in subnets if min(local) in own.interface.network]
    return any(device_sysctl(device, "arp_ignore") not in _ARP_BY_DEVICE for device in devices or ["all"])


def _held_services(
    netlink: Netlink, present: Collection[Address], choices: Mapping[Address, Choice]
) -> dict[Address, Device]:
    """Returns the Service addresses that this host serves, each with the device of its clients."""
    devices = {name: Device(name, index) for index, name in socket.if_nameindex()}
    uplinks = {version: look_up(netlink, client).device.name for version, client in FAR_CLIENTS.items()}
    names = {
        address: uplinks[address.version] if choice.is_routed else choice.device or ""
        for address, choice in choices.items()
        if address in present
    }
    return {address: devices[name] for address, name in names.items() if name in devices}


def _rp_filter_remedies(
    netlink: Netlink, addresses: Sequence[AddressEntry], held: Mapping[Address, Device]
) -> dict[str, int]:
    """Returns `Facts.rp_filter_remedies`."""
    default = {device for device, _ in next_hops(netlink, IPv4Address(0), FAR_CLIENTS[4])}
    with_address = {it.header.device for it in addresses if it.header.family == socket.AF_INET}
    remedies = {}
    for name, index in {device for address, device in held.items() if isinstance(address, IPv4Address)}:
        link = read_link(netlink, index)
        if not default or index in default or not (link and link.can_reach_other_hosts):
            continue
        if index not in with_address and device_sysctl(name, "rp_filter"):
            remedies[name] = 0  # on a device without an address, even the loose filter is strict
        elif _is_strict(name):
            remedies[name] = 2
    return remedies


def _sample_ports(held: Mapping[Address, Device], choices: Mapping[Address, Choice]) -> list[ServicePort]:
    """Returns up to `PORTS_MAX` ports of the held addresses, preferring distinct port numbers."""
    ports = [
        ServicePort(address, port, device)
        for address, device in held.items()
        for port in sorted(choices[address].ports or ())
    ]
    distinct = {entry.port: entry for entry in ports}
    return [*dict.fromkeys((*distinct.values(), *ports))][:PORTS_MAX]


def _read_counter(file: str, name: str) -> int:
    """Returns a counter from the first table of a file in /proc/net, or 0 if it cannot be read."""
    with suppress(OSError, ValueError):
        names, values = (line.split() for line in (_COUNTERS / file).read_text().splitlines()[:2])
        return int(values[names.index(name)])
    return 0


def _sample_paths(
    netlink: Netlink, view: View, prefixes: Sequence[Prefix], family: Family, own: Address | None
) -> Iterator[PathToAddress]:
    """Yields the path to one address in each of an evenly spread sample of the nodes' ranges."""
    pieces = [piece for piece in view.owned if piece.family is family and view.nodes.get(piece.member)]
    for piece in pieces[:: len(pieces) // PATHS_MAX + 1]:
        middle = (piece.range.start + piece.range.stop) // 2
        address = IPv4Address(middle) if family is Family.V4 else IPv6Address(middle)
        prefix = next((prefix for prefix in prefixes if address in prefix), None)
        node = None if piece.member == view.name else view.nodes[piece.member]
        if prefix is not None:
            to_node = RouteLookup() if node is None else look_up(netlink, node, own)
            yield PathToAddress(piece.member, prefix, address, look_up(netlink, address), node, to_node)


def _is_strict(device: str) -> bool:
    """Returns whether a device's reverse path filter is strict."""
    return device_sysctl(device, "rp_filter") == 1
