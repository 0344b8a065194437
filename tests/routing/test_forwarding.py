"""A node forwards packets, and keeps the default route that a router has advertised."""

from __future__ import annotations

import io
import json
import socket
import struct
import subprocess
import time
from pathlib import Path

import pytest

from simulations.hosts.place import within
from simulations.hosts.segments import UPLINK, Segments, set_sysctl
from support.patience import PATIENCE_S
from weaveipam.protocol.reports import Level
from weaveipam.routing.forwarding import keep_forwarding
from weaveipam.routing.log import Log

pytestmark = pytest.mark.root

SWITCHES = ("net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding")
ACCEPT_RA = f"net.ipv6.conf.{UPLINK}.accept_ra"


@pytest.fixture(autouse=True)
def _forwards_nothing(host: str) -> None:
    for name in SWITCHES:  # a new namespace can have the values of this machine
        set_sysctl(host, name, "0")


def values(host: str, *names: str) -> list[str]:
    """The values of some settings of the kernel."""
    return within(host, lambda: [Path("/proc/sys", *name.split(".")).read_text().strip() for name in names])


def keep(host: str, versions: set[int], uplink: str | None = None) -> list[str]:
    """Keeps forwarding on, and returns the events of the log."""
    stream = io.StringIO()
    log = Log("json", Level.INFO, stream)
    within(host, lambda: keep_forwarding(versions, [socket.if_nametoindex(uplink)] if uplink else [], log))
    return [json.loads(line)["event"] for line in stream.getvalue().splitlines()]


def advertise() -> None:
    """Tells the segment that this host is its default router for ten minutes (RFC 4861, section 4.2)."""
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as sender:
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        message = struct.pack("!BBHBBHII", 134, 0, 0, 64, 0, 600, 0, 0)
        sender.sendto(message, ("ff02::1", 0, 0, socket.if_nametoindex(UPLINK)))


def advertised(host: str) -> str:
    """The routes of a host that came from advertisements."""
    command = ["ip", "-6", "route", "show", "proto", "ra"]
    return within(host, lambda: subprocess.run(command, check=True, capture_output=True, text=True).stdout)


def test_only_the_families_of_pools_are_forwarded(host: str) -> None:
    """Each is turned on once, and stays on without a pool."""
    assert ["forwarding-changed"] == keep(host, {4}, UPLINK)
    assert ["1", "0", "1"] == values(host, *SWITCHES, ACCEPT_RA)

    assert ["forwarding-changed"] == keep(host, {4, 6})
    assert [] == keep(host, set())
    assert ["1", "1"] == values(host, *SWITCHES)


@pytest.mark.parametrize(("before", "after"), [("0", "0"), ("1", "2")])
def test_the_uplink_listens_as_before(host: str, before: str, after: str) -> None:
    """It accepts later advertisements, unless the operator has turned that off. Other devices do not."""
    set_sysctl(host, ACCEPT_RA, before)

    keep(host, {6}, UPLINK)

    assert [after, "1"] == values(host, ACCEPT_RA, "net.ipv6.conf.default.accept_ra")


@pytest.mark.slow
def test_an_advertised_route_stays(host: str, segments: Segments) -> None:
    """This holds also on another device than the one with the node's address."""
    router = segments.add("router", 0, 2)
    command = ["ip", "address", "add", "fe80::2/64", "dev", UPLINK, "nodad"]
    within(router, lambda: subprocess.run(command, check=True))
    ends = time.monotonic() + PATIENCE_S
    while not advertised(host):
        assert time.monotonic() < ends, "no advertisement has arrived"
        within(router, advertise)
        time.sleep(0.05)

    keep(host, {6})

    assert advertised(host).startswith("default via fe80::")
    assert ["1", "2"] == values(host, SWITCHES[1], ACCEPT_RA)
