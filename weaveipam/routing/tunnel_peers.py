"""
Keeps the tunnel's neighbour and forwarding entries, one of each for every node behind it (RFC 7348).

No addresses are learned and no packets flooded, because every node derives the hardware addresses of all
others from their IP addresses.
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

from weaveipam.routing.model import Address
from weaveipam.routing.netlink import FAMILIES, Netlink, Request, attributes
from weaveipam.routing.route_table import Hop

Entry: TypeAlias = tuple[int, bytes]
"""A family and an address of it. For `AF_BRIDGE` this is a hardware address."""

_NEIGHBOUR = struct.Struct("=BxxxiHBB")
"""`ndmsg`: family, index of the device, state, flags, type."""
_DST, _LLADDR = 1, 2
"""`NDA_...`."""
_PERMANENT, _NOARP = 0x80, 0x40
_SELF = 0x02
_STAND_INS = IPv4Network("240.0.0.0/5")
"""Reserved addresses that no host has. They are only keys in the neighbour table, and in no packet."""


@lru_cache(maxsize=1 << 13)
def mac_of(node: Address) -> bytes:
    """
    The hardware address of a node in the tunnel.

    It must be the same on every node and in every release.
    """
    # The first byte means: one host, locally administered.
    return b"\x0a" + hashlib.blake2b(node.packed, digest_size=5).digest()


def hop_through(device: int, node: Address, version: int, source: Address | None) -> Hop:
    """
    The hop to a node through the tunnel.

    Args:
        device: The tunnel's index.
        node: The node's address.
        version: The family of the routed addresses, 4 or 6.
        source: This node's address in the tunnel, of that family; None if it has none yet.
    """
    same = isinstance(node, IPv4Address) and version == node.version
    return Hop(node if same else IPv6Address(_link_local(node)), device, source)


class Remotes:
    """The neighbour and forwarding entries of a tunnel."""

    def __init__(self, netlink: Netlink, device: int, version: int, *, has_ipv6: bool = True) -> None:
        """
        Reads the present entries.

        Args:
            netlink: The netlink socket.
            device: The tunnel's index.
            version: The family of the nodes' addresses, 4 or 6.
            has_ipv6: Whether the device has IPv6. If not, the kernel refuses entries of that family.

        Raises:
            OSError: the kernel refuses.
        """
        self._netlink = netlink
        self._device = device
        self._version = version
        self.has_ipv6 = has_ipv6
        self._present: dict[Entry, bytes] = {}
        """The hardware address of an IP address, or the node of a hardware address."""
        for family in (AF_INET, AF_INET6, AF_BRIDGE):
            request = Request(RTM_GETNEIGH, {"family": family}, [("NDA_IFINDEX", device)])
            for entry in netlink.read(request, self._is_ours):
                values = attributes(entry, _NEIGHBOUR.size)
                address, mac = values.get(_DST), values.get(_LLADDR)
                if address is not None and mac is not None:
                    key, value = (mac, address) if family == AF_BRIDGE else (address, mac)
                    self._present[int(family), key] = value
        self._taken = {key: mac for (family, key), mac in self._present.items() if family == AF_INET}
        """The hardware address of each IPv4 gateway that is present or planned."""

    def ipv4_gateway(self, node: Address) -> IPv4Address:
        """The gateway of a node in a tunnel without IPv6. A node with an IPv6 address gets a stand-in."""
        if isinstance(node, IPv4Address):
            return node
        mac = mac_of(node)
        gateway = _STAND_INS[int.from_bytes(mac) % _STAND_INS.num_addresses]
        while self._taken.setdefault(gateway.packed, mac) != mac:
            gateway += 1
        return gateway

    def node_behind(self, gateway: Address) -> Address:
        """The node that a gateway in the tunnel belongs to. Any other gateway is returned as it is."""
        mac = self._present.get((FAMILIES[gateway.version], gateway.packed))
        node = None if mac is None else self._present.get((AF_BRIDGE, mac))
        return gateway if node is None else ip_address(node)

    def keep(self, nodes: Iterable[Address], *, others: bool) -> int:
        """
        Makes the tunnel lead to these nodes. Returns the number of changed entries.

        Args:
            nodes: Those of the other family are ignored.
            others: Whether the tunnel also keeps its other nodes.

        Raises:
            OSError: the kernel refuses.
        """
        wanted = {
            entry: value
            for node in nodes
            if node.version == self._version
            for entry, value in self._entries(node)
        }
        fresh = [entry for entry, value in wanted.items() if self._present.get(entry) != value]
        stale = [] if others else [entry for entry in self._present if entry not in wanted]
        requests = [self._request(RTM_NEWNEIGH, entry, wanted[entry]) for entry in fresh]
        requests += [self._request(RTM_DELNEIGH, entry, self._present[entry]) for entry in stale]
        for error in self._netlink.change(requests):
            if error is not None and error.errno != errno.ENOENT:
                raise error
        self._present.update((entry, wanted[entry]) for entry in fresh)
        for entry in stale:
            del self._present[entry]
        return len(requests)

    def _entries(self, node: Address) -> Iterable[tuple[Entry, bytes]]:
        if self.has_ipv6:
            return _usual_entries(node)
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
def _usual_entries(node: Address) -> tuple[tuple[Entry, bytes], ...]:
    mac = mac_of(node)
    entries: Mapping[Entry, bytes] = {(AF_BRIDGE, mac): node.packed, (AF_INET6, _link_local(node)): mac}
    own = (((int(AF_INET), node.packed), mac),) if isinstance(node, IPv4Address) else ()
    return (*((entry, value) for entry, value in entries.items()), *own)


@lru_cache(maxsize=1 << 13)
def _link_local(node: Address) -> bytes:
    """The link-local address that the kernel derives from this hardware address (RFC 4291, appendix A)."""
    mac = mac_of(node)
    return b"\xfe\x80" + bytes(6) + bytes([mac[0] ^ 2]) + mac[1:3] + b"\xff\xfe" + mac[3:]
