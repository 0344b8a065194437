"""Ranges that were fragmented in use are joined again in quiet times."""

from __future__ import annotations

import math
from random import Random
from typing import Any

import pytest

from ring.address import Family, Range
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Send
from weaveipam.core.protocol.messages.transfer import Grant, SpaceRequest
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Want
from weaveipam.core.protocol.values import Pool, PoolRange, RingId

V4 = RingId("default", Family.V4)
STEP = 16
"""Addresses between two that are claimed."""
QUIET_S = 15.0


@pytest.fixture
def torn(cluster: MakeCluster, make_pool: MakePool) -> Any:
    """Three seeds over a /24, of which `a` has claimed and released every sixteenth address."""
    made = cluster()
    made.form("abc", make_pool("blue", "10.0.0.0/24"))
    made.run(2)
    first = made.ring("a", V4).runs[0].start
    for at in range(first + 4, first + 256, STEP):
        claim(made, "a", at)
    for at in range(first + 4, first + 256, STEP):
        made.answer("a", Release(key=f"k{at}"))
    assert len(made.ring("a", V4).runs) > 20
    return made


def claim(cluster: Cluster, name: str, address: int) -> None:
    """Allocate one particular address."""
    wanted = Want(Family.V4, within=(Range(address, address + 1),))
    cluster.allocate(name, f"k{address}", Allocate(f"k{address}", wants=(wanted,)))


def gives(send: Send) -> bool:
    """Whether a packet contains a grant without a request."""
    return any(
        isinstance(message, Grant) and message.request == 0 for message in codec.decode_packet(send.packet)[1]
    )


def free(cluster: Cluster, name: str) -> int:
    """The number of free addresses of a daemon."""
    return sum(pool.free for pool in cluster.status(name).pools)


def whole(cluster: Cluster) -> bool:
    """Whether all daemons have the same ring without a gap, and no grant is open."""
    rings = [cluster.ring(name, V4).runs for name in "abc"]
    size = sum(run.stop - run.start for run in rings[0])
    return (
        rings[0] == rings[1] == rings[2]
        and size == 256
        and not sum(cluster.status(name).outgoing for name in "abc")
    )


@pytest.mark.slow
def test_an_idle_cluster_has_a_small_ring(torn: Any) -> None:
    """After the cooldowns there are at most two runs for each member, and no timer for transfers."""
    torn.run(QUIET_S)

    assert whole(torn)
    assert len(torn.ring("a", V4).runs) <= 6
    for manager in (torn.hosts[name].node._manager for name in "abc"):
        assert all(part.wake_at == math.inf for part in manager._timed if part is not manager.replicator)


@pytest.mark.slow
def test_addresses_in_use_stay(torn: Any) -> None:
    """Addresses in use stay with their owner, each in at most one extra run, and the rest is joined."""
    theirs = [run.start for run in torn.ring("a", V4).runs if run.owner.name != "a"]
    for at in theirs[:3]:
        claim(torn, "a", at)
    torn.run(QUIET_S)

    assert whole(torn)
    assert len(torn.ring("a", V4).runs) <= 6 + 3
    held = [run for run in torn.ring("a", V4).runs if any(run.start <= at < run.stop for at in theirs[:3])]
    assert {run.owner.name for run in held} == {"a"}


@pytest.mark.slow
def test_excluded_addresses_do_not_stop_defragmenting(cluster: MakeCluster) -> None:
    """Excluded addresses are transferred together with the ranges around them."""
    aside = tuple(Range(at, at + 1) for at in range(0, 64, 8))
    pools = (Pool("blue", "default", (PoolRange(Family.V4, Range(0, 64), 26, None, aside),)),)
    made = cluster()
    made.form("ab", *pools)
    made.run(2)
    for at in range(32, 64):
        if at % 8:
            claim(made, "a", at)
    made.run(QUIET_S)

    assert ("b", "space-drifted") in {(name, report.event) for name, report in made.reports}
    theirs = [Range(run.start, run.stop) for run in made.ring("a", V4).runs if run.owner.name == "b"]
    assert not any(their.start >= 32 for their in theirs), "b keeps what it cannot use"


@pytest.mark.slow
def test_no_daemon_gives_its_last_free_address(torn: Any) -> None:
    """Defragmentation leaves some free addresses at each daemon that had any."""
    torn.run(6)
    assert all(free(torn, name) for name in "abc")
    torn.run(QUIET_S)

    assert all(free(torn, name) for name in "abc")
    for name in "abc":
        number = torn.ask(name, Allocate(f"new at {name}"))
        assert isinstance(torn.responses[number], Allocated), "it had to ask somebody"


@pytest.mark.slow
def test_a_crash_before_the_grant_is_sent_loses_nothing(torn: Any) -> None:
    """If the owner crashes between storing and sending a grant, it sends the grant after its restart."""
    torn.drop = lambda _name, send: gives(send)
    until = torn.now + QUIET_S
    while not torn.status("a").outgoing and torn.now < until:
        torn.run(0.1)
    given = torn.status("a").outgoing
    assert given
    torn.crash("a")
    torn.start("a")
    torn.run(1)
    assert torn.status("a").outgoing == given
    torn.drop = lambda _name, _send: False
    torn.run(QUIET_S)

    assert whole(torn)
    assert len(torn.ring("a", V4).runs) <= 6


@pytest.mark.slow
def test_islands_between_dead_members_stay(torn: Any) -> None:
    """Islands between dead members stay until the owner of an adjacent range is back."""
    torn.crash("b")
    torn.crash("c")
    torn.run(QUIET_S)
    before = torn.ring("a", V4).runs
    assert len([run for run in before if run.owner.name == "a"]) > 8
    assert not torn.status("a").outgoing
    torn.start("b")
    torn.start("c")
    torn.run(QUIET_S)

    assert whole(torn)
    assert len(torn.ring("a", V4).runs) <= 6


def test_defragmenting_causes_no_refill(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A daemon that gave addresses away asks for more only after it has used some of the others."""
    made = cluster()
    made.form("ab", make_pool("blue", "10.0.0.0/27"))
    made.run(2)
    first = made.ring("a", V4).runs[0].start
    for at in (0, 3, 6, 9, 12, 15):
        claim(made, "a", first + at)
    for at in (1, 4, 7, 10, 13, *range(16, 31)):
        claim(made, "b", first + at)
    for at in (1, 4, 7, 10, 13):
        made.answer("b", Release(key=f"k{first + at}"))
    until = made.now + QUIET_S
    while free(made, "b") < 6 and made.now < until:
        made.run(0.1)
    seen = len(made.sent)
    made.run(QUIET_S)
    quiet = [send for name, send in made.sent[seen:] if name == "b"]
    assert any(map(gives, quiet))
    assert free(made, "b") == 3
    assert not any(map(asks, quiet))

    made.allocate("b", "new")
    made.run(1)
    assert any(asks(send) for name, send in made.sent[seen:] if name == "b")


def asks(send: Send) -> bool:
    """Whether a packet contains a request for addresses."""
    return any(isinstance(message, SpaceRequest) for message in codec.decode_packet(send.packet)[1])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_the_ring_does_not_grow_with_history(cluster: MakeCluster, make_pool: MakePool, seed: int) -> None:
    """After hundreds of pods and faults, the ring has two runs per member, plus the runs that are in use."""
    made = cluster(seed)
    made.form("abc", make_pool("blue", "10.0.0.0/24"))
    made.run(2)
    rng = Random(seed)
    held: list[tuple[str, str]] = []
    for number in range(400):
        name = rng.choice("abc")
        length = rng.choice((32, 32, 32, 30, 28, 27))
        wanted = Want(Family.V4, prefix_length=length)
        answer = made.answer(name, Allocate(f"k{number}", wants=(wanted,), wait_s=1.0))
        held += [(name, f"k{number}")] if isinstance(answer, Allocated) else []
        while held and rng.random() < len(held) / 30:
            where, key = held.pop(rng.randrange(len(held)))
            made.answer(where, Release(key=key))
        if rng.random() < 1 / 20:
            made.crash(name)
            made.run(rng.random())
            made.start(name)
            made.run(2)
        made.cut = {rng.choice("abc")} if rng.random() < 1 / 10 else set()
        made.run(rng.random() / 4)
    made.cut = set()
    for where, key in held[3:]:
        made.answer(where, Release(key=key))
    made.run(4 * QUIET_S)

    assert whole(made)
    assert len(made.ring("a", V4).runs) <= 2 * 3 + 2 * len(held[:3])


@pytest.mark.slow
def test_a_pod_that_waits_for_a_dead_node_stops_no_defragmenting(
    cluster: MakeCluster, make_pool: MakePool
) -> None:
    """
    A pod that waits for a sticky name on a dead node does not block defragmentation.

    It can wait for days, during which the ring would grow with every other request.
    """
    made = cluster()
    made.form("abc", make_pool("blue", "10.0.0.0/24"), make_pool("names", "100::/64"))
    made.run(2)
    pod = Allocate("db-0", sticky=True, wait_s=2 * QUIET_S)
    made.allocate("c", pod.key, pod)
    theirs = made.ring("a", V4).runs[1]
    made.crash("c")
    waiting = {made.ask(name, pod) for name in "ab"}
    for at in range(theirs.start + 4, theirs.stop, 8):
        claim(made, "a", at)
        made.answer("a", Release(key=f"k{at}"))
    made.run(QUIET_S)

    assert waiting.isdisjoint(made.responses)
    assert len(made.ring("a", V4).runs) <= 6
