"""Pools that a request prefers serve it if any member has a free address of them."""

from __future__ import annotations

import pytest

from ring.address import Family, parse_range
from support.cluster import MakeCluster
from weaveipam.config.pool_patch import apply_patch
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.requests.allocation import Allocate, Subject, Want

GENERAL = parse_pool({"name": "general", "ranges": "10.1.0.0/24"})
SHOP = parse_pool({"name": "shop", "ranges": "10.2.0.0/29", "namespace_selector": "team=shop"})
POD = Subject(namespace_labels=(("team", "shop"),))


def test_a_new_pool_serves_the_pods_that_it_selects_on_all_nodes(cluster: MakeCluster) -> None:
    """
    Pods get addresses from a new pool that selects them, on all nodes, until it is full.

    Nodes that own nothing of the pool ask for some.
    """
    made = cluster(1)
    made.form("abc", GENERAL, SHOP)
    made.run(5)
    pools = [
        made.answer(name, Allocate(f"{name}{turn}", wait_s=5, subject=POD)).allocation.addresses[0].pool
        for turn in range(3)
        for name in "abc"
    ]

    assert ["shop"] * 5 + ["general"] * 4 == pools


def test_the_first_pool_that_a_request_names_comes_first(cluster: MakeCluster) -> None:
    """The first pool in a request is used first, even if the node only has addresses of the second."""
    made = cluster(1)
    made.form("abc", GENERAL, SHOP)
    made.run(5)
    want = Want(pools=("shop", "general"))
    pools = [
        made.answer(name, Allocate(f"{name}{turn}", wait_s=5, wants=(want,))).allocation.addresses[0].pool
        for turn in range(3)
        for name in "abc"
    ]

    assert ["shop"] * 5 + ["general"] * 4 == pools


@pytest.mark.parametrize(("local_first", "expected"), [(False, "rack-a"), (True, "here")])
def test_named_pools_keep_their_order_unless_local_ones_are_preferred(
    cluster: MakeCluster, *, local_first: bool, expected: str
) -> None:
    """
    Named pools are tried in order, unless the request prefers local ones.

    A script can thus ask any daemon for a rack's pool, and a CNI configuration can list one pool per rack.
    """
    made = cluster(1)
    made.form(
        "a",
        parse_pool({"name": "here", "ranges": "10.4.0.0/24", "node_selector": "rack!=a"}),
        parse_pool({"name": "rack-a", "ranges": "10.3.0.0/24", "node_selector": "rack=a"}),
    )
    made.run(2)

    for names, pool in ((("rack-a", "here"), expected), (("rack-a",), "rack-a")):
        request = Allocate(str(names), wants=(Want(pools=names, local_first=local_first),))
        assert pool == made.answer("a", request).allocation.addresses[0].pool


@pytest.mark.parametrize(
    "want",
    [
        Want(pools=("shop",)),
        Want(selector="tier=gold"),
        Want(Family.V4, within=(parse_range("10.2.0.3")[1],)),
        Want(Family.V4, ("shop",), (parse_range("10.2.0.3-10.2.0.5")[1],), ranged=True),
    ],
)
def test_a_restricted_pool_serves_only_the_pods_that_it_selects(cluster: MakeCluster, want: Want) -> None:
    """
    A restricted pool serves only the pods that it selects.

    A pod with unknown labels waits, but pods that do not request the pool still start.
    """
    made = cluster(1)
    made.form("a", GENERAL, apply_patch(SHOP, {"restricted": True, "labels": {"tier": "gold"}}))
    made.run(2)
    unknown, guest, shop = (Subject("x", "p", (), labels) for labels in (None, (), POD.namespace_labels))

    assert Reason.NOT_READY is made.answer("a", Allocate("k", wants=(want,), subject=unknown)).reason
    assert "shop is restricted" in made.answer("a", Allocate("k", wants=(want,), subject=guest)).detail
    assert (
        "shop" == made.allocate("a", "k", Allocate("k", wants=(want,), subject=shop)).client_addresses[0].pool
    )
    assert "general" == made.allocate("a", "m", Allocate("m", subject=unknown)).client_addresses[0].pool
    both = Allocate("n", wants=(Want(pools=("shop", "general")),), subject=guest)
    assert "general" == made.allocate("a", "n", both).client_addresses[0].pool
