"""Aligned blocks are assembled from the pieces of several owners."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from ring.address import Family, Range
from support.cluster import MakeCluster, MakePool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Send
from weaveipam.core.protocol.messages.anti_entropy import Ownership, RingShare
from weaveipam.core.protocol.messages.transfer import Grant, PieceRequest, PieceSurvey
from weaveipam.core.protocol.messages.voting import AdmissionRequest
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Want
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.protocol.values import Allocation, RingId

V4 = RingId("default", Family.V4)
NET = 10 << 24
QUIET_S = 30.0
TELLING = (Grant, Ownership, RingShare)
"""The messages that announce the owner of an address."""


@pytest.fixture
def three(cluster: MakeCluster, make_pool: MakePool) -> Any:
    """Three seeds whose shares of a /24 are no aligned blocks."""
    made = cluster()
    made.form("abc", make_pool("blue", "10.0.0.0/24"))
    made.run(2)
    return made


def block(key: str, length: int, wait_s: float = 8.0) -> Allocate:
    """A request for an aligned block."""
    return Allocate(key, wants=(Want(Family.V4, prefix_length=length),), wait_s=wait_s)


def at(key: str, address: int) -> Allocate:
    """A request for one particular address."""
    return Allocate(key, wants=(Want(Family.V4, within=(Range(address, address + 1),)),))


def range_of(allocation: Allocation) -> Range:
    """The range of an allocation."""
    (one,) = allocation.addresses
    return one.range


def sizes(cluster: Any, name: str) -> dict[str, int]:
    """The number of addresses of each daemon, as one daemon knows it."""
    found: dict[str, int] = {}
    for run in cluster.ring(name, V4).runs:
        found[run.owner.name] = found.get(run.owner.name, 0) + run.stop - run.start
    return found


def says(send: Send, kind: type) -> bool:
    """Whether a packet contains a message of a kind."""
    return any(isinstance(message, kind) for message in codec.decode_packet(send.packet)[1])


def free_everywhere(cluster: Any, names: Sequence[str] = "abc") -> int:
    """The number of free addresses."""
    return sum(pool.free for name in names for pool in cluster.status(name).pools)


@pytest.mark.parametrize("name", ["a", "b", "c"])
@pytest.mark.parametrize("length", [24, 25])
def test_a_block_of_several_owners_is_assembled(three: Any, name: str, length: int) -> None:
    """Any daemon assembles a block across owners, up to the size of the pool."""
    what = range_of(three.allocate(name, "net", block("net", length)))

    assert what.size == 1 << 32 - length
    assert what.start % what.size == 0
    assert "block-assembled" in three.events(name)
    assert sizes(three, name)[name] >= what.size


def test_an_address_in_use_makes_it_choose_another_block(three: Any) -> None:
    """If one half of the pool has an address in use, the daemon assembles the other half."""
    three.allocate("a", "pod", at("pod", NET + 3))
    what = range_of(three.allocate("c", "net", block("net", 25)))

    assert Range(NET + 128, NET + 256) == what


def test_a_block_that_cannot_be_assembled_moves_nothing(three: Any) -> None:
    """If every block has an address in use, the refusal says how many addresses the best one has free."""
    three.allocate("a", "pod", at("pod", NET + 3))
    three.allocate("c", "pod2", at("pod2", NET + 250))
    before = [run.owner for run in three.ring("b", V4).runs]
    refusal = three.answer("b", block("net", 25))

    assert isinstance(refusal, Refusal)
    assert Reason.EXHAUSTED is refusal.reason
    assert "the best one, " in refusal.detail
    assert before == [run.owner for run in three.ring("b", V4).runs]


@pytest.mark.slow
def test_an_unreachable_owner_is_named_in_time(three: Any) -> None:
    """A block request fails before its deadline, and names the owner that does not respond."""
    three.cut = {"c"}
    refusal = three.answer("a", block("net", 24, wait_s=8.0), wait_s=8.1)

    assert isinstance(refusal, Refusal)
    assert "belong to c," in refusal.detail or "no response from c" in refusal.detail
    three.cut = set()
    three.run(QUIET_S)
    assert isinstance(three.answer("a", block("net", 24)), Allocated)


@pytest.mark.slow
def test_a_refused_piece_loses_nothing(three: Any) -> None:
    """If a piece is allocated after the survey, assembly ends, and the other pieces are free."""
    taken: list[int] = []

    def take(name: str, send: Send) -> bool:
        if name == "a" and send.target.host == "c" and says(send, PieceRequest) and not taken:
            taken.append(three.ask("c", at("pod", NET + 200)))
        return False

    three.drop = take
    refusal = three.answer("a", block("net", 24, wait_s=30.0), wait_s=30.0)
    three.run(QUIET_S)

    assert taken
    assert isinstance(refusal, Refusal)
    assert "block-given-up" in three.events("a")
    assert free_everywhere(three) == 255


@pytest.mark.slow
def test_a_late_grant_loses_nothing(three: Any) -> None:
    """A piece that is granted after assembly has ended is free at its receiver."""
    three.drop = lambda name, send: (
        name in "bc" and send.target.host == "a" and any(says(send, kind) for kind in TELLING)
    )
    number = three.ask("a", block("net", 24, wait_s=3.0), wait_s=4.0)
    refusal = three.responses[number]
    three.drop = lambda _name, _send: False
    three.run(QUIET_S)

    assert isinstance(refusal, Refusal)
    assert sizes(three, "a") == sizes(three, "b") == sizes(three, "c")
    assert free_everywhere(three) == 256
    assert not sum(three.status(name).outgoing for name in "abc")


@pytest.mark.slow
def test_a_crash_half_way_loses_nothing(three: Any) -> None:
    """A daemon that crashes during assembly keeps its pieces, and can assemble the block later."""
    three.drop = lambda name, send: name == "a" and send.target.host == "c" and says(send, PieceRequest)
    three.ask("a", block("net", 24), wait_s=0.5)
    three.crash("a")
    three.run(1)
    three.drop = lambda _name, _send: False
    three.start("a")
    three.run(QUIET_S)

    assert sum(sizes(three, "a").values()) == 256
    assert free_everywhere(three) == 256
    assert range_of(three.allocate("c", "net", block("net", 24))).size == 256


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_of_competing_daemons_one_gets_the_block(
    cluster: MakeCluster, make_pool: MakePool, seed: int
) -> None:
    """If all want the only block at the same time, one gets it and the others are refused."""
    made = cluster(seed, loss=0.05)
    made.form("abc", make_pool("blue", "10.0.0.0/24"))
    made.run(2)
    numbers = [made.ask(name, block(f"net-{name}", 24, wait_s=60.0)) for name in "abc"]
    made.run(61)
    answers = [made.responses[number] for number in numbers]

    assert sum(isinstance(answer, Allocated) for answer in answers) == 1
    refusals = [answer for answer in answers if isinstance(answer, Refusal)]
    assert {Reason.EXHAUSTED} == {refusal.reason for refusal in refusals}


@pytest.mark.slow
def test_a_cancelled_request_leaves_its_pieces_free(three: Any) -> None:
    """If the client disconnects before the block is complete, the collected pieces are free."""
    three.drop = lambda name, send: name == "a" and send.target.host == "c" and says(send, PieceRequest)
    number = three.ask("a", block("net", 24), wait_s=0.5)
    three.cancel("a", number)
    three.run(QUIET_S)

    assert free_everywhere(three) == 256


def half_way(three: Any, wait_s: float = 30.0) -> int:
    """Let a daemon collect all but the last piece of the pool. Returns the number of the request."""
    three.drop = lambda name, send: name == "a" and send.target.host == "c" and says(send, PieceRequest)
    number: int = three.ask("a", block("net", 24, wait_s), wait_s=0.1)
    three.drop = lambda _name, _send: False
    assert sizes(three, "a")["a"] > 100
    return number


@pytest.mark.slow
def test_a_pool_may_grow_during_assembly(three: Any, make_pool: MakePool) -> None:
    """If the pool grows during assembly, no address is lost or duplicated, and the assembly restarts."""
    number = half_way(three)
    more = make_pool("blue", "10.0.0.0/23")
    changed = three.answer("b", ChangePool("blue", make_pool("blue", "10.0.0.0/24"), more))
    three.run(QUIET_S)

    assert changed == PoolChanged(more)
    answer = three.responses[number]
    assert isinstance(answer, Allocated)
    assert range_of(answer.allocation).size == 256
    assert free_everywhere(three) == 256
    rest = {range_of(three.allocate("b", f"k{index}")) for index in range(256)}
    assert not any(addresses.meet(range_of(answer.allocation)) for addresses in rest)
    assert len(rest) == 256


def test_a_pool_may_be_deleted_during_assembly(three: Any, make_pool: MakePool) -> None:
    """Collected pieces do not block the deletion of their pool, and the waiting client is rejected."""
    number = half_way(three)
    deleted = three.answer("b", ChangePool("blue", make_pool("blue", "10.0.0.0/24"), None))
    three.run(QUIET_S)

    assert deleted == PoolChanged(None)
    assert isinstance(three.responses[number], Refusal)
    assert all(three.status(name).pools == () for name in "abc")


@pytest.mark.slow
def test_a_pool_may_be_replaced_during_assembly(three: Any, make_pool: MakePool) -> None:
    """If the pool is replaced during assembly, the pieces belong to the new pool, and none is lost."""
    number = half_way(three)
    three.answer("c", ChangePool("blue", make_pool("blue", "10.0.0.0/24"), None))
    three.answer("c", ChangePool("red", None, make_pool("red", "10.0.0.0/24")))
    three.run(QUIET_S)

    assert isinstance(three.responses[number], Refusal)
    assert free_everywhere(three) == 256
    assert range_of(three.allocate("b", "all", block("all", 24))).size == 256


@pytest.mark.slow
def test_a_pool_may_shrink_during_assembly(three: Any, make_pool: MakePool) -> None:
    """If the pool shrinks during assembly, no client gets addresses that the pool has lost."""
    number = half_way(three)
    less = make_pool("blue", "10.0.0.128/25")
    change = ChangePool("blue", make_pool("blue", "10.0.0.0/24"), less, drain=True, wait_s=60.0)
    changed = three.answer("b", change)
    three.run(QUIET_S)

    assert changed == PoolChanged(less)
    assert isinstance(three.responses[number], Refusal)
    assert free_everywhere(three) == 128
    assert Range(NET + 128, NET + 256) == range_of(three.allocate("b", "net", block("net", 25)))


@pytest.mark.slow
def test_the_addresses_of_a_removed_daemon_are_collected(three: Any) -> None:
    """A removed daemon's addresses are collected from their new owners, and none goes back to it."""
    number = half_way(three, wait_s=20.0)
    three.crash("c")
    three.run(20.0)
    assert isinstance(three.responses[number], Refusal)
    three.answer("a", RemovePeers(("c",), forced=True))
    three.run(QUIET_S)

    assert set(sizes(three, "a")) == {"a", "b"}
    assert range_of(three.allocate("b", "net", block("net", 24, 20.0))).size == 256


@pytest.mark.slow
def test_a_newcomer_collects_pieces_once_admitted(three: Any) -> None:
    """A newcomer collects pieces only once it is admitted, because until then it may own nothing."""
    three.drop = lambda name, send: name == "d" and says(send, AdmissionRequest)
    three.add("d", join="a,b,c")
    number = three.ask("d", block("net", 24, wait_s=20.0), wait_s=5.0)
    assert number not in three.responses
    assert not any(says(send, PieceSurvey) for name, send in three.sent if name == "d")
    three.drop = lambda _name, _send: False
    three.run(20.0)

    assert isinstance(three.responses[number], Allocated)


@pytest.mark.slow
def test_many_owners_are_asked_in_parallel(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Twelve owners of small shares are each surveyed once, in parallel. Pieces are collected one by one."""
    made = cluster()
    names = [f"n{i:02}" for i in range(12)]
    made.form(names, make_pool("blue", "10.0.0.0/24"))
    made.run(3)
    made.sent.clear()
    what = range_of(made.allocate("n05", "net", block("net", 25)))
    sent = [send for name, send in made.sent if name == "n05"]

    assert what.size == 128
    assert sum(says(send, PieceSurvey) for send in sent) <= 11
    assert sum(says(send, PieceRequest) for send in sent) <= 11


@pytest.mark.slow
def test_the_ring_is_small_again_after_a_block_is_released(three: Any) -> None:
    """After a block is released, defragmentation joins its pieces, and the ring is small again."""
    three.allocate("a", "net", block("net", 25))
    three.answer("a", Release(key="net"))
    three.run(QUIET_S)

    assert len(three.ring("a", V4).runs) <= 6
    assert free_everywhere(three) == 256
