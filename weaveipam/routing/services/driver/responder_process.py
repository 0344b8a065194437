"""
Responds to ARP and NDP for `layer2` addresses, on kernels that do not support our `netdev` table.

This runs as a child of the routes process, because a thread would wait for the interpreter lock after each
packet, and other nodes take an address that responds late. It imports little, so that it starts quickly.

Its standard input is a socket, on which it acknowledges each line of JSON with an empty line. It exits when
that socket closes, and stops responding when its lease expires.
"""

from __future__ import annotations

import json
import select
import signal
import socket
import time
from collections import deque
from contextlib import suppress

from weaveipam.routing.kernel import packets

_SO_RCVBUFFORCE, _BUFFER_BYTES = 33, 4 << 20
"""The buffer takes another node's probes for thousands of addresses."""
_COPY_S, _RECENT_MAX = 0.5, 4096
_MACVLAN_DELAY_S = 0.02
"""Another CPU makes a macvlan's copy of a broadcast, so the copy can arrive before the original."""
_HOP_LIMIT, _SOURCE, _CODE = 7, slice(8, 24), 41
"""Positions in the IPv6 packet of a solicitation."""

_Origin = tuple[str, int, int, int, bytes]
"""A packet's device, protocol, kind, hardware type and sender."""


class _Responder:
    def __init__(self) -> None:
        self._devices: dict[str, list[str]] = {}
        """The devices that respond for each address, which is in hexadecimal."""
        self._hardware: dict[str, str] = {}
        self._macvlans: list[str] = []
        self._delayed: deque[tuple[float, socket.socket, bytes, _Origin]] = deque(maxlen=_RECENT_MAX)
        """The requests to macvlans, with their time of arrival."""
        self._expires_at = 0.0
        self._recent: dict[tuple[bytes, bytes], tuple[str, float]] = {}
        """The device and the time of the latest response to each sender and request."""

    def update(self, line: bytes) -> None:
        """Applies a change. One with `hardware`, the MAC address of each device, replaces all addresses."""
        change = json.loads(line)
        if "hardware" in change:
            self._hardware, self._macvlans = change["hardware"], change["macvlans"]
            self._devices = {}
        self._expires_at = change.get("expires_at", self._expires_at)
        self._devices |= change["devices"]
        for address in (address for address, names in change["devices"].items() if not names):
            del self._devices[address]

    def serve(self, link: socket.socket) -> None:
        """Reads one request. A macvlan responds to it later, and only if its parent has not."""
        request, origin = link.recvfrom(2048)
        if origin[0] in self._macvlans:
            self._delayed.append((time.monotonic(), link, request, origin))
        else:
            self._respond(time.monotonic(), link, request, origin)

    def wait_s(self) -> float | None:
        """Returns the seconds until `serve_delayed` is due, or None if no request is delayed."""
        return max(0, self._delayed[0][0] + _MACVLAN_DELAY_S - time.monotonic()) if self._delayed else None

    def serve_delayed(self) -> None:
        """Serves the oldest request to a macvlan."""
        self._respond(*self._delayed.popleft())

    def _respond(self, arrived_at: float, link: socket.socket, request: bytes, origin: _Origin) -> None:
        """Responds to a request if it is for one of our addresses."""
        device, protocol, kind, _, sender = origin
        is_expired = time.monotonic() >= self._expires_at
        # The frames of a VLAN that this host is not in count as being for another host.
        if is_expired or kind == socket.PACKET_OTHERHOST or device not in self._hardware:
            return
        own = bytes.fromhex(self._hardware[device].replace(":", ""))
        build = _arp_reply if protocol == packets.ARP else _advertisement
        target, receiver, response = build(request, sender, own) or (b"", b"", b"")
        if device in self._devices.get(target.hex(), ()) and not self._is_copy(
            (sender, request), device, arrived_at
        ):
            link.sendto(response, (device, protocol, 0, 0, receiver))

    def _is_copy(self, key: tuple[bytes, bytes], device: str, now: float) -> bool:
        """Returns whether another device has just responded, as a macvlan gets its parent's broadcasts."""
        first, at = self._recent.get(key, (device, now))
        if first != device and now < at + _COPY_S:
            return True
        self._recent[key] = device, now
        if len(self._recent) > _RECENT_MAX:
            del self._recent[next(iter(self._recent))]
        return False


def _arp_reply(request: bytes, sender: bytes, own: bytes) -> tuple[bytes, bytes, bytes] | None:
    """Returns the requested address, the receiver's MAC address and the response, unless none is due."""
    if len(request) < packets.ARP_PACKET.size:
        return None
    _, protocol, *_, hardware, source, _, target = packets.ARP_PACKET.unpack_from(request)
    if protocol != packets.IP or source == target:  # another host's gratuitous ARP needs no reply
        return None
    return target, sender, packets.arp_packet(packets.REPLY, own, target, hardware, source)


def _advertisement(request: bytes, sender: bytes, own: bytes) -> tuple[bytes, bytes, bytes] | None:
    """Like `_arp_reply`, for a neighbour solicitation (RFC 4861, sections 7.1.1 and 7.2.4)."""
    if len(request) < packets.NDP_TARGET.stop or request[_HOP_LIMIT] != packets.HOPS or request[_CODE]:
        return None
    target, source = request[packets.NDP_TARGET], request[_SOURCE]
    flags = packets.OVERRIDE | packets.SOLICITED
    if not any(source):  # duplicate address detection
        flags = packets.OVERRIDE
        source = packets.ALL_NODES
        sender = packets.multicast_hardware(source)
    body = target + packets.TARGET_OPTION + own
    return target, sender, packets.ndp_packet(packets.ADVERTISEMENT, target, source, body, flags)


def _open_link(protocol: int) -> socket.socket:
    """Returns a socket for the packets of a protocol on all devices."""
    link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, socket.htons(protocol))
    if protocol == packets.ARP:
        packets.filter_arp(link, packets.REQUEST)
    else:
        packets.filter_icmpv6(link, packets.SOLICITATION)
    with suppress(BlockingIOError):  # discard what has arrived without the filter
        while link.recv(1):
            pass
    for option in (socket.SO_RCVBUF, _SO_RCVBUFFORCE):
        with suppress(PermissionError):  # a user namespace allows only the first
            link.setsockopt(socket.SOL_SOCKET, option, _BUFFER_BYTES)
    return link


def _main() -> None:
    for number in (signal.SIGTERM, signal.SIGINT):  # the parent needs this process for its handover
        signal.signal(number, signal.SIG_IGN)
    responder = _Responder()
    links = [_open_link(packets.ARP), _open_link(packets.IPV6)]
    parent = socket.socket(fileno=0)
    line = b""
    while True:
        if not (readable := select.select([parent, *links], [], [], responder.wait_s())[0]):
            with suppress(OSError):
                responder.serve_delayed()
        for ready in readable:
            if ready is not parent:
                with suppress(OSError):  # the device is down, or its queue is full
                    responder.serve(ready)
            elif not (data := parent.recv(1 << 16)):
                return
            elif (line := line + data).endswith(b"\n"):
                responder.update(line)
                line = b""
                parent.send(b"\n")


if __name__ == "__main__":
    _main()
