"""The uplinks that lead to other nodes, in a real kernel."""

from __future__ import annotations

import socket
import subprocess
from ipaddress import ip_address

import pytest

from simulations.testbeds.hosts.place import within
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.pods.uplinks import read_uplinks

pytestmark = pytest.mark.root

HOST = (
    "link set eth0 mtu 9000",
    "link add eth1 mtu 1400 up type veth peer other",
    "link set other up",
    "address add 172.31.0.1/24 dev eth1",
    "address add 192.0.2.1/32 dev lo",
    "address add 2001:db8:1::1/128 dev lo",
    "link add holder mtu 1300 arp off up type bridge",
    "address add 192.0.2.9/32 dev holder",
    "route add 10.1.0.0/16 nexthop via 172.30.0.254 nexthop via 172.31.0.254",
    "route add 10.2.0.0/16 via 172.30.0.254 mtu 1460",
    "route add unreachable 10.3.0.0/16",
    "route add 10.4.0.0/16 via 172.31.0.254 table 52",
    "rule add from 192.0.2.1 lookup 52",
)


@pytest.mark.parametrize(
    ("own", "device", "nodes", "expected"),
    [
        ("192.0.2.1", "lo", ["10.0.0.1"], {"eth0": 9000}),
        ("2001:db8:1::1", "lo", ["2001:db8:2::1", "10.1.0.1"], {"eth0": 9000}),
        ("192.0.2.1", "lo", ["10.1.0.1"], {"eth0": 9000, "eth1": 1400}),
        ("192.0.2.1", "lo", ["10.0.0.1", "10.2.0.1", "10.3.0.1"], {"eth0": 1460}),
        ("192.0.2.1", "lo", ["10.4.0.1"], {"eth1": 1400}),
        ("192.0.2.1", "lo", ["192.0.2.9"], {"eth0": 9000}),
        ("192.0.2.9", "holder", [], {"eth0": 9000}),
        ("172.31.0.1", "eth1", [], {"eth1": 1400}),
    ],
    ids=["default", "IPv6", "two hops", "route", "rule", "itself", "alone on a dummy", "alone on a link"],
)
def test_routes_decide(host: str, own: str, device: str, nodes: list[str], expected: dict[str, int]) -> None:
    """The uplinks and their MTUs are those of the routes to current nodes, or of the path to future ones."""

    def look() -> dict[str, int]:
        subprocess.run(["ip", "-batch", "-"], input="\n".join(HOST), text=True, check=True)
        with Netlink() as netlink:
            index = socket.if_nametoindex(device)
            found = read_uplinks(netlink, ip_address(own), index, map(ip_address, nodes), 0)
        return {socket.if_indextoname(index): mtu for index, mtu in found.items()}

    assert within(host, look) == expected
