"""The cost of a name does not depend on how many names were released before it."""

from __future__ import annotations

from collections import Counter

import pytest

from ring.address import Family
from support.cluster import Cluster, pool
from weaveipam.core.protocol.keys import idle_name_key
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Released
from weaveipam.core.protocol.values import RingId
from weaveipam.core.transfer.defragment import BATCH_MAX

NODES = "abc"
LIMITED = {"Resting", "EndedName"}
"""The kinds of records that have limits of their own: cooldowns and tombstones."""


def formed() -> Cluster:
    """Three daemons with the default timings."""
    it = Cluster()
    it.preset = "lan"
    it.form(NODES, pool("names", "100::/64"), pool("p", "10.0.0.0/16"))
    it.run(30)
    return it


def use(it: Cluster, number: int) -> None:
    """Allocates a sticky name or a cluster-wide key."""
    is_sticky, key = number % 2 == 0, f"job-{number}"
    it.allocate(NODES[number % 3], key, Allocate(key, sticky=is_sticky, cluster_wide=not is_sticky))


def release(it: Cluster, number: int) -> None:
    """Releases what `use` has allocated."""
    key = f"job-{number}"
    for each in (key,) if number % 2 else (key, idle_name_key(key)):
        assert isinstance(it.answer(NODES[number % 3], Release(each)), Released)


def name_runs(it: Cluster) -> int:
    """The size of the ring of names."""
    return len(it.ring("a", RingId("default", Family.V6)).runs)


def churn(it: Cluster, numbers: range) -> Counter[str]:
    """Uses new names, 100 at a time, and returns the sums of the costs after every tenth."""
    costs: Counter[str] = Counter()
    for number in numbers:
        use(it, number)
        if number >= 100:
            release(it, number - 100)
        if number % 10 == 9:
            costs["runs"] += name_runs(it)
            costs["records"] += sum(key.kind not in LIMITED for key in it.hosts["a"].disk)
            costs["bytes"] += sum(len(send.packet) for _, send in it.sent)
            it.sent.clear()
    return costs


@pytest.mark.slow
def test_released_names_leave_the_ring_within_seconds() -> None:
    """All released names leave the ring, but one that is used again before its return stays."""
    it = formed()
    before = name_runs(it)
    for number in range(60):
        use(it, number)
    it.run(3)
    full = name_runs(it)
    assert full > before + 40

    for number in range(12):
        release(it, number)
        use(it, number)
    it.run(3)
    assert name_runs(it) == full

    for number in range(60):
        release(it, number)
    it.run(4)
    assert name_runs(it) == before


def strand_addresses(it: Cluster, count: int) -> None:
    """Uses and releases names of a, and moves every second one to b in between."""
    for number in range(2 * count):
        key = f"vm-{number}"
        for node in "ab" if number % 2 else "a":
            it.allocate(node, key, Allocate(key, sticky=True))
            it.answer(node, Release(key))
        it.answer(node, Release(idle_name_key(key)))


@pytest.mark.slow
@pytest.mark.parametrize("crashed", ["", "a", "b"], ids=["healthy", "neighbour down", "owner down"])
def test_the_addresses_of_moved_names_leave_the_ring_of_a_busy_daemon(crashed: str) -> None:
    """More than a batch of islands returns while pods keep starting, also after an outage."""
    it, ring = formed(), RingId("default", Family.V4)
    strand_addresses(it, BATCH_MAX + 6)
    assert len(it.ring("c", ring).runs) > 2 * BATCH_MAX
    if crashed:
        it.crash(crashed)
        it.run(45)
        it.start(crashed)

    for number in range(15):
        it.run(4)
        for node in "ab":
            it.allocate(node, f"pod-{number}")

    assert len(it.ring("c", ring).runs) <= 4 * len(NODES)
    assert name_runs(it) <= 2 * len(NODES)


@pytest.mark.nightly
@pytest.mark.lengthy
def test_20000_names_cost_no_more_than_2000() -> None:
    """The ring, the store and the traffic per name stay within 1.5 times their early values."""
    it = formed()
    churn(it, range(1000))
    early = churn(it, range(1000, 2000))
    churn(it, range(2000, 19_000))
    late = churn(it, range(19_000, 20_000))

    assert all(late[cost] <= 1.5 * early[cost] for cost in early), (early, late)
