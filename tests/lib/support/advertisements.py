"""IPv6 router advertisements, for hosts in network namespaces."""

from __future__ import annotations

import socket
import struct
import subprocess
from functools import partial

from simulations.testbeds.hosts.place import within
from simulations.testbeds.waiting import wait_until


def advertised(host: str) -> str:
    """The routes of a host that came from advertisements."""
    command = ["ip", "-6", "route", "show", "proto", "ra"]
    return within(host, lambda: subprocess.run(command, check=True, capture_output=True, text=True).stdout)


def advertise(router: str, device: str, host: str) -> None:
    """Advertises a default route on a device of the router, until the host has it."""
    command = ["ip", "address", "replace", "fe80::2/64", "dev", device, "nodad"]
    within(router, lambda: subprocess.run(command, check=True))
    if not advertised(host):
        send = partial(within, router, partial(_send, device))
        wait_until(send, "an advertisement arrives", accept=lambda _: advertised(host), pause_s=0.05)


def _send(device: str) -> None:
    """Tells the segment that this host is its default router for ten minutes (RFC 4861, section 4.2)."""
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as sender:
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        message = struct.pack("!BBHBBHII", 134, 0, 0, 64, 0, 600, 0, 0)
        sender.sendto(message, ("ff02::1", 0, 0, socket.if_nametoindex(device)))
