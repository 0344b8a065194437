"""A node owns the addresses of its home range, so it can use them while other nodes are down."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family, Range, parse_cidr
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Want
from weaveipam.core.protocol.requests.membership import Leave, RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.protocol.values import RingId

V4 = RingId("default", Family.V4)
SUBNET = parse_cidr("10.244.200.0/24")[1]
USABLE = Range(SUBNET.start + 1, SUBNET.stop - 1)
"""The range that the CNI plugin requests: the subnet without its network and broadcast addresses."""


def pod(key: str, within: Range = USABLE, wait_s: float = 8.0) -> Allocate:
    """The request of a CNI ADD whose configuration names a subnet."""
    return Allocate(key, wants=(Want(Family.V4, within=(within,)),), wait_s=wait_s)


def owned(cluster: Cluster, name: str, what: Range = USABLE) -> int:
    """How many addresses of a range a daemon owns, as it knows itself."""
    runs = (run for run in cluster.ring(name, V4).runs if run.owner.name == name)
    ranges = (what.meet(Range(run.start, run.stop)) for run in runs)
    return sum(addresses.size for addresses in ranges if addresses)


def labelled(cluster: Cluster, names: str) -> None:
    """Give daemons the names of their hosts as labels, as in production."""
    for name in names:
        host = cluster.hosts[name]
        labels = (("kubernetes.io/hostname", name),)
        allocation = replace(host.settings.allocation, node_labels=labels)
        host.settings = replace(host.settings, allocation=allocation)
        cluster.crash(name)
        cluster.start(name)


@pytest.fixture
def pods(cluster: MakeCluster, make_pool: MakePool) -> Any:
    """Daemons a, b and c, and a large pool. 10.244.200.0/24 belongs to c at first."""
    made = cluster()
    made.form("abc", make_pool("pods", "10.244.0.0/16"))
    made.run(2)
    assert owned(made, "c") == USABLE.size
    return made


def test_a_requested_subnet_becomes_a_home_range(pods: Any) -> None:
    """After five requests a node owns all of the subnet, and needs its former owner no more."""
    for index in range(5):
        pods.allocate("a", f"k{index}", pod(f"k{index}"))
    pods.crash("c")
    pods.crash("b")
    given = [pods.allocate("a", f"m{index}", pod(f"m{index}", wait_s=0.0)) for index in range(249)]

    assert all(allocation.addresses[0].range.start in USABLE for allocation in given)
    assert not isinstance(pods.answer("a", pod("one-more")), Allocated)


@pytest.mark.slow
def test_addresses_in_use_follow_after_their_release(pods: Any) -> None:
    """Home range addresses in use elsewhere stay with their owner, and are transferred after release."""
    pods.allocate("c", "other", pod("other", Range(SUBNET.start + 7, SUBNET.start + 8)))
    pods.allocate("a", "k", pod("k"))
    pods.run(2)
    assert owned(pods, "a") == USABLE.size - 1

    pods.answer("c", Release(key="other"))
    pods.run(60)
    assert owned(pods, "a") == USABLE.size


@pytest.mark.slow
def test_a_shared_range_stays_shared(pods: Any) -> None:
    """Nodes whose clients all name one range have some of it each, and nothing moves without requests."""
    for name in "abcabc":
        key = f"{name}{len(pods.responses)}"
        pods.allocate(name, key, pod(key))
        pods.run(2)
    before = [(run.start, run.owner) for run in pods.ring("a", V4).runs]
    shares = [owned(pods, name) for name in "abc"]
    pods.run(120)

    assert min(shares) > 20
    assert before == [(run.start, run.owner) for run in pods.ring("a", V4).runs]


def test_other_requests_take_a_home_range_last(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A node without free addresses asks for others first, and then for one address at a time."""
    made = cluster()
    made.form("ab", make_pool("pods", "10.244.0.0/24"))
    made.run(2)
    home = Range(parse_cidr("10.244.0.0/24")[1].start, parse_cidr("10.244.0.0/24")[1].start + 64)
    made.allocate("a", "k", pod("k", home))
    made.run(2)
    for index in range(192):
        made.allocate("b", f"b{index}")
    assert owned(made, "a", home) == 64

    made.allocate("b", "one")
    made.allocate("b", "two")
    made.run(20)
    assert owned(made, "a", home) == 62


@pytest.mark.slow
def test_a_pool_of_one_host_is_at_this_host(pods: Any, make_pool: MakePool) -> None:
    """A pool that selects one host is transferred to it entirely, when it is created or the host joins."""
    labelled(pods, "abc")
    pods.run(3)
    for name, cidr in (("b", "10.9.0.0/24"), ("d", "10.9.1.0/24")):
        selector = f"kubernetes.io/hostname={name}"
        fresh = replace(make_pool(f"of-{name}", cidr), node_selector=selector)
        assert PoolChanged(fresh) == pods.answer("a", ChangePool(fresh.name, None, fresh))
    pods.run(5)
    assert owned(pods, "b", parse_cidr("10.9.0.0/24")[1]) == 256

    pods.add("d", join="a,b,c")
    labelled(pods, "d")
    pods.run(10)
    assert owned(pods, "d", parse_cidr("10.9.1.0/24")[1]) == 256


@pytest.mark.slow
def test_after_a_removal_a_home_range_comes_from_the_new_owners(pods: Any) -> None:
    """After a removal, a node gets the removed owner's part of its home range from the new owners."""
    pods.crash("c")
    pods.run(5)
    number = pods.ask("a", pod("k", wait_s=0.5), wait_s=1)
    assert not isinstance(pods.responses[number], Allocated)
    pods.answer("a", RemovePeers(("c",), forced=True))
    pods.run(60)

    assert owned(pods, "a") == USABLE.size
    pods.allocate("a", "k", pod("k"))


@pytest.mark.slow
def test_a_leaving_daemon_transfers_its_home_ranges(pods: Any) -> None:
    """A leaving daemon transfers its home ranges to other daemons with the rest of its addresses."""
    pods.allocate("a", "k", pod("k"))
    pods.answer("a", Release(key="k"))
    pods.run(10)
    pods.ask("a", Leave())
    pods.run(30)

    assert "a" in pods.ended
    runs = pods.ring("b", V4).runs
    assert {"b", "c"} == {run.owner.name for run in runs}
