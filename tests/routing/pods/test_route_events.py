"""Events of a real kernel."""

from __future__ import annotations

import socket
import subprocess

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import set_sysctl
from weaveipam.routing.pods.route_events import RouteEvents

pytestmark = pytest.mark.root


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("ip route add 10.1.0.0/24 via 172.30.0.2 proto 87", "a route was changed by another program"),
        ("ip route add 10.1.0.0/24 via 172.30.0.2 proto static", ""),
        ("ip addr add 10.2.0.1/24 dev eth0", "an address of this host has changed"),
        ("ip addr add 10.2.0.1/32 dev lo", ""),
        ("ip link set eth0 mtu 1400", "a network device has changed"),
        ("ip link add veth7 type veth peer name veth8", ""),
    ],
)
def test_only_what_may_cost_routes_is_a_reason(host: str, command: str, reason: str) -> None:
    """Changes of the host's network cause a check of all routes. Pods that start and end do not."""
    # Otherwise the kernel reports a link-local address one or two seconds later.
    set_sysctl(host, "net.ipv6.conf.eth0.disable_ipv6", "1")

    def look() -> str:
        with RouteEvents(protocol=87, own_port=1) as events:
            eth0 = socket.if_nametoindex("eth0")
            events.consume([])
            subprocess.run(command.split(), check=True)
            return events.consume([eth0])

    assert within(host, look) == reason
