"""
The raw sockets that send ARP, NDP and ping probes for Service addresses and nodes, and receive responses.

Address probes follow RFC 5227, section 2.1.1, and RFC 4862, section 5.4.2, but with much shorter timeouts.
The standards wait for seconds, which clients would notice in every failover, whereas a host on the segment
responds within milliseconds.
"""

from __future__ import annotations

import errno
import os
import select
import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import islice

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.kernel import packets
from weaveipam.routing.kernel.icmp import ECHO_FORMATS
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.model import Address
from weaveipam.routing.services.messages import Announce, Channel, Listen, Probe
from weaveipam.system.log import PlainLog

_READ_MAX = 4096
"""The most packets that are read from a socket at a time, so that a flood cannot stop the announcer."""


class Sockets:
    """The sockets of the announcer's channels. A probe that cannot be sent counts as lost."""

    def __init__(self, log: PlainLog) -> None:
        self._log = log
        self._wanted = Listen({})
        self._open: dict[Channel, PingSocket | LinkSocket] = {}
        self._received: list[tuple[Channel, Address, str]] = []

    @property
    def urgent(self) -> list[socket.socket]:
        """The sockets whose packets can start a conflict. The others can wait for the next timer."""
        return [opened for channel, opened in self._open.items() if channel.kind == "addresses"]

    def perform(self, action: Listen | Probe | Announce) -> None:
        if isinstance(action, Listen):
            self._wanted = action
            self.bind()
        elif isinstance(action, Announce):
            with self._reporting(action.device):
                announce_addresses(*action)
        elif action.channel in self._open:
            with suppress(OSError, ValueError):  # ValueError: a damaged profile has a malformed MAC address
                self._open[action.channel].probe(action)
            if action.channel.kind == "addresses":  # a thousand responses would overflow the buffer
                self._read(action.channel)

    def bind(self) -> None:
        """Opens and closes sockets, and binds them again, because a recreated device has another index."""
        for channel in self._open.keys() - self._wanted.channels.keys():
            self._open.pop(channel).close()
            self._log.update(f"neighbours {channel}", None)
        for channel, senders in self._wanted.channels.items():
            with self._reporting(channel):
                if channel not in self._open:
                    self._open[channel] = (PingSocket if channel.kind == "pings" else LinkSocket)(channel)
                self._open[channel].attach(senders)

    def receive(self) -> list[tuple[Channel, Address, str]]:
        """Returns the arguments of `Announcer.hear` for each pending packet."""
        readable = select.select([*self._open.values()], [], [], 0)[0]
        for channel in (channel for channel, opened in self._open.items() if opened in readable):
            self._read(channel)
        received, self._received = self._received, []
        return received

    def _read(self, channel: Channel) -> None:
        with suppress(OSError):  # a socket reports once that its device went down
            self._received += ((channel, *it) for it in islice(self._open[channel].responses(), _READ_MAX))

    @contextmanager
    def _reporting(self, subject: object) -> Iterator[None]:
        report = None
        try:
            yield
        except OSError as error:
            advice = ". The process needs the capability NET_RAW" if error.errno == errno.EPERM else ""
            if error.errno != errno.ENETDOWN:  # the profile reports a link that stays down
                report = Report.warning("neighbours-not-told", why=f"{error.strerror or error}{advice}")
        self._log.update(f"neighbours {subject}", report)


class PingSocket(socket.socket):
    """Sends ICMP echo requests, and receives the replies."""

    def __init__(self, channel: Channel) -> None:
        self._device = channel.device
        self._format = ECHO_FORMATS[channel.version]
        super().__init__(
            FAMILIES[channel.version], socket.SOCK_RAW | socket.SOCK_NONBLOCK, self._format.protocol
        )

    def attach(self, _senders: range | None) -> None:
        self.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, os.fsencode(self._device))

    def probe(self, probe: Probe) -> None:
        self.sendto(self._format.request(), (str(probe.address), 0))

    def responses(self) -> Iterator[tuple[Address, str]]:
        """Yields the sender of each pending reply, with an empty MAC address."""
        with suppress(BlockingIOError):
            while True:
                packet, sender = self.recvfrom(128)
                if self._format.reply_in(packet) is not None:
                    yield ip_address(sender[0]), ""


class LinkSocket(socket.socket):
    """
    Sends ARP requests or neighbour solicitations, and receives the responses.

    It receives at the link layer, because a host firewall can drop advertisements from a Service address.
    """

    def __init__(self, channel: Channel) -> None:
        self._is_arp = channel.version == IPv4Address(0).version
        self._link = channel.device, packets.ARP if self._is_arp else packets.IPV6
        super().__init__(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, 0)

    def attach(self, senders: range | None = None) -> None:
        """Starts to receive advertisements, and either all ARP packets of `senders` or all ARP replies."""
        if not self._is_arp:
            packets.filter_icmpv6(self, packets.ADVERTISEMENT)
        elif senders:
            packets.filter_arp_senders(self, senders)
        else:
            packets.filter_arp(self, packets.REPLY)
        self.bind(self._link)

    def probe(self, probe: Probe) -> None:
        sender, receiver = (bytes.fromhex(it.replace(":", "")) for it in (probe.sender, probe.receiver))
        target, group = probe.address.packed, packets.solicited_group(probe.address)
        if probe.source is None:
            packet = struct.pack("!B7x", packets.SOLICITATION) + target + packets.SOURCE_OPTION + sender
            with socket.socket(
                socket.AF_INET6, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMPV6
            ) as raw:
                raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, packets.HOPS)
                raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
                raw.sendto(
                    packet, (str(IPv6Address(group)), 0, 0, socket.if_nametoindex(probe.channel.device))
                )
        elif self._is_arp:
            packet = packets.arp_packet(packets.REQUEST, sender, probe.source.packed, bytes(6), target)
            self.sendto(packet, (*self._link, 0, 0, receiver or packets.BROADCAST))
        else:
            body = target + (b"" if probe.source.is_unspecified else packets.SOURCE_OPTION + sender)
            packet = packets.ndp_packet(
                packets.SOLICITATION, probe.source.packed, target if receiver else group, body
            )
            self.sendto(packet, (*self._link, 0, 0, receiver or packets.multicast_hardware(group)))

    def responses(self) -> Iterator[tuple[Address, str]]:
        """Yields the IP address that each pending packet claims, and the sender's MAC address."""
        with suppress(BlockingIOError):
            while True:
                packet, (*_, source) = self.recvfrom(2048)
                if self._is_arp and len(packet) >= packets.ARP_PACKET.size:
                    hardware, sender = packets.ARP_PACKET.unpack_from(packet)[5:7]
                    yield IPv4Address(sender), hardware.hex(":")
                elif not self._is_arp and len(packet) >= packets.NDP_TARGET.stop:
                    yield (
                        IPv6Address(packet[packets.NDP_TARGET]),
                        _hardware_in(packet[packets.NDP_TARGET.stop :]) or source.hex(":"),
                    )


def _hardware_in(options: bytes) -> str:
    """Returns the MAC address in a neighbour advertisement's options, or an empty string if it has none."""
    # Each option starts with its type and its length in units of 8 bytes. A length of 0 is invalid.
    while options[1:2].strip(b"\0"):
        if options.startswith(packets.TARGET_OPTION):
            return options[2:8].hex(":")
        options = options[8 * options[1] :]
    return ""


def announce_addresses(name: str, addresses: Iterable[Address]) -> None:
    """
    Sends gratuitous ARP or an unsolicited neighbour advertisement for each address on a device.

    Raises:
        OSError: the process lacks the NET_RAW capability, or the device is down.
    """
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0) as link:
        link.settimeout(0.2)  # a stalled transmit queue must not stop the announcer
        link.bind((name, 0))
        *_, kind, hardware = link.getsockname()
        if kind != packets.ETHERNET:
            return
        for address in addresses:
            if isinstance(address, IPv4Address):
                # RFC 5227, section 2.3, specifies a request, but some devices accept only replies.
                for operation, target in ((packets.REQUEST, bytes(6)), (packets.REPLY, hardware)):
                    packet = packets.arp_packet(operation, hardware, address.packed, target, address.packed)
                    link.sendto(packet, (name, packets.ARP, 0, 0, packets.BROADCAST))
            else:
                body = address.packed + packets.TARGET_OPTION + hardware
                packet = packets.ndp_packet(
                    packets.ADVERTISEMENT, address.packed, packets.ALL_NODES, body, packets.OVERRIDE
                )
                link.sendto(packet, (name, packets.IPV6, 0, 0, packets.multicast_hardware(packets.ALL_NODES)))
