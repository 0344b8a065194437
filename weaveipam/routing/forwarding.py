"""
Turns on the forwarding of packets. A node needs it also before its first pod, to refuse or pass on packets.

A host that forwards IPv6 ignores router advertisements, and deletes the routes that came from them. Devices
with `accept_ra = 2` are exempt, so the devices that need advertisements get this value first. Others do not,
because pods could send advertisements to them.
"""

from __future__ import annotations

import socket
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from ring.address import Family
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import TUNNEL_DEVICE
from weaveipam.system.log import PlainLog

_SETTINGS = Path("/proc/sys/net")
_MOUNTED = Path("/host/proc/sys/net")
"""Where the DaemonSet mounts the same settings. In a container, `/proc/sys` is read-only."""
_SWITCHES = {4: "ipv4/ip_forward", 6: "ipv6/conf/all/forwarding"}
_RTF_ADDRCONF = 0x40000
"""The flag of a route that came from an advertisement."""


def keep_forwarding(versions: Collection[int], uplinks: Collection[int], log: PlainLog) -> None:
    """
    Turns forwarding on where it is off, and never off. If the kernel refuses, the log says what to do.

    Args:
        versions: Of IP, 4 and 6.
        uplinks: The indexes of the devices that lead to nodes. Their first advertisement may still come.
        log: Gets each change.
    """
    settings = _MOUNTED if _MOUNTED.is_dir() else _SETTINGS
    for version, switch in _SWITCHES.items():
        name, report = f"net.{switch.replace('/', '.')}", None
        try:
            if version in versions and _read(settings / switch) == "0":
                kept = _keep_advertisements(settings, uplinks) if switch.startswith("ipv6") else []
                (settings / switch).write_text("1")
                log(Report.info("forwarding-changed", setting=name, accept_ra=" ".join(kept)))
        except OSError as error:
            why = f"cannot change {error.filename or name}: {error.strerror}. Set {name}=1 on the host"
            report = Report.warning("forwarding-off", why=why)
        log.update(name, report)
    # A new device has the value of `default`. If this fails, `check --network` names the tunnel.
    tunnel = settings / "ipv4" / "conf" / TUNNEL_DEVICE / "forwarding"
    with suppress(OSError):
        if Family.V4 in versions and _read(tunnel) == "0":
            tunnel.write_text("1")


def _keep_advertisements(settings: Path, uplinks: Collection[int]) -> list[str]:
    """Lets the devices that use advertisements go on with that. Returns the names of those that changed."""
    routes = [line.split() for line in _read(Path("/proc/thread-self/net/ipv6_route")).splitlines()]
    devices = {route[-1] for route in routes if int(route[8], 16) & _RTF_ADDRCONF}
    devices.update(name for index, name in socket.if_nameindex() if index in uplinks)
    changed = []
    for device in sorted(devices):
        folder = settings / "ipv6" / "conf" / device
        with suppress(FileNotFoundError):  # the device is gone, or has no IPv6
            if (_read(folder / "accept_ra"), _read(folder / "forwarding")) == ("1", "0"):
                (folder / "accept_ra").write_text("2")
                changed.append(device)
    return changed


def _read(path: Path) -> str:
    return path.read_text().strip()
