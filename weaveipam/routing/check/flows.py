"""
Sends the first packets of TCP and UDP flows, and times the responses of other nodes' kernels.

The packets come from ordinary sockets, so the kernel offloads their checksums as it does for pods, which it
does not for ping or raw sockets. The responses are read from a packet socket, which needs no local address
and sees them before the host's firewall does.
"""

from __future__ import annotations

import errno
import select
import socket
import struct
import time
from array import array
from collections.abc import Collection, Sequence
from contextlib import ExitStack, suppress
from typing import NamedTuple, TypeAlias

from weaveipam.routing.check.echo import TCP_PORT, forbid_fragments
from weaveipam.routing.kernel.icmp import ECHO_FORMATS
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.model import TRACEROUTE_PORT, Address

SYN = 0
"""The size that stands for a TCP SYN. A packet of any other size is a UDP datagram."""
_UDP_BYTES = _ICMP_BYTES = 8
_GAP_S = 0.01
"""Seconds between the packets of two sources, because a kernel sends at most 50 ICMP errors in a burst."""
_RESPONSE_BYTES = 128
_ATTACH_FILTER = 26
_PROTOCOL_OFFSETS = {4: 9, 6: 6}

_Key: TypeAlias = tuple[int, bytes, bytes, int]
"""The protocol, source, target and source port of a flow."""


class Flow(NamedTuple):
    """One packet to a node."""

    node: str
    source: Address
    target: Address
    size_bytes: int
    """The size including the IP header, or `SYN`."""
    is_transit: bool = True
    """Whether the target is a pod address. The TTL is then 1, so the node responds with an ICMP error."""
    payload: bytes = b""
    """The start of a datagram's payload, whose rest is zeros."""


class Sample(NamedTuple):
    """A packet that was sent, with its round-trip time, or None if it was lost."""

    flow: Flow
    time_us: int | None = None


class _Version(NamedTuple):
    ethertype: int
    header: struct.Struct
    """The protocol, source and destination in the IP header."""
    level: int
    transparent: int
    """The socket option that allows a source address that the host does not have."""
    ttl: int
    """The socket option for the TTL or hop limit."""
    too_big: bytes
    """The start of the ICMP error for a packet that exceeds an MTU."""


_VERSIONS = {
    4: _Version(0x0800, struct.Struct("!9xB2x4s4s"), socket.IPPROTO_IP, 19, socket.IP_TTL, b"\3\4"),
    6: _Version(
        0x86DD, struct.Struct("!6xBx16s16s"), socket.IPPROTO_IPV6, 75, socket.IPV6_UNICAST_HOPS, b"\2"
    ),
}


def send_flows(flows: Sequence[Flow], timeout_s: float) -> list[Sample]:
    """
    Sends each packet once, and waits up to `timeout_s` seconds for the responses.

    The result omits the sources from which this host's firewall forbids sending, because its rules for the
    host's own packets say nothing about those of pods.

    Raises:
        OSError: the process may not open the sockets.
    """
    samples = [Sample(flow) for flow in flows]
    pending: dict[_Key | None, tuple[int, float]] = {}
    forbidden: set[Address] = set()
    with ExitStack() as stack:
        sources = {flow.source for flow in flows}
        listeners = {_listen(stack, used, sources): used for used in {it.version for it in sources}}

        def receive(wait_s: float) -> None:
            deadline = time.monotonic() + wait_s
            while pending and (ready := select.select(list(listeners), [], [], max(wait_s, 0))[0]):
                for listener in ready:
                    if sent := pending.pop(_read_response(listener, listeners[listener]), None):
                        samples[sent[0]] = Sample(flows[sent[0]], round((time.monotonic() - sent[1]) * 1e6))
                if (wait_s := deadline - time.monotonic()) < -timeout_s:  # other traffic may never pause
                    return

        for index, flow in enumerate(flows):
            if index and flow.source != flows[index - 1].source:
                resume_at = time.monotonic() + _GAP_S
                receive(_GAP_S)
                time.sleep(max(0, resume_at - time.monotonic()))
            if (started := send_flow(flow)) is None:
                forbidden.add(flow.source)
            else:
                pending[started[0]] = index, started[1]
            receive(0)
        receive(timeout_s)
    return [sample for sample in samples if sample.flow.source not in forbidden]


def send_flow(flow: Flow) -> tuple[_Key, float] | None:
    """Sends a packet, and returns its key and send time, or None if the host's firewall has dropped it."""
    version, is_tcp = _VERSIONS[flow.source.version], flow.size_bytes == SYN
    kind = (socket.SOCK_STREAM, socket.IPPROTO_TCP) if is_tcp else (socket.SOCK_DGRAM, socket.IPPROTO_UDP)
    # Closing the socket immediately prevents retransmissions, which would hide a loss.
    with socket.socket(FAMILIES[flow.source.version], *kind) as sender:
        sender.setblocking(False)
        sender.setsockopt(version.level, version.transparent, 1)
        if flow.is_transit:
            sender.setsockopt(version.level, version.ttl, 1)
        forbid_fragments(sender)
        sender.bind((str(flow.source), 0))
        key = sender.proto, flow.source.packed, flow.target.packed, sender.getsockname()[1]
        target, sent_at = str(flow.target), time.monotonic()
        try:
            if is_tcp:
                sender.connect_ex((target, TCP_PORT))
            else:
                payload = flow.payload.ljust(flow.size_bytes - version.header.size - _UDP_BYTES, b"\0")
                sender.sendto(payload, (target, TRACEROUTE_PORT))
        except OSError as error:  # a packet that has no route or is too large counts as lost
            if error.errno == errno.EPERM:
                return None
        return key, sent_at


def _read_response(listener: socket.socket, number: int) -> _Key | None:
    """Reads a packet of an IP version, and returns the flow to which another host responds with it."""
    version = _VERSIONS[number]
    packet, (device, *_) = listener.recvfrom(_RESPONSE_BYTES)
    if device == "lo":
        return None
    with suppress(struct.error):
        protocol, target, source = version.header.unpack_from(packet)
        body = packet[version.header.size :]
        if protocol == socket.IPPROTO_TCP:
            return protocol, source, target, int.from_bytes(body[2:4])
        if protocol == ECHO_FORMATS[number].protocol and not body.startswith(version.too_big):
            quoted = body[_ICMP_BYTES:]
            protocol, source, target = version.header.unpack_from(quoted)
            return protocol, source, target, int.from_bytes(quoted[version.header.size :][:2])
    return None


def _listen(stack: ExitStack, number: int, addresses: Collection[Address]) -> socket.socket:
    """Opens a socket for the incoming packets of an IP version whose destination ends like an address."""
    version = _VERSIONS[number]
    listener = stack.enter_context(
        socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(version.ethertype))
    )
    # Classic BPF. A tunnel address also gets the replies of Services, which would overflow the socket, so
    # first reject everything except ICMP and packets from `TCP_PORT`.
    steps = [(0x30, 0, 0, _PROTOCOL_OFFSETS[number]), (0x15, 3, 0, ECHO_FORMATS[number].protocol)]
    steps += (0x28, 0, 0, version.header.size), (0x15, 1, 0, TCP_PORT), (0x06, 0, 0, 0)
    # Then load four bytes, accept the packet if they equal an ending, and otherwise reject it.
    steps.append((0x20, 0, 0, version.header.size - 4))
    for ending in (int(address) & 0xFFFFFFFF for address in addresses if address.version == number):
        steps += (0x15, 0, 1, ending), (0x06, 0, 0, _RESPONSE_BYTES)
    steps.append((0x06, 0, 0, 0))
    program = array("B", b"".join(struct.pack("HBBI", *step) for step in steps))
    descriptor = struct.pack("HP", len(steps), program.buffer_info()[0])
    listener.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, descriptor)
    return listener
