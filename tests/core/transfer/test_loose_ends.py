"""Unused CIDRs at the ends of ranges return to their siblings, unless that would only move addresses."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range, blocks, union
from support.cluster import Cluster, pool
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Want
from weaveipam.core.protocol.values import Pool, RingId

pytestmark = pytest.mark.slow

PODS = pool("pods", "10.0.0.0/21")
FIRST = PODS.ranges[0].range.start


def form(names: str, pods: Pool = PODS) -> Cluster:
    """A cluster with the production timings."""
    cluster = Cluster()
    cluster.preset = "lan"
    cluster.form(names, pods)
    cluster.run(10.0)
    return cluster


def owned(cluster: Cluster, name: str) -> tuple[Range, ...]:
    """A daemon's ranges, as offsets into the pool."""
    runs = cluster.ring(name, RingId("default", Family.V4)).runs
    return union(Range(run.start - FIRST, run.stop - FIRST) for run in runs if run.owner.name == name)


def claim(cluster: Cluster, name: str, offset: int) -> None:
    """Allocates a static IP, with its offset as the key."""
    want = Want(Family.V4, within=(Range(FIRST + offset, FIRST + offset + 1),))
    cluster.allocate(name, str(offset), Allocate(str(offset), wants=(want,)))


@pytest.mark.parametrize(("manual", "cidrs"), [(False, 2), (True, 12)])
def test_a_ragged_boundary_is_straightened_once_its_pods_end(*, manual: bool, cidrs: int) -> None:
    """The addresses stay while they are used, and then move only in a pod pool."""
    cluster = form("ab", replace(PODS, manual=manual))
    for offset in range(1024, 1045):
        claim(cluster, "a", offset)
    claim(cluster, "b", 1045)
    cluster.run(30.0)
    assert owned(cluster, "a") == (Range(0, 1045),)

    for offset in range(1024, 1045):
        cluster.answer("a", Release(str(offset)))
    cluster.run(90.0)

    assert cidrs == sum(len([*blocks(each)]) for name in "ab" for each in owned(cluster, name))


@pytest.mark.parametrize(("first", "count"), [(300, 1), (300, 4), (255, 2), (301, 3)])
def test_static_ips_attract_no_further_addresses(first: int, count: int) -> None:
    """The owner of a few addresses amid another daemon's free range gets none of their neighbours."""
    cluster = form("ab")
    for offset in range(first, first + count):
        claim(cluster, "b", offset)
    cluster.run(90.0)

    assert owned(cluster, "b") == (Range(first, first + count), Range(1024, 2048))


def test_a_sticky_name_takes_only_its_own_address_along() -> None:
    """A name that moves between nodes leaves no trail of grants behind."""
    cluster = form("abc")
    for name in "abc":
        cluster.allocate(name, "db", Allocate("db", sticky=True, sticky_name="db-0"))
        cluster.run(60.0)
        cluster.answer(name, Release("db"))
    cluster.run(60.0)

    assert [each.size for each in owned(cluster, "c")[:-1]] == [1]


def test_the_even_shares_of_a_new_pool_stay() -> None:
    """A new pool causes no transfers, although its shares are not single CIDRs."""
    cluster = form("abcde")
    cluster.run(60.0)

    assert "space-drifted" not in cluster.events()
    assert len([*blocks(*owned(cluster, "b"))]) > 2
