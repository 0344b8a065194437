"""
Joins the multicast groups in which IPv6 `layer2` addresses are solicited.

Network cards and switches deliver a solicitation only to the members of its group. A socket's membership
would end with this process, so each group is joined through a proxy neighbour entry instead. Such an entry
never expires, and responds on a host with `proxy_ndp`. So it is not for the Service address, but for an
address in the discard prefix (RFC 6666) that has the same group.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Mapping
from ipaddress import IPv6Address
from typing import NamedTuple

from pyroute2.netlink import NLM_F_CREATE, NLM_F_REPLACE
from pyroute2.netlink.rtnl import RTM_DELNEIGH, RTM_GETNEIGH, RTM_NEWNEIGH

from weaveipam.routing.kernel.netlink import Netlink, Request, attributes
from weaveipam.routing.model import Address

_PREFIX = IPv6Address("100::7765:6176:6500:0").packed[:13]
_PROXY = {"family": socket.AF_INET6, "flags": 0x8}
_NEIGHBOUR = struct.Struct("=4xi4x")
"""The device index in an `ndmsg`."""
_DESTINATION = 1


class _Entry(NamedTuple):
    device: int
    address: bytes


def join_groups(netlink: Netlink, devices: Mapping[Address, Iterable[int]]) -> None:
    """Joins the group of each address on its devices. `set_groups` repeats whatever the kernel rejects."""
    netlink.change([_request(RTM_NEWNEIGH, entry) for entry in _entries(devices)])


def set_groups(netlink: Netlink, devices: Mapping[Address, Iterable[int]]) -> None:
    """Joins the missing groups, which a device loses with its carrier, and leaves all other groups."""
    dump = netlink.read(Request(RTM_GETNEIGH, _PROXY), lambda entry: _PREFIX in entry)
    present = {
        _Entry(_NEIGHBOUR.unpack_from(entry)[0], attributes(entry, _NEIGHBOUR.size)[_DESTINATION])
        for entry in dump
    }
    changed = present ^ _entries(devices)
    netlink.change([_request(RTM_DELNEIGH if entry in present else RTM_NEWNEIGH, entry) for entry in changed])


def _entries(devices: Mapping[Address, Iterable[int]]) -> set[_Entry]:
    return {
        _Entry(device, _PREFIX + address.packed[len(_PREFIX) :])
        for address, indexes in devices.items()
        if isinstance(address, IPv6Address)
        for device in indexes
    }


def _request(kind: int, entry: _Entry) -> Request:
    flags = NLM_F_CREATE | NLM_F_REPLACE if kind == RTM_NEWNEIGH else 0
    values = [("NDA_DST", str(IPv6Address(entry.address)))]
    return Request(kind, {**_PROXY, "ifindex": entry.device}, values, flags)
