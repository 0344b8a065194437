"""Cluster-wide keys, which refer to the same allocation at every daemon."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages.transfer import SpaceRefusal
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, GetAllocations, Release, Want
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.values import Allocation, Endpoint, Order


@pytest.fixture
def named(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Daemons a, b and c with a pool for addresses, and one for names."""
    made = cluster()
    made.form("abc", make_pool("p", "10.0.0.0/24"), make_pool("names", "100::/64"))
    made.run(5)
    return made


def ask(made: Cluster, at: str, key: str = "claim", **more: Any) -> Allocated | Refusal:
    """Returns the response to a request for a cluster-wide key."""
    answer = made.answer(at, Allocate(key, cluster_wide=True, durable=True, **more))
    assert isinstance(answer, Allocated | Refusal)
    return answer


def test_each_daemon_gives_the_same(named: Cluster) -> None:
    """Every daemon returns the same allocation for a key, and the others name the daemon that has it."""
    answers = [ask(named, name) for name in "abcab"]

    assert {answer.allocation.addresses for answer in answers if isinstance(answer, Allocated)} == {
        answers[0].allocation.addresses  # type: ignore[union-attr]
    }
    assert [answer.node and answer.node.name for answer in answers] == [None, "a", "a", None, "a"]  # type: ignore[union-attr]


@pytest.mark.slow
def test_requests_at_the_same_time_get_one_allocation(named: Cluster) -> None:
    """Concurrent requests for one key at three daemons get one allocation, in each of ten rounds."""
    for number in range(10):
        request = Allocate(f"claim-{number}", cluster_wide=True)
        numbers = [named.ask(name, request) for name in "abc"]
        named.run(9)
        answers = [named.responses[number] for number in numbers]

        assert len({answer.allocation.client_addresses for answer in answers}) == 1, answers
        assert [answer.node for answer in answers].count(None) == 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_two_daemons_do_not_take_a_key_from_each_other(
    cluster: MakeCluster, make_pool: MakePool, seed: int
) -> None:
    """In a sequential pool the daemon with the key must wait for an address, and keeps the key meanwhile."""
    made = cluster(seed)
    made.form(
        "abc", replace(make_pool("p", "10.0.0.0/24"), order=Order.SEQUENTIAL), make_pool("names", "100::/64")
    )
    made.run(5)
    for number in range(10):
        numbers = [made.ask(name, Allocate(f"claim-{number}", cluster_wide=True)) for name in "bc"]
        made.run(1)

        assert len({made.responses[number].allocation.client_addresses for number in numbers}) == 1


def exactly(key: str, had: Allocation) -> Allocate:
    """An ordinary request for the address of an allocation."""
    return Allocate(key, wants=(Want(Family.V4, within=(had.client_addresses[0].range,)),))


@pytest.mark.parametrize("later_s", [0.0, 1.0], ids=["request-open", "request-given-up"])
def test_a_late_answer_does_not_answer_a_later_client(named: Cluster, later_s: float) -> None:
    """A late response does not reach a later client, after the key was released and its address reused."""
    first = named.allocate("a", "vip", Allocate("vip", cluster_wide=True))
    named.run(1)
    named.lose(SpaceRefusal, of="a")
    named.sent.clear()
    named.ask("b", Allocate("vip", cluster_wide=True, wait_s=0.05))
    named.run(0.06 + later_s)
    late = next(
        send.packet
        for name, send in named.sent
        if name == "a" and any(isinstance(said, SpaceRefusal) for said in codec.decode_packet(send.packet)[1])
    )
    named.answer("a", Release("vip"))
    named.allocate("a", "other", exactly("other", first))

    number = named.ask("b", Allocate("vip", cluster_wide=True))
    named._perform("b", named.running("b").receive(late, Endpoint("a", 1), named.now))
    named.lose()
    named.run(3)

    assert named.responses[number].allocation.client_addresses != first.client_addresses


@pytest.mark.slow
def test_a_removed_daemon_does_not_answer_with_an_address_of_another_key(named: Cluster) -> None:
    """A removed daemon that returns with its disk gets a key's name back, but not its reused address."""
    first = named.allocate("c", "vip", Allocate("vip", cluster_wide=True))
    named.crash("c")
    named.run(10)
    named.answer("a", RemovePeers(("c",)))
    named.run(20)
    named.allocate("a", "other", exactly("other", first))
    named.start("c")
    named.run(20)

    answers = {
        named.allocate(name, "vip", Allocate("vip", cluster_wide=True)).client_addresses for name in "abc"
    }

    assert len(answers) == 1
    assert first.client_addresses not in answers


def test_another_daemon_makes_a_key_durable(named: Cluster) -> None:
    """When another daemon makes a key durable, the key's daemon persists that before the response."""
    named.allocate("a", "vip", Allocate("vip", cluster_wide=True))

    assert not named.allocate("b", "vip", Allocate("vip", cluster_wide=True)).durable
    assert named.allocate("b", "vip", Allocate("vip", cluster_wide=True, durable=True)).durable
    named.lose_power("a")
    named.start("a")
    named.run(5)
    assert [True] == [allocation.durable for allocation in named.answer("a", GetAllocations()).allocations]


def test_a_released_key_can_be_used_elsewhere(named: Cluster) -> None:
    """A released key leaves nothing behind, and the next daemon makes a new allocation for it."""
    ask(named, "a")
    named.answer("a", Release(key="claim"))

    answer = ask(named, "b")

    assert isinstance(answer, Allocated)
    assert answer.node is None


@pytest.mark.slow
def test_it_is_refused_while_its_daemon_is_away(named: Cluster) -> None:
    """A key is rejected until its unreachable daemon is removed, because it may be in use there."""
    ask(named, "c")
    named.crash("c")
    named.run(10)
    refusal = ask(named, "a")
    assert isinstance(refusal, Refusal)
    assert Reason.NOT_READY is refusal.reason
    assert "key claim has its addresses at c" in refusal.detail
    named.answer("a", RemovePeers(("c",)))
    named.run(20)

    assert isinstance(ask(named, "a"), Allocated)


def test_other_addresses_are_a_conflict(named: Cluster) -> None:
    """A request that the existing allocation does not satisfy changes nothing."""
    ask(named, "a")

    refusal = ask(named, "b", wants=(Want(Family.V6),))

    assert isinstance(refusal, Refusal), refusal
    assert refusal.reason in {Reason.CONFLICT, Reason.INVALID}
