"""
Detects a network that drops this node's ARP packets for Service addresses.

Port security in a cloud or hypervisor, and dynamic ARP inspection in a switch, accept only a node's own
address. So this node sends unicast ARP requests to other nodes, from a Service address and from its own
address, and compares the responses. A healthy network costs one request per device.

A node that has the sender's address does not respond, so nothing is probed in kube-proxy's IPVS mode, where
every node has every Service address.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from ipaddress import IPv4Address
from pathlib import Path

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.kernel.addresses import read_own_addresses
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.packets import ARP, ARP_PACKET, REPLY, REQUEST, arp_packet
from weaveipam.routing.model import IPVS_DEVICE, Address, Device

_NEIGHBOURS = Path("/proc/thread-self/net/arp")
_COMPLETE = 0x2
"""The flag `ATF_COM`, which marks a neighbour whose MAC address is known."""
_PEERS_MAX, _ATTEMPTS = 2, 3
_WAIT_S = 0.25
"""Seconds to wait for a response. This also keeps the rate below the 15 ARP packets a second of switches."""


def anti_spoofing_findings(announced: Mapping[Address, Device], nodes: Collection[Address]) -> list[Report]:
    """
    Returns a finding for each `announced` IPv4 address whose ARP packets reach none of the `nodes`.

    Only nodes in the address's subnet are probed. The result is empty without the NET_RAW capability.

    Raises:
        OSError: a netlink request fails.
    """
    if not announced or IPVS_DEVICE in dict(socket.if_nameindex()).values():
        return []
    with Netlink() as netlink:
        own = read_own_addresses(netlink)
    reports = []
    for address, device in announced.items():
        subnets = (
            it.interface for it in own if it.device == device.number and address in it.interface.network
        )
        if isinstance(address, IPv4Address) and (interface := next(subnets, None)):
            peers = [it for it in _neighbours(device.name) if it[0] in nodes and it[0] in interface.network]
            with suppress(OSError):
                if _is_filtered(device.name, address, interface.ip, dict(peers[:_PEERS_MAX])):
                    reports.append(_report(device.name, address, interface.ip))
    return reports


def _neighbours(device: str) -> Iterator[tuple[Address, bytes]]:
    """Yields the IP address and the MAC address of each host in a device's ARP cache."""
    for line in _NEIGHBOURS.read_text().splitlines()[1:]:
        address, _, flags, hardware, *_, name = line.split()
        if name == device and int(flags, 16) & _COMPLETE:
            yield IPv4Address(address), bytes.fromhex(hardware.replace(":", ""))


def _is_filtered(device: str, address: Address, own: Address, peers: Mapping[Address, bytes]) -> bool:
    """Returns whether no peer responds to requests from `address`, but one responds to all from `own`."""
    has_witness = False
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0) as link:
        link.bind((device, ARP))
        for peer, hardware in peers.items():
            for _ in range(_ATTEMPTS):
                if _responds(link, address, peer, hardware):
                    return False
                if not _responds(link, own, peer, hardware):
                    break
            else:
                has_witness = True
    return has_witness


def _responds(link: socket.socket, sender: Address, peer: Address, hardware: bytes) -> bool:
    """Sends an ARP request from the address `sender` to a peer, and returns whether the peer responds."""
    device, *_, own_hardware = link.getsockname()
    request = arp_packet(REQUEST, own_hardware, sender.packed, bytes(6), peer.packed)
    link.sendto(request, (device, ARP, 0, 0, hardware))
    until = time.monotonic() + _WAIT_S
    with suppress(TimeoutError):
        while (left_s := until - time.monotonic()) > 0:
            link.settimeout(left_s)
            packet = link.recv(ARP_PACKET.size).ljust(ARP_PACKET.size)
            *_, operation, _, source, _, target = ARP_PACKET.unpack(packet)
            if (operation, source, target) == (REPLY, peer.packed, sender.packed):
                return True
    return False


def _report(device: str, address: Address, own: Address) -> Report:
    why = (
        f"other nodes on {device} respond to ARP requests from {own}, but not from this Service address, so "
        "the network drops its packets and clients cannot reach it. Allow the pool's addresses on every "
        "node's port. Look for port security or allowed address pairs in the cloud, an IP filter in the "
        "hypervisor, and dynamic ARP inspection or IP source guard in the switch"
    )
    return Report.warning("service-address-filtered", address=str(address), why=why)
