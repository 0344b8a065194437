"""Sends ICMP echo requests that must not be fragmented, and measures the time until their answers."""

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
"""The size of the packets of `ping`."""
_PAUSE_S = 0.25
_ANSWERS = 2
"""The first packet may wait for ARP, so each is timed twice."""
_TOKEN_BYTES = 8
_PACKET_BYTES_MAX = 1 << 16
_BUFFER_BYTES = 1 << 20
_PMTUDISC_PROBE = 3
"""Forbids fragments, and ignores the MTU that the kernel has learned for a path."""


class _Version(NamedTuple):
    header_bytes: int
    discovery: tuple[int, int]
    """Level and number of the option `IP_MTU_DISCOVER`."""


_VERSIONS: Mapping[int, _Version] = {
    4: _Version(20, (socket.IPPROTO_IP, 10)),
    6: _Version(40, (socket.IPPROTO_IPV6, 23)),
}


class Echo(NamedTuple):
    """A kind of packet."""

    source: Address
    target: Address
    size_bytes: int
    """The size, including the IP header."""


def measure(echoes: Collection[Echo], most_s: float) -> dict[Echo, float]:
    """
    The shortest time to an answer in seconds. Packets are repeated, and those without any answer are missing.

    Raises:
        OSError: the process lacks the capability NET_RAW, or the host lacks a source address.
    """
    token, until = os.urandom(_TOKEN_BYTES), time.monotonic() + most_s
    times: dict[Echo, list[float]] = {echo: [] for echo in echoes}
    sent: list[tuple[Echo, float]] = []
    """By sequence number."""
    with ExitStack() as stack:
        sockets = {source: _open(stack, source) for source in {echo.source for echo in echoes}}

        def receive(wait_s: float) -> None:
            for sequence in _answers(sockets, token, wait_s):
                if sequence < len(sent):
                    echo, sent_at = sent[sequence]
                    times[echo].append(time.monotonic() - sent_at)

        while (due := [echo for echo in times if len(times[echo]) < _ANSWERS]) and time.monotonic() < until:
            before = {echo: len(times[echo]) for echo in due}
            for echo in due:
                packet = _request(echo, token, len(sent))
                sent.append((echo, time.monotonic()))
                with suppress(OSError):  # no route, too large, or a firewall here: it is lost
                    sockets[echo.source].sendto(packet, (str(echo.target), 0))
                receive(0)
            next_at = time.monotonic() + _PAUSE_S
            while any(len(times[echo]) == before[echo] for echo in due) and time.monotonic() < next_at:
                receive(max(0.0, next_at - time.monotonic()))
    return {echo: min(some) for echo, some in times.items() if some}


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
    """An echo request. The zeros after the token add nothing to its checksum."""
    version = echo.source.version
    packet = ECHO_FORMATS[version].request(int.from_bytes(token[:2], "big"), sequence, token)
    return packet.ljust(echo.size_bytes - _VERSIONS[version].header_bytes, b"\0")


def _answers(sockets: Mapping[Address, socket.socket], token: bytes, wait_s: float) -> Sequence[int]:
    """The sequence numbers of our answers that arrive next."""
    ready = select.select(list(sockets.values()), [], [], wait_s)[0]
    found = []
    for source, raw in sockets.items():
        if raw in ready:
            with suppress(OSError):
                reply = ECHO_FORMATS[source.version].reply_in(raw.recv(_PACKET_BYTES_MAX))
                if reply is not None and reply[1].startswith(token):
                    found.append(reply[0])
    return found
