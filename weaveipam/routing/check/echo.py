"""
Measures round-trip times with packets that must not be fragmented, and to which any kernel responds.

The packets are ICMP echo requests. Many firewalls drop those, so a request that gets no reply is repeated
together with a TCP SYN of the same size, which a closed port rejects with a reset.
"""

from __future__ import annotations

import os
import select
import socket
import struct
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import NamedTuple

from weaveipam.routing.kernel.icmp import ECHO_FORMATS, checksum
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.model import Address

SMALL_BYTES = 84
"""The default packet size of `ping`, including the IPv4 header."""
_PAUSE_S = 0.25
"""The most seconds to wait for replies before the requests are repeated."""
_SAMPLES = 2
"""How many replies to time for each echo. One is not enough, because the first packet may wait for ARP."""
_TOKEN_BYTES = 8
"""The length of the random token in each request, which distinguishes our replies from all others."""
_PACKET_BYTES_MAX = 1 << 16
_BUFFER_BYTES = 1 << 20
_HEADER_BYTES: Mapping[int, int] = {4: 20, 6: 40}
_IP_MTU_DISCOVER, _IPV6_MTU_DISCOVER = 10, 23
_PMTUDISC_PROBE = 3
"""`IP_PMTUDISC_PROBE`: forbids fragmentation, and ignores the path MTU that the kernel has cached."""
_TCP = struct.Struct("!HHIIBBHHH")
"""The TCP header: ports, sequence and acknowledgment number, size, flags, window, checksum and pointer."""
TCP_PORT = 9
"""The port of the obsolete discard service, which is closed on nearly all hosts."""
_SYN = 0x02
_FIRST_PORT = 61000
"""The source port of the SYN with sequence number 0, above Linux's range of ephemeral ports."""
_PORTS = 4096


class Echo(NamedTuple):
    """The source, target and size of an echo request to measure."""

    source: Address
    target: Address
    size_bytes: int
    """The size, including the IP header."""


def measure(echoes: Collection[Echo], timeout_s: float) -> dict[Echo, float]:
    """
    Returns the shortest round-trip time of each echo in seconds, and omits those that got no reply.

    Requests are repeated for up to `timeout_s` seconds.

    Raises:
        OSError: the process lacks the NET_RAW capability, or the host does not have a source address.
    """
    token, deadline = os.urandom(_TOKEN_BYTES), time.monotonic() + timeout_s
    times: dict[Echo, list[float]] = {echo: [] for echo in echoes}
    sent: list[tuple[Echo, float]] = []
    """The echo and the send time of each request, indexed by sequence number."""
    with ExitStack() as stack:
        sockets = {
            (source, protocol): _open(stack, source, protocol)
            for source in {echo.source for echo in echoes}
            for protocol in (ECHO_FORMATS[source.version].protocol, socket.IPPROTO_TCP)
        }

        def receive(wait_s: float) -> None:
            for sequence in _receive_replies(sockets.values(), token, wait_s):
                if sequence < len(sent):
                    echo, sent_at = sent[sequence]
                    times[echo].append(time.monotonic() - sent_at)

        def send(echo: Echo, protocol: int, packet: bytes) -> None:
            sent.append((echo, time.monotonic()))
            with suppress(OSError):  # no route, too large, or a local firewall: it counts as lost
                sockets[echo.source, protocol].sendto(packet, (str(echo.target), 0))
            receive(0)

        unanswered: set[Echo] = set()
        while (
            due := [echo for echo in times if len(times[echo]) < _SAMPLES]
        ) and time.monotonic() < deadline:
            before = {echo: len(times[echo]) for echo in due}
            for echo in due:
                send(echo, ECHO_FORMATS[echo.source.version].protocol, _request(echo, token, len(sent)))
                if echo in unanswered:
                    send(echo, socket.IPPROTO_TCP, _syn(echo, token, len(sent)))
            next_at = time.monotonic() + _PAUSE_S
            while any(len(times[echo]) == before[echo] for echo in due) and time.monotonic() < next_at:
                receive(max(0.0, next_at - time.monotonic()))
            unanswered.update(echo for echo in due if not times[echo])
    return {echo: min(samples) for echo, samples in times.items() if samples}


def forbid_fragments(sender: socket.socket) -> None:
    """Makes a socket send each packet whole, even if the kernel has learned a smaller path MTU."""
    if sender.family == socket.AF_INET6:
        sender.setsockopt(socket.IPPROTO_IPV6, _IPV6_MTU_DISCOVER, _PMTUDISC_PROBE)
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_DONTFRAG, 1)
    else:
        sender.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _PMTUDISC_PROBE)


def _open(stack: ExitStack, source: Address, protocol: int) -> socket.socket:
    raw = stack.enter_context(socket.socket(FAMILIES[source.version], socket.SOCK_RAW, protocol))
    forbid_fragments(raw)
    raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
    raw.bind((str(source), 0))
    raw.setblocking(False)
    return raw


def _request(echo: Echo, token: bytes, sequence: int) -> bytes:
    """Returns an echo request, padded to its size with zeros, which do not affect the checksum."""
    version = echo.source.version
    packet = ECHO_FORMATS[version].request(int.from_bytes(token[:2], "big"), sequence, token)
    return packet.ljust(echo.size_bytes - _HEADER_BYTES[version], b"\0")


def _syn(echo: Echo, token: bytes, sequence: int) -> bytes:
    """Returns a SYN, padded to its size with zeros. Its source port stands for `sequence`."""
    size_bytes = echo.size_bytes - _HEADER_BYTES[echo.source.version]
    fields = _FIRST_PORT + sequence % _PORTS, TCP_PORT, _initial_number(token), 0, 5 << 4, _SYN, 0xFFFF
    # The pseudo-headers of IPv4 and IPv6 differ only in zeros and in the order of their words.
    pseudo = echo.source.packed + echo.target.packed + struct.pack("!HH", socket.IPPROTO_TCP, size_bytes)
    return _TCP.pack(*fields, checksum(pseudo + _TCP.pack(*fields, 0, 0)), 0).ljust(size_bytes, b"\0")


def _initial_number(token: bytes) -> int:
    """Returns the TCP sequence number of the SYNs, which leaves room for their data."""
    return int.from_bytes(token[:4], "big") >> 1


def _receive_replies(sockets: Collection[socket.socket], token: bytes, wait_s: float) -> Sequence[int]:
    """Waits up to `wait_s` seconds, and returns the sequence numbers of the replies to our token."""
    sequences = []
    for raw in select.select(list(sockets), [], [], wait_s)[0]:
        with suppress(OSError, struct.error):
            packet, version = raw.recv(_PACKET_BYTES_MAX), 4 if raw.family == socket.AF_INET else 6
            if raw.proto == socket.IPPROTO_TCP:
                # Only raw IPv4 sockets deliver the IP header.
                start = (packet[0] & 0xF) * 4 if raw.family == socket.AF_INET else 0
                sender, port, _, acknowledged, *_ = _TCP.unpack_from(packet, start)
                is_ours = 0 < acknowledged - _initial_number(token) <= _PACKET_BYTES_MAX
                if is_ours and sender == TCP_PORT and port >= _FIRST_PORT:
                    sequences.append(port - _FIRST_PORT)
            elif (reply := ECHO_FORMATS[version].reply_in(packet)) and reply[1].startswith(token):
                sequences.append(reply[0])
    return sequences
