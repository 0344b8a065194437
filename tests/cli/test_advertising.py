"""The endpoint that a daemon advertises. End-to-end tests change the addresses of hosts."""

from __future__ import annotations

import pytest

from weaveipam.cli.advertising import AdvertisedEndpoint
from weaveipam.protocol.values import Endpoint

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
    """Only the address in `bind` must be one of the host."""
    place = AdvertisedEndpoint(bound, advertise, [Endpoint("127.0.0.9", 1)])
    place.look()

    assert (endpoint, missing, False) == (place.endpoint, place.missing, place.alone)


@pytest.mark.parametrize(
    ("of_node", "host"),
    [("127.0.0.5", "127.0.0.5"), ("198.51.100.7", "127.0.0.1"), ("::1", "127.0.0.1"), ("", "127.0.0.1")],
)
def test_in_a_pod_it_is_the_address_of_the_node(of_node: str, host: str) -> None:
    """The host must have this address, and it must be of the daemon's family."""
    place = AdvertisedEndpoint(ANY, None, [Endpoint("127.0.0.9", 1)], {"NODE_ADDRESS": of_node})

    assert Endpoint(host, 7) == place.endpoint


def test_with_a_wildcard_it_is_the_address_towards_the_peers() -> None:
    """It stays while the host has it, even if other peers are joined."""
    place = AdvertisedEndpoint(ANY, None, [Endpoint("127.0.0.9", 1)])
    place.join = [Endpoint("192.0.2.77", 1)]
    place.look()

    assert (Endpoint("127.0.0.1", 7), False, False) == (place.endpoint, place.missing, place.alone)


def test_it_is_never_the_address_of_a_service() -> None:
    """A daemon that has lost its address does not take one of a Service instead."""
    place = AdvertisedEndpoint(ANY, None, [Endpoint("127.0.0.9", 1)], {})
    place.is_of_service = lambda host: host == "127.0.0.1"
    place.endpoint = NOWHERE
    place.look()

    assert place.endpoint.host != "127.0.0.1"
