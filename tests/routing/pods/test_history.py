"""A host's routes, tunnel and forwarding depend on its present state, and not on what happened before."""

from __future__ import annotations

import io
import subprocess
from collections.abc import Iterable
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest

from ring.address import parse_cidr
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from support.histories import Step, history, ip
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import MemberRange, RoutedPool, View
from weaveipam.routing.pods.host import Host
from weaveipam.system.log import PlainLog

pytestmark = [pytest.mark.root, pytest.mark.slow]

COMMANDS = {
    "card": (["link add eno1 type veth peer far1"], ["link del eno1"]),
    "address": (["address add 172.30.0.1/24 dev eth0"], ["address del 172.30.0.1/24 dev eth0"]),
    "link": (["link set eth0 up"], ["link set eth0 down"]),
    "small mtu": (["link set eth0 mtu 1400"], ["link set eth0 mtu 1500"]),
    "default route": ([], []),
    "libvirt": (
        ["link add virbr0 up type bridge", "address add 10.32.0.201/29 dev virbr0"],
        ["link del virbr0"],
    ),
}
"""The commands that add and remove each input of the host."""
NODES = {"near": "172.30.0.2", "far": "172.30.1.1", "stray": "10.32.0.77"}
RANGES = {"10.32.0.0/24": "pods", "172.30.0.0/25": "pods", "fd00:32::/112": "pods", "10.40.0.0/24": "more"}
OWNERS = {
    "10.32.0.0/26": "one",
    "10.32.0.64/26": "near",
    "10.32.0.128/25": "far",
    "10.40.0.0/24": "far",
    "fd00:32::/113": "near",
}
INPUTS = [*COMMANDS, *NODES, *RANGES]
SOURCES = {4: ip_address("10.32.0.9"), 6: ip_address("fd00:32::8009")}


def view_of(present: set[str]) -> View:
    """The view with the nodes and ranges that are present."""
    nodes = {"one": "172.30.0.1"} | {name: host for name, host in NODES.items() if name in present}
    pools = (
        RoutedPool(name, tuple(ip_network(it) for it in RANGES if it in present and RANGES[it] == name))
        for name in ("more", "pods")
    )
    return View(
        version="1",
        name="one",
        state="ready",
        ready=True,
        known=True,
        pools=tuple(pool for pool in pools if pool.prefixes),
        unrouted={},
        nodes={name: ip_address(host) for name, host in nodes.items()},
        owned=tuple(
            MemberRange(*parse_cidr(text)[:2], name) for text, name in OWNERS.items() if name in nodes
        ),
        lent=(),
    )


def final_state(steps: Iterable[Step], *, runs_meanwhile: bool) -> object:
    """Takes the calling thread's host through the steps, and returns what the last reconciliation leaves."""
    ip("address flush dev eth0", "link set eth0 down")
    for name in ("ipv4/ip_forward", "ipv6/conf/all/forwarding"):
        Path("/proc/sys/net", name).write_text("0")
    present: set[str] = set()
    with Netlink() as netlink:

        def start() -> tuple[Host, PlainLog]:
            log = PlainLog("json", Level.INFO, io.StringIO())
            return Host(RoutesConfig(), netlink, log), log

        host, log = start()
        for action, name in steps:
            if action == "restart":
                host, log = start()
            if name:
                present ^= {name}
                ip(*COMMANDS.get(name, ([], []))[action == "remove"])
            ip("route flush exact 0.0.0.0/0")
            if present >= {"address", "link", "default route"}:
                ip("route add default via 172.30.0.254")
            if runs_meanwhile:
                host.reconcile(view_of(present), SOURCES, "a test")
        result = host.reconcile(view_of(present), SOURCES, "a test")
    return result, sorted(map(str, log.standing())), kernel_state()


def kernel_state() -> list[str]:
    """Our routes, the tunnel with its addresses and peers, and the sysctls of forwarding."""
    script = """
        ip -4 route show proto 87; ip -6 route show proto 87; ip -brief link show weaveipam0
        ip -brief address show weaveipam0 scope global; ip neighbour show dev weaveipam0 nud permanent
        bridge fdb show dev weaveipam0; ip link show weaveipam0 | grep -o 'mtu [0-9]*'
        cd /proc/sys/net; grep . ipv?/conf/*/forwarding ipv6/conf/*/accept_ra
    """
    output = subprocess.run(["sh", "-ec", script], check=True, capture_output=True, text=True).stdout
    return sorted(output.splitlines())


@pytest.mark.parametrize("seed", range(30))
def test_any_history_ends_like_a_fresh_start(host: str, seed: int) -> None:
    """In whatever order the inputs appear or are briefly missing, the host ends as after a reboot."""
    ended = within(host, lambda: final_state(history(seed, INPUTS), runs_meanwhile=True))

    with Segments(2) as lab:
        boot: list[Step] = [("add", name) for name in INPUTS]
        fresh = within(lab.add("one", 0, 1), lambda: final_state(boot, runs_meanwhile=False))

    assert ended == fresh
