"""
Rate-limits hosts that send more datagrams, or open more connections, than a daemon normally does.

Receiving and dropping a datagram takes microseconds, so a host that sends as fast as it can would keep the
daemon busy. A socket filter in the kernel therefore blocks such a host temporarily, at no cost to the daemon.

The source address of a datagram can be spoofed, so an attacker can get a peer's datagrams blocked. But the
same attacker could also simply drown them out. New connections are counted separately, because their source
address cannot be spoofed.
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
"""The length in seconds of the window in which each host's datagrams are counted."""
WINDOW_DATAGRAMS_MAX = 500
"""
The most datagrams that are accepted from one host in a window. The rest are dropped.

This is 2,000 per second, which is about ten times what a peer sends when the whole cluster changes at the
same time, and takes about 1% of the driver's time. A peer can exceed the limit if a thousand clients claim
its addresses simultaneously. The dropped requests are then retransmitted, and all clients get a response
within two seconds.
"""
FLOOD_DATAGRAMS = 1000
"""The number of datagrams in one window at which a host is blocked in the kernel."""
BLOCK_S = 1.0
"""Seconds for which a host stays blocked. Afterwards its datagrams are counted again."""
HOSTS_MAX = 4096
"""The most hosts that are counted individually. All further hosts share one limit."""
BLOCKED_HOSTS_MAX = 64
"""The most hosts that the kernel blocks at a time. The daemon itself drops the excess from other hosts."""

_SO_ATTACH_FILTER = 26  # asm-generic/socket.h; the socket module does not define these options
_SO_DETACH_FILTER = 27
_NETWORK_HEADER = 0x100000000 - 0x100000  # linux/filter.h: SKF_NET_OFF, as 32 bits
_LOAD_WORD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_SOURCE_WORDS = {socket.AF_INET: (12,), socket.AF_INET6: (8, 12, 16, 20)}
"""The offsets of the source address's 32-bit words in the IP header, by family (RFC 791, RFC 8200)."""


class Timers(Protocol):
    """The methods of an event loop that a `FloodFilter` uses."""

    def time(self) -> float:
        """Returns the monotonic time in seconds."""

    def call_later(self, delay: float, callback: Callable[[str], None], host: str, /) -> Timer:
        """Schedules `callback(host)` to run after `delay` seconds."""


class FloodFilter:
    """
    A per-host rate limiter for datagrams or connections.

    Args:
        set_blocked: Replaces the set of IP addresses that the kernel blocks. It may be a no-op.
        timers: The event loop.
        admitted_max: How many datagrams or connections are accepted from one host in `WINDOW_S`.
        block_threshold: The count in one window at which a host is blocked.
    """

    def __init__(
        self,
        set_blocked: Callable[[Sequence[str]], None],
        timers: Timers,
        admitted_max: int = WINDOW_DATAGRAMS_MAX,
        block_threshold: int = FLOOD_DATAGRAMS,
    ) -> None:
        self._set_blocked = set_blocked
        self._timers = timers
        self._admitted_max = admitted_max
        self._block_threshold = block_threshold
        self._window_ends = -math.inf
        self._counts: dict[str, int] = {}
        self._blocked: dict[str, Timer] = {}
        """The blocked hosts, each with the timer that unblocks it."""
        self._stopped = False

    def admits(self, host: str, weight: int = 1) -> bool:
        """Counts a datagram or connection from a host `weight` times, and returns whether to accept it."""
        now = self._timers.time()
        if now >= self._window_ends:
            self._window_ends = now + WINDOW_S
            self._counts.clear()
        if host not in self._counts and len(self._counts) >= HOSTS_MAX:
            # All hosts beyond the limit share one counter, and are never blocked in the kernel.
            host = ""
        before = self._counts.get(host, 0)
        count = self._counts[host] = before + weight
        if before < self._block_threshold <= count and host and len(self._blocked) < BLOCKED_HOSTS_MAX:
            self._block(host)
        return count <= self._admitted_max

    def stop(self) -> None:
        """Cancels all timers and stops blocking new hosts. The kernel's filter is left as it is."""
        self._stopped = True
        for timer in self._blocked.values():
            timer.cancel()

    def _block(self, host: str) -> None:
        if host not in self._blocked and not self._stopped:
            self._blocked[host] = self._timers.call_later(BLOCK_S, self._unblock, host)
            self._set_blocked(tuple(self._blocked))

    def _unblock(self, host: str) -> None:
        del self._blocked[host]
        self._set_blocked(tuple(self._blocked))


def block_hosts(sock: socket.socket | TransportSocket, hosts: Sequence[str]) -> None:
    """
    Makes the kernel drop packets from exactly these IP addresses before they are queued on the socket.

    On a listening socket, this drops connection attempts, while accepted connections stay open. The dropped
    packets appear in the socket's drop counter. If the kernel does not support socket filters, this function
    does nothing.

    Source: Documentation/networking/filter.rst of Linux (classic BPF).
    """
    try:
        if not hosts:
            sock.setsockopt(socket.SOL_SOCKET, _SO_DETACH_FILTER, 0)
            return
        code = _build_bpf_program(sock.family, hosts)
        buffer = ctypes.create_string_buffer(code)  # the kernel makes a copy
        # A `struct sock_fprog`: the number of 8-byte instructions, and a pointer to them.
        program = struct.pack("@HP", len(code) // 8, ctypes.addressof(buffer))
        sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
    except OSError:
        return


def _build_bpf_program(family: int, hosts: Sequence[str]) -> bytes:
    """Returns a classic BPF program that drops a packet if its source is one of the hosts."""
    words = _SOURCE_WORDS[socket.AddressFamily(family)]
    drop = struct.pack("=HBBI", _RETURN, 0, 0, 0)
    code = b""
    for host in hosts:
        packed = ipaddress.ip_address(host.partition("%")[0]).packed
        for number, offset in enumerate(words):
            remaining = len(words) - number - 1
            value = int.from_bytes(packed[4 * number : 4 * number + 4], "big")
            # If a word differs, jump to the next host by skipping the remaining words (two instructions each)
            # and the drop instruction.
            code += struct.pack("=HBBI", _LOAD_WORD, 0, 0, _NETWORK_HEADER + offset)
            code += struct.pack("=HBBI", _JUMP_IF_EQUAL, 0, 2 * remaining + 1, value)
        code += drop
    return code + struct.pack("=HBBI", _RETURN, 0, 0, 0xFFFFFFFF)
