"""
Continuously tests whether full-size packets pass between this node's pod ranges and those of a few others.

A probe is a UDP packet from an unused address of this node to any address of the other node, so it looks like
pod traffic and needs no allocation. As in `traceroute`, its TTL is 1, so it never reaches a pod: the other
node's kernel responds with an ICMP error, even while no weaveipam process runs there. This host does not have
the source address, so it reads the response from a packet socket.

A lost probe is only a suspicion, because the node may be down or a firewall may drop ICMP. The daemon then
starts the diagnosis in `probe`, which decides.
"""

from __future__ import annotations

import random
import select
import socket
import struct
import time
from array import array
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address, IPv6Address
from typing import NamedTuple, TypeAlias

from ring.address import Family, Range
from weaveipam.routing.check.echo import forbid_fragments
from weaveipam.routing.check.facts import look_up
from weaveipam.routing.check.partners import choose_partners
from weaveipam.routing.model import Address, Prefix, View
from weaveipam.routing.netlink import FAMILIES, Netlink

LASTING_S = 15.0
"""Seconds for which a node's probes must fail before that is worth a diagnosis."""
_ATTEMPTS, _TIMEOUT_S = 2, 0.5
"""How often a probe is sent in one round, and the seconds to wait for the response each time."""
_SOURCE_TRIES = 8
_PORT = 33434
"""The UDP port that is registered for traceroute."""
_TOKEN_BYTES = 8
_RESPONSE_BYTES_MAX = 1280
_ATTACH_FILTER = 26

Ranges: TypeAlias = Mapping[Family, Mapping[str, Range]]
"""One address range for each family and node."""


class _Version(NamedTuple):
    ethertype: int
    header_bytes: int
    """The size of the IP header, which ends with the destination address."""
    level: int
    transparent: int
    """The socket option that allows a source address that the host does not have."""
    ttl: int
    """The socket option for the TTL or hop limit."""


_VERSIONS = {
    4: _Version(0x0800, 20, socket.IPPROTO_IP, 19, socket.IP_TTL),
    6: _Version(0x86DD, 40, socket.IPPROTO_IPV6, 75, socket.IPV6_UNICAST_HOPS),
}


class PathMonitor:
    """Remembers which nodes do not respond to probes."""

    def __init__(self) -> None:
        self._chosen_for: tuple[View, Sequence[Prefix]] | None = None
        self._ranges: Ranges = {}
        self.failing: Mapping[str, float] = {}
        """The nodes that failed the last round, each with the monotonic time since which it has failed."""

    def lasting(self) -> list[str]:
        """Returns the nodes whose probes have failed for at least `LASTING_S`."""
        return sorted(node for node, since in self.failing.items() if time.monotonic() - since >= LASTING_S)

    def run_round(self, view: View, prefixes: Sequence[Prefix], mtu: int) -> None:
        """
        Sends a packet of `mtu` bytes to each partner in each family, and updates `failing`.

        Raises:
            OSError: the process may not open the sockets.
        """
        if (view, prefixes) != self._chosen_for:
            self._chosen_for, self._ranges = (view, prefixes), choose_ranges(view, prefixes)
        began_at, silent = time.monotonic(), set[str]()
        try:
            for family, ranges in self._ranges.items():
                silent.update(_find_silent(family, ranges, view.name, mtu))
        finally:
            self.failing = {node: self.failing.get(node, began_at) for node in silent}


def choose_ranges(view: View, prefixes: Sequence[Prefix]) -> Ranges:
    """Returns the largest routed range of this node and of each partner, for the families with a partner."""
    chosen = {}
    for family in Family:
        routed = [(int(prefix[0]), int(prefix[-1])) for prefix in prefixes if prefix.version == family]
        pieces = [
            piece
            for piece in view.owned
            if piece.family is family and any(first <= piece.range.start <= last for first, last in routed)
        ]
        pieces.sort(key=lambda piece: piece.range.stop - piece.range.start)
        largest = {piece.member: piece.range for piece in pieces}
        if partners := choose_partners(sorted(largest), view.name):
            chosen[family] = {node: largest[node] for node in (view.name, *partners)}
    return chosen


def _find_silent(family: Family, ranges: Mapping[str, Range], me: str, mtu: int) -> Collection[str]:
    silent: Collection[str] = ranges.keys() - {me}
    for _ in range(_ATTEMPTS):
        if silent:
            targets = {node: _random_address(family, ranges[node]) for node in silent}
            silent = _send_probes(_choose_source(family, ranges[me]), targets, mtu)
    return silent


def _random_address(family: Family, addresses: Range) -> Address:
    number = random.randrange(addresses.start, addresses.stop)
    return IPv4Address(number) if family is Family.V4 else IPv6Address(number)


def _choose_source(family: Family, addresses: Range) -> Address:
    """Returns an address without a route if it finds one, because a pod's address has network policies."""
    candidates = [_random_address(family, addresses) for _ in range(_SOURCE_TRIES)]
    with Netlink() as netlink:
        return next((it for it in candidates if not look_up(netlink, it).device.name), candidates[0])


def _send_probes(source: Address, targets: Mapping[str, Address], mtu: int) -> Collection[str]:
    """Sends one probe to each node's address, and returns the nodes that do not respond in time."""
    version = _VERSIONS[source.version]
    tokens = {node: random.randbytes(_TOKEN_BYTES) for node in targets}
    with ExitStack() as stack:
        listener = _listen(stack, source)
        sender = stack.enter_context(socket.socket(FAMILIES[source.version], socket.SOCK_DGRAM))
        sender.setblocking(False)
        sender.setsockopt(version.level, version.transparent, 1)
        sender.setsockopt(version.level, version.ttl, 1)
        forbid_fragments(sender)
        sender.bind((str(source), 0))
        for node, target in targets.items():
            payload = tokens[node].ljust(mtu - version.header_bytes - 8, b"\0")  # 8 bytes of UDP header
            with suppress(OSError):  # no route, too large, or a local firewall: it counts as lost
                sender.sendto(payload, (str(target), _PORT))
        deadline = time.monotonic() + _TIMEOUT_S
        while tokens and (wait_s := deadline - time.monotonic()) > 0:
            if select.select([listener], [], [], wait_s)[0]:
                response = listener.recv(_RESPONSE_BYTES_MAX)  # an ICMP error quotes the probe
                tokens = {node: token for node, token in tokens.items() if token not in response}
    return tokens.keys()


def _listen(stack: ExitStack, address: Address) -> socket.socket:
    """Opens a socket that gets a copy of the incoming packets whose destination ends like `address`."""
    version = _VERSIONS[address.version]
    listener = stack.enter_context(
        socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(version.ethertype))
    )
    steps = (  # classic BPF: load four bytes, compare them, and accept or reject the packet
        (0x20, 0, 0, version.header_bytes - 4),
        (0x15, 0, 1, int(address) & 0xFFFFFFFF),
        (0x06, 0, 0, _RESPONSE_BYTES_MAX),
        (0x06, 0, 0, 0),
    )
    program = array("B", b"".join(struct.pack("HBBI", *step) for step in steps))
    descriptor = struct.pack("HP", len(steps), program.buffer_info()[0])
    listener.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, descriptor)
    return listener
