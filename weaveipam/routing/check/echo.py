"""Sends ICMP echo requests that must not be fragmented, and measures their round-trip times."""

from __future__ import annotations

import os
import select
import socket
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import NamedTuple

from weaveipam.routing.icmp import ECHO_FORMATS
from weaveipam.routing.model import Address
from weaveipam.routing.netlink import FAMILIES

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
_PMTUDISC_PROBE = 3
"""`IP_PMTUDISC_PROBE`: forbids fragmentation, and ignores the path MTU that the kernel has cached."""


class _Version(NamedTuple):
    header_bytes: int
    discovery: tuple[int, int]
    """The level and number of the socket option `IP_MTU_DISCOVER` or `IPV6_MTU_DISCOVER`."""


_VERSIONS: Mapping[int, _Version] = {
    4: _Version(20, (socket.IPPROTO_IP, 10)),
    6: _Version(40, (socket.IPPROTO_IPV6, 23)),
}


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
        sockets = {source: _open(stack, source) for source in {echo.source for echo in echoes}}

        def receive(wait_s: float) -> None:
            for sequence in _receive_replies(sockets, token, wait_s):
                if sequence < len(sent):
                    echo, sent_at = sent[sequence]
                    times[echo].append(time.monotonic() - sent_at)

        while (
            due := [echo for echo in times if len(times[echo]) < _SAMPLES]
        ) and time.monotonic() < deadline:
            before = {echo: len(times[echo]) for echo in due}
            for echo in due:
                packet = _request(echo, token, len(sent))
                sent.append((echo, time.monotonic()))
                with suppress(OSError):  # no route, too large, or a local firewall: it counts as lost
                    sockets[echo.source].sendto(packet, (str(echo.target), 0))
                receive(0)
            next_at = time.monotonic() + _PAUSE_S
            while any(len(times[echo]) == before[echo] for echo in due) and time.monotonic() < next_at:
                receive(max(0.0, next_at - time.monotonic()))
    return {echo: min(samples) for echo, samples in times.items() if samples}


def _open(stack: ExitStack, source: Address) -> socket.socket:
    version, protocol = _VERSIONS[source.version], ECHO_FORMATS[source.version].protocol
    raw = stack.enter_context(socket.socket(FAMILIES[source.version], socket.SOCK_RAW, protocol))
    raw.setsockopt(*version.discovery, _PMTUDISC_PROBE)
    raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
    if raw.family == socket.AF_INET6:
        raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_DONTFRAG, 1)
    raw.bind((str(source), 0))
    raw.setblocking(False)
    return raw


def _request(echo: Echo, token: bytes, sequence: int) -> bytes:
    """Returns an echo request, padded to its size with zeros, which do not affect the checksum."""
    version = echo.source.version
    packet = ECHO_FORMATS[version].request(int.from_bytes(token[:2], "big"), sequence, token)
    return packet.ljust(echo.size_bytes - _VERSIONS[version].header_bytes, b"\0")


def _receive_replies(sockets: Mapping[Address, socket.socket], token: bytes, wait_s: float) -> Sequence[int]:
    """Waits up to `wait_s` seconds, and returns the sequence numbers of the replies with our token."""
    ready = select.select(list(sockets.values()), [], [], wait_s)[0]
    sequences = []
    for source, raw in sockets.items():
        if raw in ready:
            with suppress(OSError):
                reply = ECHO_FORMATS[source.version].reply_in(raw.recv(_PACKET_BYTES_MAX))
                if reply is not None and reply[1].startswith(token):
                    sequences.append(reply[0])
    return sequences
