"""Queries the kernel for this host's IP addresses, to find one that peers can reach."""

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
"""Interface flags. Neighbours cannot reach addresses on an interface without ARP, such as kube-proxy's."""
_REQUEST_BYTES = 40
"""The size of `struct ifreq`, which has a 16-byte interface name, followed by the flags or an address."""
_DISCARD_PORT = 9
_REMOTE_HOSTS = {socket.AF_INET: "203.0.113.113", socket.AF_INET6: "2001:db8:ffff::1"}
"""Documentation addresses that stand for an arbitrary remote host. Nothing is sent to them."""
_IPV6_ADDR_PREFERENCES, _PREFER_PUBLIC = 72, 0x2
"""The socket option that prefers a stable source address to a temporary one (RFC 5014)."""
_TEMPORARY, _DUPLICATE, _DEPRECATED, _TENTATIVE, _PERMANENT = 0x01, 0x08, 0x20, 0x40, 0x80
"""IPv6 address flags (linux/if_addr.h)."""
_UNUSABLE = _DUPLICATE | _DEPRECATED | _TENTATIVE
_CLUSTER_INTERFACES = frozenset({"weaveipam0", "kube-lb0", "dummy-lb0", "kube-ipvs0"})
"""The tunnel, and the interfaces to which weaveipam and kube-proxy assign Service addresses."""
_POD_VETH = re.compile(r"veth[0-9a-f]{8}")
"""The names that the standard CNI plugins give to the host's end of a pod's veth pair."""


class _Address(NamedTuple):
    interface: str
    host: str
    is_usable: bool
    """Whether other hosts on the link can be expected to reach the address."""
    is_probe_address: bool = False
    """
    Whether the address looks like one that `weaveipam check --network` adds temporarily to send probes.

    Only IPv6 needs this flag, because the kernel never chooses an IPv4 probe address as a source address.
    """
    is_temporary: bool = False
    """Whether it is an IPv6 privacy address, which the kernel replaces regularly."""


def is_local_address(host: str) -> bool:
    """Returns whether an IP address is assigned to an interface of this host that is up."""
    address = ipaddress.ip_address(host)
    if address.is_loopback:
        return True
    family = socket.AF_INET if isinstance(address, ipaddress.IPv4Address) else socket.AF_INET6
    # The kernel only picks the destination as the source address if the host has that address. Unlike a test
    # with `bind`, this does not depend on net.ipv4.ip_nonlocal_bind.
    source = source_towards(family, host)
    return source is not None and ipaddress.ip_address(source.partition("%")[0]) == address


def source_towards(family: socket.AddressFamily, target: str) -> str | None:
    """Returns the source address of the route to an IP address, or None if there is no route."""
    with socket.socket(family, socket.SOCK_DGRAM) as sock:
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, _IPV6_ADDR_PREFERENCES, _PREFER_PUBLIC)
        try:
            sock.connect((target, _DISCARD_PORT))  # connecting a UDP socket sends no packet
        except OSError:
            return None
        source = str(sock.getsockname()[0])
    address = ipaddress.ip_address(source.partition("%")[0])
    # Until an interface has its address, the kernel falls back to one that no other network can reach.
    is_fallback = address.is_unspecified or (family == socket.AF_INET6 and not _is_routable(address))
    return None if is_fallback and _is_routable(ipaddress.ip_address(target)) else source


def _is_routable(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    return not (address.is_loopback or address.is_link_local)


def default_source(family: socket.AddressFamily) -> str | None:
    """Returns the source address of the default route, or None if there is no such route."""
    return source_towards(family, _REMOTE_HOSTS[family])


def interface_of(family: socket.AddressFamily, host: str) -> str | None:
    """Returns the name of the interface that has an address. None for a secondary IPv4 address."""
    return next((address.interface for address in _addresses(family) if address.host == host), None)


def reachable_addresses(family: socket.AddressFamily) -> list[str]:
    """
    Returns this host's addresses that other hosts on the link can be expected to reach.

    Addresses on bridges come last, because container networks often use the same address on every host.
    Otherwise stable addresses come first. The order does not depend on when the interfaces were created.
    """
    usable = [address for address in _addresses(family) if address.is_usable]
    usable.sort(key=lambda it: (_is_bridge(it.interface), it.is_temporary, it.interface, it.host))
    return [address.host for address in usable]


def pod_network_addresses(family: socket.AddressFamily) -> set[str]:
    """
    Returns the addresses that this host uses only for the tunnel, pod gateways, Services or probes.

    Peers cannot reach the host at these addresses, but the kernel uses them as the source address as long as
    it has no better one.
    """
    internal: set[str] = set()
    external: set[str] = set()
    for address in _addresses(family):
        is_internal = (
            address.is_probe_address
            or address.interface in _CLUSTER_INTERFACES
            or _leads_to_pods(address.interface)
        )
        (internal if is_internal else external).add(address.host)
    return internal - external


def _leads_to_pods(name: str) -> bool:
    """Returns whether an interface is a pod's veth, or a bridge whose ports are all pod veths."""
    if not _is_bridge(name):
        return bool(_POD_VETH.fullmatch(name))
    ports = [port.name for port in Path("/sys/class/net", name, "brif").glob("*")]
    return all(map(_POD_VETH.fullmatch, ports)) if ports else name == "cni0"


def _addresses(family: socket.AddressFamily) -> list[_Address]:
    try:
        return [*(_ipv4_addresses() if family == socket.AF_INET else _ipv6_addresses())]
    except FileNotFoundError:  # the kernel has no IPv6
        return []


def _ipv4_addresses() -> Iterator[_Address]:
    """Yields the primary IPv4 address of each interface, which the kernel uses as the source address."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for _, name in socket.if_nameindex():
            request = name.encode().ljust(_REQUEST_BYTES, b"\0")
            try:
                response = fcntl.ioctl(sock, _SIOCGIFFLAGS, request)
                (flags,) = struct.unpack_from("=H", response, 16)
                # In the `sockaddr_in` after the name, the address follows the family and the port.
                host = socket.inet_ntoa(fcntl.ioctl(sock, _SIOCGIFADDR, request)[20:24])
                yield _Address(name, host, flags & (_UP | _LOOPBACK | _NO_ARP) == _UP)
            except OSError:
                continue  # the interface has no address, or was deleted


def _ipv6_addresses() -> Iterator[_Address]:
    """Yields the IPv6 addresses with global scope. Source: proc(5), /proc/net/if_inet6."""
    for line in Path("/proc/thread-self/net/if_inet6").read_text(encoding="ascii").splitlines():
        digits, _, _, scope, flags, name = line.split()
        if scope == "00":
            host, bits = str(ipaddress.IPv6Address(int(digits, 16))), int(flags, 16)
            is_probe_address = name == "lo" and bits & (_DEPRECATED | _PERMANENT) == _DEPRECATED
            yield _Address(name, host, not bits & _UNUSABLE, is_probe_address, bool(bits & _TEMPORARY))


def _is_bridge(name: str) -> bool:
    return Path("/sys/class/net", name, "bridge").exists()
