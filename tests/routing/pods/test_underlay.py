"""The network of a host."""

from __future__ import annotations

from ipaddress import ip_address, ip_network

import pytest

from simulations.testbeds.hosts.place import within
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.pods.overlaps import Surroundings
from weaveipam.routing.pods.underlay import Underlay, read_underlay

OWN = ip_address("172.30.0.1")


@pytest.fixture
def underlay(host: str) -> Underlay:
    """The network of host 1 on segment 0."""

    def look() -> Underlay:
        with Netlink() as netlink:
            return read_underlay(netlink, OWN, 0)

    return within(host, look)


@pytest.mark.root
def test_neighbours_are_on_the_segment(underlay: Underlay) -> None:
    """Nodes on the same segment are neighbours, in both families. Nodes behind a router are not."""
    neighbours = {"172.30.0.2": True, "fd30:0::2": True, "172.30.1.1": False, "fd30:1::1": False}

    assert neighbours == {text: underlay.is_neighbour(ip_address(text)) for text in neighbours}
    assert not underlay.is_neighbour(OWN)
    assert {str(gateway) for gateway in underlay.gateways} == {"172.30.0.254", "fd30::254"}


@pytest.mark.root
@pytest.mark.parametrize(
    ("pool", "is_named", "threat"),
    [
        ("172.30.1.0/24", False, "172.30.1.7, the address of a node"),
        ("172.30.1.0/24", True, None),
        ("172.30.0.254/32", True, "172.30.0.254, the default gateway"),
        ("172.30.0.0/16", True, "172.30.0.1, the address of a node"),
        ("10.32.0.0/16", False, None),
        ("172.30.0.128/26", False, None),
    ],
)
def test_a_pool_that_cuts_hosts_off_is_refused(
    underlay: Underlay, pool: str, is_named: bool, threat: str | None
) -> None:
    """
    A pool that would make hosts unreachable is rejected with a message that names them.

    A part of a segment without hosts is allowed.
    """
    surroundings = Surroundings(underlay, [OWN], [ip_address("172.30.1.7")])
    why = surroundings.why_refused(ip_network(pool), is_named=is_named)

    assert why is None if threat is None else why is not None and f"{pool} contains {threat}" in why


def test_a_pool_with_addresses_of_services_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """In a Kubernetes pod, a pool with cluster IPs is rejected, naming a Service that each cluster has."""
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.43.0.1")
    nothing = Surroundings(Underlay((), ()), [], [])

    assert nothing.why_refused(ip_network("10.42.0.0/16"), is_named=True) is None
    assert "10.43.0.1" in (nothing.why_refused(ip_network("10.32.0.0/12"), is_named=True) or "")
