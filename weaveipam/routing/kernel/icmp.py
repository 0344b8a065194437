"""Encodes ICMP and ICMPv6 echo requests for raw sockets, and decodes their replies."""

from __future__ import annotations

import socket
import struct
from collections.abc import Mapping
from typing import NamedTuple

HEADER = struct.Struct("!BBHHH")
"""The echo header: type, code, checksum, identifier and sequence number."""


class EchoFormat(NamedTuple):
    """The protocol number and the echo message types of one IP version."""

    protocol: int
    request_type: int
    reply_type: int

    def request(self, identifier: int = 0, sequence: int = 0, data: bytes = b"") -> bytes:
        """
        Returns an echo request. `data` must have an even length.

        For IPv6, the kernel replaces the checksum.
        """
        unsummed = HEADER.pack(self.request_type, 0, 0, identifier, sequence) + data
        return HEADER.pack(self.request_type, 0, checksum(unsummed), identifier, sequence) + data

    def reply_in(self, packet: bytes) -> tuple[int, bytes] | None:
        """Returns the sequence number and data of a received echo reply, or None for any other packet."""
        # Raw IPv4 sockets deliver the IP header too, but raw IPv6 sockets do not.
        has_ip_header = self.protocol == socket.IPPROTO_ICMP and packet
        # The low four bits of the first byte are the IPv4 header's length, in units of 4 bytes.
        message = packet[(packet[0] & 0xF) * 4 :] if has_ip_header else packet
        if len(message) < HEADER.size or message[0] != self.reply_type:
            return None
        return HEADER.unpack_from(message)[-1], message[HEADER.size :]


ECHO_FORMATS: Mapping[int, EchoFormat] = {
    4: EchoFormat(socket.IPPROTO_ICMP, 8, 0),
    6: EchoFormat(socket.IPPROTO_ICMPV6, 128, 129),
}
"""The echo format of each IP version."""


def checksum(data: bytes) -> int:
    """Returns the Internet checksum (RFC 1071) of an even number of bytes."""
    return -int.from_bytes(data, "big") % 0xFFFF  # equivalent to the ones' complement sum of 16-bit words
