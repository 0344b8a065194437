"""Reads and changes the host's network devices. The functions raise OSError if the kernel rejects them."""

from __future__ import annotations

import errno
import socket
import struct
from contextlib import suppress
from typing import Literal

from pyroute2.netlink.rtnl import RTM_DELLINK, RTM_GETLINK, RTM_NEWLINK

from weaveipam.routing.kernel.netlink import Netlink, Request, attributes, integer, string
from weaveipam.routing.kernel.packets import ETHERNET
from weaveipam.routing.model import DeviceState

_IFINFO = struct.Struct("=2xHiI4x")
"""The hardware type, index and flags in an `ifinfomsg`."""
_IFF_UP, _IFF_LOOPBACK, _IFF_POINTOPOINT, _IFF_NOARP, _IFF_SLAVE = 0x1, 0x8, 0x10, 0x80, 0x800
_IFF_RUNNING, _IFF_LOWER_UP = 0x40, 0x10000
"""After a loss of carrier, the kernel clears `_IFF_RUNNING` up to a second later than `_IFF_LOWER_UP`."""
_IFLA_ADDRESS, _IFLA_IFNAME, _IFLA_MTU, _IFLA_MASTER, _IFLA_LINKINFO, _IFLA_IFALIAS = 1, 3, 4, 10, 18, 20
_IFLA_LINK, _IFLA_LINK_NETNSID = 5, 37
_IFLA_INFO_KIND, _IFLA_INFO_DATA, _IFLA_MACVLAN_MODE, _MACVLAN_MODE_BRIDGE = 1, 2, 1, 4
_SETTINGS = {"vxlan": {"id": 1, "local": 4, "learning": 7, "port": 15, "local6": 17}}
"""The attributes in `DeviceState.settings`, by the kind of device."""
UP = {"flags": _IFF_UP, "change": _IFF_UP}
NO_ARP = {"flags": _IFF_NOARP, "change": _IFF_NOARP}


def read_links(netlink: Netlink) -> list[DeviceState]:
    """Returns all devices."""
    return [decode_link(entry) for entry in netlink.read(Request(RTM_GETLINK, {}))]


def read_link(netlink: Netlink, device: int | str) -> DeviceState | None:
    """Returns the device with this index or name, or None if it does not exist."""
    if isinstance(device, int):
        entry = netlink.get(Request(RTM_GETLINK, {"index": device}))
    else:
        entry = netlink.get(Request(RTM_GETLINK, {}, [("IFLA_IFNAME", device)]))
    return None if entry is None else decode_link(entry)


def name_of(device: int) -> str:
    """Returns the name of the device with this index, or a placeholder if it has just been deleted."""
    with suppress(OSError):
        return socket.if_indextoname(device)
    return f"if{device}"


def decode_link(entry: bytes) -> DeviceState:
    """Decodes the payload of a link message."""
    hardware_type, number, flags = _IFINFO.unpack_from(entry)
    values = attributes(entry, _IFINFO.size)
    info = attributes(values.get(_IFLA_LINKINFO, b""))
    kind = string(info.get(_IFLA_INFO_KIND))
    data = attributes(info.get(_IFLA_INFO_DATA, b""))
    uses_arp = hardware_type == ETHERNET and not flags & _IFF_NOARP
    has_siblings = kind == "macvlan" and integer(data.get(_IFLA_MACVLAN_MODE)) == _MACVLAN_MODE_BRIDGE
    return DeviceState(
        string(values.get(_IFLA_IFNAME)),
        number,
        values.get(_IFLA_ADDRESS, b"").hex(":") if uses_arp else "",
        integer(values.get(_IFLA_MTU)),
        _reach(flags),
        is_up=bool(flags & _IFF_UP),
        has_carrier=bool(flags & _IFF_RUNNING and flags & _IFF_LOWER_UP),
        port_of=("bond" if flags & _IFF_SLAVE else "other") if _IFLA_MASTER in values else "",
        kind=kind,
        alias=string(values.get(_IFLA_IFALIAS)),
        settings={name: data.get(key, b"") for name, key in _SETTINGS.get(kind, {}).items()},
        parent=integer(values.get(_IFLA_LINK)) if has_siblings and _IFLA_LINK_NETNSID not in values else 0,
    )


def _reach(flags: int) -> Literal["segment", "peer", "loopback", "nothing"]:
    if flags & _IFF_LOOPBACK:
        return "loopback"
    if flags & _IFF_POINTOPOINT:
        return "peer"
    return "nothing" if flags & _IFF_NOARP else "segment"


def change_link(netlink: Netlink, device: int, *values: tuple[str, object]) -> None:
    """Brings a device up, and sets some attributes, which have pyroute2's names."""
    netlink.apply(Request(RTM_NEWLINK, {"index": device, **UP}, values))


def delete_link(netlink: Netlink, device: int) -> None:
    """Deletes a device, unless it is already gone."""
    netlink.apply(Request(RTM_DELLINK, {"index": device}), errno.ENODEV)
