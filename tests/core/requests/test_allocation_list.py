"""Filtered listings are complete, and their cost follows the size of the result."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest

from ring.address import Family, Range
from support.cluster import MakeCluster, MakePool
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocations, GetAllocations, Release, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.pools import GetPools
from weaveipam.core.protocol.requests.remote import GetReport
from weaveipam.core.protocol.search import text_filter
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.core.state.allocation_table import SORTED_MAX

Steps = Callable[[Callable[[], object]], int]
Ask = Callable[[Request], Response]

SHOP = (("namespace", "shop"),)


def add_pods(ask: Ask, namespace: str, pool: str, numbers: range) -> None:
    """Allocates an address for each of some pods."""
    for number in numbers:
        labels = ("namespace", namespace), ("pod", f"{namespace}-{number}")
        ask(Allocate(f"cni/{namespace}/{number}/eth0", wants=(Want(Family.V4, (pool,)),), labels=labels))


def list_keys(ask: Ask, query: GetAllocations) -> list[str]:
    """Returns the keys on all pages of a listing."""
    page = ask(replace(query, limit=700))
    assert isinstance(page, Allocations)
    rest = list_keys(ask, replace(query, after=page.cursor)) if page.more else []
    return [allocation.key for allocation in page.allocations] + rest


@pytest.mark.slow
def test_other_keys_cost_nothing(cluster: MakeCluster, make_pool: MakePool, steps: Steps) -> None:
    """Narrow queries cost the same among many keys, even after a change. Broad ones list every match."""
    it = cluster()
    it.form("a", make_pool("small", "10.0.0.0/24"), make_pool("large", "10.1.0.0/16"))
    it.run(2)
    ask = partial(it.answer, "a")
    add_pods(ask, "shop", "small", range(3))
    narrow = (
        *(GetAllocations(labels=SHOP), GetAllocations(pool="small"), GetAllocations(prefix="cni/shop/")),
        *(GetAllocations(key="shop/shop-1"), GetAllocations(limit=3), GetCheck()),
    )
    costs = []
    for numbers in (range(20), range(20, SORTED_MAX + 100)):
        add_pods(ask, "batch", "large", numbers)
        costs.append([steps(partial(ask, query)) for query in narrow])
    ask(Release("cni/batch/7/eth0"))

    assert all(many < 2 * few for few, many in zip(*costs, strict=True)), costs
    expected = sorted(f"cni/batch/{number}/eth0" for number in range(SORTED_MAX + 100) if number != 7)
    for query in (
        GetAllocations(labels=(("namespace", "batch"),)),
        GetAllocations(pool="large"),
        GetAllocations(prefix="cni/b"),
        GetAllocations(text="BATCH/batch"),
        GetAllocations(within=(Family.V4, Range(0x0A010000, 0x0A020000))),
    ):
        assert expected == list_keys(ask, query), query


def test_other_pools_cost_nothing(cluster: MakeCluster, make_pool: MakePool, steps: Steps) -> None:
    """A report on one pool, and the search for an address's pool, cost the same among many pools."""
    queries = GetReport(check=True, pools=("p1",)), GetPools((), containing=(Family.V4, 0x0A000101))
    costs = []
    for count in (5, 100):
        it = cluster()
        it.form("a", *(make_pool(f"p{number}", f"10.0.{number}.0/24") for number in range(count)))
        it.run(2)
        assert it.answer("a", GetPools(("p1",))) == it.answer("a", queries[1])
        costs.append([steps(partial(it.answer, "a", query)) for query in queries])

    assert all(many < 2 * few for few, many in zip(*costs, strict=True)), costs


@pytest.mark.parametrize(
    ("text", "is_found"),
    [
        *((text, True) for text in ("4F2a", "shop/web", "p/w", "/web-0", "0.0.7", "::9", "Sticky")),
        *((text, False) for text in ("secret", "web-0/shop", "0.0.8", "100::")),
    ],
)
def test_what_a_text_finds(text: str, *, is_found: bool) -> None:
    """A search covers the key, the user, the sticky name and the visible addresses, but no other label."""
    addresses = (
        Assigned("p", Family.V4, Range(7, 8), 24, None),
        Assigned("p", Family.V6, Range(0xFD << 120 | 9, 0xFD << 120 | 10), 64, None),
        Assigned("names", Family.V6, Range(1 << 120, (1 << 120) + 1), 64, None),
    )
    labels = ("namespace", "shop"), ("note", "secret"), ("pod", "web-0")
    allocation = Allocation(
        "cni/n/4f2a/eth0", "default", addresses, durable=False, labels=labels, name="sticky"
    )

    assert is_found == text_filter(text)(allocation)
