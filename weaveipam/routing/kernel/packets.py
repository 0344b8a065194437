"""The formats of ARP (RFC 826) and IPv6 neighbour discovery (RFC 4861). This module performs no I/O."""

from __future__ import annotations

import socket
import struct
from ipaddress import IPv6Address

from weaveipam.routing.kernel.icmp import checksum
from weaveipam.routing.model import Address

ETHERNET = 1
IP, ARP, IPV6 = 0x0800, 0x0806, 0x86DD
BROADCAST = b"\xff" * 6

REQUEST, REPLY = 1, 2
ARP_PACKET = struct.Struct("!HHBBH6s4s6s4s")
"""Address types and lengths, operation, the sender's addresses, and the target's addresses."""

SOLICITATION, ADVERTISEMENT = 135, 136
SOLICITED, OVERRIDE = 1 << 30, 1 << 29
"""The flags of an advertisement."""
SOURCE_OPTION, TARGET_OPTION = bytes((1, 1)), bytes((2, 1))
"""The type and length of the options that contain a MAC address."""
HOPS = 255
"""The hop limit for neighbour discovery. Receivers drop packets with any other value."""
ALL_NODES = IPv6Address("ff02::1").packed
_SOLICITED_NODES = IPv6Address("ff02::1:ff00:0").packed[:13]


def solicited_group(address: Address) -> bytes:
    """Returns the multicast group in which an address is solicited (RFC 4291, section 2.7.1)."""
    return _SOLICITED_NODES + address.packed[13:]


def multicast_hardware(group: bytes) -> bytes:
    """Returns the MAC address of an IPv6 multicast group (RFC 2464)."""
    return b"\x33\x33" + group[12:]


def ndp_packet(kind: int, source: bytes, destination: bytes, body: bytes, flags: int = 0) -> bytes:
    """
    Returns a solicitation or advertisement. `body` is its target and options.

    The result includes the IPv6 header, because the kernel sends only from the host's own addresses.
    """
    rest = flags.to_bytes(4) + body
    length, addresses = 4 + len(rest), source + destination
    summed = addresses + struct.pack("!IIBx", length, socket.IPPROTO_ICMPV6, kind) + rest
    header = struct.pack("!IHBB", 6 << 28, length, socket.IPPROTO_ICMPV6, HOPS) + addresses
    return header + struct.pack("!BxH", kind, checksum(summed)) + rest
