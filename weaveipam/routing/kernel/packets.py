"""The formats of ARP (RFC 826) and IPv6 neighbour discovery (RFC 4861), and socket filters for them."""

from __future__ import annotations

import socket
import struct
from array import array
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address

from weaveipam.routing.kernel.icmp import checksum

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
NDP_TARGET = slice(48, 64)
"""The target address in the IPv6 packet of a solicitation or advertisement. The options follow it."""
HOPS = 255
"""The hop limit for neighbour discovery. Receivers drop packets with any other value."""
ALL_NODES = IPv6Address("ff02::1").packed
_SOLICITED_NODES = IPv6Address("ff02::1:ff00:0").packed[:13]
_SO_ATTACH_FILTER = 26
_LOAD_WORD, _LOAD_HALF, _LOAD_BYTE, _IF_AT_LEAST, _IF_GREATER, _RETURN = 0x20, 0x28, 0x30, 0x35, 0x25, 0x06
"""Instructions of classic BPF."""


def arp_packet(operation: int, sender: bytes, source: bytes, receiver: bytes, target: bytes) -> bytes:
    """Returns an ARP packet. `sender` and `receiver` are MAC addresses."""
    return ARP_PACKET.pack(ETHERNET, IP, 6, 4, operation, sender, source, receiver, target)


def solicited_group(address: IPv4Address | IPv6Address) -> bytes:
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


def filter_arp(link: socket.socket, operation: int) -> None:
    """Lets a packet socket receive only requests, or only replies."""
    _attach_filter(link, (_LOAD_HALF, 6, [operation]))


def filter_arp_senders(link: socket.socket, senders: range) -> None:
    """Lets a packet socket receive only the ARP packets from some IP addresses."""
    _attach_filter(link, (_LOAD_WORD, 14, senders))


def filter_icmpv6(link: socket.socket, kind: int) -> None:
    """Lets a packet socket receive only one type of ICMPv6 message."""
    _attach_filter(link, (_LOAD_BYTE, 6, [socket.IPPROTO_ICMPV6]), (_LOAD_BYTE, 40, [kind]))


def _attach_filter(link: socket.socket, *tests: tuple[int, int, Sequence[int]]) -> None:
    """Drops a packet unless each test's load from its offset is between its first and last value."""
    steps = []
    for load, offset, values in tests:
        steps += [(load, 0, 0, offset), (_IF_AT_LEAST, 0, 1, values[0]), (_IF_GREATER, 0, 1, values[-1])]
        steps.append((_RETURN, 0, 0, 0))
    steps.append((_RETURN, 0, 0, 0xFFFF))
    program = array("B", b"".join(struct.pack("HBBI", *step) for step in steps))
    link.setsockopt(
        socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HP", len(steps), program.buffer_info()[0])
    )
