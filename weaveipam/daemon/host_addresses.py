"""The addresses of this host, as the kernel reports them."""

from __future__ import annotations

import fcntl
import ipaddress
import re
import socket
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

_SIOCGIFFLAGS, _SIOCGIFADDR = 0x8913, 0x8915  # netdevice(7)
_UP, _LOOPBACK, _NO_ARP = 0x1, 0x8, 0x80
"""Flags of an interface. Neighbours cannot reach addresses on one without ARP, such as that of kube-proxy."""
_REQUEST_BYTES = 40
_DISCARD_PORT = 9
_DUPLICATE, _DEPRECATED, _TENTATIVE, _PERMANENT = 0x08, 0x20, 0x40, 0x80
"""Flags of an IPv6 address (linux/if_addr.h)."""
_UNUSABLE = _DUPLICATE | _DEPRECATED | _TENTATIVE
_OF_CLUSTER = frozenset({"weaveipam0", "kube-lb0", "dummy-lb0", "kube-ipvs0"})
"""The tunnel, and the devices on which weaveipam and kube-proxy keep addresses of Services."""
_TO_POD = re.compile(r"veth[0-9a-f]{8}")
"""The names that the standard CNI plugins give to the host's end of a pod's link."""


class _Address(NamedTuple):
    interface: str
    host: str
    is_usable: bool
    """Whether neighbours may reach it."""
    is_of_probe: bool = False
    """Whether it is like those of `check --network`. In IPv4, the kernel never chooses these."""


def is_here(host: str) -> bool:
    """Whether this host has a numeric address, on an interface that is up."""
    wanted = ipaddress.ip_address(host)
    if wanted.is_loopback:
        return True
    family = socket.AF_INET if isinstance(wanted, ipaddress.IPv4Address) else socket.AF_INET6
    with socket.socket(family, socket.SOCK_DGRAM) as asking:
        try:
            asking.connect((host, _DISCARD_PORT))  # sends nothing, as this is UDP
        except OSError:
            return False
        # A host uses an address as the source of packets to itself only if it has the address. Unlike a bind,
        # this does not depend on net.ipv4.ip_nonlocal_bind.
        return ipaddress.ip_address(asking.getsockname()[0].partition("%")[0]) == wanted


def of_interfaces(family: socket.AddressFamily) -> list[str]:
    """
    Addresses that neighbours may reach.

    Those of bridges come last: container networks often use the same ones on every host.
    """
    usable = [found for found in _addresses(family) if found.is_usable]
    return [found.host for found in sorted(usable, key=lambda found: _is_bridge(found.interface))]


def of_pod_network(family: socket.AddressFamily) -> set[str]:
    """
    The addresses that this host has only in the tunnel, as a gateway of pods, for Services or for probes.

    Peers cannot reach the host there. But the kernel sends from such an address while it has no better one.
    """
    inner: set[str] = set()
    outer: set[str] = set()
    for found in _addresses(family):
        is_inner = found.is_of_probe or found.interface in _OF_CLUSTER or _leads_to_pods(found.interface)
        (inner if is_inner else outer).add(found.host)
    return inner - outer


def _leads_to_pods(name: str) -> bool:
    """Whether an interface is the link to a pod, or a bridge with only such links."""
    if not _is_bridge(name):
        return bool(_TO_POD.fullmatch(name))
    ports = [port.name for port in Path("/sys/class/net", name, "brif").glob("*")]
    return all(map(_TO_POD.fullmatch, ports)) if ports else name == "cni0"


def _addresses(family: socket.AddressFamily) -> list[_Address]:
    try:
        return [*(_v4() if family == socket.AF_INET else _v6())]
    except OSError:  # for example a host without IPv6
        return []


def _v4() -> Iterator[_Address]:
    """Only the first address of each interface, which is the one that the kernel sends from."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asking:
        for _, name in socket.if_nameindex():
            request = name.encode().ljust(_REQUEST_BYTES, b"\0")
            try:
                response = fcntl.ioctl(asking, _SIOCGIFFLAGS, request)
                (flags,) = struct.unpack_from("=H", response, 16)
                host = socket.inet_ntoa(fcntl.ioctl(asking, _SIOCGIFADDR, request)[20:24])
                yield _Address(name, host, flags & (_UP | _LOOPBACK | _NO_ARP) == _UP)
            except OSError:
                continue  # the interface has no address, or was deleted


def _v6() -> Iterator[_Address]:
    """The addresses of global scope.  Source: proc(5), /proc/net/if_inet6."""
    for line in Path("/proc/self/net/if_inet6").read_text(encoding="ascii").splitlines():
        digits, _, _, scope, flags, name = line.split()
        if scope == "00":
            host, bits = str(ipaddress.IPv6Address(int(digits, 16))), int(flags, 16)
            is_of_probe = name == "lo" and bits & (_DEPRECATED | _PERMANENT) == _DEPRECATED
            yield _Address(name, host, not bits & _UNUSABLE, is_of_probe)


def _is_bridge(name: str) -> bool:
    return Path("/sys/class/net", name, "bridge").exists()
