"""
Probes for port security, with unicast ARP requests from a Service address and from the node's own address.

A healthy network costs one request.
"""

from __future__ import annotations

import socket
import time
from contextlib import suppress

from weaveipam.routing.kernel.packets import ARP, ARP_PACKET, REPLY, REQUEST, arp_packet
from weaveipam.routing.model import Address
from weaveipam.routing.services.messages import ProbeFilter

_ATTEMPTS = 3
_WAIT_S = 0.25
"""Seconds to wait for a response. This also keeps the rate below the 15 ARP packets a second of switches."""


def find_filtered(probe: ProbeFilter) -> list[Address] | None:
    """Returns the addresses whose packets the network drops, or None if the probe proves nothing."""
    first, *others = probe.addresses
    # ValueError: a damaged profile has a malformed MAC address.
    with suppress(OSError, ValueError), socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0) as link:
        link.bind((probe.device, ARP))
        is_filtered = _is_filtered(link, first, probe)
        if is_filtered:
            return [first, *(address for address in others if _is_filtered(link, address, probe))]
        if is_filtered is not None:
            return []
    return None


def _is_filtered(link: socket.socket, address: Address, probe: ProbeFilter) -> bool | None:
    """Returns whether no peer responds to `address`, or None if none responds reliably to the node either."""
    result = None
    for peer, text in probe.peers.items():
        hardware = bytes.fromhex(text.replace(":", ""))
        for _ in range(_ATTEMPTS):
            if _responds(link, address, peer, hardware):
                return False
            if not _responds(link, probe.own, peer, hardware):
                break
        else:
            result = True
    return result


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
