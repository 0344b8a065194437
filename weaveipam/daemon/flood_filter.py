"""
Drops the traffic of hosts that send more datagrams, or connect more often, than any daemon does.

To receive and drop a datagram takes microseconds, so a host that sends as fast as it can would keep the
daemon busy.  A filter in the kernel shuts such a host out for a while, at no cost for the daemon.  Source
addresses of datagrams can be forged: an attacker who sends in a peer's name can shut out that peer's
datagrams, but could also drown them.  New connections are counted separately, because their source cannot
be forged.
"""

from __future__ import annotations

import ctypes
import ipaddress
import math
import socket
import struct
from asyncio.trsock import TransportSocket
from collections.abc import Callable, Sequence
from typing import Protocol

from weaveipam.system.clock import Timer

WINDOW_S = 0.25
"""Seconds in which the datagrams of each host are counted."""
WINDOW_DATAGRAMS_MAX = 500
"""
Datagrams of one host in this time. More are dropped.

2,000 a second are about ten times what a peer sends when the whole cluster changes at once, and take the
driver a hundredth of its time.  If a thousand clients claim addresses of one peer at the same moment there
are more. The dropped requests are repeated, and all clients have their answers within two seconds.
"""
FLOOD_DATAGRAMS = 1000
"""Datagrams in this time after which the host is shut out."""
SHUT_S = 1.0
"""Seconds for which a host is shut out. Then it is counted again."""
HOSTS_MAX = 4096
"""Hosts that are counted separately. All others share one limit."""
SHUT_HOSTS_MAX = 64
"""Hosts that can be shut out at once. The datagrams of further ones are dropped by the daemon."""

_SO_ATTACH_FILTER = 26  # asm-generic/socket.h; the socket module has no names for them
_SO_DETACH_FILTER = 27
_NETWORK_HEADER = 0x100000000 - 0x100000  # linux/filter.h: SKF_NET_OFF, as 32 bits
_LOAD_WORD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_SOURCE_WORDS = {socket.AF_INET: (12,), socket.AF_INET6: (8, 12, 16, 20)}
"""Positions of the words of the source address in the header of each family (RFC 791, RFC 8200)."""


class Timers(Protocol):
    """The methods of an event loop that a `FloodFilter` uses."""

    def time(self) -> float:
        """Seconds of the monotonic clock."""

    def call_later(self, delay: float, callback: Callable[[str], None], host: str, /) -> Timer:
        """Schedules a call with the host as its argument."""


class FloodFilter:
    """
    Counts datagrams or connections by host.

    Args:
        shut: Shuts out exactly these numeric hosts. May do nothing.
        timers: The event loop.
        admitted_max: How many of one host are accepted in `WINDOW_S`.
        flood: From this number on, the host is shut out.
    """

    def __init__(
        self,
        shut: Callable[[Sequence[str]], None],
        timers: Timers,
        admitted_max: int = WINDOW_DATAGRAMS_MAX,
        flood: int = FLOOD_DATAGRAMS,
    ) -> None:
        self._shut = shut
        self._timers = timers
        self._admitted_max = admitted_max
        self._flood = flood
        self._window_ends = -math.inf
        self._counts: dict[str, int] = {}
        self._closed: dict[str, Timer] = {}
        self._stopped = False

    def admits(self, host: str, weight: int = 1) -> bool:
        """
        Counts one more of a host, and returns whether to accept it.

        `weight` says how many it counts for.
        """
        now = self._timers.time()
        if now >= self._window_ends:
            self._window_ends = now + WINDOW_S
            self._counts.clear()
        if host not in self._counts and len(self._counts) >= HOSTS_MAX:
            host = ""
        before = self._counts.get(host, 0)
        count = self._counts[host] = before + weight
        if before < self._flood <= count and host and len(self._closed) < SHUT_HOSTS_MAX:
            self._close(host)
        return count <= self._admitted_max

    def stop(self) -> None:
        """Cancels all timers, and changes nothing else."""
        self._stopped = True
        for timer in self._closed.values():
            timer.cancel()

    def _close(self, host: str) -> None:
        if host not in self._closed and not self._stopped:
            self._closed[host] = self._timers.call_later(SHUT_S, self._open, host)
            self._shut(tuple(self._closed))

    def _open(self, host: str) -> None:
        del self._closed[host]
        self._shut(tuple(self._closed))


def shut_out(sock: socket.socket | TransportSocket, hosts: Sequence[str]) -> None:
    """
    Makes the kernel drop packets of these numeric hosts, and only theirs, before they are queued.

    For a listening socket, these are attempts to connect. Accepted connections stay open. The kernel counts
    the dropped packets as drops of the socket.  Without such filters in the kernel, nothing happens.

    Source: Documentation/networking/filter.rst of Linux (classic BPF).
    """
    try:
        if not hosts:
            sock.setsockopt(socket.SOL_SOCKET, _SO_DETACH_FILTER, 0)
            return
        code = _program(sock.family, hosts)
        kept = ctypes.create_string_buffer(code)  # the kernel makes a copy
        program = struct.pack("@HP", len(code) // 8, ctypes.addressof(kept))
        sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
    except OSError:
        return


def _program(family: int, hosts: Sequence[str]) -> bytes:
    """BPF instructions that drop a datagram if its source is one of the hosts."""
    words = _SOURCE_WORDS[socket.AddressFamily(family)]
    drop = struct.pack("=HBBI", _RETURN, 0, 0, 0)
    code = b""
    for host in hosts:
        packed = ipaddress.ip_address(host.partition("%")[0]).packed
        for number, at in enumerate(words):
            left = len(words) - number - 1
            value = int.from_bytes(packed[4 * number : 4 * number + 4], "big")
            # At the first word that differs, jump to the next host: past the other words, two instructions
            # each, and the drop.
            code += struct.pack("=HBBI", _LOAD_WORD, 0, 0, _NETWORK_HEADER + at)
            code += struct.pack("=HBBI", _JUMP_IF_EQUAL, 0, 2 * left + 1, value)
        code += drop
    return code + struct.pack("=HBBI", _RETURN, 0, 0, 0xFFFFFFFF)
