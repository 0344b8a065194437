"""Reads the network sysctls of this host."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

NET_SYSCTLS = Path("/proc/sys/net")


def device_sysctl(device: str, name: str) -> int:
    """Returns an IPv4 sysctl for which the kernel uses the higher of a device's value and that of `all`."""
    return max(read_sysctl(f"conf/{folder}/{name}") or 0 for folder in ("all", device))


def read_sysctl(name: str, folder: str = "ipv4") -> int | None:
    """Returns an integer sysctl below `net`, or None if it cannot be read."""
    with suppress(OSError, ValueError):
        return int((NET_SYSCTLS / folder / name).read_text())
    return None
