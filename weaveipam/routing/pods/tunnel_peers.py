"""
Manages the neighbour and forwarding (FDB) entries of the VXLAN tunnel (RFC 7348), for each remote node.

A route through the tunnel has a gateway address. A neighbour entry maps that gateway to the MAC address of
the remote node's tunnel device, and a forwarding entry maps the MAC address to the node's IP address. The
tunnel needs neither MAC learning nor flooding, because every node derives the MAC addresses of all other
nodes from their IP addresses.
"""

from __future__ import annotations

import errno
import hashlib
import struct
from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, ip_address
from socket import AF_BRIDGE, AF_INET, AF_INET6
from typing import TypeAlias

from pyroute2.netlink import NLM_F_CREATE, NLM_F_REPLACE
from pyroute2.netlink.rtnl import RTM_DELNEIGH, RTM_GETNEIGH, RTM_NEWNEIGH

from weaveipam.routing.kernel.netlink import FAMILIES, Netlink, Request, attributes
from weaveipam.routing.model import Address
from weaveipam.routing.pods.route_table import Hop

Entry: TypeAlias = tuple[int, bytes]
"""The key of an entry: an address family and a packed address, which is a MAC address for `AF_BRIDGE`."""

_NEIGHBOUR = struct.Struct("=BxxxiHBB")
"""`ndmsg`: family, device index, state, flags and type."""
_DST, _LLADDR = 1, 2
"""`NDA_*` attribute numbers."""
_PERMANENT, _NOARP = 0x80, 0x40
_SELF = 0x02
_PLACEHOLDER_GATEWAYS = IPv4Network("240.0.0.0/5")
"""
The range of placeholder gateways for IPv6 nodes, on a tunnel that has IPv6 disabled.

No host has these reserved addresses. They serve only as keys of neighbour entries, and appear in no packet.
"""


@lru_cache(maxsize=1 << 13)
def mac_of(node: Address) -> bytes:
    """
    Returns the MAC address of a node's tunnel device.

    The result must be identical on every node and in every release.
    """
    # The first byte marks the address as unicast and locally administered.
    return b"\x0a" + hashlib.blake2b(node.packed, digest_size=5).digest()


def hop_through(device: int, node: Address, version: int, source: Address | None) -> Hop:
    """
    Returns the next hop that reaches a node through the tunnel.

    Args:
        device: The tunnel's index.
        node: The node's underlay address.
        version: The IP version of the routed prefix.
        source: This node's tunnel address of that IP version, or None if it has none yet.
    """
    is_all_ipv4 = isinstance(node, IPv4Address) and version == node.version
    return Hop(node if is_all_ipv4 else IPv6Address(_link_local(node)), device, source)


class TunnelPeers:
    """The neighbour and forwarding entries of a tunnel."""

    def __init__(self, netlink: Netlink, device: int, version: int, *, has_ipv6: bool = True) -> None:
        """
        Reads the tunnel's current entries.

        Args:
            netlink: The netlink socket.
            device: The tunnel's index.
            version: The IP version of the node addresses.
            has_ipv6: Whether IPv6 is enabled on the device. If not, the kernel rejects IPv6 entries.

        Raises:
            OSError: the kernel rejects the request.
        """
        self._netlink = netlink
        self._device = device
        self._version = version
        self.has_ipv6 = has_ipv6
        self._installed: dict[Entry, bytes] = {}
        """The value of each entry: a MAC address for a neighbour entry, a node address for an FDB entry."""
        for family in (AF_INET, AF_INET6, AF_BRIDGE):
            request = Request(RTM_GETNEIGH, {"family": family}, [("NDA_IFINDEX", device)])
            for entry in netlink.read(request, self._is_ours):
                values = attributes(entry, _NEIGHBOUR.size)
                address, mac = values.get(_DST), values.get(_LLADDR)
                if address is not None and mac is not None:
                    key, value = (mac, address) if family == AF_BRIDGE else (address, mac)
                    self._installed[int(family), key] = value
        self._gateway_macs = {key: mac for (family, key), mac in self._installed.items() if family == AF_INET}
        """The MAC address of each IPv4 gateway that is installed or planned."""

    def ipv4_gateway(self, node: Address) -> IPv4Address:
        """
        Returns the gateway for routes to a node, on a tunnel that has IPv6 disabled.

        An IPv4 node is its own gateway. An IPv6 node gets a unique address from `_PLACEHOLDER_GATEWAYS`.
        """
        if isinstance(node, IPv4Address):
            return node
        mac = mac_of(node)
        gateway = _PLACEHOLDER_GATEWAYS[int.from_bytes(mac) % _PLACEHOLDER_GATEWAYS.num_addresses]
        # If another node's MAC address hashes to the same placeholder, use the next free one.
        while self._gateway_macs.setdefault(gateway.packed, mac) != mac:
            gateway += 1
        return gateway

    def node_behind(self, gateway: Address) -> Address:
        """Returns the node that a tunnel gateway stands for. Any other gateway is returned unchanged."""
        mac = self._installed.get((FAMILIES[gateway.version], gateway.packed))
        node = None if mac is None else self._installed.get((AF_BRIDGE, mac))
        return gateway if node is None else ip_address(node)

    def reconcile(self, nodes: Iterable[Address], *, keep_others: bool) -> int:
        """
        Installs the entries for `nodes`, and returns the number of entries that changed.

        Args:
            nodes: The node addresses. Addresses of the other IP version are ignored.
            keep_others: Whether to keep the entries of all other nodes, instead of deleting them.

        Raises:
            OSError: the kernel rejects a change.
        """
        desired = {
            entry: value
            for node in nodes
            if node.version == self._version
            for entry, value in self._entries(node)
        }
        to_install = [entry for entry, value in desired.items() if self._installed.get(entry) != value]
        stale = [] if keep_others else [entry for entry in self._installed if entry not in desired]
        requests = [self._request(RTM_NEWNEIGH, entry, desired[entry]) for entry in to_install]
        requests += [self._request(RTM_DELNEIGH, entry, self._installed[entry]) for entry in stale]
        for error in self._netlink.change(requests):
            if error is not None and error.errno != errno.ENOENT:
                raise error
        self._installed.update((entry, desired[entry]) for entry in to_install)
        for entry in stale:
            del self._installed[entry]
        return len(requests)

    def _entries(self, node: Address) -> Iterable[tuple[Entry, bytes]]:
        if self.has_ipv6:
            return _entries_with_ipv6(node)
        mac = mac_of(node)
        return ((AF_BRIDGE, mac), node.packed), ((AF_INET, self.ipv4_gateway(node).packed), mac)

    def _is_ours(self, entry: bytes) -> bool:
        _, device, state, _, _ = _NEIGHBOUR.unpack_from(entry)
        return device == self._device and bool(state & _PERMANENT)

    def _request(self, kind: int, entry: Entry, value: bytes) -> Request:
        family, key = entry
        bridge = family == AF_BRIDGE
        address, mac = (value, key) if bridge else (key, value)
        fields = {
            "family": family,
            "ifindex": self._device,
            "state": _PERMANENT | _NOARP if bridge else _PERMANENT,
            "flags": _SELF if bridge else 0,
        }
        values = [("NDA_DST", str(ip_address(address))), ("NDA_LLADDR", mac.hex(":"))]
        return Request(kind, fields, values, NLM_F_CREATE | NLM_F_REPLACE if kind == RTM_NEWNEIGH else 0)


@lru_cache(maxsize=1 << 13)
def _entries_with_ipv6(node: Address) -> tuple[tuple[Entry, bytes], ...]:
    """Returns a node's entries and their values, for a tunnel on which IPv6 is enabled."""
    mac = mac_of(node)
    entries: Mapping[Entry, bytes] = {(AF_BRIDGE, mac): node.packed, (AF_INET6, _link_local(node)): mac}
    ipv4_entries = (((int(AF_INET), node.packed), mac),) if isinstance(node, IPv4Address) else ()
    return (*((entry, value) for entry, value in entries.items()), *ipv4_entries)


@lru_cache(maxsize=1 << 13)
def _link_local(node: Address) -> bytes:
    """Returns the link-local address that the kernel derives from a node's MAC (RFC 4291, appendix A)."""
    mac = mac_of(node)
    return b"\xfe\x80" + bytes(6) + bytes([mac[0] ^ 2]) + mac[1:3] + b"\xff\xfe" + mac[3:]
