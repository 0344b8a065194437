"""
Returns an address to kube-proxy's IPVS device when it leaves this host's interface.

IPVS serves only the addresses that the host has. kube-proxy takes an address off its own device while another
interface has it, and would put it back only at its next synchronization, which can take minutes. Until
then, the connections that are handed over would stall, as would an address that has become `layer2`.
"""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Container
from contextlib import suppress
from ipaddress import ip_address, ip_interface
from pathlib import Path

from pyroute2.netlink.rtnl import RTM_NEWADDR

from weaveipam.routing.kernel.addresses import address_request
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import Address, DeviceAddress

_TABLE = Path("/proc/thread-self/net/ip_vs")
_VIRTUAL_SERVER = re.compile(r"^(?:TCP|UDP|SCTP) +\[?([0-9A-Fa-f:]+)\]?:[0-9A-F]{4} ", re.MULTILINE)
_SYNC_S = 60.0
"""The longest that a synchronization of kube-proxy is expected to take."""


class IpvsReturns:
    """
    The addresses that have recently been returned.

    A synchronization that began while an address was on its interface can remove it from the device again.
    """

    def __init__(self, netlink: Netlink) -> None:
        self._netlink = netlink
        self.recent: dict[Address, float] = {}

    def add(self, device: int, addresses: Collection[Address]) -> None:
        """Returns addresses to the device. kube-proxy manages them from then on."""
        self.recent |= dict.fromkeys(addresses, time.monotonic() + _SYNC_S)
        self._bind(device, addresses)

    def repeat(self, device: int, on_interfaces: Container[Address]) -> None:
        """Returns the recent addresses again, unless they are back on an interface."""
        now = time.monotonic()
        self.recent = {key: at for key, at in self.recent.items() if now < at and key not in on_interfaces}
        self._bind(device, self.recent)

    def _bind(self, device: int, addresses: Collection[Address]) -> None:
        with suppress(FileNotFoundError):  # the device is left over, and IPVS is not loaded
            served = virtual_addresses(_TABLE.read_text()).intersection(addresses) if addresses else ()
            assigned = (DeviceAddress(ip_interface(address), device) for address in served)
            self._netlink.change([address_request(RTM_NEWADDR, it) for it in assigned])


def virtual_addresses(table: str) -> set[Address]:
    """
    Returns the addresses of the virtual servers in the content of `/proc/net/ip_vs`.

    >>> virtual_addresses("TCP  C00002C8:0050 rr ")
    {IPv4Address('192.0.2.200')}
    >>> virtual_addresses("UDP  [2001:0db8:0000:0000:0000:0000:0000:0200]:0035 rr ")
    {IPv6Address('2001:db8::200')}
    """
    return {ip_address(bytes.fromhex(text.replace(":", ""))) for text in _VIRTUAL_SERVER.findall(table)}
