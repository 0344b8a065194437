"""A range that all nodes allocate from does not depend on the node that has its only pod."""

from __future__ import annotations

import json
from typing import Any

import pytest

from cni.add_request import for_interface, read_request
from ring.address import Family
from support.cluster import Cluster
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Want
from weaveipam.core.protocol.values import RingId

WHEREABOUTS = {"range": "192.168.2.0/24", "range_start": "192.168.2.30", "range_end": "192.168.2.70"}
HOST_LOCAL = {"subnet": "192.168.2.0/24", "rangeStart": "192.168.2.30", "rangeEnd": "192.168.2.70"}


def wants_of(ipam: Any, interface: str = "net1") -> tuple[Want, ...]:
    """What the CNI plugin requests for an `ipam` block."""
    stdin = json.dumps({"cniVersion": "1.0.0", "name": "lan", "ipam": ipam}).encode()
    return for_interface(read_request(stdin, ()), interface).wants


@pytest.mark.slow
@pytest.mark.parametrize("addresses", ["192.168.2.0/24", "192.168.2.30-192.168.2.70"])
@pytest.mark.parametrize(("first", "second"), ["ab", "bc", "ca"])
def test_pods_restart_elsewhere_when_their_node_fails(addresses: str, first: str, second: str) -> None:
    """
    When the node with the only pod fails, at least 19 of the 41 addresses remain available.

    This holds whoever owned them, and ownership is stable before the failure.
    """
    made, wants, ring = Cluster(), wants_of(WHEREABOUTS), RingId("default", Family.V4)
    made.form("abc", parse_pool({"name": "lan", "ranges": addresses, "manual": True}))
    made.run(2)
    made.allocate(first, "k", Allocate("k", wants=wants))
    made.run(30)
    owners = [(run.start, run.owner) for run in made.ring(first, ring).runs]
    made.run(30)
    assert owners == [(run.start, run.owner) for run in made.ring(first, ring).runs]

    made.crash(first)
    made.run(15)
    assert all(isinstance(made.answer(second, Allocate(f"k{n}", wants=wants)), Allocated) for n in range(19))


@pytest.mark.parametrize(
    ("ipam", "interface", "shared"),
    [
        (WHEREABOUTS, "eth0", True),
        ({"range": "192.168.2.0/24"}, "net1", True),
        (HOST_LOCAL, "net1", True),
        (HOST_LOCAL, "eth0", False),
        ({"subnet": "192.168.2.0/24"}, "net1", False),
    ],
)
def test_which_ranges_are_shared(ipam: Any, interface: str, *, shared: bool) -> None:
    """A range that all nodes use counts as shared, but a node still collects its own subnet."""
    assert [shared] == [want.shared for want in wants_of(ipam, interface)]
