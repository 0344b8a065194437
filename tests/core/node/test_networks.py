"""Networks are created and deleted while a cluster runs, and each has its own addresses."""

from __future__ import annotations

import pytest

from ring.address import Family
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Lookup, Release
from weaveipam.core.protocol.requests.pools import (
    ChangeNetwork,
    ChangePool,
    GetNetworks,
    NetworkChanged,
    Networks,
    NetworkView,
    PoolChanged,
)
from weaveipam.core.protocol.requests.status import GetRing, RingView
from weaveipam.core.protocol.values import RingId

RED = RingId("red", Family.V4)


def networks_at(it: Cluster, name: str) -> tuple[NetworkView, ...]:
    """The networks that a daemon knows."""
    answer = it.answer(name, GetNetworks())
    assert isinstance(answer, Networks)
    return answer.networks


def create(it: Cluster, at: str, name: str) -> None:
    """Create a network at a daemon."""
    assert NetworkChanged(name, exists=True) == it.answer(at, ChangeNetwork(name, exists=True))


@pytest.mark.slow
def test_two_networks_can_have_the_same_addresses(three: Cluster, make_pool: MakePool) -> None:
    """Two networks with the same range each allocate every address once, and releases are independent."""
    it = three
    create(it, "a", "red")
    red = make_pool("r", "10.0.0.0/28", network="red")
    assert PoolChanged(red) == it.answer("b", ChangePool("r", None, red))
    it.run(3)
    given = [
        it.allocate("abc"[number % 3], f"k{number}", Allocate(f"k{number}", "red")) for number in range(16)
    ]
    assert 16 == len({allocation.addresses[0].range for allocation in given})
    assert {"r"} == {allocation.addresses[0].pool for allocation in given}
    full = it.answer("a", Allocate("one-more", "red", wait_s=1))
    assert isinstance(full, Refusal)
    it.answer("a", Release("k0", network="default"))
    assert given[0] == it.allocate("a", "k0", Allocate("k0", "red")), "the key is another in default"
    for number in range(16):
        it.allocate("c", f"k{number}", Allocate(f"k{number}"))
    assert (
        sum(
            network_view.used
            for name in "abc"
            for network_view in networks_at(it, name)
            if network_view.name == "red"
        )
        == 16
    )


def test_an_address_of_another_network_is_explained(three: Cluster, make_pool: MakePool) -> None:
    """Looking up an address without its network tells the user which network to specify."""
    create(three, "a", "red")
    red = make_pool("r", "10.9.0.0/28", network="red")
    three.answer("b", ChangePool("r", None, red))
    three.run(3)
    refusal = three.answer("a", Lookup(address=(Family.V4, 0x0A090001)))

    assert isinstance(refusal, Refusal)
    assert "10.9.0.1 is in no pool of network default, but in one of network red" in refusal.detail


def test_all_members_know_a_network(three: Cluster) -> None:
    """All members know a new network, including restarted members and newcomers."""
    it = three
    create(it, "a", "red")
    create(it, "b", "red")
    it.run(3)
    for name in "abc":
        it.crash(name)
    for name in "abc":
        it.start(name)
    it.add("d", join="a")
    it.run(10)
    assert all(
        ["default", "red"] == [network_view.name for network_view in networks_at(it, name)] for name in "abcd"
    )


def test_a_network_shows_its_contents(three: Cluster, make_pool: MakePool) -> None:
    """A network shows its pools, its rings and its number of addresses."""
    it = three
    create(it, "a", "red")
    red, also = make_pool("r", "10.0.0.0/28", network="red"), make_pool("s", "fd00::/124", network="red")
    it.answer("a", ChangePool("r", None, red))
    it.answer("a", ChangePool("s", None, also))
    default, shown = networks_at(it, "a")
    assert ("default", ("p",), (RingId("default", Family.V4),), 256) == (
        *(default.name, default.pools, default.rings, default.size),
    )
    rings = (RED, RingId("red", Family.V6))
    assert ("red", ("r", "s"), rings, 32) == (shown.name, shown.pools, shown.rings, shown.size)


def test_two_members_can_create_one_network(three: Cluster) -> None:
    """If two members create the same network, both succeed, and there is one network."""
    it = three
    numbers = [it.ask(name, ChangeNetwork("red", exists=True)) for name in "ab"]
    it.run(12)
    assert [NetworkChanged("red", exists=True)] * 2 == [it.responses[number] for number in numbers]
    assert all(
        ["default", "red"] == [network_view.name for network_view in networks_at(it, name)] for name in "abc"
    )


def test_a_network_with_pools_is_not_deleted(three: Cluster, make_pool: MakePool) -> None:
    """A network can be deleted only after its pools, and has no allocations if it is created again."""
    it = three
    create(it, "a", "red")
    red = make_pool("r", "10.0.0.0/28", network="red")
    it.answer("b", ChangePool("r", None, red))
    it.run(2)
    refusal = it.answer("c", ChangeNetwork("red", exists=False))
    assert isinstance(refusal, Refusal)
    assert (Reason.IN_USE, "network red has pools: r; delete them first") == (refusal.reason, refusal.detail)
    held = it.allocate("a", "k", Allocate("k", "red"))
    it.answer("a", Release("k", network="red"))
    assert PoolChanged(None) == it.answer("b", ChangePool("r", red, None))
    assert NetworkChanged("red", exists=False) == it.answer("c", ChangeNetwork("red", exists=False))
    assert NetworkChanged("red", exists=False) == it.answer("c", ChangeNetwork("red", exists=False))
    it.run(3)
    assert all(["default"] == [network_view.name for network_view in networks_at(it, name)] for name in "abc")
    assert isinstance(it.answer("a", GetRing(RED)), Refusal)

    create(it, "b", "red")
    it.answer("b", ChangePool("r", None, red))
    it.run(2)
    rings = [it.answer(name, GetRing(RED)) for name in "abc"]
    assert all(isinstance(ring, RingView) and ring.runs == rings[0].runs for ring in rings)
    assert held.addresses[0].pool == it.allocate("c", "k", Allocate("k", "red")).addresses[0].pool


def test_a_pool_is_created_while_its_network_is_deleted(three: Cluster, make_pool: MakePool) -> None:
    """If a pool is created while its network is deleted, one change succeeds, and the other is rejected."""
    it = three
    create(it, "a", "red")
    red = make_pool("r", "10.0.0.0/28", network="red")
    pool = it.ask("a", ChangePool("r", None, red))
    end = it.ask("b", ChangeNetwork("red", exists=False))
    it.run(12)
    answers = [it.responses[pool], it.responses[end]]
    (lost,) = [answer for answer in answers if isinstance(answer, Refusal)]
    assert lost.reason in {Reason.NOT_FOUND, Reason.IN_USE}
    names = {
        tuple(network_view.name for network_view in networks_at(it, name) if network_view.pools)
        for name in "abc"
    }
    assert names == {("default", "red")} if PoolChanged(red) in answers else {("default",)}


def test_a_pool_needs_an_existing_network(three: Cluster, make_pool: MakePool) -> None:
    """A pool in a missing network is rejected, with the command that creates the network."""
    refusal = three.answer("a", ChangePool("r", None, make_pool("r", "10.0.0.0/28", network="red")))
    assert isinstance(refusal, Refusal)
    assert (Reason.NOT_FOUND, True) == (refusal.reason, "weaveipam network create red" in refusal.detail)


def test_the_first_pools_bring_their_networks(cluster: MakeCluster, make_pool: MakePool) -> None:
    """The initial pools create their networks. No network can be created before the cluster is formed."""
    it = cluster()
    it.add("a", join="b")
    refusal = it.answer("a", ChangeNetwork("blue", exists=True))
    assert isinstance(refusal, Refusal)
    assert Reason.NOT_READY is refusal.reason
    it.add("b", seeds="b", pools=(make_pool("r", "10.0.0.0/28", network="red"),))
    it.run(8)
    assert all(
        ["default", "red"] == [network_view.name for network_view in networks_at(it, name)] for name in "ab"
    )


@pytest.mark.slow
def test_a_network_needs_all_members_after_0_1(upgraded: Cluster) -> None:
    """
    After an upgrade from 0.1.0, a network change waits for a member that is down.

    It is then withdrawn, naming that member.
    """
    it = upgraded
    it.cut = {"c"}
    refusal = it.answer("a", ChangeNetwork("red", exists=True, wait_s=3))
    assert isinstance(refusal, Refusal)
    assert "waiting for c" in refusal.detail
    it.cut = set()
    it.run(20)
    assert all(["default"] == [network_view.name for network_view in networks_at(it, name)] for name in "abc")
