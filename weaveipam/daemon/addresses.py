"""The addresses of this host, as the kernel reports them."""

from __future__ import annotations

import fcntl
import ipaddress
import re
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

_SIOCGIFFLAGS, _SIOCGIFADDR = 0x8913, 0x8915  # netdevice(7)
_UP, _LOOPBACK, _NO_ARP = 0x1, 0x8, 0x80
"""Flags of an interface. Neighbours cannot reach addresses on one without ARP, such as that of kube-proxy."""
_REQUEST_BYTES = 40
_DISCARD_PORT = 9
_UNUSABLE = 0x08 | 0x20 | 0x40
"""Flags of an IPv6 address that is a duplicate, deprecated or not yet checked (linux/if_addr.h)."""
_OF_CLUSTER = frozenset({"weaveipam0", "kube-lb0", "kube-ipvs0"})
"""The tunnel, and the devices on which weaveipam and kube-proxy keep addresses of Services."""
_TO_POD = re.compile(r"veth[0-9a-f]{8}")
"""The names that the standard CNI plugins give to the host's end of a pod's link."""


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
    found = [(name, host) for name, host, is_usable in _addresses(family) if is_usable]
    return [host for name, host in sorted(found, key=lambda entry: _is_bridge(entry[0]))]


def of_pod_network(family: socket.AddressFamily) -> set[str]:
    """
    The addresses that this host has only in the tunnel, as a gateway of pods, or for Services.

    Peers cannot reach the host there. But the kernel sends from such an address while it has no better one.
    """
    inner: set[str] = set()
    outer: set[str] = set()
    for name, host, _ in _addresses(family):
        (inner if name in _OF_CLUSTER or _leads_to_pods(name) else outer).add(host)
    return inner - outer


def _leads_to_pods(name: str) -> bool:
    """Whether an interface is the link to a pod, or a bridge with only such links."""
    if not _is_bridge(name):
        return bool(_TO_POD.fullmatch(name))
    ports = [port.name for port in Path("/sys/class/net", name, "brif").glob("*")]
    return all(map(_TO_POD.fullmatch, ports)) if ports else name == "cni0"


def _addresses(family: socket.AddressFamily) -> list[tuple[str, str, bool]]:
    """Interface, address, and whether neighbours may reach it."""
    try:
        return [*(_v4() if family == socket.AF_INET else _v6())]
    except OSError:  # for example a host without IPv6
        return []


def _v4() -> Iterator[tuple[str, str, bool]]:
    """Only the first address of each interface, which is the one that the kernel sends from."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asking:
        for _, name in socket.if_nameindex():
            request = name.encode().ljust(_REQUEST_BYTES, b"\0")
            try:
                answer = fcntl.ioctl(asking, _SIOCGIFFLAGS, request)
                (flags,) = struct.unpack_from("=H", answer, 16)
                host = socket.inet_ntoa(fcntl.ioctl(asking, _SIOCGIFADDR, request)[20:24])
                yield name, host, flags & (_UP | _LOOPBACK | _NO_ARP) == _UP
            except OSError:
                continue  # the interface has no address, or was deleted


def _v6() -> Iterator[tuple[str, str, bool]]:
    """The addresses of global scope.  Source: proc(5), /proc/net/if_inet6."""
    for line in Path("/proc/self/net/if_inet6").read_text(encoding="ascii").splitlines():
        digits, _, _, scope, flags, name = line.split()
        if scope == "00":
            yield name, str(ipaddress.IPv6Address(int(digits, 16))), not int(flags, 16) & _UNUSABLE


def _is_bridge(name: str) -> bool:
    return Path("/sys/class/net", name, "bridge").exists()
