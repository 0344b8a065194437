"""Decisions, new identities and foreign addresses of a daemon that leaves."""

from __future__ import annotations

from typing import Any

import pytest

from ring.address import Family, Range
from support.cluster import Cluster, MakeCluster, MakePool, messages
from weaveipam.core.decisions.housekeeping import CHECKS_FOR_OTHERS
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Send
from weaveipam.core.protocol.messages.transfer import Grant, GrantAck
from weaveipam.core.protocol.messages.voting import AdmissionRequest, Promise
from weaveipam.core.protocol.records import Identity, Left
from weaveipam.core.protocol.requests.allocation import Allocate, GetAllocations, Release, Want
from weaveipam.core.protocol.requests.membership import (
    DecisionProgress,
    GetLeaveProgress,
    Leave,
    LeaveProgress,
    RemovePeers,
)
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.settings import AllocationSettings

V4 = RingId("default", Family.V4)
LATER_S = 10.0
"""The time until an elector has checked for members that have left, and all have agreed."""


def state(world: Cluster, name: str) -> Any:
    """The decisions that a member has stored."""
    return world.hosts[name].node._decisions.acceptor.state


def leave(world: Cluster, name: str, wait_s: float = 20.0) -> None:
    """Let a daemon leave, and wait until it has exited."""
    answer = world.answer(name, Leave())
    assert isinstance(answer, LeaveProgress), answer
    wait(world, name, wait_s)


def wait(world: Cluster, name: str, wait_s: float = 20.0) -> None:
    """Wait until a daemon has exited on its own."""
    until = world.now + wait_s
    while name not in world.ended:
        assert world.now < until, world.answer(name, GetLeaveProgress())
        world.run(0.1)


def remove(world: Cluster, name: str, at: str, wait_s: float = 20.0) -> None:
    """Remove a daemon that is gone."""
    until = world.now + wait_s
    while True:
        view = world.answer(at, RemovePeers((name,)))
        assert isinstance(view, DecisionProgress), view
        if [peer.name for peer in view.removed] == [name]:
            return
        assert world.now < until, view
        world.run(0.5)


def durable(world: Cluster, name: str, key: str, *within: Range) -> int:
    """Allocate a durable address to a key."""
    wanted = Allocate(key, wants=(Want(Family.V4, within=within),), durable=True)
    allocation = world.allocate(name, key, wanted)
    first: int = allocation.addresses[0].range.start
    return first


def keys(world: Cluster, *names: str) -> dict[str, str]:
    """The daemon that has the allocation of each key."""
    return {
        allocation.key: name
        for name in names
        for allocation in world.answer(name, GetAllocations()).allocations
    }


def says(send: Send, kind: type) -> bool:
    """Whether a packet contains a message of a kind."""
    return any(isinstance(message, kind) for message in codec.decode_packet(send.packet)[1])


def test_decisions_do_not_wait_for_a_daemon_that_has_left(three: Cluster, make_pool: MakePool) -> None:
    """A daemon that has left is soon on no roster, and later decisions do not wait for it."""
    gone = three.hosts["a"].peer
    leave(three, "a")
    three.run(LATER_S)

    for name in "bc":
        assert gone not in state(three, name).roster | state(three, name).electors
        assert [gone] == [removal.peer for removal in state(three, name).config.removed]
    green = make_pool("green", "10.1.0.0/24")
    assert three.answer("b", ChangePool("green", None, green)) == PoolChanged(green)
    three.crash("c")
    three.run(5)
    remove(three, "c", "b")
    assert {"b"} == {run.owner.name for run in three.ring("b", V4).runs}


@pytest.mark.slow
@pytest.mark.parametrize("used", [False, True])
def test_the_next_identity_reports_that_the_last_one_has_left(three: Cluster, *, used: bool) -> None:
    """The next identity reports that the last one has left, so a quick restart needs no manual removal."""
    gone = three.hosts["a"].peer
    leave(three, "a")
    three.start("a")
    if used:
        three.run(2)
        three.allocate("a", "k")
    three.crash("a")
    three.start("a")
    three.run(2 * LATER_S)

    for name in "abc":
        assert state(three, name).admitted
        assert gone not in state(three, name).roster | state(three, name).electors
        assert [gone] == [removal.peer for removal in state(three, name).config.removed]
    number = state(three, "b").config.number
    three.run(LATER_S)
    assert number == state(three, "b").config.number


def test_decisions_do_not_wait_for_a_daemon_that_is_back(three: Cluster, make_pool: MakePool) -> None:
    """Decisions do not wait for a daemon that a kubelet has restarted as soon as it left."""
    gone = three.hosts["a"].peer
    leave(three, "a")
    three.start("a")
    three.run(LATER_S)

    assert gone.name == three.hosts["a"].peer.name
    for name in "abc":
        assert gone not in state(three, name).roster | state(three, name).electors
    green = make_pool("green", "10.1.0.0/24")
    assert three.answer("b", ChangePool("green", None, green)) == PoolChanged(green)


def test_a_running_decision_drops_a_daemon_that_has_left(three: Cluster, make_pool: MakePool) -> None:
    """A decision in progress stops waiting for a daemon that has left."""
    leave(three, "a")
    three.start("a")
    three.run(0.5)
    green = make_pool("green", "10.1.0.0/24")
    asked = ChangePool("green", None, green, wait_s=3 * LATER_S)

    assert three.answer("b", asked, 3 * LATER_S) == PoolChanged(green)


def test_the_only_elector_leaves_after_another_is_chosen(cluster: MakeCluster, make_pool: MakePool) -> None:
    """The only elector leaves only after another is chosen, or newcomers could not be admitted."""
    world = cluster()
    pools = (make_pool("p", "10.0.0.0/24"),)
    world.add("a", seeds="a", pools=pools)
    world.add("b", join="a")
    world.run(2)
    leave(world, "a")
    assert {world.hosts["b"].peer} == state(world, "b").electors
    world.add("c", join="b")
    world.run(5)

    assert state(world, "c").admitted
    world.allocate("c", "k")


def test_the_only_elector_waits_while_no_other_answers(cluster: MakeCluster, make_pool: MakePool) -> None:
    """
    The only elector waits to leave while no other member responds.

    It decides alone and stays the elector, but must not repeat that decision after each input.
    """
    world = cluster()
    world.add("a", seeds="a", pools=(make_pool("p", "10.0.0.0/24"),))
    world.add("b", join="a")
    world.run(2)
    world.crash("b")
    world.answer("a", Leave())
    for _ in range(100):
        world.ask("a", GetLeaveProgress(), wait_s=0.02)

    assert state(world, "a").config.number < 5
    world.start("b")
    wait(world, "a", 20)
    assert {world.hosts["b"].peer} == state(world, "b").electors


def test_the_only_elector_waits_for_a_slow_successor(cluster: MakeCluster, make_pool: MakePool) -> None:
    """It does not keep electing itself although each promise arrives after the usual grace period."""
    world = cluster()
    world.add("a", seeds="a", pools=(make_pool("p", "10.0.0.0/24"),))
    world.add("b", join="a")
    world.run(2)
    world.delay = lambda _, send: 1.0 * any(isinstance(message, Promise) for message in messages(send))

    leave(world, "a")

    assert {world.hosts["b"].peer} == state(world, "b").electors
    assert state(world, "b").config.number < 5


def test_the_next_identity_starts_without_promises(three: Cluster) -> None:
    """The next identity is not admitted, and is not bound by the previous identity's promises."""
    durable(three, "a", "k")
    former = three.hosts["a"].peer
    leave(three, "a")
    disk = three.hosts["a"].disk
    records = [codec.decode_record(data) for data in disk.values()]
    kinds = {type(record).__name__ for record in records}

    (identity,) = (record.peer for record in records if isinstance(record, Identity))
    assert identity > former
    assert Left(former) in records
    assert kinds.isdisjoint({"Admitted", "Promised", "OnRoster", "Voted", "Leaving", "Outgoing", "Leased"})
    before = dict(disk)
    three.run(5)
    assert disk == before
    three.start("a")
    three.run(5)
    assert state(three, "a").admitted


def test_a_leaver_transfers_nothing_to_unadmitted_members(three: Cluster) -> None:
    """Unadmitted members receive nothing from a leaving daemon, and do not keep it from leaving."""
    three.drop = lambda name, send: name == "d" and says(send, AdmissionRequest)
    three.add("d", join="a")
    three.run(2)
    assert not state(three, "d").admitted
    leave(three, "a")
    three.run(1)

    assert {"b", "c"} == {run.owner.name for run in three.ring("d", V4).runs}


def test_a_removed_leaver_keeps_allocations_that_did_not_arrive(three: Cluster) -> None:
    """A daemon removed while leaving keeps undelivered allocations, and regains their addresses."""
    held = durable(three, "a", "k")
    three.drop = lambda name, send: name == "a" and says(send, Grant)
    three.answer("a", Leave())
    three.run(1)
    assert keys(three, "a", "b", "c") == {}
    three.crash("a")
    three.run(5)
    remove(three, "a", "b")
    three.start("a")
    three.run(5)

    assert keys(three, "a", "b", "c") == {"k": "a"}
    run = next(run for run in three.ring("b", V4).runs if run.start <= held < run.stop)
    assert run.owner.name == "a"


@pytest.mark.slow
def test_a_removed_receiver_does_not_stop_the_leaver(three: Cluster) -> None:
    """A removed receiver's open grants return to the leaving daemon, which transfers or releases them."""
    given = {f"k{n}": durable(three, "a", f"k{n}") for n in range(12)}
    three.drop = lambda name, send: name == "a" and says(send, Grant)
    three.answer("a", Leave())
    three.run(1)
    three.crash("c")
    three.run(5)
    remove(three, "c", "b")
    three.drop = lambda _name, _send: False
    until = three.now + 30
    while "a" not in three.ended:
        assert three.now < until, three.answer("a", GetLeaveProgress())
        three.run(0.5)
        for obstacle in three.answer("a", GetLeaveProgress()).obstacles if "a" not in three.ended else ():
            assert isinstance(three.answer("a", Release(key=obstacle.key)).allocations, tuple)
            del given[obstacle.key]
    three.run(1)

    assert keys(three, "b") == dict.fromkeys(given, "b")


@pytest.mark.slow
def test_a_daemon_that_left_while_the_first_elector_was_away_is_removed(
    cluster: MakeCluster, make_pool: MakePool
) -> None:
    """
    A daemon that left while the first elector was down is removed.

    That elector never hears of the leave, and would wait for the daemon in every decision.
    """
    world = cluster()
    world.form("abcde", make_pool("p", "10.0.0.0/24"))
    world.run(2)
    world.crash("a")
    world.run(5)
    leave(world, "b")
    world.start("a")
    world.run(LATER_S + CHECKS_FOR_OTHERS * AllocationSettings.preset("test").member_check_s)
    changed = world.answer("a", ChangePool("red", None, make_pool("red", "10.1.0.0/24"), wait_s=5))

    assert isinstance(changed, PoolChanged)


@pytest.mark.slow
def test_keys_that_a_receiver_passed_on_do_not_return(cluster: MakeCluster, make_pool: MakePool) -> None:
    """
    Keys that a receiver has passed on do not return to a leaving daemon that missed their acknowledgement.

    The daemon had crashed, but the ring shows that the keys have arrived.
    """
    world = cluster()
    world.form("abcde", make_pool("p", "10.0.0.0/24"))
    world.run(2)
    world.allocate("a", "k", Allocate("k", durable=True))
    world.lose(GrantAck)
    world.ask("a", Leave())
    while not holders(world, "k", "bcde"):
        world.run(0.01)
    world.crash("a")
    world.drop = lambda _name, _send: False
    world.run(5)
    (receiver,) = holders(world, "k", "bcde")
    leave(world, receiver)
    rest = "".join(name for name in "bcde" if name != receiver)
    world.start("a")
    remove(world, receiver, rest[0])
    wait(world, "a")

    assert len(holders(world, "k", rest)) == 1
    assert "address-in-use-twice" not in world.events()


def holders(world: Cluster, key: str, names: str) -> list[str]:
    """The daemons that have an allocation of a key."""
    held = {name: world.answer(name, GetAllocations()).allocations for name in names}
    return [name for name in names if any(allocation.key == key for allocation in held[name])]
