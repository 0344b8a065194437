"""The cost of a pool with many ranges grows with their number, not with its square."""

from __future__ import annotations

import sys
import tracemalloc
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from ring.address import Family, Range
from support.cluster import MakeCluster, MakePool
from weaveipam.core.decisions.pool_change import OVERLAPS_MAX, clashes
from weaveipam.core.protocol.name_pools import is_automatic
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged, PoolList
from weaveipam.core.protocol.values import Pool, PoolRange

Steps = Callable[[Callable[[], object]], int]

SMALL, LARGE = 50, 400
LINEAR = 1.5
"""The most by which costs may exceed the ratio of the sizes. This allows n log n, but no square."""

HELD = PoolRange(Family.V4, Range(0, 1 << 16), 16)


def many(count: int, name: str = "many") -> Pool:
    """A pool with that many ranges of four addresses, none next to another."""
    ranges = (PoolRange(Family.V4, Range(at, at + 4), 30) for at in range(1 << 24, (1 << 24) + 8 * count, 8))
    return Pool(name, "default", tuple(ranges))


def pools_of(count: int) -> list[Pool]:
    """That many pools of a /24."""
    return [
        Pool(f"p{number:04}", "default", (PoolRange(Family.V4, Range(start, start + 256), 24),))
        for number, start in enumerate(range(1 << 24, (1 << 24) + 256 * count, 256))
    ]


def costs(cluster: MakeCluster, other: Pool, count: int, steps: Steps) -> list[int]:
    """The cost of creating, showing, loading, keeping and deleting a pool with so many ranges."""
    it = cluster()
    it.form("a", other)
    it.run(2)
    pool = many(count)
    work: list[Callable[[], object]] = [
        lambda: it.answer("a", ChangePool("many", None, pool)),
        lambda: it.answer("a", GetPools()),
        lambda: it.start("a"),
        lambda: it.run(3),
        lambda: it.answer("a", ChangePool("many", pool, None)),
    ]
    found = [steps(job) for job in work]
    assert PoolChanged(None) == it.answer("a", ChangePool("many", pool, None))
    return found


@pytest.mark.slow
def test_the_cost_of_a_pool_is_linear(cluster: MakeCluster, make_pool: MakePool, steps: Steps) -> None:
    """The cost of each operation on a pool is linear in the number of its ranges."""
    small, large = (costs(cluster, make_pool("p", "10.0.0.0/24"), count, steps) for count in (SMALL, LARGE))
    for few, more in zip(small, large, strict=True):
        assert more < LINEAR * LARGE / SMALL * few


@pytest.mark.slow
def test_the_cost_of_a_check_is_linear(cluster: MakeCluster, steps: Steps) -> None:
    """The cost of a check grows with the sum of pools and allocations, not with their product."""
    found = []
    for count in (SMALL, LARGE):
        it = cluster()
        it.form("a", *pools_of(count))
        it.run(2)
        for number in range(count):
            it.allocate("a", str(number))
        found.append(steps(lambda it=it: it.answer("a", GetCheck())))  # type: ignore[misc]
    assert found[1] < LINEAR * LARGE / SMALL * found[0]


@pytest.mark.slow
def test_deleting_a_pool_does_not_search_other_allocations(cluster: MakeCluster, steps: Steps) -> None:
    """Deleting a pool with many ranges does not scan the many allocations of another pool."""
    found = []
    for count in (SMALL, LARGE):
        it = cluster()
        pool, (other,) = many(count), pools_of(1)
        it.form("a", pool, replace(other, name="other", ranges=(HELD,)))
        it.run(2)
        for number in range(count):
            it.allocate("a", str(number), Allocate(str(number), wants=(Want(pools=("other",)),)))
        found.append(steps(lambda it=it, pool=pool: it.answer("a", ChangePool("many", pool, None))))  # type: ignore[misc]
    assert found[1] < LINEAR * LARGE / SMALL * found[0]


@pytest.mark.slow
def test_deleting_a_pool_does_not_search_its_cooldowns(cluster: MakeCluster, steps: Steps) -> None:
    """Deleting a pool with a cooling address in each of its many ranges does not search the cooldowns."""
    found = []
    for count in (8 * SMALL, 8 * LARGE):  # with fewer, the linear costs would hide a square
        it = cluster()
        pool = many(count)
        it.form("a", pool)
        it.run(2)
        for number in range(count):
            it.allocate("a", str(number))
        for number in range(count):
            it.answer("a", Release(str(number)))
        found.append(steps(lambda it=it, pool=pool: it.answer("a", ChangePool("many", pool, None))))  # type: ignore[misc]
    assert found[1] < LINEAR * LARGE / SMALL * found[0]


@pytest.mark.slow
def test_the_cost_of_an_idle_cluster_is_linear(cluster: MakeCluster, steps: Steps) -> None:
    """An idle cluster's periodic search for ranges to defragment has a linear cost."""
    found = []
    for count in (SMALL, LARGE):
        it = cluster()
        it.form("ab", *pools_of(count))
        it.run(2)
        # Only the search is counted, because the cost of gossip would hide a square at these sizes.
        search = it.hosts["a"].node._manager._defragmenter._queue_all
        found.append(steps(lambda it=it, search=search: search(it.now)))  # type: ignore[misc]
    assert found[1] < LINEAR * LARGE / SMALL * found[0]


@pytest.mark.slow
def test_the_cost_of_an_allocation_is_constant(cluster: MakeCluster, steps: Steps) -> None:
    """The cost of an allocation does not depend on the number of pools, even if some select pods."""
    found = []
    for count in (SMALL, LARGE):
        it = cluster()
        pools = pools_of(count)
        pools[2] = replace(pools[2], pod_selector="app=web")
        it.form("a", *pools)
        it.run(2)
        it.allocate("a", "first")
        node = it.hosts["a"].node
        found.append(steps(lambda node=node, it=it: node.request(10**6, Allocate("k"), it.now)))  # type: ignore[misc]
    assert found[1] < LINEAR * found[0]


def bytes_allocated(work: Callable[[], object]) -> int:
    """The sum of the memory that each executed line has needed. It does not depend on the machine's load."""
    total = before = 0

    def note(*_event: object) -> Any:
        nonlocal total, before
        current, peak = tracemalloc.get_traced_memory()
        total, before = total + peak - before, current
        tracemalloc.reset_peak()
        return note

    tracer = sys.gettrace()
    tracemalloc.start()
    sys.settrace(note)
    try:
        work()
    finally:
        sys.settrace(tracer)
        tracemalloc.stop()
    return total


@pytest.mark.usefixtures("no_collector")
def test_a_selection_of_pools_counts_no_others(cluster: MakeCluster, steps: Steps) -> None:
    """Listing the pools with a prefix, or those that serve no pods, costs the same among many pools."""
    queries = {
        GetPools((), starting_with=("p001", 3)): ["p0010", "p0011", "p0012"],
        GetPools((), starting_with=("p0001", 3)): ["p0001"],
        GetPools((), starting_with=("q", 3)): [],
        GetPools((), with_managed=True): ["p0000"],
    }
    found = []
    for count in (SMALL, LARGE):
        it = cluster()
        first, *others = pools_of(count)
        it.form("a", replace(first, services="local"), *others)
        it.run(2)
        for query, names in queries.items():
            listed = it.answer("a", query)
            assert isinstance(listed, PoolList)
            assert names == [use.pool.name for use in listed.pools if not is_automatic(use.pool)]
        found.append(sum(steps(partial(it.answer, "a", query)) for query in queries))
    assert found[1] < LINEAR * found[0]


def test_only_neighbouring_ranges_are_compared() -> None:
    """
    The overlap check compares only adjacent ranges, and does not copy the remaining ones for each.

    The test measures memory, because list copies do not count as calls.
    """
    pools = many(500), many(4_000)
    small, large = (bytes_allocated(partial(clashes, [pool])) for pool in pools)

    assert not any(clashes([pool]) for pool in pools)
    assert large < LINEAR * 8 * small


def test_a_report_of_overlaps_is_short() -> None:
    """The number of messages about overlaps is limited, however many pools overlap."""
    assert len(clashes([many(20, f"p{number}") for number in range(40)])) == OVERLAPS_MAX
