"""The MTU of pods whose packets go through vxlan."""

from __future__ import annotations

from pathlib import Path

import pytest

from cni.install import overlay_mtu

V4_HEADER = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n"
V4_HALF = "tun0 00000000 010200C0 0003 0 0 0 00000080 0 0 0\n"
V4 = "eth0 00000000 010200C0 0003 0 0 0 00000000 0 0 0\n"
ZEROS = "0" * 32
V6_NONE = f"{ZEROS} 00 {ZEROS} 00 {ZEROS} ffffffff 00000001 00000000 00200200       lo\n"
V6 = f"{ZEROS} 00 {ZEROS} 00 fd{'0' * 30} 00000400 00000003 00000000 00000003     eth1\n"


@pytest.mark.parametrize(
    ("route", "ipv6_route", "mtu"),
    [
        (V4_HEADER + V4_HALF + V4, V6_NONE + V6, 8951),
        (V4_HEADER, V6_NONE + V6, 1390),
        (V4_HEADER, V6_NONE, 1450),
        (None, None, 1450),
    ],
)
def test_the_default_route_decides(
    tmp_path: Path, route: str | None, ipv6_route: str | None, mtu: int
) -> None:
    """
    The pod MTU is that of the default route's interface minus 50 bytes, or 70 with IPv6 alone.

    Without a default route it is 1450.
    """
    for name, text in (("route", route), ("ipv6_route", ipv6_route)):
        if text is not None:
            (tmp_path / name).write_text(text)
    for name, size in (("lo", 65536), ("tun0", 1400), ("eth0", 9001), ("eth1", 1460)):
        (tmp_path / name).mkdir()
        (tmp_path / name / "mtu").write_text(f"{size}\n")

    assert overlay_mtu(tmp_path, tmp_path) == mtu


def test_this_machine_has_an_mtu() -> None:
    """An MTU is found for this machine, whichever routes it has."""
    assert overlay_mtu() > 0
