"""Allocations with a TTL expire automatically, and not early."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    Collect,
    GetAllocations,
    Lookup,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.requests.membership import Leave, LeaveProgress
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged
from weaveipam.core.protocol.values import TTL_MAX_S

TTL_S = 10


def ask(made: Cluster, key: str = "k", at: str = "a", **more: Any) -> Allocated:
    """The allocation of a key that asks."""
    answer = made.answer(at, Allocate(key, **more))
    assert isinstance(answer, Allocated), answer
    return answer


def keys(made: Cluster, at: str = "a") -> list[str]:
    """The keys with allocations at a daemon."""
    return [allocation.key for allocation in made.answer(at, GetAllocations()).allocations]


def expired(made: Cluster) -> list[str]:
    """The keys whose allocations were reported as expired, in order."""
    return [str(dict(report.fields)["key"]) for _, report in made.reports if report.event == "lease-expired"]


def test_an_allocation_expires(three: Cluster) -> None:
    """An allocation expires, and its address cools down before it is free."""
    ask(three, ttl_s=TTL_S)
    three.run(TTL_S - 0.1)
    assert keys(three) == ["k"]
    assert expired(three) == []
    three.run(0.2)

    assert keys(three) == []
    assert expired(three) == ["k"]
    (pool,) = three.answer("a", GetPools()).pools
    assert (pool.used, pool.cooling) == (0, 1)


@pytest.mark.slow
def test_a_repeated_request_renews_an_allocation(three: Cluster) -> None:
    """A repeated request restarts the allocation's TTL, whether or not the request specifies one."""
    first = ask(three, ttl_s=TTL_S)
    for again in ({}, {"ttl_s": TTL_S}, {"wants": (Want(Family.V4),)}):
        three.run(TTL_S - 1)
        assert ask(three, **again) == first
    three.run(TTL_S + 0.1)

    assert expired(three) == ["k"]
    assert keys(three) == []


def test_a_renewal_can_change_the_time(three: Cluster) -> None:
    """A renewal can shorten or extend a TTL, or set the first one, and the change survives a crash."""
    first = ask(three)
    assert first.expires_in_s is None
    for ttl_s in (100, 5, 20):
        answer = ask(three, ttl_s=ttl_s)
        assert (answer.allocation.addresses, answer.expires_in_s) == (first.allocation.addresses, ttl_s)
    three.crash("a")
    three.start("a")
    three.run(3)
    assert ask(three).expires_in_s == 20

    three.run(19.9)
    assert expired(three) == []
    three.run(0.2)
    assert expired(three) == ["k"]


def test_allocations_of_full_and_disabled_pools_can_be_renewed(
    cluster: MakeCluster, make_pool: MakePool
) -> None:
    """Allocations in full or disabled pools can be renewed, and keep their addresses."""
    made = cluster()
    pool = make_pool("p", "10.0.0.0/32")
    made.add("a", seeds="a", join="a", pools=(pool,))
    made.run(5)
    first = ask(made, ttl_s=TTL_S)
    changed = made.answer("a", ChangePool("p", pool, replace(pool, disabled=True)))
    assert isinstance(changed, PoolChanged)
    for wants in ((), (Want(pools=("p",)),)):
        made.run(TTL_S - 1)
        assert ask(made, wants=wants) == first


def test_a_refused_request_renews_nothing(three: Cluster) -> None:
    """A rejected request for other addresses does not renew the key's TTL."""
    ask(three, ttl_s=TTL_S)
    three.run(TTL_S - 1)
    answer = three.answer("a", Allocate("k", wants=(Want(Family.V4, prefix_length=30),), ttl_s=TTL_S))
    assert isinstance(answer, Refusal)
    assert answer.reason is Reason.CONFLICT
    three.run(1.1)

    assert keys(three) == []


@pytest.mark.parametrize("ttl_s", [0, -1, TTL_MAX_S + 1])
def test_an_invalid_time_is_refused(three: Cluster, ttl_s: int) -> None:
    """A TTL that is zero or too long is rejected."""
    answer = three.answer("a", Allocate("k", ttl_s=ttl_s))

    assert isinstance(answer, Refusal)
    assert answer.reason is Reason.INVALID


def test_answers_have_the_remaining_time(three: Cluster) -> None:
    """The remaining TTL is in the responses to allocations, lists, and lookups by key and by address."""
    given = ask(three, ttl_s=TTL_S)
    ask(three, "ever")
    three.run(4)
    address = (Family.V4, given.allocation.addresses[0].range.start)
    listed = three.answer("a", GetAllocations())

    assert given.expires_in_s == TTL_S
    left = dict(zip([allocation.key for allocation in listed.allocations], listed.expires_in_s, strict=True))
    assert left == {"ever": None, "k": pytest.approx(TTL_S - 4)}
    for asked in (Lookup(key="k"), Lookup(address=address)):
        assert three.answer("a", asked).expires_in_s == pytest.approx(TTL_S - 4)
    assert three.answer("a", Lookup(key="ever")).expires_in_s is None


@pytest.mark.slow
@pytest.mark.parametrize("down_s", [1, 3 * TTL_S])
def test_after_a_restart_the_time_begins_anew(three: Cluster, down_s: float) -> None:
    """A restart resets each TTL, so keys can renew their allocations, however long the daemon was down."""
    ask(three, ttl_s=TTL_S)
    three.run(TTL_S - 1)
    three.crash("a")
    three.run(down_s)
    three.start("a")
    three.run(TTL_S - 1)
    assert keys(three) == ["k"]

    three.run(5)
    assert expired(three) == ["k"]


def test_allocations_do_not_expire_before_a_daemon_serves(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Allocations do not expire while the daemon waits for members, so a key still gets its addresses."""
    made = cluster()
    made.form("abc", make_pool("p", "10.0.0.0/24"))
    made.run(5)
    first = ask(made, ttl_s=1)
    for name in "abc":
        made.crash(name)
    made.start("a")  # alone: it waits for a while before it serves
    number = made.ask("a", Allocate("k", wait_s=60.0), wait_s=1.5)
    assert number not in made.responses
    made.run(60)

    assert made.responses[number].allocation == first.allocation


@pytest.mark.slow
def test_an_old_time_does_not_end_a_new_allocation(three: Cluster) -> None:
    """An old TTL does not end the new allocation of a key that was released or collected in between."""
    for over in (Release("k"), Collect("k", ())):
        ask(three, ttl_s=TTL_S)
        three.run(TTL_S - 1)
        assert isinstance(three.answer("a", over), Released)
        ask(three)
        three.run(TTL_S)
        assert keys(three) == ["k"]
        three.answer("a", Release("k"))
    assert expired(three) == []


def test_a_waiting_request_gets_an_expired_address(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A waiting request gets an expired address if no other address is free."""
    made = cluster()
    made.add("a", seeds="a", join="a", pools=(replace(make_pool("p", "10.0.0.0/31"), cooldown_s=0),))
    made.run(5)
    for key in ("k", "l"):
        ask(made, key, ttl_s=TTL_S)
    assert isinstance(made.answer("a", Allocate("m")), Refusal)
    made.run(TTL_S)

    assert ask(made, "m").allocation.addresses


@pytest.mark.slow
def test_many_allocations_can_expire_together(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Many allocations that expire together are released in several steps, each once."""
    made = cluster()
    made.add("a", seeds="a", join="a", pools=(make_pool("p", "10.0.0.0/20"),))
    made.run(5)
    for number in range(1500):
        made.ask("a", Allocate(f"k{number:04}", ttl_s=TTL_S))
    made.run(TTL_S + 0.1)

    assert keys(made) == []
    assert expired(made) == [f"k{number:04}" for number in range(1500)]


@pytest.mark.slow
def test_a_time_begins_anew_at_another_daemon(three: Cluster) -> None:
    """A transferred durable allocation restarts its TTL, and is renewed or expires at its new daemon."""
    given = ask(three, ttl_s=TTL_S, durable=True)
    three.run(TTL_S - 1)
    assert isinstance(three.answer("a", Leave()), LeaveProgress)
    three.run(4)
    assert three.ended == {"a"}
    (receiver,) = [name for name in "bc" if keys(three, name)]

    three.run(TTL_S - 6)
    again = ask(three, at=receiver)
    assert again.allocation == given.allocation
    three.run(TTL_S - 0.5)
    assert keys(three, receiver) == ["k"]
    three.run(1)
    assert expired(three) == ["k"]
    assert not keys(three, receiver)


def test_an_expired_allocation_does_not_stop_a_leaver(three: Cluster) -> None:
    """A pod's allocation blocks a leave only until it expires."""
    ask(three, ttl_s=TTL_S)
    assert isinstance(three.answer("a", Leave()), Refusal)
    three.run(TTL_S)
    assert isinstance(three.answer("a", Leave()), LeaveProgress)
    three.run(10)

    assert three.ended == {"a"}


def test_all_addresses_of_a_key_expire_together(three: Cluster) -> None:
    """All of a key's addresses expire together, both single addresses and blocks."""
    ask(three, ttl_s=TTL_S, wants=(Want(Family.V4), Want(Family.V4, prefix_length=30)))
    three.run(TTL_S + 0.1)

    (pool,) = three.answer("a", GetPools()).pools
    assert (pool.used, pool.cooling) == (0, 5)
