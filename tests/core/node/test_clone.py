"""Two daemons with copies of one disk, or one that has moved, never allocate the same address twice."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family
from ring.ring import Peer
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated
from weaveipam.core.protocol.values import Endpoint, RingId
from weaveipam.core.state.settings import AllocationSettings

V4 = RingId("default", Family.V4)
NAMES = ("a", "b", "c", "d")
NAME_LASTS_S = AllocationSettings.preset("test").name_conflict_s


@pytest.fixture
def world(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Four daemons that serve, with an allocation at each."""
    made = cluster(3)
    made.form("abc", make_pool("blue", "10.0.0.0/24"))
    made.run(3)
    made.add("d", join="a")
    made.run(5)
    for name in NAMES:
        made.allocate(name, f"first-{name}")
    return made


def copy(world: Cluster, name: str, to: str) -> None:
    """Start a daemon on another host with a copy of a disk."""
    host = world.hosts[name]
    settings = replace(host.settings, endpoint=Endpoint(to, 1))
    world.hosts[to] = type(host)(settings, host.peer, dict(host.disk))
    world.start(to)


def given(world: Cluster, *names: str) -> list[int]:
    """The addresses that the daemons allocate when each one is asked for ten at the same time."""
    keys = [f"{name}-{n}-{world.now}" for n in range(10) for name in names]
    numbers = [world.ask(key[0], Allocate(key, wait_s=3.0)) for key in keys]
    world.run(6)
    answers = [world.responses[number] for number in numbers]
    return [answer.allocation.addresses[0].range.start for answer in answers if isinstance(answer, Allocated)]


@pytest.mark.slow
def test_a_copy_of_a_running_daemon_does_not_serve(world: Cluster) -> None:
    """A copy of a running daemon takes a new identity and waits for the name. The original keeps serving."""
    identity = world.hosts["a"].peer
    copy(world, "a", "e")
    addresses = given(world, "a", "e")

    assert len(addresses) == len(set(addresses)) == 10
    assert "next-life" in world.events("e")
    assert "clone" in world.events("a")
    assert world.hosts["a"].peer == identity != world.hosts["e"].peer
    assert not world.status("e").ready
    assert "Give this daemon another --name" in world.status("e").why_not_ready
    assert world.status("a").ready
    assert all(world.states(name)["a"].name == "ALIVE" for name in NAMES)


@pytest.mark.slow
def test_the_copy_takes_the_name_once_the_original_is_dead(world: Cluster) -> None:
    """Once the original is dead, the copy takes its name, with a new identity that inherits nothing."""
    copy(world, "a", "e")
    world.run(5)
    world.crash("a")
    world.run(60)
    addresses = given(world, "e")

    assert world.status("e").ready
    assert len(addresses) == 10
    assert "address-in-use-twice" not in world.events()
    owners = {run.owner for run in world.ring("b", V4).runs}
    assert {world.hosts["a"].peer, world.hosts["e"].peer} <= owners


@pytest.mark.slow
def test_a_daemon_that_moved_goes_on(world: Cluster) -> None:
    """A daemon at another endpoint keeps its identity once its old endpoint does not respond."""
    identity = world.hosts["a"].peer
    world.crash("a")
    copy(world, "a", "e")
    world.run(1)
    assert not world.status("e").ready
    world.run(40)

    assert world.status("e").ready
    assert world.hosts["e"].peer == identity
    assert world.events("e").isdisjoint({"next-life", "serving-alone"})
    assert len(given(world, "e")) == 10


@pytest.mark.slow
def test_copies_that_both_served_take_new_identities(world: Cluster) -> None:
    """A copy that served in a partition and its original both stop, so that no address is allocated twice."""
    identity = world.hosts["a"].peer
    copy(world, "a", "e")
    world.cut = {"e"}
    world.run(30)
    assert world.status("e").ready
    before = given(world, "a", "e")
    world.cut = set()
    world.run(20)
    after = given(world, "a", "e", "b")

    assert identity not in {world.hosts["a"].peer, world.hosts["e"].peer}
    assert {"next-life"} <= world.events("a") & world.events("e")
    assert len(after) == len(set(after))
    assert set(after).isdisjoint(before)


@pytest.mark.slow
def test_copies_of_several_daemons_displace_none_of_them(world: Cluster) -> None:
    """The running daemons keep their names, however many copies there are."""
    identities = {name: world.hosts[name].peer for name in "abc"}
    copies = dict(zip("abc", "efg", strict=True))
    for name, to in copies.items():
        copy(world, name, to)
    for to in copies.values():
        settings = world.hosts[to].settings
        world.hosts[to].settings = replace(settings, join=tuple(Endpoint(host, 1) for host in "efg"))
        world.start(to)
    for _ in range(30):
        world.run(1)
        for at in "abcd":
            table = world.hosts[at].node._gossip.members
            assert identities == {name: table.get(name).peer for name in "abc"}

    addresses = given(world, *"abcdefg")
    assert len(addresses) == len(set(addresses)) == 40


@pytest.mark.slow
def test_an_isolated_copy_that_was_denied_waits(world: Cluster) -> None:
    """An isolated copy that has heard of its original does not serve alone."""
    world.drop = lambda name, send: name == "a" and send.target.host in "bcd"  # so that no call is answered
    copy(world, "a", "e")
    world.run(0.3)
    world.cut = {"e"}
    world.run(60)

    assert not world.status("e").ready
    world.drop = lambda _name, _send: False
    world.run(10)
    world.cut = set()
    addresses = given(world, "a", "e")
    assert len(addresses) == len(set(addresses)) == 10


@pytest.mark.slow
def test_a_waiting_daemon_does_not_take_the_name_of_a_restarting_member(world: Cluster) -> None:
    """A restarting member keeps its name against a waiting daemon, however long it is down."""
    settings = replace(
        world.hosts["b"].settings, endpoint=Endpoint("e", 1), seeds=(), join=(Endpoint("a", 1),)
    )
    identity = world.hosts["b"].peer
    world.hosts["e"] = replace(world.hosts["b"], settings=settings, peer=Peer("b", 9), disk={}, node=None)
    world.start("e")
    for away_s in (0.1, 2 * NAME_LASTS_S):
        world.run(NAME_LASTS_S + 1)
        world.crash("b")
        world.run(away_s)
        world.start("b")
        world.run(5)

        assert world.status("b").ready
        assert world.hosts["b"].peer == identity
        assert "give this" in world.status("e").why_not_ready


@pytest.mark.slow
def test_two_copies_without_other_members_both_wait(world: Cluster) -> None:
    """Two copies of one image without other members both wait until one of them is gone."""
    for name in NAMES:
        world.crash(name)
    world.run(30)
    copy(world, "a", "e")
    settings = world.hosts["a"].settings
    world.hosts["a"].settings = replace(settings, join=(Endpoint("e", 1),))
    world.start("a")
    world.run(30)

    assert [False, False] == [world.status(name).ready for name in "ae"]
    assert "copy of this disk" in world.status("a").why_not_ready
    world.crash("e")
    world.run(15)
    assert world.status("a").ready
