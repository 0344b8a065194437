"""The routes and addresses on a pod's link, in a real kernel."""

from __future__ import annotations

import socket
from ipaddress import ip_address

import pytest

from simulations.testbeds.hosts.place import within
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.pods.pod_links import LinkPart, pod_device, read_parts

pytestmark = pytest.mark.root


@pytest.mark.parametrize("address", ["10.32.0.7", "fd00:32::7"])
@pytest.mark.parametrize("is_route", [True, False])
def test_a_part_that_is_added_is_read(host: str, address: str, *, is_route: bool) -> None:
    """An added route or address is read back on any device, but the host's uplink is not a pod's device."""

    def add_and_read() -> None:
        part = LinkPart(socket.if_nametoindex("eth0"), ip_address(address), is_route)
        with Netlink() as netlink:
            netlink.apply(part.request())
            assert [part] == read_parts(netlink)
        assert pod_device(part.device) is None

    within(host, add_and_read)
