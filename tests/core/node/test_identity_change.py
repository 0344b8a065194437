"""When a daemon must take a new identity, and what happens then."""

from __future__ import annotations

from typing import Any

import pytest

from ring.address import Family
from support.cluster import Cluster, MakeCluster, MakePool, messages
from weaveipam.core.protocol.codec import encode_record
from weaveipam.core.protocol.messages.transfer import Grant
from weaveipam.core.protocol.records import Identity
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, GetAllocations, Release
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.values import MemberState, RingId
from weaveipam.core.state.sticky_names import name_address

V4 = RingId("default", Family.V4)
NAMES = ("a", "b", "c", "d")


def formed(make: MakeCluster, make_pool: MakePool, **options: Any) -> Cluster:
    """Four daemons that serve, the last of which has joined."""
    world = make(7, **options)
    world.form("abc", make_pool("blue", "10.0.0.0/24"))
    world.run(3)
    world.add("d", join="a")
    world.run(5)
    assert all(world.status(name).ready for name in NAMES)
    return world


def saved(world: Cluster, name: str) -> dict[Any, bytes]:
    """The records on a daemon's disk, and its identity."""
    host = world.hosts[name]
    identity = Identity(host.peer)
    return {identity.record_key: encode_record(identity), **host.disk}


def roll_back(world: Cluster, name: str, disk: dict[Any, bytes]) -> None:
    """Restart a daemon with an earlier state of its disk."""
    world.crash(name)
    world.hosts[name].disk = dict(disk)
    world.start(name)


@pytest.fixture
def world(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Four daemons that serve."""
    return formed(cluster, make_pool)


def test_a_restored_key_keeps_its_address(world: Cluster) -> None:
    """A restored key keeps its address, which the earlier identity owns and transfers to nobody."""
    first = world.allocate("a", "vm")
    before = saved(world, "a")
    world.run(2)
    world.allocate("a", "later")
    world.run(3)
    roll_back(world, "a", before)
    world.run(0.1)

    assert first == world.allocate("a", "vm")
    assert "next-life" in world.events("a")


@pytest.mark.slow
def test_lost_statements_cause_a_new_identity(world: Cluster) -> None:
    """A daemon takes a new identity if other members know statements of it that its disk has lost."""
    before, was = saved(world, "a"), world.hosts["a"].peer
    given = {world.allocate("d", f"k{number}").addresses[0].range.start for number in range(220)}
    roll_back(world, "a", before)
    world.run(5)
    for number in range(10):
        world.ask("a", Allocate(f"a{number}", wait_s=3.0), 5.0)
    own_identity = world.hosts["a"].peer
    held = world.answer("a", GetAllocations()).allocations

    assert "next-life" in world.events("a")
    assert "address-in-use-twice" not in world.events()
    assert own_identity > was
    assert world.status("a").ready
    assert held
    assert given.isdisjoint(allocation.addresses[0].range.start for allocation in held)
    assert all(world.ring(name, V4) == world.ring("a", V4) for name in NAMES)


@pytest.mark.slow
@pytest.mark.parametrize("durable", [False, True])
def test_a_lost_allocation_causes_a_new_identity(world: Cluster, durable: bool) -> None:
    """A daemon whose disk lost only an allocation takes a new identity, and no other key gets the address."""
    world.allocate("a", "old")
    world.run(5)
    before = saved(world, "a")
    given = world.allocate("a", "lost", Allocate("lost", durable=durable))
    world.run(2)
    roll_back(world, "a", before)
    world.run(5)
    addresses = {world.allocate("a", f"k{number}").addresses[0].range.start for number in range(30)}

    assert "next-life" in world.events("a")
    assert given.addresses[0].range.start not in addresses


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a", "d"], ids=["seed", "newcomer"])
def test_a_disk_from_before_its_daemon_joined(world: Cluster, name: str) -> None:
    """No address is allocated twice with a disk that has only the identity, like an image made too early."""
    world.run(3)
    before = {world.allocate(name, f"k{number}").addresses[0].range for number in range(5)}
    world.run(3)
    own_identity = world.hosts[name].peer
    identity = Identity(own_identity)
    roll_back(world, name, {identity.record_key: encode_record(identity)})
    numbers = [world.ask(name, Allocate(f"again{number}", wait_s=2.0)) for number in range(5)]
    world.run(5)
    answers = [world.responses[number] for number in numbers] + [world.answer(name, Allocate("later"))]
    after = {answer.allocation.addresses[0].range for answer in answers if isinstance(answer, Allocated)}

    assert own_identity < world.hosts[name].peer
    assert after
    assert before.isdisjoint(after)


@pytest.mark.slow
def test_waiting_requests_are_refused_as_not_ready(world: Cluster) -> None:
    """An identity change rejects waiting requests as not ready, and the next identity serves later ones."""
    world.allocate("a", "before")
    world.run(2)
    before = saved(world, "a")
    world.allocate("a", "lost")
    world.run(2)
    roll_back(world, "a", before)
    number = world.ask("a", Allocate("waits", wait_s=5.0))
    world.run(5)
    answer = world.responses[number]

    assert isinstance(answer, Refusal)
    assert answer.reason is Reason.NOT_READY
    assert world.allocate("a", "waits")
    assert "before" in {allocation.key for allocation in world.answer("a", GetAllocations()).allocations}


@pytest.mark.slow
def test_an_old_disk_does_not_revive_an_old_identity(world: Cluster) -> None:
    """A daemon with an old disk takes an identity that is later than all its previous identities."""
    first = saved(world, "a")
    world.allocate("a", "lost")
    world.run(2)
    roll_back(world, "a", first)
    world.run(5)
    second = world.hosts["a"].peer
    roll_back(world, "a", first)
    world.run(5)

    assert world.hosts["a"].peer > second
    assert world.status("a").ready
    assert all(world.states(name)["a"] is MemberState.ALIVE for name in NAMES)


def test_a_normal_restart_keeps_the_identity(world: Cluster) -> None:
    """A normal restart keeps the identity, and the daemon asks its witnesses before it serves."""
    own_identity = world.hosts["a"].peer
    for round_ in range(3):
        for number in range(5):
            world.allocate("a", f"k{round_}-{number}", Allocate(f"k{round_}-{number}", durable=number > 2))
        world.crash("a")
        world.start("a")
        world.run(2)
        assert world.status("a").ready

    assert world.hosts["a"].peer == own_identity
    assert world.events("a").isdisjoint({"next-life", "serving-alone", "clone"})


@pytest.mark.slow
def test_a_daemon_that_served_alone_learns_later_that_its_disk_is_old(world: Cluster) -> None:
    """A daemon that served alone learns from the first witness that it reaches that its disk is old."""
    world.allocate("a", "before")
    world.run(2)
    before = saved(world, "a")
    world.allocate("a", "lost")
    world.run(2)
    world.cut = {"a"}
    roll_back(world, "a", before)
    world.run(10)
    assert "serving-alone" in world.events("a")
    assert "next-life" not in world.events("a")
    world.cut = set()
    world.run(20)

    assert "next-life" in world.events("a")
    assert world.status("a").ready


def test_the_wait_before_serving_alone_is_shown(world: Cluster) -> None:
    """The status says how long a daemon waits at most for other members."""
    world.cut = {"a"}
    world.crash("a")
    world.start("a")
    world.run(0.5)

    assert not world.status("a").ready
    assert "starts serving in 1.5 s" in world.status("a").why_not_ready


@pytest.mark.slow
def test_a_seed_with_an_empty_store_that_served_alone_learns_it_later(world: Cluster) -> None:
    """
    A seed that served alone with an empty store learns later that it has lost its disk.

    It allocates more than ever before, but its witnesses know its former marks.
    """
    world.allocate("a", "lost")
    world.run(3)
    identity = Identity(world.hosts["a"].peer)
    roll_back(world, "a", {identity.record_key: encode_record(identity)})
    while not world.status("a").cluster_id:
        world.run(0.0005)
    world.cut = {"a"}
    world.run(4)
    for number in range(3):
        world.allocate("a", f"k{number}")
        world.run(1)
    assert "next-life" not in world.events("a")
    world.cut = set()
    world.run(20)

    assert "next-life" in world.events("a")
    assert world.status("a").ready


@pytest.mark.slow
def test_a_restored_daemon_survives_the_grant_of_a_name_that_its_disk_still_owns(three: Cluster) -> None:
    """The grant can arrive before any witness has revealed the rollback."""
    three.allocate("c", "", Allocate("other", sticky=True))
    three.run(2)
    snapshot = dict(three.hosts["c"].disk)
    pods = (Allocate("pod", sticky=True, name=f"db-{number}") for number in range(100))
    ring, local = RingId("default", Family.V6), three.running("c")._local
    pod = next(pod for pod in pods if local.has_received(ring, name_address(pod.name)))
    first = three.allocate("a", "", pod)
    three.answer("a", Release("pod"))
    three.run(2)
    three.lose(Grant)
    three.ask("c", pod, 0.1)
    three.crash("c")
    three.hosts["c"].disk = snapshot
    three.drop = lambda _name, send: (
        send.target.host == "c" and not any(isinstance(message, Grant) for message in messages(send))
    )

    three.start("c")
    three.run(1.5)
    three.lose()
    three.run(10)
    three.answer("a", RemovePeers(("c",)))
    three.run(10)

    assert three.allocate("b", "", pod).addresses == first.addresses
