"""The cost of a pool with many ranges grows with their number, not with its square."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace

import pytest

from ring.address import Family, Range
from support.cluster import MakeCluster, MakePool
from weaveipam.core.decisions.pool_change import OVERLAPS_MAX, clashes
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged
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
    """This holds for each of these operations."""
    small, large = (costs(cluster, make_pool("p", "10.0.0.0/24"), count, steps) for count in (SMALL, LARGE))
    for few, more in zip(small, large, strict=True):
        assert more < LINEAR * LARGE / SMALL * few


@pytest.mark.slow
def test_the_cost_of_a_check_is_linear(cluster: MakeCluster, steps: Steps) -> None:
    """It grows with the sum of pools and allocations, not with their product."""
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
    """The pool has many ranges, and another pool as many allocations."""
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
    """An address of each of its many ranges is cooling."""
    found = []
    for count in (SMALL, LARGE):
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
    """Daemons that share all pools check now and then which ranges to defragment."""
    found = []
    for count in (SMALL, LARGE):
        it = cluster()
        it.form("ab", *pools_of(count))
        it.run(2)
        it.allocate("a", "k")
        it.answer("a", Release("k"))
        found.append(steps(lambda it=it: it.run(3)))  # type: ignore[misc]
    assert found[1] < LINEAR * LARGE / SMALL * found[0]


@pytest.mark.slow
def test_the_cost_of_an_allocation_is_constant(cluster: MakeCluster, steps: Steps) -> None:
    """It does not depend on the number of pools, also if some select pods."""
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


@pytest.mark.slow
@pytest.mark.usefixtures("no_collector")
def test_only_neighbouring_ranges_are_compared() -> None:
    """This measures time, as copies of lists are no calls: the best of some rounds."""
    # Both have as many ranges, and take turns. So a busy machine slows them alike.
    small, large = [many(2_000) for _ in range(8)], [many(16_000)]

    def seconds(pools: list[Pool]) -> float:
        since = time.process_time()
        assert not any(clashes([pool]) for pool in pools)
        return time.process_time() - since

    turns = [(seconds(small), seconds(large)) for _ in range(7)]
    small_s, large_s = map(min, zip(*turns, strict=True))

    assert large_s < 2 * small_s


def test_a_report_of_overlaps_is_short() -> None:
    """The number of sentences is limited, however many pools overlap."""
    assert len(clashes([many(20, f"p{number}") for number in range(40)])) == OVERLAPS_MAX
