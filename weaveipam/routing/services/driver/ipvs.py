"""
Returns an address to kube-proxy's IPVS device when it leaves this host's interface.

IPVS serves only the addresses that the host has. kube-proxy takes an address off its own device while another
interface has it, and would put it back only at its next synchronization, which can take minutes. Until
then, the connections that are handed over would stall, as would an address that has become `layer2`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address, ip_interface
from pathlib import Path

from pyroute2.netlink.rtnl import RTM_NEWADDR

from weaveipam.routing.kernel.addresses import address_request
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import Address, DeviceAddress

_TABLE = Path("/proc/thread-self/net/ip_vs")
_VIRTUAL_SERVER = re.compile(r"^(?:TCP|UDP|SCTP) +\[?([0-9A-Fa-f:]+)\]?:[0-9A-F]{4} ", re.MULTILINE)


def return_to_ipvs(netlink: Netlink, device: int, addresses: Iterable[Address]) -> None:
    """Adds the addresses that have a virtual server to the device. kube-proxy manages them from then on."""
    with suppress(FileNotFoundError):  # the device is left over, and IPVS is not loaded
        served = virtual_addresses(_TABLE.read_text()).intersection(addresses)
        netlink.change(
            [address_request(RTM_NEWADDR, DeviceAddress(ip_interface(it), device)) for it in served]
        )


def virtual_addresses(table: str) -> set[Address]:
    """
    Returns the addresses of the virtual servers in the content of `/proc/net/ip_vs`.

    >>> virtual_addresses("TCP  C00002C8:0050 rr ")
    {IPv4Address('192.0.2.200')}
    >>> virtual_addresses("UDP  [2001:0db8:0000:0000:0000:0000:0000:0200]:0035 rr ")
    {IPv6Address('2001:db8::200')}
    """
    return {ip_address(bytes.fromhex(text.replace(":", ""))) for text in _VIRTUAL_SERVER.findall(table)}
