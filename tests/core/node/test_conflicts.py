"""Addresses that are in use at one daemon and owned by another, and how their users' daemon gets them."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from support.cluster import Cluster, messages
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.transfer import Grant
from weaveipam.core.protocol.messages.voting import AdmissionRequest
from weaveipam.core.protocol.records import Lent
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Want
from weaveipam.core.protocol.requests.conflicts import (
    Conflicts,
    GetCheck,
    GetConflicts,
)
from weaveipam.core.protocol.requests.membership import Leave, RemovePeers
from weaveipam.core.protocol.values import Loan, RingId

V4 = RingId("default", Family.V4)
SETTLED_S = 14.0
"""More than any of the test's cooldowns, repeats and checks."""


def claim(cluster: Cluster, name: str, key: str, address: int) -> None:
    """Allocate one particular address."""
    wanted = Want(Family.V4, within=(Range(address, address + 1),))
    cluster.allocate(name, key, Allocate(key, wants=(wanted,)))


def conflicts(cluster: Cluster, name: str) -> Conflicts:
    """The conflicts that a daemon knows."""
    answer = cluster.answer(name, GetConflicts())
    assert isinstance(answer, Conflicts)
    return answer


def owner(cluster: Cluster, name: str, address: int) -> str:
    """The owner of an address, as one daemon knows it."""
    return next(str(run.owner.name) for run in cluster.ring(name, V4).runs if run.start <= address < run.stop)


@pytest.fixture
def contested(three: Cluster) -> tuple[Any, int]:
    """
    A cluster in which `a` has granted one address to `b` and to `c` with the same token.

    Its disk went back to before the first grant, and it served without the members that knew of it.
    """
    address = three.ring("a", V4).runs[0].start + 8
    assert owner(three, "a", address) == "a"
    three.crash("c")
    before = dict(three.hosts["a"].disk)
    claim(three, "b", "web-b", address)
    three.crash("a")
    three.hosts["a"].disk = before
    three.cut = {"b"}
    three.start("a")
    three.start("c")
    three.run(8)
    claim(three, "c", "web-c", address)
    three.cut = set()
    three.run(8)
    return three, address


@pytest.mark.slow
def test_a_token_with_two_owners_leaves_one_owner(contested: tuple[Any, int]) -> None:
    """
    If one token has two owners, all members choose the same owner.

    Both users are listed until one of them is released.
    """
    world, address = contested
    keeper = owner(world, "a", address)
    assert [keeper] * 3 == [owner(world, name, address) for name in "abc"]
    loser = "b" if keeper == "c" else "c"
    for name in "bc":
        (twice,) = conflicts(world, name).duplicates
        assert {twice.one.key, twice.other.key} == {"web-b", "web-c"}
        assert {twice.one.peer.name, twice.other.peer.name} == {"b", "c"}
        assert "address-in-use-twice" in world.events(name)
        assert "in-use-twice" in {problem.kind for problem in world.answer(name, GetCheck()).problems}
    world.answer(keeper, Release(f"web-{keeper}"))
    world.run(SETTLED_S)

    assert [conflicts(world, name) for name in "abc"] == [Conflicts((), (), ())] * 3
    assert [loser] * 3 == [owner(world, name, address) for name in "abc"]


def take(world: Cluster, to: str, at: int, times: int = 1) -> None:
    """Let all running members learn that some addresses have another owner, as after a decision."""
    run = Run(at, at + 4, Token(0, 1000 * times), world.hosts[to].peer, Peer("decision", 1))
    for name, host in world.hosts.items():
        if host.node is not None:
            learned = host.node._manager.learn(Ownership(V4, (run,)), world.now)
            world._perform(name, host.node._finish(learned, world.now))


def test_an_address_in_use_comes_back_to_its_users_daemon(three: Cluster) -> None:
    """A daemon that uses an address gets exactly that address from its owner."""
    address = three.ring("a", V4).runs[0].start + 8
    claim(three, "a", "web", address)
    for times, to in enumerate("bc", 1):
        three.sent.clear()
        take(three, to, address, times)
        three.run(2)
        sent = (message for name, send in three.sent if name == to for message in messages(send))
        requested = [message for message in sent if isinstance(message, Grant) and message.request]
        assert [owner(three, name, address) for name in "abc"] == ["a"] * 3
        assert {(run.start, run.size) for grant in requested for run in grant.runs} == {(address, 1)}
    assert [conflicts(three, name) for name in "abc"] == [Conflicts((), (), ())] * 3
    three.answer("a", Release("web"))
    three.run(SETTLED_S)
    claim(three, "b", "mine", address)


@pytest.mark.slow
def test_a_returning_daemon_that_is_not_admitted_loses_no_address(three: Cluster) -> None:
    """A returning daemon keeps its pods' addresses in a full pool, and owns them once it is admitted."""
    address = three.ring("c", V4).runs[-1].stop - 8
    claim(three, "c", "web", address)
    three.crash("c")
    three.run(8)
    while not three.answer("a", RemovePeers(("c",))).removed:
        three.run(0.5)
    three.lose(AdmissionRequest, of="c")
    three.start("c")
    three.run(8)
    assert [lent.holder.key for name in "ab" for lent in conflicts(three, name).lent] == ["web"]
    for count in range(255):
        three.allocate("ab"[count % 2], f"k{count}")
    refused = three.answer("a", Allocate("last", wait_s=3.0))
    assert isinstance(refused, Refusal)
    wanted = Want(Family.V4, within=(Range(address, address + 1),))
    for name in "ab":
        refused = three.answer(name, Allocate("mine", wants=(wanted,), wait_s=3.0))
        assert isinstance(refused, Refusal)
        assert refused.reason is Reason.IN_USE
    three.drop = lambda _name, _send: False
    three.run(8)

    assert [owner(three, name, address) for name in "abc"] == ["c"] * 3
    assert conflicts(three, "c") == Conflicts((), (), ())


@pytest.mark.slow
def test_a_loan_follows_its_address_when_the_owner_leaves(three: Cluster) -> None:
    """The user's daemon is down and cannot tell the new owner, but its pod may still be running."""
    address = next(run.start + 8 for run in three.ring("a", V4).runs if run.owner.name == "b")
    lent = Lent(Loan(V4, Range(address, address + 1), "web"), three.hosts["c"].peer)
    three.crash("c")
    three.crash("b")
    three.hosts["b"].disk[lent.record_key] = codec.encode_record(lent)
    three.start("b")
    three.run(SETTLED_S)
    assert [found.holder.key for found in conflicts(three, "b").lent] == ["web"]

    three.ask("b", Leave(), 10.0)
    three.run(SETTLED_S)
    three.crash("a")
    three.start("a")
    three.run(2 * SETTLED_S)

    assert owner(three, "a", address) == "a"
    wanted = Want(Family.V4, within=(Range(address, address + 1),))
    refused = three.answer("a", Allocate("mine", wants=(wanted,)))
    assert isinstance(refused, Refusal)
    assert refused.reason is Reason.IN_USE


def test_a_removal_gives_an_address_to_its_user(three: Cluster) -> None:
    """
    A removal gives an address to the daemon that uses it.

    The removed owner cannot be asked for it, and another owner would not know the user.
    """
    address = next(run.start + 8 for run in three.ring("a", V4).runs if run.owner.name == "c")
    claim(three, "a", "web", address)
    three.crash("b")
    take(three, "b", address)
    three.run(4)
    assert [foreign.key for foreign in conflicts(three, "a").foreign] == ["web"]
    three.ask("c", RemovePeers(("b",)), wait_s=5)

    assert [owner(three, name, address) for name in "ac"] == ["a", "a"]
    assert [owner(three, name, address + 1) for name in "ac"] == ["c", "c"]
    assert conflicts(three, "a") == Conflicts((), (), ())


@pytest.mark.slow
def test_loans_of_an_earlier_release_last_for_a_while(three: Cluster) -> None:
    """After an upgrade, an old loan record reserves the address until the key's daemon has asked for it."""
    address = three.ring("b", V4).runs[-1].stop - 8
    user = three.hosts["a"].peer
    holder = owner(three, "a", address)
    assert holder != "a"
    three.crash(holder)
    lent = Lent(Loan(V4, Range(address, address + 1), "web"), user)
    three.hosts[holder].disk[lent.record_key] = codec.encode_record(lent)
    three.start(holder)
    three.run(3)

    assert [found.holder.key for found in conflicts(three, holder).lent] == ["web"]
    wanted = Want(Family.V4, within=(Range(address, address + 1),))
    assert isinstance(three.answer(holder, Allocate("mine", wants=(wanted,))), Refusal)
    three.run(SETTLED_S)
    claim(three, holder, "mine", address)


def leased_at(world: Cluster, name: str, address: int) -> bool:
    """Whether a key at a daemon has an address."""
    node = world.hosts[name].node
    return node is not None and node._local.allocations.at(V4, address) is not None


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_no_order_of_events_allocates_an_address_in_use(three: Cluster, seed: int) -> None:
    """Losses, delays, crashes and releases never give an address to a second key."""
    rng = Random(seed)
    address = three.ring("a", V4).runs[0].start + 8
    for number in range(4):
        claim(three, "a", f"old{number}", address + number)
    take(three, "b", address)
    three.run(3)
    three.loss, three.late = 0.2, 0.2
    for _ in range(20):
        match rng.randrange(4):
            case 0:
                three.cut = set(rng.sample("abc", rng.randrange(2)))
            case 1:
                name = rng.choice("ab")
                three.crash(name)
                three.run(rng.random())
                three.start(name)
            case 2 if rng.random() < 0.3:
                three.answer("a", Release(f"old{rng.randrange(4)}"))
            case _:
                pass
        three.run(rng.random())
        at = address + rng.randrange(4)
        wanted = Want(Family.V4, within=(Range(at, at + 1),))
        three.ask("b", Allocate(f"new{at}", wants=(wanted,), wait_s=0.5))
        three.run(1)
        assert not (leased_at(three, "a", at) and leased_at(three, "b", at))
    three.cut, three.loss, three.late = set(), 0.0, 0.0
    three.run(10)
    for number in range(4):
        three.answer("a", Release(f"old{number}"))
    three.run(SETTLED_S)

    assert [conflicts(three, name) for name in "abc"] == [Conflicts((), (), ())] * 3
    for at in range(address, address + 4):
        claim(three, "b", f"new{at}", at)
