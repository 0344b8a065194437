"""Sends gratuitous ARP and unsolicited neighbour advertisements, so that neighbours update their caches."""

from __future__ import annotations

import errno
import heapq
import itertools
import math
import socket
from ipaddress import IPv4Address
from typing import NamedTuple

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.kernel.packets import (
    ADVERTISEMENT,
    ALL_NODES,
    ARP,
    ARP_PACKET,
    BROADCAST,
    ETHERNET,
    IP,
    IPV6,
    OVERRIDE,
    REPLY,
    REQUEST,
    TARGET_OPTION,
    multicast_hardware,
    ndp_packet,
)
from weaveipam.routing.model import Address, DeviceAddress
from weaveipam.system.log import PlainLog

SEND_AT_S = (0.0, 0.5, 1.5, 3.0, 11.0)
"""
When to send announcements, in seconds after the first.

They are repeated because packets can be lost, and because another node may still respond for the address.
"""


class _Due(NamedTuple):
    at: float
    schedule: int
    started_at: float
    assigned: DeviceAddress


class GratuitousArp:
    """
    The schedule of announcements for each Service address.

    An address is announced at the times in `SEND_AT_S`, and once more after `last_s` seconds, by which time
    it has expired on the previous node.
    """

    def __init__(self, log: PlainLog, last_s: float) -> None:
        self._log = log
        self._after_s = (*SEND_AT_S, last_s)
        self._queue: list[_Due] = []
        """The next announcement of each schedule, as a heap."""
        self._schedules: dict[DeviceAddress, int] = {}
        """The number of each address's current schedule. Entries of other schedules in `_queue` are void."""
        self._numbers = itertools.count()

    @property
    def due_at(self) -> float:
        """When `send_due` must be called again."""
        return self._queue[0].at if self._queue else math.inf

    def start(self, assigned: DeviceAddress, now: float) -> None:
        """Starts or restarts the announcements for an address."""
        self._schedules[assigned] = number = next(self._numbers)
        heapq.heappush(self._queue, _Due(now, number, now, assigned))

    def cancel(self, assigned: DeviceAddress) -> None:
        """Ends the announcements for an address, if any remain."""
        self._schedules.pop(assigned, None)

    def send_due(self, now: float) -> None:
        """Sends the packets that are due."""
        due: dict[int, list[Address]] = {}
        while self._queue and self._queue[0].at <= now:
            entry = heapq.heappop(self._queue)
            if self._schedules.get(entry.assigned) != entry.schedule:
                continue
            due.setdefault(entry.assigned.device, []).append(entry.assigned.interface.ip)
            times = (entry.started_at + after_s for after_s in self._after_s)
            if (next_at := next((at for at in times if now < at), None)) is None:
                self.cancel(entry.assigned)
            else:
                heapq.heappush(self._queue, entry._replace(at=next_at))
        for device, addresses in due.items():
            report = None
            try:
                announce_addresses(device, addresses)
            except OSError as error:
                report = unsent_report(error)
            self._log.update(f"neighbours {device}", report)


def unsent_report(error: OSError) -> Report:
    """Returns the warning for an ARP or NDP packet that could not be sent."""
    advice = ". The process needs the capability NET_RAW" if error.errno == errno.EPERM else ""
    return Report.warning("neighbours-not-told", why=f"{error.strerror or error}{advice}")


def announce_addresses(device: int, addresses: list[Address]) -> None:
    """
    Sends gratuitous ARP or an unsolicited neighbour advertisement for each address on a device.

    Raises:
        OSError: the process lacks the NET_RAW capability, or the device is down.
    """
    name = socket.if_indextoname(device)
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0) as link:
        link.bind((name, 0))
        *_, kind, hardware = link.getsockname()
        if kind != ETHERNET:
            return
        for address in addresses:
            if isinstance(address, IPv4Address):
                for packet in _arp_packets(address, hardware):
                    link.sendto(packet, (name, ARP, 0, 0, BROADCAST))
            else:
                body = address.packed + TARGET_OPTION + hardware
                packet = ndp_packet(ADVERTISEMENT, address.packed, ALL_NODES, body, OVERRIDE)
                link.sendto(packet, (name, IPV6, 0, 0, multicast_hardware(ALL_NODES)))


def _arp_packets(address: IPv4Address, hardware: bytes) -> list[bytes]:
    """Returns the request from RFC 5227, section 2.3, and a reply for devices that accept only replies."""
    return [
        ARP_PACKET.pack(ETHERNET, IP, 6, 4, operation, hardware, address.packed, target, address.packed)
        for operation, target in ((REQUEST, bytes(6)), (REPLY, hardware))
    ]
