"""Pools that allocate the lowest free address first, whichever node owns it."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import Random
from typing import Any

import pytest

from ring.address import Family, Range, parse_address, parse_cidr
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages.transfer import (
    Grant,
    GrantAck,
    PieceAvailability,
    SpaceRefusal,
    SpaceRequest,
)
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Want
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools
from weaveipam.core.protocol.values import Order, Pool, PoolRange

BASE = parse_address("10.0.0.0")[1]
COOLDOWN_S = 2
SECOND, THIRD = 84, 168
"""Where b's and c's third of a /24 begins."""


def formed(
    cluster: MakeCluster, *pools: Pool, names: str = "abc", cooldown_s: int = COOLDOWN_S, **more: Any
) -> Cluster:
    """Daemons with sequential pools. Each one has its share, and a has the lowest."""
    made = cluster(**more)
    pools = tuple(replace(pool, order=Order.SEQUENTIAL, cooldown_s=cooldown_s) for pool in pools)
    for name in names:
        made.add(name, seeds=",".join(names), join=",".join(names), pools=pools)
    made.run(5)
    return made


def number(answer: Any) -> int:
    """Returns the address of the /24 in a response, as a number."""
    assert isinstance(answer, Allocated), answer
    (one,) = answer.allocation.addresses
    return int(one.range.start) - BASE


def given(made: Cluster, at: str, key: str, **more: Any) -> int:
    """The address of a key."""
    return number(made.answer(at, Allocate(key, **more)))


def released(made: Cluster, at: str, key: str) -> None:
    """Release a key."""
    assert made.answer(at, Release(key)).allocations


def said(made: Cluster, since: int) -> Counter[str]:
    """The number of messages of each kind that transfer addresses, without repeats."""
    kinds = (SpaceRequest, PieceAvailability, SpaceRefusal, Grant, GrantAck)
    messages = [
        message
        for _, send in made.sent[since:]
        for message in codec.decode_packet(send.packet)[1]
        if isinstance(message, kinds)
    ]
    return Counter(type(message).__name__ for message in messages)


@pytest.fixture
def three(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Three daemons that share 256 addresses."""
    return formed(cluster, make_pool("p", "10.0.0.0/24"))


@pytest.mark.slow
def test_all_nodes_allocate_the_lowest_address(three: Cluster) -> None:
    """Every node allocates the lowest free address, although a initially owns all the low addresses."""
    assert list(range(30)) == [given(three, "cab"[count % 3], f"k{count}") for count in range(30)]


def test_with_per_node_the_order_holds_in_each_block(cluster: MakeCluster) -> None:
    """With `per_node`, each node allocates the lowest address of its own block, after the gateway."""
    made = formed(cluster, parse_pool({"name": "p", "ranges": ["10.0.0.0/24"], "per_node": "/26"}))
    found = {at: [given(made, at, f"{at}{count}") for count in range(3)] for at in "cab"}

    assert sorted(found.values()) == [[2, 3, 4], [66, 67, 68], [130, 131, 132]]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_the_lowest_free_address_is_always_next(cluster: MakeCluster, make_pool: MakePool, seed: int) -> None:
    """The lowest free address is always next, after any allocations and releases at any node."""
    made = formed(cluster, make_pool("p", "10.0.0.0/27"), names="abcde", seed=seed, cooldown_s=0)
    rng = Random(seed)
    held: dict[int, tuple[str, str]] = {}
    for count in range(150):
        if held and rng.random() < len(held) / 32:
            released(made, *held.pop(rng.choice(sorted(held))))
        elif len(held) < 32:
            at, key = rng.choice("abcde"), f"k{count}"
            lowest = min(address for address in range(32) if address not in held)
            assert given(made, at, key) == lowest
            held[lowest] = (at, key)
        made.run(rng.choice((0.01, 0.1, 3)))


def test_a_released_address_is_next_after_its_cooldown(three: Cluster) -> None:
    """A released address is next once its cooldown has ended, and higher ones are allocated until then."""
    for count in range(9):
        given(three, "cab"[count % 3], f"k{count}")
    released(three, "a", "k4")  # address 4
    released(three, "c", "k3")
    assert [9, 10] == [given(three, name, f"early-{name}") for name in "bc"]

    three.run(COOLDOWN_S)
    assert [3, 4, 11] == [given(three, "b", f"late{count}") for count in range(3)]


@pytest.mark.slow
def test_unreachable_owners_are_skipped(three: Cluster) -> None:
    """While daemon a is unreachable, each side allocates the lowest of the addresses that it owns."""
    three.cut = {"a"}
    begun = three.now
    assert [SECOND] == [given(three, "c", "at once")]
    assert three.now - begun < 2
    three.run(10)

    assert [SECOND + 1, SECOND + 2, SECOND + 3] == [
        given(three, name, f"later{count}") for count, name in enumerate("bcb")
    ]
    assert [0, 1] == [given(three, "a", f"alone{count}") for count in range(2)]
    three.cut = set()
    three.run(10)
    assert [2, 3, 4] == [given(three, name, f"healed-{name}") for name in "cba"]


def test_at_its_deadline_a_request_gets_a_local_address(three: Cluster) -> None:
    """At its deadline, a request gets the lowest address that its own daemon has."""
    three.cut = {"c"}

    assert given(three, "c", "k", wait_s=0.1) == THIRD
    assert given(three, "a", "other", wait_s=0.0) == 0


@pytest.mark.slow
def test_simultaneous_requests_get_different_addresses(three: Cluster) -> None:
    """Concurrent requests get different addresses, which together are the lowest ones."""
    numbers = [three.ask("abc"[count % 3], Allocate(f"k{count}", wait_s=10)) for count in range(30)]
    three.run(10)

    assert list(range(30)) == sorted(number(three.responses[request_id]) for request_id in numbers)


@pytest.mark.slow
def test_sequential_pools_work_on_a_bad_network(cluster: MakeCluster, make_pool: MakePool) -> None:
    """All requests for a sequential pool get different addresses, even on a lossy network."""
    made = formed(cluster, make_pool("p", "10.0.0.0/26"), loss=0.2)
    made.late = 0.1
    numbers = [made.ask("abc"[count % 3], Allocate(f"k{count}", wait_s=60)) for count in range(64)]
    made.run(60)

    assert list(range(64)) == sorted(number(made.responses[request_id]) for request_id in numbers)


def test_all_addresses_of_a_sequential_pool_can_be_allocated(
    cluster: MakeCluster, make_pool: MakePool
) -> None:
    """A sequential pool can be filled, and then rejects requests without waiting for cooldowns."""
    made = formed(cluster, make_pool("p", "10.0.0.0/29"))
    assert list(range(8)) == [given(made, "cab"[count % 3], f"k{count}") for count in range(8)]

    for name in "abc":
        refusal = made.answer(name, Allocate("more"))
        assert isinstance(refusal, Refusal)
        assert refusal.reason is Reason.EXHAUSTED
    released(made, "a", "k4")
    assert given(made, "c", "resting") == 4


def test_blocks_and_ranges_are_allocated_in_sequence_too(three: Cluster) -> None:
    """A request gets the lowest aligned block, the lowest address of a range, or the one that it names."""
    assert given(three, "c", "one") == 0
    assert given(three, "c", "block", wants=(Want(prefix_length=30),)) == 4
    assert given(three, "a", "another", wants=(Want(prefix_length=31),)) == 2
    within = (Range(BASE + 200, BASE + 210), Range(BASE + 90, BASE + 95))
    assert [90, 91] == [
        given(three, name, f"w-{name}", wants=(Want(family=Family.V4, within=within),)) for name in "ac"
    ]
    exactly = Want(family=Family.V4, within=(Range(BASE + 50, BASE + 51),))
    assert given(three, "b", "exact", wants=(exactly,)) == 50
    assert [1, 8] == [given(three, name, f"next-{name}") for name in "bc"]


def test_both_families_are_allocated_in_sequence(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A dual-stack request gets the lowest address of each family, or none at all."""
    pool = make_pool("p", "10.0.0.0/24")
    family, what, length = parse_cidr("fd00::/120")
    made = formed(cluster, replace(pool, ranges=(*pool.ranges, PoolRange(family, what, length))))

    numbers = [made.ask("cab"[count % 3], Allocate(f"k{count}", wait_s=10)) for count in range(6)]
    made.run(10)
    pairs = [made.responses[request_id].allocation.addresses for request_id in numbers]
    assert list(range(6)) == sorted(v4.range.start - BASE for v4, _ in pairs)
    assert list(range(6)) == sorted(v6.range.start - what.start for _, v6 in pairs)


def test_the_next_pool_is_used_when_the_first_is_full(cluster: MakeCluster, make_pool: MakePool) -> None:
    """The next pool is used when no reachable member has a free address in the first."""
    made = formed(cluster, make_pool("p", "10.0.0.0/30"), make_pool("q", "10.0.0.64/26"))
    wants = (Want(pools=("p", "q")),)

    assert [0, 1, 2, 3, 64, 65] == [
        given(made, "cab"[count % 3], f"k{count}", wants=wants) for count in range(6)
    ]


def test_the_order_can_change(three: Cluster) -> None:
    """A running cluster can change the order of a pool."""
    (pool,) = (pool.pool for pool in three.answer("a", GetPools()).pools)
    for order, expected in ((Order.SPREAD, THIRD), (Order.SEQUENTIAL, 0)):
        wanted = replace(pool, order=order)
        assert three.answer("b", ChangePool("p", pool, wanted, wait_s=10))
        pool = wanted
        three.run(2)
        assert given(three, "c", f"k{order}") == expected


def test_the_messages_for_a_sequential_allocation(three: Cluster) -> None:
    """In a sequential allocation, a lower owner refuses or grants one address, and there are no refills."""
    costs: list[dict[str, int]] = []
    for count, name in enumerate("aacca"):
        since = len(three.sent)
        assert count == given(three, name, f"k{count}")
        three.run(0.2)
        costs.append(dict(said(three, since)))

    asked, granted = {"SpaceRequest": 1, "SpaceRefusal": 1}, {"Grant": 1, "GrantAck": 1}
    assert costs[:2] == [{}, {}]
    assert costs[2] == {"SpaceRequest": 1} | granted
    assert costs[3] == costs[2]
    assert costs[4] == asked


@pytest.mark.slow
def test_the_messages_with_many_owners(cluster: MakeCluster, make_pool: MakePool) -> None:
    """
    With many owners, a sequential allocation takes at most two round trips and one grant.

    Each lower owner reports its lowest address, and one grants it.
    """
    made = formed(cluster, make_pool("p", "10.0.0.0/24"), names="abcdef")
    for count, name in enumerate("bcdefa"):
        assert given(made, name, f"k{count}") == count
    since = len(made.sent)
    begun = made.now
    number = made.ask("f", Allocate("last", wait_s=10))
    while number not in made.responses:
        made.run(0.001)
    assert made.now - begun < 0.008
    made.run(0.2)

    answered = {"PieceAvailability": 5, "Grant": 1, "GrantAck": 1}
    assert dict(said(made, since)) == {"SpaceRequest": 6} | answered


def test_the_order_changes_during_a_search(cluster: MakeCluster, make_pool: MakePool) -> None:
    """If the order changes during a search, a refill replaces it, and the node still gets all addresses."""
    before = replace(make_pool("p", "10.0.0.0/29"), order=Order.SEQUENTIAL, cooldown_s=COOLDOWN_S)
    three = formed(cluster, before)
    three.lose(SpaceRequest)
    first = three.ask("c", Allocate("first"))
    three.answer("a", ChangePool("p", before, replace(before, order=Order.SPREAD)))
    three.run(2)
    three.lose()

    answers = [three.responses[first], *(three.answer("c", Allocate(f"k{index}")) for index in range(5))]

    assert len(set(map(number, answers))) == 6
