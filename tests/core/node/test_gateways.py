"""A gateway that only a client's network configuration specifies is never allocated."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range, format_address, parse_address
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Gateways,
    GetAllocations,
    Release,
    Subject,
    Want,
)

NAMED = Gateways("net", (parse_address("10.0.0.1"),))
FIRST = Gateways("net", first=True)


def given(cluster: Cluster, key: str, request: Allocate) -> list[str]:
    """The addresses of a key at daemon a, as text."""
    allocation = cluster.allocate("a", key, request)
    return [format_address(assigned.family, assigned.range.start) for assigned in allocation.client_addresses]


def kept(cluster: Cluster) -> list[str]:
    """The keys at daemon a that reserve gateways."""
    held = cluster.answer("a", GetAllocations()).allocations
    return [allocation.key for allocation in held if allocation.key.startswith("gateway/")]


@pytest.mark.parametrize("gateways", [NAMED, FIRST])
@pytest.mark.parametrize("before", [0, 2, 5])
def test_a_gateway_is_not_allocated(
    cluster: MakeCluster, make_pool: MakePool, gateways: Gateways, before: int
) -> None:
    """A gateway is not allocated, in any order of requests, whether or not a client specifies it."""
    one = cluster()
    one.add("a", seeds="a", pools=(make_pool("pods", "10.0.0.0/29"),))
    others = [given(one, f"c{i}", Allocate(f"c{i}", gateways=gateways)) for i in range(before)]
    others += [given(one, f"vm{i}", Allocate(f"vm{i}")) for i in range(7 - before) if before]
    if not before:
        others += [given(one, f"c{i}", Allocate(f"c{i}", gateways=gateways)) for i in range(7)]
    refusals = [one.answer("a", Allocate("vm", gateways=gateways)), one.answer("a", Allocate("vm"))]

    assert sorted(others) == [[f"10.0.0.{i}"] for i in (0, 2, 3, 4, 5, 6, 7)]
    assert kept(one) == ["gateway/net/10.0.0.1"]
    assert [Reason.EXHAUSTED] * 2 == [refusal.reason for refusal in refusals]


@pytest.mark.parametrize(("namespace", "expected"), [("shop", ["gateway/net/10.0.0.1"]), ("guest", [])])
def test_a_gateway_takes_only_an_address_that_its_pod_may_have(
    cluster: MakeCluster, make_pool: MakePool, namespace: str, expected: list[str]
) -> None:
    """The gateway in a tenant's network configuration takes nothing from another team's restricted pool."""
    selector = "kubernetes.io/metadata.name=shop"
    shop = replace(make_pool("shop", "10.0.0.0/29"), restricted=True, namespace_selector=selector)
    one = cluster()
    one.add("a", seeds="a", pools=(make_pool("pods", "10.1.0.0/29"), shop))

    given(one, "k", Allocate("k", gateways=NAMED, subject=Subject(namespace, "web")))

    assert kept(one) == expected


def test_a_request_for_a_gateway_is_refused(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A request for a gateway address is rejected, naming the key that reserves it."""
    one = cluster()
    one.add("a", seeds="a", pools=(make_pool("pods", "10.0.0.0/29"),))
    family, address = parse_address("10.0.0.1")
    want = Want(family, within=(Range(address, address + 1),))
    refusal = one.answer("a", Allocate("c", wants=(want,), gateways=FIRST))

    assert isinstance(refusal, Refusal)
    assert (Reason.IN_USE, True) == (refusal.reason, "gateway/net/10.0.0.1" in refusal.detail)


def test_each_link_and_family_has_its_gateway(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Each link and family has a gateway: the link's first address, unless the pool specifies another."""
    one = cluster()
    one.add("a", seeds="a", pools=(make_pool("four", "10.0.0.0/29"), make_pool("six", "fd00::/64")))
    dual = (Want(Family.V4), Want(Family.V6))

    addresses = given(one, "c", Allocate("c", wants=dual, gateways=FIRST))

    assert "10.0.0.1" not in addresses
    assert "fd00::1" not in addresses
    assert kept(one) == ["gateway/net/10.0.0.1", "gateway/net/fd00::1"]


def test_a_gateway_in_use_stays_with_its_key(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A gateway in use stays with its key, which may be the router, and is reserved after its release."""
    one = cluster()
    one.add("a", seeds="a", pools=(make_pool("pods", "10.0.0.0/30"),))
    assert [given(one, key, Allocate(key)) for key in ("x", "router")] == [["10.0.0.0"], ["10.0.0.1"]]

    assert given(one, "c", Allocate("c", gateways=FIRST)) == ["10.0.0.2"]
    one.answer("a", Release("router"))
    assert given(one, "d", Allocate("d", gateways=FIRST)) == ["10.0.0.3"]
    assert kept(one) == ["gateway/net/10.0.0.1"]


def test_a_gateway_does_not_count_towards_the_limit_of_a_node(
    cluster: MakeCluster, make_pool: MakePool
) -> None:
    """A reserved gateway does not count towards the node's address limit."""
    one = cluster()
    one.add("a", seeds="a", pools=(replace(make_pool("pods", "10.0.0.0/29"), node_limit=2),))
    addresses = [given(one, key, Allocate(key, gateways=NAMED)) for key in ("c", "d")]
    refusal = one.answer("a", Allocate("e", gateways=NAMED))

    assert [["10.0.0.0"], ["10.0.0.2"]] == addresses
    assert isinstance(refusal, Refusal)


def test_addresses_that_a_pool_reserves_can_be_requested(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A client gets a pool's gateway, or another reserved address, only if it specifies that address."""
    pool = make_pool("pods", "10.0.0.0/29")
    (_, address), (_, other) = parse_address("10.0.0.1"), parse_address("10.0.0.6")
    (plain,) = pool.ranges
    reserved = (Range(address, address + 1), Range(other, other + 1))
    one = cluster()
    one.add(
        "a", seeds="a", pools=(replace(pool, ranges=(replace(plain, gateway=address, reserved=reserved),)),)
    )
    both = Gateways("net", ((Family.V4, address), (Family.V4, other)), first=True)

    given(one, "c", Allocate("c", gateways=both))

    assert kept(one) == []
    want = Want(Family.V4, within=reserved[:1])
    assert given(one, "router", Allocate("router", wants=(want,))) == ["10.0.0.1"]
