"""Manages the VXLAN device, which carries pod traffic to nodes that are not neighbours, and its addresses."""

from __future__ import annotations

import errno
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_interface

from pyroute2.netlink import NLM_F_CREATE, NLM_F_EXCL
from pyroute2.netlink.rtnl import RTM_DELADDR, RTM_NEWADDR, RTM_NEWLINK

from weaveipam.routing.kernel.addresses import IFA_F_NODAD, address_request, read_addresses
from weaveipam.routing.kernel.links import UP, change_link, delete_link, read_link
from weaveipam.routing.kernel.netlink import Netlink, Request, integer
from weaveipam.routing.model import TUNNEL_DEVICE, Address, DeviceAddress, DeviceState
from weaveipam.routing.pods.tunnel_peers import mac_of

DEVICE = TUNNEL_DEVICE
OVERHEAD_BYTES: Mapping[int, int] = {4: 50, 6: 70}
"""The bytes that encapsulation adds to a packet, by the IP version of the node addresses."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TunnelPlan:
    """The desired settings of the tunnel device."""

    node: Address
    """This node's address, which is the outer source address of tunnelled packets."""
    mtu: int
    vni: int
    port: int
    advertised_address: Address | None = None
    """The address at which other nodes reach this node. It can differ from `node`, for example behind NAT."""

    @property
    def mac(self) -> str:
        """The tunnel's MAC address, which other nodes derive from this node's address in the same way."""
        return mac_of(self.advertised_address or self.node).hex(":")


def find_device(netlink: Netlink) -> int:
    """Returns the index of the tunnel device, or 0 if it does not exist."""
    link = read_link(netlink, DEVICE)
    return 0 if link is None else link.number


def ensure_device(netlink: Netlink, plan: TunnelPlan) -> tuple[int, str]:
    """
    Creates or updates the tunnel. Returns its index and a description of the change, empty if there was none.

    Raises:
        OSError: the kernel rejects a change.
    """
    link = read_link(netlink, DEVICE)
    change = ""
    if link is not None and (difference := _difference(link, plan)):
        delete_link(netlink, link.number)
        link, change = None, f"recreated, because it had {difference}"
    if link is None:
        # If the device cannot be brought up because its port is in use, the kernel discards it.
        netlink.apply(_create_request(plan))
        return find_device(netlink), change or "created"
    if link.mtu != plan.mtu or not link.is_up:
        change_link(netlink, link.number, ("IFLA_MTU", plan.mtu))
        change = (
            f"its MTU was {link.mtu} and is {plan.mtu}" if link.is_up else "brought up, because it was down"
        )
    return link.number, change


def delete_device(netlink: Netlink) -> bool:
    """
    Deletes the tunnel, and returns whether it existed.

    Raises:
        OSError: the kernel rejects the change.
    """
    index = find_device(netlink)
    if index:
        delete_link(netlink, index)
    return bool(index)


def _create_request(plan: TunnelPlan) -> Request:
    # Set the MAC address at creation, because systemd-udevd then does not replace it.
    local = "IFLA_VXLAN_LOCAL" if isinstance(plan.node, IPv4Address) else "IFLA_VXLAN_LOCAL6"
    data = [
        ["IFLA_VXLAN_ID", plan.vni],
        ["IFLA_VXLAN_PORT", plan.port],
        ["IFLA_VXLAN_LEARNING", 0],
        [local, str(plan.node)],
    ]
    info = [["IFLA_INFO_KIND", "vxlan"], ["IFLA_INFO_DATA", {"attrs": data}]]
    return Request(
        RTM_NEWLINK,
        UP,
        [
            ("IFLA_IFNAME", DEVICE),
            ("IFLA_ADDRESS", plan.mac),
            ("IFLA_MTU", plan.mtu),
            ("IFLA_LINKINFO", {"attrs": info}),
        ],
        NLM_F_CREATE | NLM_F_EXCL,
    )


def _difference(link: DeviceState, plan: TunnelPlan) -> str:
    """Describes the wrong settings that require recreating the device. Empty if there are none."""
    if link.kind != "vxlan":
        return f"the kind {link.kind or None}"
    local = link.settings["local"] or link.settings["local6"]
    settings = {
        "the hardware address": (link.hardware, plan.mac),
        "the VNI": (integer(link.settings["id"]), plan.vni),
        "the port": (int.from_bytes(link.settings["port"]), plan.port),
        "the node address": (ip_address(local) if local else None, plan.node),
        "learning": (integer(link.settings["learning"]), 0),
    }
    return ", ".join(f"{name} {actual}" for name, (actual, wanted) in settings.items() if actual != wanted)


def tunnel_addresses(netlink: Netlink, device: int) -> set[Address]:
    """
    Returns the addresses of the tunnel, except its link-local address.

    Raises:
        OSError: the kernel rejects the request.
    """
    assigned = (entry.assigned for entry in read_addresses(netlink, lambda header: header.device == device))
    return {address.interface.ip for address in assigned if not address.interface.is_link_local}


def sync_addresses(netlink: Netlink, device: int, addresses: Collection[Address]) -> None:
    """
    Adds `addresses` to the tunnel, and removes all others except its link-local address.

    Raises:
        OSError: the kernel rejects a change.
    """
    present = tunnel_addresses(netlink, device)
    for address in present - set(addresses):
        netlink.apply(_address_request(RTM_DELADDR, device, address), errno.EADDRNOTAVAIL)
    for address in set(addresses) - present:
        netlink.apply(_address_request(RTM_NEWADDR, device, address), errno.EEXIST)


def _address_request(kind: int, device: int, address: Address) -> Request:
    # Duplicate address detection is unnecessary, because the daemon has allocated the address.
    flags = IFA_F_NODAD if isinstance(address, IPv6Address) else 0
    return address_request(kind, DeviceAddress(ip_interface(address), device), flags=flags)
