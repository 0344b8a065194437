"""ICMP echo requests and their replies, as raw sockets of both families send and receive them."""

from __future__ import annotations

import socket
import struct
from collections.abc import Mapping
from typing import NamedTuple

HEADER = struct.Struct("!BBHHH")
"""Type, code, checksum, identifier, sequence number."""


class EchoFormat(NamedTuple):
    """The numbers of one family."""

    protocol: int
    request_type: int
    reply_type: int

    def request(self, identifier: int = 0, sequence: int = 0, data: bytes = b"") -> bytes:
        """A request whose data has an even length. In IPv6, the kernel replaces the checksum."""
        unsummed = HEADER.pack(self.request_type, 0, 0, identifier, sequence) + data
        return HEADER.pack(self.request_type, 0, checksum(unsummed), identifier, sequence) + data

    def reply_in(self, packet: bytes) -> tuple[int, bytes] | None:
        """Sequence number and data, if a packet from a raw socket is a reply."""
        has_ip_header = self.protocol == socket.IPPROTO_ICMP and packet
        message = packet[(packet[0] & 0xF) * 4 :] if has_ip_header else packet
        if len(message) < HEADER.size or message[0] != self.reply_type:
            return None
        return HEADER.unpack_from(message)[-1], message[HEADER.size :]


ECHO_FORMATS: Mapping[int, EchoFormat] = {
    4: EchoFormat(socket.IPPROTO_ICMP, 8, 0),
    6: EchoFormat(socket.IPPROTO_ICMPV6, 128, 129),
}
"""By IP version."""


def checksum(data: bytes) -> int:
    """That of RFC 1071, for an even number of bytes."""
    return -int.from_bytes(data, "big") % 0xFFFF  # as the sum of 16-bit words in ones' complement
