"""
The raw sockets that send ARP, NDP and ping probes for Service addresses and nodes, and receive responses.

Address probes follow RFC 5227, section 2.1.1, and RFC 4862, section 5.4.2, but with much shorter timeouts.
The standards wait for seconds, which clients would notice in every failover, whereas a host on the segment
responds within milliseconds.
"""

from __future__ import annotations

import errno
import socket
import struct
from array import array
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, suppress
from ipaddress import IPv4Address, IPv6Address, ip_address

from weaveipam.routing.kernel.icmp import ECHO_FORMATS
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.kernel.packets import (
    ADVERTISEMENT,
    ARP,
    ARP_PACKET,
    BROADCAST,
    ETHERNET,
    HOPS,
    IP,
    IPV6,
    REPLY,
    REQUEST,
    SOLICITATION,
    SOURCE_OPTION,
    TARGET_OPTION,
    multicast_hardware,
    ndp_packet,
    solicited_group,
)
from weaveipam.routing.model import Address
from weaveipam.routing.services.node_probe import Channel, Prober

_TARGET, _OPTIONS = slice(48, 64), 64
"""The position of the target address, and the offset of the options, in an advertisement's IPv6 packet."""
_ATTACH_FILTER = 26
_ONLY_REPLIES = ((0x28, 0, 0, 6), (0x15, 0, 1, REPLY), (0x06, 0, 0, ARP_PACKET.size), (0x06, 0, 0, 0))
"""A classic BPF program that loads the operation of an ARP packet, and accepts only replies."""
_ONLY_ADVERTISEMENTS = (
    *((0x30, 0, 0, 6), (0x15, 0, 3, socket.IPPROTO_ICMPV6)),
    *((0x30, 0, 0, 40), (0x15, 0, 1, ADVERTISEMENT)),
    *((0x06, 0, 0, 0xFFFF), (0x06, 0, 0, 0)),
)
"""A program that compares the next header and the ICMPv6 type of an IPv6 packet."""


def open_prober(channel: Channel) -> Prober:
    """Opens the sockets for a channel. Raises OSError if the process lacks the NET_RAW capability."""
    return (PingSocket if channel.is_ping else LinkProber)(channel.device, channel.version)


class LinkProber:
    """
    Probes nodes with ARP or NDP, and gateways with pings as well.

    A gateway is a target without a MAC address.

    A hypervisor or switch can respond to ARP on behalf of an unreachable gateway. So once a gateway has
    responded to a ping, its ARP or NDP responses are ignored.
    """

    def __init__(self, device: str, version: int) -> None:
        self._responds_to_pings: dict[Address, bool] = {}
        """Whether each gateway has ever responded to a ping."""
        with ExitStack() as stack:
            self._link = stack.enter_context(closing(ProbeSockets(device, version, only_replies=True)))
            self._pings = stack.enter_context(closing(PingSocket(device, version)))
            self.close = stack.pop_all().close

    def probe_host(self, address: Address, hardware: str, source: Address) -> None:
        """Probes a node with ARP or NDP. A gateway gets pings, and also ARP or NDP until one succeeds."""
        if hardware or not self._responds_to_pings.setdefault(address, False):
            self._link.probe_host(address, hardware, source)
        if not hardware:
            self._pings.probe_host(address, hardware, source)

    def responses(self) -> list[tuple[Address, str]]:
        """Returns the IP address and the MAC address (empty for a ping reply) in each response."""
        replies = [reply for reply in self._pings.responses() if reply[0] in self._responds_to_pings]
        self._responds_to_pings.update((address, True) for address, _ in replies)
        return replies + [
            response for response in self._link.responses() if not self._responds_to_pings.get(response[0])
        ]


class AddressProber:
    """Probes a whole segment to find out whether another host has a Service address."""

    def __init__(self) -> None:
        self._sockets: dict[tuple[str, int], ProbeSockets] = {}
        """
        The sockets by device and IP version.

        They receive all ARP traffic on the segment, so they are open only while a probe awaits a response.
        """
        self._received: list[tuple[str, Address, str]] = []

    def send_probes(
        self,
        addresses: Iterable[Address],
        outstanding: Mapping[Address, Collection[str]],
        held: Collection[Address],
    ) -> None:
        """
        Sends a probe for each address, and closes the sockets that are no longer needed.

        Args:
            addresses: The addresses to probe for.
            outstanding: The devices for each of these addresses, and for each probe that awaits a response.
            held: The addresses that this host has.

        Raises:
            OSError: the process lacks the NET_RAW capability, or a device is down.
        """
        for key in self._sockets.keys() - {
            (device, address.version) for address, devices in outstanding.items() for device in devices
        }:
            self._sockets.pop(key).close()
        for address, device in ((it, device) for it in addresses for device in outstanding[it]):
            key = device, address.version
            if key not in self._sockets:
                self._sockets[key] = ProbeSockets(*key)
            self._sockets[key].probe_segment(address, is_held=address in held)
            self._read(key)  # drain as we go, because a thousand responses would overflow the buffer

    def responses(
        self, devices: Mapping[Address, Collection[str]], own: Collection[str]
    ) -> dict[Address, str]:
        """
        Returns the MAC address that has responded for each address since the last call.

        Args:
            devices: The addresses of interest, each with the devices on which it was probed.
            own: This host's MAC addresses, which are ignored because it can have two interfaces on one
                segment.

        Raises:
            OSError: a device is down.
        """
        for key in self._sockets:
            self._read(key)
        received, self._received = sorted(self._received, key=lambda response: response[2]), []
        return {
            address: hardware
            for device, address, hardware in received
            if device in devices.get(address, ()) and hardware not in own
        }

    def _read(self, key: tuple[str, int]) -> None:
        self._received += [(key[0], *response) for response in self._sockets[key].responses()]


class PingSocket:
    """Sends ICMP echo requests in one IP version on one device, and receives the replies."""

    def __init__(self, device: str, version: int) -> None:
        self._name = device
        self._format = ECHO_FORMATS[version]
        with ExitStack() as stack:
            kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
            self._socket = stack.enter_context(socket.socket(FAMILIES[version], kind, self._format.protocol))
            self._bind()
            self.close = stack.pop_all().close

    def _bind(self) -> None:
        """Binds the socket to the device that has the name now. A recreated device has another index."""
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, self._name.encode())

    def probe_host(self, address: Address, _hardware: str, _source: Address, /) -> None:
        """Sends one echo request."""
        with suppress(OSError):  # no route, or a local firewall: the probe counts as lost
            self._bind()
            self._socket.sendto(self._format.request(), (str(address), 0))

    def responses(self) -> Iterator[tuple[Address, str]]:
        """Yields the sender of each pending reply, with an empty MAC address."""
        with suppress(BlockingIOError):
            while True:
                packet, sender = self._socket.recvfrom(128)
                if self._format.reply_in(packet) is not None:
                    yield ip_address(sender[0]), ""


class ProbeSockets:
    """
    Sends ARP probes (IPv4) or neighbour solicitations (IPv6) on one device, and receives the responses.

    It receives at the link layer, because a host firewall can drop advertisements from a Service address.
    """

    def __init__(self, device: str, version: int, *, only_replies: bool = False) -> None:
        """With `only_replies`, the kernel filters out ARP requests, which could otherwise fill the buffer."""
        self._name = device
        self._senders: tuple[int, ...] = ()
        """The lowest and the highest address that `listen_for` was called with."""
        self._is_arp = version == IPv4Address(0).version
        with ExitStack() as stack:
            self._link = stack.enter_context(
                socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, 0)
            )
            if only_replies or not self._is_arp:
                self._attach_filter(_ONLY_REPLIES if self._is_arp else _ONLY_ADVERTISEMENTS)
            self._bind()
            self.close = stack.pop_all().close

    def _bind(self) -> bytes:
        """
        Binds the socket to the device that has the name now, and returns that device's MAC address.

        Every probe calls this, because its receivers send this host's traffic to the MAC address in the
        probe, and a bridge or bond can change its MAC address while it stays up.
        """
        self._link.bind((self._name, ARP if self._is_arp else IPV6))
        return bytes(self._link.getsockname()[4])

    def listen_for(self, addresses: Collection[Address]) -> None:
        """Drops ARP packets in the kernel unless their sender is within the span of all addresses so far."""
        numbers = (*self._senders, *map(int, addresses))
        lowest, highest = senders = min(numbers), max(numbers)
        if self._is_arp and senders != self._senders:
            compare_sender = ((0x20, 0, 0, 14), (0x35, 0, 2, lowest), (0x25, 1, 0, highest))
            self._attach_filter((*compare_sender, (0x06, 0, 0, ARP_PACKET.size), (0x06, 0, 0, 0)))
            self._senders = senders

    def _attach_filter(self, steps: Collection[tuple[int, int, int, int]]) -> None:
        program = array("B", b"".join(struct.pack("HBBI", *step) for step in steps))
        descriptor = struct.pack("HP", len(steps), program.buffer_info()[0])
        self._link.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, descriptor)

    def fileno(self) -> int:
        """Returns the descriptor that becomes readable when `responses` has packets."""
        return self._link.fileno()

    def probe_segment(self, address: Address, *, is_held: bool = False) -> None:
        """Probes the whole segment for an address. `is_held` means that this host has the address too."""
        if self._is_arp or not is_held:
            self.probe_host(address, "", type(address)(0))
            return
        # The response to a solicitation without a source address is multicast, and would redirect our clients
        # to the other host. So send an ordinary solicitation.
        own_hardware = self._bind()
        packet = struct.pack("!B7x", SOLICITATION) + address.packed + SOURCE_OPTION + own_hardware
        kind, group = socket.SOCK_RAW | socket.SOCK_NONBLOCK, IPv6Address(solicited_group(address))
        # If the queue is full, or the device has no source address yet, the probe counts as lost.
        with suppress(OSError), socket.socket(socket.AF_INET6, kind, socket.IPPROTO_ICMPV6) as sender:
            sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, HOPS)
            sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
            sender.sendto(packet, (str(group), 0, 0, socket.if_nametoindex(self._name)))

    def probe_host(self, address: Address, hardware: str, source: Address) -> None:
        """
        Sends a unicast probe to the MAC address `hardware`, so that no other host or proxy can respond.

        If `hardware` is empty, this sends an ordinary broadcast or multicast request from `source`.
        """
        own_hardware = self._bind()
        if self._is_arp:
            # Without a sender address, a node that is configuring its own address would take the request
            # for a conflict, and stay offline (RFC 5227, section 2.1.1).
            packet = ARP_PACKET.pack(
                ETHERNET, IP, 6, 4, REQUEST, own_hardware, source.packed, bytes(6), address.packed
            )
            broadcast = BROADCAST
        else:
            group = solicited_group(address)
            body = address.packed + (b"" if source.is_unspecified else SOURCE_OPTION + own_hardware)
            packet = ndp_packet(SOLICITATION, source.packed, address.packed if hardware else group, body)
            broadcast = multicast_hardware(group)
        with suppress(ValueError):  # a malformed MAC address from a damaged profile: that node never responds
            self._send(packet, bytes.fromhex(hardware.replace(":", "")) or broadcast)

    def _send(self, packet: bytes, receiver: bytes) -> None:
        try:
            self._link.sendto(packet, (self._name, ARP if self._is_arp else IPV6, 0, 0, receiver))
        except OSError as error:
            # If the queue is full, the probe counts as lost.
            if error.errno not in {errno.EAGAIN, errno.ENOBUFS}:
                raise

    def responses(self) -> Iterator[tuple[Address, str]]:
        """Yields the IP address that each pending packet claims, and the sender's MAC address."""
        with suppress(BlockingIOError):
            while True:
                packet, (*_, source) = self._link.recvfrom(2048)
                if self._is_arp and len(packet) >= ARP_PACKET.size:
                    hardware, sender = ARP_PACKET.unpack_from(packet)[5:7]
                    yield IPv4Address(sender), hardware.hex(":")
                elif not self._is_arp and len(packet) >= _OPTIONS:
                    yield IPv6Address(packet[_TARGET]), _hardware_in(packet[_OPTIONS:]) or source.hex(":")


def _hardware_in(options: bytes) -> str:
    """Returns the MAC address in a neighbour advertisement's options, or an empty string if it has none."""
    # Each option starts with its type and its length in units of 8 bytes. A length of 0 is invalid.
    while options[1:2].strip(b"\0"):
        if options.startswith(TARGET_OPTION):
            return options[2:8].hex(":")
        options = options[8 * options[1] :]
    return ""
