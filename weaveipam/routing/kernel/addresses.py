"""Reads and changes the addresses of the host's devices."""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import lru_cache
from ipaddress import ip_interface
from typing import Any, NamedTuple

from pyroute2.netlink import NLM_F_CREATE, NLM_F_REPLACE
from pyroute2.netlink.rtnl import RTM_GETADDR, RTM_NEWADDR

from weaveipam.routing.kernel.netlink import FAMILIES, HOST_LENGTHS, Netlink, Request, attributes, integer
from weaveipam.routing.model import DeviceAddress

SERVICE_METRIC = 2087
"""The metric that marks an address as a Service address. The kernel stores it for both IP versions."""
RT_SCOPE_UNIVERSE, RT_SCOPE_LINK, RT_SCOPE_HOST = 0, 253, 254
IFA_F_NODAD, IFA_F_PERMANENT, IFA_F_NOPREFIXROUTE = 0x02, 0x80, 0x200

_IFADDR = struct.Struct("=BBBBI")
_IFA_ADDRESS, _IFA_LOCAL, _IFA_CACHEINFO, _IFA_RT_PRIORITY = 1, 2, 6, 9
_CACHEINFO = struct.Struct("=4xI8x")
"""The valid lifetime in an `ifa_cacheinfo`."""


class AddressHeader(NamedTuple):
    """The part of an address entry that is cheap to decode."""

    family: int
    length: int
    flags: int
    scope: int
    device: int

    @property
    def has_neighbours(self) -> bool:
        """Whether the address is in a subnet, other than the link-local one."""
        return self.length < HOST_LENGTHS.get(self.family, 0) and self.scope < RT_SCOPE_LINK


class AddressEntry(NamedTuple):
    """An address of this host, with its state."""

    assigned: DeviceAddress
    is_service: bool
    header: AddressHeader
    left_s: int
    """The remaining lifetime in seconds."""


def is_global(header: AddressHeader) -> bool:
    """Returns whether an address has global scope."""
    return header.scope == RT_SCOPE_UNIVERSE


def read_addresses(netlink: Netlink, keep: Callable[[AddressHeader], bool] = is_global) -> list[AddressEntry]:
    """Returns the IP addresses that `keep` accepts, in the kernel's order. Raises OSError on failure."""
    entries = ((address_header(entry), entry) for entry in netlink.read(Request(RTM_GETADDR, {})))
    return [
        decode_address(entry) for header, entry in entries if header.family in HOST_LENGTHS and keep(header)
    ]


def read_own_addresses(netlink: Netlink) -> list[DeviceAddress]:
    """Returns the host's global addresses, without Service addresses. Raises OSError on failure."""
    return [entry.assigned for entry in read_addresses(netlink) if not entry.is_service]


def address_header(entry: bytes) -> AddressHeader:
    """Decodes the header of an address message."""
    return AddressHeader._make(_IFADDR.unpack_from(entry))


def decode_address(entry: bytes) -> AddressEntry:
    """Decodes the payload of an address message."""
    header = address_header(entry)
    values = attributes(entry, _IFADDR.size)
    # An IPv6 address without a point-to-point peer has no `IFA_LOCAL`.
    return AddressEntry(
        _device_address(values.get(_IFA_LOCAL) or values[_IFA_ADDRESS], header.length, header.device),
        integer(values.get(_IFA_RT_PRIORITY)) == SERVICE_METRIC,
        header,
        *_CACHEINFO.unpack(values[_IFA_CACHEINFO]),
    )


@lru_cache(maxsize=1 << 12)  # a host can have thousands of Service addresses, which are read repeatedly
def _device_address(packed: bytes, length: int, device: int) -> DeviceAddress:
    return DeviceAddress(ip_interface((packed, length)), device)


def address_request(kind: int, assigned: DeviceAddress, *more: tuple[str, Any], **fields: int) -> Request:
    """
    Returns an `RTM_NEWADDR` or `RTM_DELADDR` request, with additional attributes and header fields.

    `RTM_NEWADDR` also renews an address that already exists.
    """
    interface, device = assigned
    fields.update(family=FAMILIES[interface.version], index=device, prefixlen=interface.network.prefixlen)
    values = [("IFA_LOCAL", str(interface.ip)), ("IFA_ADDRESS", str(interface.ip)), *more]
    return Request(kind, fields, values, NLM_F_CREATE | NLM_F_REPLACE if kind == RTM_NEWADDR else 0)


def expiry_attributes(lifetime_s: int, *, has_route: bool) -> list[tuple[str, object]]:
    """Returns the attributes of an address that is deprecated from the start, and expires unless renewed."""
    # Disable the kernel's duplicate address detection, because our own probes are much faster.
    flags = IFA_F_NODAD | (0 if has_route else IFA_F_NOPREFIXROUTE)
    lifetimes = {"ifa_preferred": 0, "ifa_valid": lifetime_s, "cstamp": 0, "tstamp": 0}
    return [("IFA_FLAGS", flags), ("IFA_CACHEINFO", lifetimes)]
