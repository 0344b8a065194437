"""The tunnel in a real kernel."""

from __future__ import annotations

import socket
from dataclasses import replace
from ipaddress import ip_address, ip_network

import pytest

from simulations.testbeds.hosts.place import within
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import MAIN_TABLE
from weaveipam.routing.model import Address
from weaveipam.routing.pods.route_table import KernelRoute, RouteMark, read_routes, set_route
from weaveipam.routing.pods.tunnel import (
    TunnelPlan,
    delete_device,
    ensure_device,
    find_device,
    sync_addresses,
    tunnel_addresses,
)
from weaveipam.routing.pods.tunnel_peers import TunnelPeers, hop_through, mac_of

pytestmark = pytest.mark.root

MARK = RouteMark(87, 2087, MAIN_TABLE)
PLAN = TunnelPlan(node=ip_address("172.30.0.1"), mtu=1450, vni=87, port=6785)
PLANS = [PLAN, replace(PLAN, node=ip_address("fd30:0::1"), mtu=1430)]


def test_hardware_addresses_are_the_same_in_every_release() -> None:
    """Nodes of different releases derive the same hardware addresses, so these never change."""
    assert mac_of(ip_address("172.30.0.1")).hex(":") == "0a:1b:c6:bb:21:be"
    assert mac_of(ip_address("fd30::1")).hex(":") == "0a:b6:71:d1:30:42"


def test_the_device_is_made_once(host: str) -> None:
    """An existing device with the right settings is kept."""

    def change() -> list[tuple[int, str]]:
        with Netlink() as netlink:
            first = ensure_device(netlink, PLAN)
            again = ensure_device(netlink, PLAN)
            return [first, again]

    (index, done), again = within(host, change)
    assert done == "created"
    assert again == (index, "")


def test_no_device_is_left_without_its_port(host: str) -> None:
    """If another program uses the port, the kernel refuses the device. The next attempt starts again."""

    def change() -> None:
        with Netlink() as netlink:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
                other.bind(("0.0.0.0", PLAN.port))  # noqa: S104 - in a separate network namespace
                with pytest.raises(OSError, match="Address already in use"):
                    ensure_device(netlink, PLAN)
            assert find_device(netlink) == 0
            assert ensure_device(netlink, PLAN)[1] == "created"

    within(host, change)


@pytest.mark.parametrize("plan", PLANS, ids=["IPv4 nodes", "IPv6 nodes"])
@pytest.mark.parametrize("text", ["10.32.0.0/24", "fd00:32::/64"])
def test_a_route_through_the_tunnel_is_read_as_it_was_set(host: str, text: str, plan: TunnelPlan) -> None:
    """Routes lead to nodes of both families, with this node's tunnel address as source."""
    prefix = ip_network(text)
    nodes = {plan.node + 1, plan.node + 2}
    sources = {4: ip_address("10.32.9.9"), 6: ip_address("fd00:32:9::9")}

    def change() -> None:
        with Netlink() as netlink:
            device, _ = ensure_device(netlink, plan)
            sync_addresses(netlink, device, sources.values())
            assert tunnel_addresses(netlink, device) == set(sources.values())
            remotes = TunnelPeers(netlink, device, plan.node.version)
            assert remotes.reconcile({plan.node + 3}, keep_others=False) > 0
            assert remotes.reconcile(nodes, keep_others=False) > 0
            remotes = TunnelPeers(netlink, device, plan.node.version)
            assert remotes.reconcile(nodes, keep_others=False) == 0
            for node in nodes:
                hop = hop_through(device, node, prefix.version, sources[prefix.version])
                netlink.apply(set_route(prefix, hop, MARK))
                assert read_routes(netlink, MARK, device) == [KernelRoute(prefix, MARK.metric, hop)]
                assert hop.gateway is not None
                assert remotes.node_behind(hop.gateway) == node
            assert delete_device(netlink)
            assert find_device(netlink) == 0
            assert read_routes(netlink, MARK, device) == []

    within(host, change)


def test_no_two_nodes_share_a_gateway(host: str) -> None:
    """In a tunnel without IPv6, nodes whose derived gateways would collide get different, stable ones."""
    by_bits: dict[int, Address] = {}
    second = next(
        node
        for node in ip_network("fd30:7::/96")
        if by_bits.setdefault(int.from_bytes(mac_of(node)) % 2**27, node) != node
    )
    nodes = [by_bits[int.from_bytes(mac_of(second)) % 2**27], second]

    def change() -> None:
        with Netlink() as netlink:
            device, _ = ensure_device(netlink, replace(PLANS[1], mtu=1200))
            TunnelPeers(netlink, device, 6, has_ipv6=False).reconcile(nodes, keep_others=False)
            remotes = TunnelPeers(netlink, device, 6, has_ipv6=False)
            assert remotes.reconcile(reversed(nodes), keep_others=False) == 0
            assert [remotes.node_behind(remotes.ipv4_gateway(node)) for node in nodes] == nodes

    within(host, change)
