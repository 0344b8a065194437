"""
Enables IP forwarding, which a node needs even before its first pod, to relay or reject packets for pods.

A host that forwards IPv6 ignores router advertisements, and deletes the routes that it learned from them,
except on devices with `accept_ra = 2`. So the devices that may lead to a router get that setting, whether or
not they have a link yet. Other devices do not, because pods could send advertisements to them.

The setting has no effect on `lo`, where it records until the next boot that weaveipam enabled forwarding.
Only then do devices that appear later get it too, because a host that forwards for its own reasons has never
accepted advertisements. The CNI plugin follows the same rules (`cni/native/advertised.c`).
"""

from __future__ import annotations

import socket
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from ring.address import Family
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.kernel.sysctls import NET_SYSCTLS
from weaveipam.routing.model import TUNNEL_DEVICE
from weaveipam.system.log import PlainLog

_MOUNTED_SYSCTLS = Path("/host/proc/sys/net")
"""Where the DaemonSet mounts the host's network sysctls, because `/proc/sys` is read-only in a container."""
_FORWARDING_SYSCTLS = {4: "ipv4/ip_forward", 6: "ipv6/conf/all/forwarding"}
_RTF_ADDRCONF = 0x40000
"""The flag of a route that was learned from a router advertisement."""
_NETWORK_CARDS = ("en", "eth", "em", "wl", "bond", "team", "vlan")
"""The usual name prefixes of network cards, and of their bonds and VLANs."""
_MARKER = "ipv6/conf/lo/accept_ra"
_ROUTER_SOLICITATION = bytes([133, 0, 0, 0, 0, 0, 0, 0])


def enable_forwarding(versions: Collection[int], uplinks: Collection[int], log: PlainLog) -> None:
    """
    Enables forwarding where it is disabled, and never disables it. Logs the remedy if that fails.

    Args:
        versions: The IP versions to forward, 4 or 6.
        uplinks: The indexes of the devices that lead to other nodes or have a default route.
        log: Receives each change and each failure.
    """
    settings = _writable_sysctls()
    for version, sysctl in _FORWARDING_SYSCTLS.items():
        name, report = f"net.{sysctl.replace('/', '.')}", None
        try:
            if version in versions and _read(settings / sysctl) == "0":
                kept = _prepare_ipv6(settings, uplinks) if version == Family.V6 else []
                (settings / sysctl).write_text("1")
                log(Report.info("forwarding-changed", setting=name, accept_ra=" ".join(kept)))
            elif version == Family.V6 and (kept := _adopt_new_devices(settings, uplinks)):
                log(Report.info("forwarding-changed", setting=name, accept_ra=" ".join(kept)))
        except OSError as error:
            summary = f"cannot change {error.filename or name}: {error.strerror}"
            step = f"Set {name}=1 on the host"
            if version == Family.V6:
                step += ", after you have set accept_ra=2 on each device that relies on router advertisements"
            report = Problem("forwarding-off", summary, steps=(step,))
        log.update(name, report)
    # A new device inherits the setting of `default`. If this write fails, `check --network` reports the
    # tunnel.
    tunnel = settings / "ipv4" / "conf" / TUNNEL_DEVICE / "forwarding"
    with suppress(OSError):
        if Family.V4 in versions and _read(tunnel) == "0":
            tunnel.write_text("1")


def enable_proxy_arp(device: str) -> None:
    """Enables proxy ARP on a pod's device as the CNI plugin does, for pods that an older plugin connected."""
    settings = _writable_sysctls() / "ipv4"
    with suppress(OSError):  # the pod is gone, or the sysctls are read-only
        if _read(settings / "conf" / device / "proxy_arp") == "0":
            (settings / "neigh" / device / "proxy_delay").write_text("0")
            (settings / "conf" / device / "proxy_arp").write_text("1")


def _writable_sysctls() -> Path:
    return _MOUNTED_SYSCTLS if _MOUNTED_SYSCTLS.is_dir() else NET_SYSCTLS


def _prepare_ipv6(settings: Path, uplinks: Collection[int]) -> list[str]:
    """Lets the devices that accept advertisements now continue to do so, and returns their names."""
    routes = [line.split() for line in _read(Path("/proc/thread-self/net/ipv6_route")).splitlines()]
    # Column 8 holds a route's flags in hexadecimal, and the last column is its device.
    devices = {route[-1] for route in routes if int(route[8], 16) & _RTF_ADDRCONF}
    (settings / _MARKER).write_text("2")
    return _accept_advertisements(settings, {*devices, *_outward_devices(uplinks)}, forwarding="0")


def _adopt_new_devices(settings: Path, uplinks: Collection[int]) -> list[str]:
    """Does the same for devices that have appeared since weaveipam enabled forwarding."""
    if not (settings / _MARKER).exists() or _read(settings / _MARKER) != "2":
        return []
    changed = _accept_advertisements(settings, _outward_devices(uplinks), forwarding="1")
    for device in changed:
        _solicit_routers(device)
    return changed


def _outward_devices(uplinks: Collection[int]) -> list[str]:
    return [
        name for index, name in socket.if_nameindex() if index in uplinks or name.startswith(_NETWORK_CARDS)
    ]


def _accept_advertisements(settings: Path, devices: Collection[str], *, forwarding: str) -> list[str]:
    """Changes `accept_ra` from 1 to 2 on the devices with this value of `forwarding`, and returns them."""
    changed = []
    for device in sorted(devices):
        folder = settings / "ipv6" / "conf" / device
        with suppress(FileNotFoundError):  # the device is gone, or has no IPv6
            if (_read(folder / "accept_ra"), _read(folder / "forwarding")) == ("1", forwarding):
                (folder / "accept_ra").write_text("2")
                changed.append(device)
    return changed


def _solicit_routers(device: str) -> None:
    """
    Requests an advertisement, which the kernel only does when a link comes up (RFC 4861, section 4.1).

    If that fails, as without `NET_RAW`, the host waits for the router's next periodic advertisement.
    """
    with suppress(OSError), socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as sock:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        sock.sendto(_ROUTER_SOLICITATION, ("ff02::2", 0, 0, socket.if_nametoindex(device)))


def _read(path: Path) -> str:
    return path.read_text().strip()
