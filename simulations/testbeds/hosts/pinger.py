"""Send pings of IPv4 and IPv6 from a network namespace, and count the answers."""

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
"""Type, code, checksum, identifier, sequence number (RFC 792 and RFC 4443, section 4)."""
_REQUEST, _REPLY = {4: 8, 6: 128}, {4: 0, 6: 129}
"""The types of an echo, by family."""
_LATE_S = 1.0
"""Seconds after which a reply counts as missing."""

_identifiers = count(1)


class Echo:
    """A socket for pings to one address; may be used by one thread."""

    def __init__(self, namespace: str, target: str, size_bytes: int = 64) -> None:
        """
        Opens the socket.

        Args:
            namespace: Of the sender: a name, or a path.
            target: A numeric address.
            size_bytes: Of each ping, with its ICMP header and without that of IP.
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
        """Sends one ping; if the kernel refuses to send it, it counts as lost."""
        packet = (
            _HEADER.pack(_REQUEST[self._version], 0, 0, self._identifier, number & 0xFFFF) + self._padding
        )
        if self._version == 4:  # noqa: PLR2004 - of IPv6 the kernel makes the checksum
            total = sum(struct.unpack(f"!{len(packet) // 2}H", packet))
            checksum = ~((total >> 16) + (total & 0xFFFF)) & 0xFFFF
            packet = packet[:2] + checksum.to_bytes(2, "big") + packet[4:]
        with suppress(OSError):
            self._socket.sendto(packet, (self._target, 0))

    def receive(self, timeout_s: float) -> int | None:
        """The number of a ping whose reply has arrived; None if none arrives in time."""
        deadline = time.monotonic() + timeout_s
        while select.select([self._socket], [], [], max(deadline - time.monotonic(), 0))[0]:
            with suppress(OSError):
                packet = self._socket.recv(1 << 16)
                start = (packet[0] & 0x0F) * 4 if self._version == 4 else 0  # noqa: PLR2004 - IPv4 comes with its header
                kind, _, _, identifier, number = _HEADER.unpack_from(packet, start)
                if kind == _REPLY[self._version] and identifier == self._identifier:
                    return int(number)
        return None

    def _open(self) -> socket.socket:
        if self._version == 4:  # noqa: PLR2004 - a family
            return socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        return socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)


def ping_once(namespace: str, target: str, timeout_s: float = 1.0, size_bytes: int = 64) -> bool:
    """Whether a single ping is answered in time; the arguments are those of `Echo`."""
    echo = Echo(namespace, target, size_bytes)
    try:
        echo.send(0)
        return echo.receive(timeout_s) is not None
    finally:
        echo.close()


class Pinger(Closable):
    """Pings one address repeatedly, until `close`, or the end of a `with`."""

    def __init__(self, namespace: str, target: str, interval_s: float = 0.05) -> None:
        """Begins to ping; namespace and target are as for `Echo`."""
        self._echo = Echo(namespace, target)
        self._interval_s = interval_s
        self._sent: dict[int, float] = {}
        self._replied: dict[int, float] = {}
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    @property
    def sent(self) -> int:
        """Number of pings so far."""
        return len(self._sent)

    @property
    def lost(self) -> list[int]:
        """The numbers of pings without a reply in time; complete after `close`."""
        now = time.monotonic()
        return [
            number
            for number, at in dict(self._sent).items()
            if self._replied.get(number, now) - at >= _LATE_S
        ]

    def close(self) -> None:
        """Ends after waiting for the last replies; may be called repeatedly."""
        self._ended.set()
        self._thread.join()
        self._echo.close()

    def _run(self) -> None:
        due = time.monotonic()
        while not self._ended.is_set():
            if (left_s := due - time.monotonic()) <= 0:
                self._sent[len(self._sent)] = time.monotonic()
                self._echo.send(len(self._sent) - 1)
                due += self._interval_s
            self._receive(max(left_s, 0))
        deadline = time.monotonic() + _LATE_S
        while len(self._replied) < len(self._sent) and (left_s := deadline - time.monotonic()) > 0:
            self._receive(left_s)

    def _receive(self, timeout_s: float) -> None:
        number = self._echo.receive(timeout_s)
        if number is not None:
            self._replied.setdefault(number, time.monotonic())
