"""Sends IPv4 and IPv6 pings from a network namespace, and counts the replies."""

from __future__ import annotations

import select
import socket
import struct
import threading
import time
from contextlib import suppress
from itertools import count

from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.place import within

_HEADER = struct.Struct("!BBHHH")
"""
The ICMP echo header: type, code, checksum, identifier and sequence number (RFC 792; RFC 4443, section 4).
"""
_REQUEST, _REPLY = {4: 8, 6: 128}, {4: 0, 6: 129}
"""The ICMP types for echo requests and replies, keyed by IP version."""
_REPLY_TIMEOUT_S = 1.0
"""Seconds after which a ping without a reply counts as lost."""

_identifiers = count(1)


class Echo:
    """A raw socket for pinging one address. This class is not thread-safe."""

    def __init__(self, namespace: str, target: str, size_bytes: int = 64) -> None:
        """
        Opens the socket.

        Args:
            namespace: The name or path of the network namespace to send from.
            target: The IP address to ping.
            size_bytes: The size of each ping, including the ICMP header but not the IP header.
        """
        self._version = 6 if ":" in target else 4
        self._target = target
        self._padding = bytes(size_bytes - _HEADER.size)
        self._identifier = next(_identifiers) & 0xFFFF
        self._socket = within(namespace, self._open)

    def close(self) -> None:
        """Closes the socket."""
        self._socket.close()

    def send(self, number: int) -> None:
        """Sends a ping with the given sequence number. Send errors are ignored, so it counts as lost."""
        packet = (
            _HEADER.pack(_REQUEST[self._version], 0, 0, self._identifier, number & 0xFFFF) + self._padding
        )
        if self._version == 4:  # noqa: PLR2004 - the kernel computes IPv6 checksums
            total = sum(struct.unpack(f"!{len(packet) // 2}H", packet))
            checksum = ~((total >> 16) + (total & 0xFFFF)) & 0xFFFF
            packet = packet[:2] + checksum.to_bytes(2, "big") + packet[4:]
        with suppress(OSError):
            self._socket.sendto(packet, (self._target, 0))

    def receive(self, timeout_s: float) -> int | None:
        """Waits for a reply and returns its sequence number, or None on timeout."""
        deadline = time.monotonic() + timeout_s
        while select.select([self._socket], [], [], max(deadline - time.monotonic(), 0))[0]:
            with suppress(OSError):
                packet = self._socket.recv(1 << 16)
                start = (packet[0] & 0x0F) * 4 if self._version == 4 else 0  # noqa: PLR2004 - skip the IPv4 header
                kind, _, _, identifier, number = _HEADER.unpack_from(packet, start)
                if kind == _REPLY[self._version] and identifier == self._identifier:
                    return int(number)
        return None

    def _open(self) -> socket.socket:
        if self._version == 4:  # noqa: PLR2004 - IP version
            return socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        return socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)


def ping_once(namespace: str, target: str, timeout_s: float = 1.0, size_bytes: int = 64) -> bool:
    """Returns whether a single ping gets a reply in time. See `Echo` for the arguments."""
    echo = Echo(namespace, target, size_bytes)
    try:
        echo.send(0)
        return echo.receive(timeout_s) is not None
    finally:
        echo.close()


class Pinger(Closable):
    """Pings one address at regular intervals from a background thread, until it is closed."""

    def __init__(self, namespace: str, target: str, interval_s: float = 0.05) -> None:
        """Starts pinging. See `Echo` for `namespace` and `target`."""
        self._echo = Echo(namespace, target)
        self._interval_s = interval_s
        self._sent: dict[int, float] = {}
        self._replied: dict[int, float] = {}
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    @property
    def sent(self) -> int:
        """The number of pings sent so far."""
        return len(self._sent)

    @property
    def lost(self) -> list[int]:
        """The sequence numbers of the pings that got no reply in time. The list is final after `close`."""
        now = time.monotonic()
        return [
            number
            for number, sent_at in dict(self._sent).items()
            if self._replied.get(number, now) - sent_at >= _REPLY_TIMEOUT_S
        ]

    def close(self) -> None:
        """Stops pinging, and waits for the last replies. Safe to call more than once."""
        self._stop.set()
        self._thread.join()
        self._echo.close()

    def _run(self) -> None:
        due = time.monotonic()
        while not self._stop.is_set():
            if (left_s := due - time.monotonic()) <= 0:
                self._sent[len(self._sent)] = time.monotonic()
                self._echo.send(len(self._sent) - 1)
                due += self._interval_s
            self._receive(max(left_s, 0))
        deadline = time.monotonic() + _REPLY_TIMEOUT_S
        while len(self._replied) < len(self._sent) and (left_s := deadline - time.monotonic()) > 0:
            self._receive(left_s)

    def _receive(self, timeout_s: float) -> None:
        number = self._echo.receive(timeout_s)
        if number is not None:
            self._replied.setdefault(number, time.monotonic())
