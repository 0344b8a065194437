"""Tells the neighbours that an address is now on this host, so that they update their tables at once."""

from __future__ import annotations

import socket
import struct
from ipaddress import IPv4Address, IPv6Address

from weaveipam.routing.model import Address

ETHERNET, IP, ARP = 1, 0x0800, 0x0806
REQUEST, _REPLY = 1, 2
BROADCAST = b"\xff" * 6
ARP_PACKET = struct.Struct("!HHBBH6s4s6s4s")
"""RFC 826: kinds and lengths of addresses, operation, the sender's addresses, and the target's."""
_ADVERTISEMENT = struct.Struct("!BBHI16sBB6s")
"""RFC 4861, section 4.4: type, code, checksum, flags, target, and an option with its hardware address."""
NEIGHBOUR_ADVERTISEMENT, _OVERRIDE, _TARGET_OPTION = 136, 1 << 29, 2
HOPS = 255
"""Receivers drop advertisements with another hop limit."""


def tell_neighbours(device: int, addresses: list[Address]) -> None:
    """
    Sends gratuitous ARP or an unsolicited neighbour advertisement for each address of a device.

    Raises:
        OSError: the process lacks the capability NET_RAW, or the device is down.
    """
    name = socket.if_indextoname(device)
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0) as link:
        link.bind((name, 0))
        *_, kind, hardware = link.getsockname()
        if kind != ETHERNET:
            return
        for address in addresses:
            if isinstance(address, IPv4Address):
                for packet in _arp_packets(address, hardware):
                    link.sendto(packet, (name, ARP, 0, 0, BROADCAST))
            else:
                _advertise(device, address, hardware)


def _arp_packets(address: IPv4Address, hardware: bytes) -> list[bytes]:
    """The request of RFC 5227, section 2.3, and a reply, because some devices accept only that."""
    return [
        ARP_PACKET.pack(ETHERNET, IP, 6, 4, operation, hardware, address.packed, target, address.packed)
        for operation, target in ((REQUEST, bytes(6)), (_REPLY, hardware))
    ]


def _advertise(device: int, address: IPv6Address, hardware: bytes) -> None:
    # The kernel fills in the checksum.
    fields = (NEIGHBOUR_ADVERTISEMENT, 0, 0, _OVERRIDE, address.packed, _TARGET_OPTION, 1, hardware)
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as sender:
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, HOPS)
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
        sender.bind((str(address), 0, 0, device))
        sender.sendto(_ADVERTISEMENT.pack(*fields), ("ff02::1", 0, 0, device))
