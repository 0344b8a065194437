"""A daemon asks the owners for the gateways that its clients use."""

from __future__ import annotations

import pytest

from ring.address import Family, format_address, parse_address
from support.cluster import Cluster, pool
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Gateways, GetAllocations

NAMED = Gateways("net", (parse_address("10.0.0.1"),))
FIRST = Gateways("net", first=True)


def two() -> Cluster:
    """Daemon a owns the first half of 10.0.0.0/28, and b the second."""
    both = Cluster()
    both.form("ab", pool("pods", "10.0.0.0/28"))
    both.run(3)
    return both


def all_others(cluster: Cluster, name: str) -> list[str]:
    """The addresses that clients without gateways get at a daemon, until the pool is exhausted."""
    found: list[str] = []
    while isinstance(answer := cluster.answer(name, Allocate(f"vm{len(found)}")), Allocated):
        found.append(format_address(Family.V4, answer.allocation.client_addresses[0].range.start))
    return found


@pytest.mark.parametrize("gateways", [NAMED, FIRST])
def test_the_owner_of_a_gateway_does_not_give_it_out(gateways: Gateways) -> None:
    """A daemon claims its client's gateway from the owner, which has no such client and would allocate it."""
    both = two()
    both.allocate("b", "c", Allocate("c", gateways=gateways))
    both.run(0.1)

    others = all_others(both, "a")
    assert (14, False) == (len(others), "10.0.0.1" in others)


@pytest.mark.slow
def test_a_gateway_is_reserved_when_its_owner_is_back() -> None:
    """A client does not wait for its gateway's owner, and the gateway is reserved when the owner is back."""
    both = two()
    both.crash("a")
    assert isinstance(both.responses[both.ask("b", Allocate("c", gateways=NAMED))], Allocated)
    both.run(30)
    both.start("a")
    both.run(60)

    assert "10.0.0.1" not in all_others(both, "a")


@pytest.mark.slow
def test_a_gateway_that_its_owner_has_reserved_stays_there() -> None:
    """A gateway that its owner has reserved stays there, so it has one key in the cluster."""
    both = two()
    for name in "abab":
        both.allocate(name, f"c{both.now}", Allocate(f"c{both.now}", gateways=NAMED))
        both.run(60)

    keys = [(name, held.key) for name in "ab" for held in both.answer(name, GetAllocations()).allocations]
    assert [("a", "gateway/net/10.0.0.1")] == [
        (name, key) for name, key in keys if key.startswith("gateway/")
    ]
