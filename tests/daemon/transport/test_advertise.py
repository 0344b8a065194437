"""The endpoint that a daemon advertises. End-to-end tests change the addresses of hosts."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Callable

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.advertise import AdvertisedEndpoint
from weaveipam.daemon.transport.host_addresses import reachable_addresses

ANY = Endpoint("0.0.0.0", 7)  # noqa: S104 - not bound here
NOWHERE = Endpoint("198.51.100.7", 7)


@pytest.mark.parametrize(
    ("bound", "advertise", "endpoint", "missing"),
    [
        (Endpoint("127.0.0.1", 7), None, Endpoint("127.0.0.1", 7), False),
        (NOWHERE, None, NOWHERE, True),
        (ANY, NOWHERE, NOWHERE, False),
        (ANY, Endpoint("node.example", 9), Endpoint("node.example", 9), False),
    ],
)
def test_a_configured_endpoint_stays(
    bound: Endpoint, advertise: Endpoint | None, endpoint: Endpoint, missing: bool
) -> None:
    """A configured endpoint never changes, and only the address in `bind` must belong to the host."""
    place = AdvertisedEndpoint(bound, advertise, [Endpoint("127.0.0.9", 1)])
    place.refresh()

    assert (endpoint, missing, False) == (place.endpoint, place.missing, place.is_loopback_only)


@pytest.mark.parametrize(
    ("of_node", "host"),
    [("127.0.0.5", "127.0.0.5"), ("::1", "127.0.0.1"), ("", "127.0.0.1")],
)
def test_in_a_pod_it_is_the_address_of_the_node(of_node: str, host: str) -> None:
    """In a pod, the daemon advertises the node's address if the family matches."""
    place = AdvertisedEndpoint(ANY, None, [Endpoint("127.0.0.9", 1)], {"NODE_ADDRESS": of_node})

    assert Endpoint(host, 7) == place.endpoint


def test_with_a_wildcard_it_is_the_address_towards_the_peers() -> None:
    """With a wildcard `bind`, the route to the first peer of the same family selects the address."""
    join = [Endpoint("no-such-name.invalid", 1), Endpoint("::1", 1), Endpoint("127.0.0.9", 1)]
    place = AdvertisedEndpoint(ANY, None, join, {})

    assert (Endpoint("127.0.0.1", 7), False, False) == (place.endpoint, place.missing, place.is_loopback_only)


def test_it_is_never_the_address_of_a_service() -> None:
    """A daemon that has lost its address does not advertise a Service address instead."""
    place = AdvertisedEndpoint(ANY, None, [Endpoint("127.0.0.9", 1)], {})
    place.is_service_address = lambda host: host == "127.0.0.1"
    place.endpoint = NOWHERE
    place.refresh()

    assert place.endpoint.host != "127.0.0.1"


@pytest.mark.root
@pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}")
def test_a_look_does_not_read_all_interfaces_for_each_pod(steps: Callable[..., int]) -> None:
    """
    A scan for the host's address does not read all interfaces once per pod.

    While the uplink has no address, the daemon scans every second, and serves no request during a scan.
    """
    lines = ["address flush dev eth0"]
    for number in range(100):
        name = f"veth{number:08x}"
        lines += [f"link add {name} up type veth peer pod{number}", f"address add 10.32.0.1/32 dev {name}"]

    def readings_in_a_look() -> float:
        subprocess.run(["ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)
        place = AdvertisedEndpoint(ANY, None, [], {})
        assert place.is_loopback_only
        return steps(place.refresh) / steps(lambda: reachable_addresses(socket.AF_INET))

    with Segments(1) as lab:
        assert within(lab.add("host", 0, 1), readings_in_a_look) < 15, "two are needed"
