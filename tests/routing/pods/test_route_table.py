"""Routes in a real kernel."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import ip_address, ip_network

import pytest

from simulations.testbeds.hosts.place import within
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import MAIN_TABLE
from weaveipam.routing.pods.route_table import (
    Hop,
    KernelRoute,
    RouteMark,
    delete_route,
    read_routes,
    set_route,
)

pytestmark = pytest.mark.root

MARK = RouteMark(87, 2087, MAIN_TABLE)
NEIGHBOURS = {4: ip_address("172.30.0.2"), 6: ip_address("fd30:0::2")}


@pytest.mark.parametrize("text", ["10.32.0.0/24", "10.32.0.7/32", "fd00:32::/64", "fd00:32::7/128"])
def test_a_route_is_read_as_it_was_set(host: str, text: str) -> None:
    """The kernel returns the route that was set, whichever kind of route it has replaced."""
    prefix = ip_network(text)
    hops = [Hop(None), Hop(NEIGHBOURS[prefix.version]), Hop(NEIGHBOURS[6]), Hop(None)]

    def change() -> list[list[KernelRoute]]:
        found = []
        with Netlink() as netlink:
            for hop in hops:
                netlink.apply(set_route(prefix, hop, MARK))
                found.append(read_routes(netlink, MARK, 0))
            netlink.apply(delete_route(prefix, MARK))
            return [*found, read_routes(netlink, MARK, 0)]

    assert within(host, change) == [*([KernelRoute(prefix, MARK.metric, hop)] for hop in hops), []]


def test_a_route_is_cheap_to_set(host: str, steps: Callable[[Callable[[], object]], int]) -> None:
    """A route takes few function calls, because a node that joins a large cluster sets 20,000 of them."""
    prefixes, hop = [*ip_network("10.32.0.0/16").subnets(7)], Hop(NEIGHBOURS[4])

    with within(host, Netlink) as netlink:
        calls = steps(lambda: netlink.change([set_route(prefix, hop, MARK) for prefix in prefixes]))
        assert len(prefixes) == len(read_routes(netlink, MARK, 0))

    assert calls / len(prefixes) < 100
