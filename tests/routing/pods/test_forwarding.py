"""A node forwards packets, and keeps the default route that a router has advertised."""

from __future__ import annotations

import io
import json
import re
import socket
import subprocess
from pathlib import Path

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import UPLINK, Segments, set_sysctl
from simulations.testbeds.waiting import wait_until
from support.advertisements import advertise, advertised
from support.histories import ip
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.pods.forwarding import enable_forwarding
from weaveipam.system.log import PlainLog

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
    log = PlainLog("json", Level.INFO, stream)
    within(host, lambda: enable_forwarding(versions, [socket.if_nametoindex(uplink)] if uplink else [], log))
    return [json.loads(line)["event"] for line in stream.getvalue().splitlines()]


def test_only_the_families_of_pools_are_forwarded(host: str) -> None:
    """Forwarding is enabled once for each family with a pool, and stays enabled when the pool is gone."""
    assert ["forwarding-changed"] == keep(host, {4}, UPLINK)
    assert ["1", "0", "1"] == values(host, *SWITCHES, ACCEPT_RA)

    assert ["forwarding-changed"] == keep(host, {4, 6})
    assert [] == keep(host, set())
    assert ["1", "1"] == values(host, *SWITCHES)


@pytest.mark.parametrize(("before", "after"), [("0", "0"), ("1", "2")])
def test_the_uplink_listens_as_before(host: str, before: str, after: str) -> None:
    """Only the uplink still accepts router advertisements, unless the operator has disabled that."""
    set_sysctl(host, ACCEPT_RA, before)

    keep(host, {6}, UPLINK)

    assert [after, "1"] == values(host, ACCEPT_RA, "net.ipv6.conf.default.accept_ra")


@pytest.mark.slow
def test_an_advertised_route_stays(host: str, segments: Segments) -> None:
    """An advertised default route stays, even on another device than the one with the node's address."""
    advertise(segments.add("router", 0, 2), UPLINK, host)

    keep(host, {6})

    assert advertised(host).startswith("default via fe80::")
    assert ["1", "2"] == values(host, SWITCHES[1], ACCEPT_RA)


def test_a_link_that_comes_up_late_listens(host: str) -> None:
    """A card without a link accepts advertisements later, but a bridge for containers does not."""
    within(host, lambda: ip(f"link set {UPLINK} down", "link add cni0 type bridge"))

    keep(host, {6})

    assert ["1", "2", "1"] == values(host, SWITCHES[1], ACCEPT_RA, "net.ipv6.conf.cni0.accept_ra")


@pytest.mark.parametrize(("by_operator", "after"), [(False, "2"), (True, "1")])
def test_a_device_that_appears_later_listens(host: str, by_operator: bool, after: str) -> None:
    """A new uplink accepts advertisements, unless the host would forward without weaveipam too."""
    if by_operator:
        set_sysctl(host, SWITCHES[1], "1")
    keep(host, {6})
    within(host, lambda: ip("link add br0 type bridge"))

    keep(host, {6}, "br0")

    assert [after] == values(host, "net.ipv6.conf.br0.accept_ra")


@pytest.mark.slow
def test_a_device_that_was_up_already_asks_for_routers(host: str) -> None:
    """The host does not wait minutes for the next periodic advertisement."""

    def solicitations() -> int:
        counters = within(host, Path("/proc/thread-self/net/dev_snmp6/bond0").read_text).split()
        return int(counters[counters.index("Icmp6OutType133") + 1]) if "Icmp6OutType133" in counters else 0

    keep(host, {6})
    within(host, lambda: ip("link add bond0 type veth peer far0", "link set far0 up"))
    set_sysctl(host, "net.ipv6.conf.bond0.router_solicitations", "0")
    within(host, lambda: ip("link set bond0 up", "address add fe80::1/64 dev bond0 nodad"))
    routes = Path("/proc/thread-self/net/ipv6_route")
    wait_until(lambda: re.search(r"(?m)^ff00.*bond0$", within(host, routes.read_text)))

    keep(host, {6})

    assert solicitations() == 1


def test_the_tunnel_forwards_whatever_the_default_is(host: str) -> None:
    """The tunnel forwards whatever the default is, or pods would get no packets from other segments."""
    keep(host, {4})
    set_sysctl(host, "net.ipv4.conf.default.forwarding", "0")
    within(host, lambda: subprocess.run(["ip", "link", "add", "weaveipam0", "type", "bridge"], check=True))

    keep(host, {4})

    assert ["1"] == values(host, "net.ipv4.conf.weaveipam0.forwarding")
