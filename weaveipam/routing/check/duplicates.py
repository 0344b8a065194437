"""
Uses ARP probes to detect another host that has this node's IPv4 address.

IPv6 is not probed, because the kernel does duplicate address detection itself, and the reply to a probe would
update the caches of all neighbours.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from contextlib import suppress
from ipaddress import IPv4Address

from weaveipam.routing.check.diagnosis import Duplicate
from weaveipam.routing.kernel.addresses import read_own_addresses
from weaveipam.routing.kernel.links import read_link, read_links
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import Address
from weaveipam.routing.services.driver.sockets import LinkSocket
from weaveipam.routing.services.messages import Channel, Probe

_PROBES, _GAP_S = 2, 0.06
"""The number of probes for each address, and the seconds to wait for a response to each."""


def find_duplicates(nodes: Collection[Address | None]) -> list[Duplicate]:
    """
    Returns the other hosts that respond for an address of this host that is among the node addresses `nodes`.

    The result is empty if the process lacks the NET_RAW capability.

    Raises:
        OSError: a netlink request fails.
    """
    duplicates: set[Duplicate] = set()
    with Netlink() as netlink:
        for interface, device in read_own_addresses(netlink):
            if isinstance(interface.ip, IPv4Address) and interface.ip in nodes:
                link = read_link(netlink, device)
                if link is not None and link.reach == "segment":
                    with suppress(OSError):
                        duplicates |= _probe(interface.ip, link.name, link.hardware)
        # Ignore this host's own replies, which occur if it has a second device on the segment.
        own_macs = {link.hardware for link in (read_links(netlink) if duplicates else ())}
    return sorted(duplicate for duplicate in duplicates if duplicate.hardware not in own_macs)


def _probe(address: Address, device: str, own_hardware: str) -> set[Duplicate]:
    """Sends ARP probes for an address on a device, and returns the hosts that respond."""
    channel = Channel("addresses", device, address.version)
    with LinkSocket(channel) as sockets:
        sockets.attach()
        for _ in range(_PROBES):
            sockets.probe(Probe(channel, address, IPv4Address(0), own_hardware))
            time.sleep(_GAP_S)
        return {
            Duplicate(address, device, hardware)
            for claimed, hardware in sockets.responses()
            if claimed == address
        }
