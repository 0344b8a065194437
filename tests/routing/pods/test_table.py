"""Our routes in a table of a real kernel."""

from __future__ import annotations

import io
import json
from ipaddress import ip_address, ip_network

import pytest

from simulations.testbeds.hosts.place import within
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import NodeRoute
from weaveipam.routing.pods.route_table import Hop, KernelRoute, RouteMark, RouteTable
from weaveipam.system.log import PlainLog

pytestmark = pytest.mark.root

NEAR, LOST = (
    NodeRoute(ip_network("10.32.0.0/25"), ip_address("172.30.0.2")),
    NodeRoute(ip_network("10.32.1.0/24"), None),
)
NOWHERE = NodeRoute(ip_network("10.32.2.0/24"), ip_address("192.0.2.1"))


def test_routes_become_those_wanted(host: str) -> None:
    """
    Each rejected route is counted and reported.

    Neither a rejected route nor one with an old metric stops the others.
    """
    out = io.StringIO()

    def change() -> list[list[KernelRoute]]:
        found = []
        with Netlink() as netlink:
            log = PlainLog("json", Level.INFO, out)
            old, new = (RouteTable(netlink, RouteMark(87, metric, 100_000), log) for metric in (50, 60))
            hop = lambda route: Hop(route.node)  # noqa: E731 - of a route without a tunnel
            assert old.reconcile(old.read(), [LOST], hop, "a test") == 0
            for wanted, refused in (([NEAR, LOST, NOWHERE], 1), ([NEAR], 0), ([NEAR], 0), ([], 0)):
                assert new.reconcile(new.read(), wanted, hop, "a test") == refused
                found.append(new.read())
        return found

    near, lost = KernelRoute(NEAR.prefix, 60, Hop(NEAR.node)), KernelRoute(LOST.prefix, 60, Hop(None))
    assert within(host, change) == [[near, lost], [near], [near], []]
    lines = [json.loads(line) for line in out.getvalue().splitlines()]
    assert [line["event"] for line in lines] == ["routes-changed", "routes-refused", *["routes-changed"] * 3]
    assert lines[1]["prefix"] == "10.32.2.0/24"
