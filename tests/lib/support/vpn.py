"""
A VPN between network namespaces that behaves as WireGuard does, for kernels without it.

Each host has a point-to-point device without ARP, in one network with the others. A packet arrives only if
its source and destination are addresses of hosts, as with `AllowedIPs` of single addresses.
"""

from __future__ import annotations

import fcntl
import os
import select
import socket
import struct
import subprocess
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from simulations.testbeds.hosts.place import within

DEVICE = "wg0"
_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


@contextmanager
def vpn(addresses: Mapping[str, str]) -> Iterator[None]:
    """Connects namespaces, each with its IPv4 address of one /24. The MTU is 1420."""
    with ExitStack() as stack:
        ends: dict[bytes, int] = {}
        for namespace, address in addresses.items():
            ends[socket.inet_aton(address)] = end = within(namespace, partial(_open, address))
            stack.callback(os.close, end)
        ended = threading.Event()
        thread = threading.Thread(target=_carry, args=(ends, ended), daemon=True)
        thread.start()
        stack.callback(thread.join)
        stack.callback(ended.set)
        yield


def _open(address: str) -> int:
    end = os.open("/dev/net/tun", os.O_RDWR | os.O_CLOEXEC)
    fcntl.ioctl(end, _TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), _IFF_TUN | _IFF_NO_PI))
    subprocess.run(["ip", "address", "add", f"{address}/24", "dev", DEVICE], check=True)
    subprocess.run(["ip", "link", "set", DEVICE, "mtu", "1420", "up"], check=True)
    return end


def _carry(ends: Mapping[bytes, int], ended: threading.Event) -> None:
    while not ended.is_set():
        for end in select.select([*ends.values()], [], [], 0.1)[0]:
            with suppress(OSError):  # the namespace is being removed
                packet = os.read(end, 1 << 16)
                if ends.get(packet[12:16]) == end and packet[16:20] in ends:
                    os.write(ends[packet[16:20]], packet)
