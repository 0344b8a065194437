"""
Asks whether another host has an address, before this host takes it.

The packets are the ARP probes of RFC 5227, section 2.1.1, and the solicitations of RFC 4862, section 5.4.2.
They have no sender address, so they change no table of any neighbour. The standards wait for seconds, which
clients would notice in each failover. A host on the segment answers within milliseconds.
"""

from __future__ import annotations

import errno
import math
import socket
import struct
from array import array
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address

from pyroute2.netlink.rtnl import RTM_GETNEIGH

from weaveipam.core.protocol.abilities import AddressConflict
from weaveipam.routing.model import Address
from weaveipam.routing.netlink import Netlink, Request, attributes
from weaveipam.routing.services.gratuitous_arp import (
    ARP,
    ARP_PACKET,
    BROADCAST,
    ETHERNET,
    HOPS,
    IP,
    NEIGHBOUR_ADVERTISEMENT,
    REPLY,
    REQUEST,
)

PROBES = 3
GAP_S = 0.06
"""Seconds that each probe waits for an answer."""
AGAIN_S = (0.5, 5.0)
"""Least and most seconds until an address in use is probed again. The pause grows with the conflict's age."""

_IPV6, _SOLICITATION, _ICMP6_FILTER = 0x86DD, 135, 1
_SOLICITED = IPv6Address("ff02::1:ff00:0").packed[:13]
"""RFC 4291, section 2.7.1. The last three bytes are those of the address."""
_TARGET, _OPTIONS = slice(8, 24), 24
_SOURCE_OPTION, _HARDWARE_OPTION = bytes((1, 1)), bytes((2, 1))
_ATTACH_FILTER = 26
_ONLY_REPLIES = ((0x28, 0, 0, 6), (0x15, 0, 1, REPLY), (0x06, 0, 0, ARP_PACKET.size), (0x06, 0, 0, 0))
"""Classic BPF: load the operation of an ARP packet, compare it, and accept or drop the packet."""
_NEIGHBOUR_BYTES, _NEIGHBOUR_ADDRESS, _NEIGHBOUR_HARDWARE = 12, 1, 2


@dataclass(slots=True)
class _Probe:
    device: int
    began_at: float
    due_at: float
    sent: int = 0
    """Probes that were sent in this round."""


class Probes:
    """The probes for the addresses that this host wants to take."""

    def __init__(self, netlink: Netlink) -> None:
        self._netlink = netlink
        self._probes: dict[Address, _Probe] = {}
        self._sockets: dict[tuple[int, int], ProbeSockets] = {}
        """By device and family. They are open only during a round, as they get all ARP of the segment."""
        self.free: set[Address] = set()
        """Addresses whose last round had no answer."""
        self.conflicts: dict[Address, AddressConflict] = {}
        """Addresses whose last round had an answer."""

    @property
    def due_at(self) -> float:
        """When `keep` must be called again."""
        return min((probe.due_at for probe in self._probes.values()), default=math.inf)

    def keep(self, devices: Mapping[Address, int], now: float) -> None:
        """
        Probes for these addresses, each on its Ethernet device, and stops all other probes.

        Raises:
            OSError: the process lacks the capability NET_RAW, or a device is down.
        """
        kept = {key: probe for key, probe in self._probes.items() if devices.get(key) == probe.device}
        self.free &= kept.keys()
        self.conflicts = {address: found for address, found in self.conflicts.items() if address in kept}
        self._probes = {key: kept.get(key) or _Probe(device, now, now) for key, device in devices.items()}
        answers: dict[tuple[int, Address], str] = {}
        try:
            self._send(answers, now)
            self._note(answers, now)
        finally:
            needed = {(probe.device, key.version) for key, probe in self._probes.items() if probe.sent}
            for key in self._sockets.keys() - needed:
                self._sockets.pop(key).close()

    def _send(self, answers: dict[tuple[int, Address], str], now: float) -> None:
        for address, probe in self._probes.items():
            if now >= probe.due_at and probe.sent < PROBES:
                key = (probe.device, address.version)
                if key not in self._sockets:
                    self._sockets[key] = ProbeSockets(*key)
                self._sockets[key].ask(address)
                probe.sent, probe.due_at = probe.sent + 1, now + GAP_S
                answers.update(self._sockets[key].answers())  # before a thousand of them fill the buffer
        for sockets in self._sockets.values():
            answers.update(sockets.answers())

    def _note(self, answers: Mapping[tuple[int, Address], str], now: float) -> None:
        neighbours: dict[str, list[Address]] | None = None
        for address, probe in self._probes.items():
            hardware = answers.get((probe.device, address))
            if probe.sent and hardware is not None:
                neighbours = _neighbours(self._netlink) if neighbours is None else neighbours
                others = sorted(
                    (other for other in neighbours.get(hardware, ()) if other != address), key=str
                )
                self.conflicts[address] = AddressConflict(hardware, tuple(others))
                pause_s = min(max(AGAIN_S[0], (now - probe.began_at) / 100), AGAIN_S[1])
                probe.sent, probe.due_at = 0, now + pause_s
            elif probe.sent == PROBES and now >= probe.due_at:
                self.conflicts.pop(address, None)
                self.free.add(address)
                probe.sent, probe.due_at = 0, math.inf


class ProbeSockets:
    """Sends the probes of one family on one device, and receives the answers."""

    def __init__(self, device: int, version: int, *, only_replies: bool = False) -> None:
        """`only_replies`: the kernel drops the ARP requests of the segment, which could fill the buffer."""
        self._device = device
        self._name = socket.if_indextoname(device)
        self._is_arp = version == IPv4Address(0).version
        with ExitStack() as stack:
            self._link = self._listener = stack.enter_context(
                socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, 0)
            )
            if only_replies and self._is_arp:
                program = array("B", b"".join(struct.pack("HBBI", *step) for step in _ONLY_REPLIES))
                where = struct.pack("HP", len(_ONLY_REPLIES), program.buffer_info()[0])
                self._link.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, where)
            self._link.bind((self._name, ARP if self._is_arp else 0))
            self._hardware: bytes = self._link.getsockname()[4]
            if not self._is_arp:
                kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
                self._listener = stack.enter_context(
                    socket.socket(socket.AF_INET6, kind, socket.IPPROTO_ICMPV6)
                )
                blocked = [0xFFFFFFFF] * 8
                blocked[NEIGHBOUR_ADVERTISEMENT >> 5] ^= 1 << (NEIGHBOUR_ADVERTISEMENT & 31)
                self._listener.setsockopt(socket.IPPROTO_ICMPV6, _ICMP6_FILTER, struct.pack("=8I", *blocked))
                self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, self._name.encode())
            self.close = stack.pop_all().close

    def ask(self, address: Address) -> None:
        """Sends one probe to all hosts."""
        if self._is_arp:
            self._send(self._arp_probe(address), BROADCAST)
        else:
            group = _SOLICITED + address.packed[13:]
            self._send(_solicitation(bytes(16), group, address.packed), b"\x33\x33" + group[12:])

    def ask_host(self, address: Address, hardware: str, source: Address) -> None:
        """Sends one probe to one host. IPv6 needs a `source`, or that host would answer to all."""
        if self._is_arp:
            packet = self._arp_probe(address)
        else:
            body = address.packed + _SOURCE_OPTION + self._hardware
            packet = _solicitation(source.packed, address.packed, body)
        with suppress(ValueError):  # from a damaged profile; that node never answers
            self._send(packet, bytes.fromhex(hardware.replace(":", "")))

    def _arp_probe(self, address: Address) -> bytes:
        return ARP_PACKET.pack(
            ETHERNET, IP, 6, 4, REQUEST, self._hardware, bytes(4), bytes(6), address.packed
        )

    def _send(self, packet: bytes, receiver: bytes) -> None:
        try:
            self._link.sendto(packet, (self._name, ARP if self._is_arp else _IPV6, 0, 0, receiver))
        except OSError as error:
            if error.errno not in {errno.EAGAIN, errno.ENOBUFS}:  # with a full queue, it counts as lost
                raise

    def answers(self) -> Iterator[tuple[tuple[int, Address], str]]:
        """The device and address that each received packet claims, and the sender's hardware address."""
        with suppress(BlockingIOError):
            while True:
                packet = self._listener.recv(2048)
                if self._is_arp and len(packet) >= ARP_PACKET.size:
                    hardware, sender = ARP_PACKET.unpack_from(packet)[5:7]
                    yield (self._device, IPv4Address(sender)), hardware.hex(":")
                elif not self._is_arp and len(packet) >= _OPTIONS and packet[0] == NEIGHBOUR_ADVERTISEMENT:
                    yield (self._device, IPv6Address(packet[_TARGET])), _hardware_in(packet[_OPTIONS:])


def _solicitation(source: bytes, receiver: bytes, body: bytes) -> bytes:
    """A whole IPv6 packet, because the kernel sends none from the unspecified address."""
    rest = bytes(4) + body
    length, ends = 4 + len(rest), source + receiver
    summed = ends + struct.pack("!IIBx", length, socket.IPPROTO_ICMPV6, _SOLICITATION) + rest
    checksum = -int.from_bytes(summed, "big") % 0xFFFF  # as the sum of 16-bit words in ones' complement
    header = struct.pack("!IHBB", 6 << 28, length, socket.IPPROTO_ICMPV6, HOPS) + ends
    return header + struct.pack("!BxH", _SOLICITATION, checksum) + rest


def _hardware_in(options: bytes) -> str:
    """The hardware address in the options of an advertisement; empty if they have none."""
    while options[1:2].strip(b"\0"):
        if options.startswith(_HARDWARE_OPTION):
            return options[2:8].hex(":")
        options = options[8 * options[1] :]
    return ""


def _neighbours(netlink: Netlink) -> dict[str, list[Address]]:
    """The addresses in the kernel's table of neighbours, by hardware address."""
    found: dict[str, list[Address]] = {}
    for entry in netlink.read(Request(RTM_GETNEIGH, {})):
        values = attributes(entry, _NEIGHBOUR_BYTES)
        if entry[0] in {socket.AF_INET, socket.AF_INET6} and values.get(_NEIGHBOUR_HARDWARE):
            address = ip_address(values[_NEIGHBOUR_ADDRESS])
            found.setdefault(values[_NEIGHBOUR_HARDWARE].hex(":"), []).append(address)
    return found
