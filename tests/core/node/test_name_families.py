"""A sticky pod that is created again gets the address families that its pool has now."""

from __future__ import annotations

import pytest

from ring.address import Family
from support.cluster import MakeCluster
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged

SINGLE = parse_pool({"name": "pods", "ranges": ["10.1.0.0/24"]})
DUAL = parse_pool({"name": "pods", "ranges": ["10.1.0.0/24", "fd00::/120"]})
DRAINING = parse_pool({"name": "pods", "ranges": ["10.1.0.0/24", "fd00::/120"], "reserve": ["fd00::/120"]})


@pytest.mark.slow
def test_a_sticky_pod_follows_an_added_and_a_removed_family(cluster: MakeCluster) -> None:
    """
    A recreated sticky pod follows its pool's families, and keeps its IPv4 address on any node.

    It then no longer blocks the removal of the IPv6 range.
    """
    made = cluster(1)
    made.form("abc", SINGLE)
    made.run(5)

    def recreate(node: str) -> Allocated:
        answer = made.answer(node, Allocate("pod", name="shop/db-0", sticky=True, exchange=True))
        made.answer(node, Release(key="pod"))
        made.run(2)
        assert isinstance(answer, Allocated), answer
        return answer

    (first,) = recreate("a").allocation.client_addresses
    assert isinstance(made.answer("a", ChangePool("pods", SINGLE, DUAL)), PoolChanged)
    made.run(2)
    dual = recreate("b")
    assert (first, Family.V6, ()) == (
        dual.allocation.client_addresses[0],
        dual.allocation.client_addresses[1].family,
        dual.lost,
    )
    assert dual.allocation.client_addresses == recreate("c").allocation.client_addresses

    assert isinstance(made.answer("a", ChangePool("pods", DUAL, DRAINING)), PoolChanged)
    made.run(2)
    assert (first,) == recreate("a").allocation.client_addresses
    assert isinstance(made.answer("a", ChangePool("pods", DRAINING, SINGLE)), PoolChanged)
