"""The choice between a direct route and the tunnel for each node."""

from __future__ import annotations

from ipaddress import ip_address, ip_interface, ip_network

import pytest

from weaveipam.routing.model import DeviceAddress, NodeRoute
from weaveipam.routing.pods.route_table import Hop
from weaveipam.routing.pods.tunnel_choice import NextHops
from weaveipam.routing.pods.underlay import Underlay

OWN, NEAR, FAR = (ip_address(text) for text in ("172.30.0.1", "172.30.0.2", "172.30.1.1"))
UNDERLAY = Underlay((DeviceAddress(ip_interface("172.30.0.1/24"), 2),), ())
SOURCES = {4: ip_address("10.32.0.9")}
TUNNEL = 7


@pytest.mark.parametrize(
    ("mode", "near", "far"),
    [
        ("auto", Hop(NEAR), Hop(FAR, TUNNEL, SOURCES[4])),
        ("vxlan", Hop(NEAR, TUNNEL, SOURCES[4]), Hop(FAR, TUNNEL, SOURCES[4])),
    ],
)
def test_the_tunnel_is_for_those_who_are_no_neighbours(mode: str, near: Hop, far: Hop) -> None:
    """Neighbours are reached directly, unless the tunnel is configured for all nodes."""
    ways = NextHops(mode, UNDERLAY, OWN, SOURCES, TUNNEL)
    pods = ip_network("10.32.0.0/24")

    assert (near, far) == (ways.hop(NodeRoute(pods, NEAR)), ways.hop(NodeRoute(pods, FAR)))
    assert ways.hop(NodeRoute(pods, None)) == Hop(None)


def test_what_no_way_leads_to_is_unreachable() -> None:
    """Without a tunnel, packets to distant nodes are refused, and do not go to the default gateway."""
    ways = NextHops("direct", UNDERLAY, OWN, {})

    assert ways.hop(NodeRoute(ip_network("10.32.0.0/24"), FAR)) == Hop(None)
    assert ways.far([NEAR, FAR], [4]) == {FAR}
    assert ways.far([NEAR, FAR], [4, 6]) == {NEAR, FAR}, "IPv6 has no way by an IPv4 address"


@pytest.mark.parametrize(("mode", "is_direct"), [("auto", False), ("direct", True)])
def test_a_vpn_needs_the_tunnel(mode: str, is_direct: bool) -> None:
    """Nodes on a VPN are reached through the tunnel, unless direct routes are configured."""
    vpn = Underlay(UNDERLAY.assigned, (), without_segment=frozenset({2}))

    assert NextHops(mode, vpn, OWN, SOURCES, TUNNEL).is_direct(NEAR, 4) is is_direct
