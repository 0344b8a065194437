"""Policies of pools, among several nodes."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family, Range, parse_address
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Want
from weaveipam.core.protocol.requests.pools import GetPools
from weaveipam.core.protocol.values import Pool, Preallocation

BASE = parse_address("10.0.0.0")[1]


def formed(cluster: MakeCluster, *pools: Pool) -> Cluster:
    """Daemons a, b and c with these pools."""
    made = cluster()
    made.form("abc", *pools)
    made.run(5)
    return made


def asked(made: Cluster, at: str, key: str, **more: Any) -> Any:
    """Returns the response to a request, which may take a while."""
    return made.answer(at, Allocate(key, **more))


def released(made: Cluster, at: str, key: str) -> None:
    """Release a key."""
    assert made.answer(at, Release(key)).allocations


def numbers(answer: Any) -> list[int]:
    """Returns the addresses of the /24 in a response as numbers, or None for a refusal."""
    return (
        [address.range.start - BASE for address in answer.allocation.addresses]
        if isinstance(answer, Allocated)
        else []
    )


@pytest.fixture
def kept(cluster: MakeCluster, make_pool: MakePool) -> Any:
    """Eight addresses: two are reserved, one is pre-allocated to vm, and five are for any client."""
    pool = make_pool("p", "10.0.0.0/29")
    (one,) = pool.ranges
    ranges = (replace(one, reserved=(Range(BASE + 6, BASE + 8),)),)
    return formed(
        cluster, replace(pool, ranges=ranges, preallocations=(Preallocation("vm", Family.V4, BASE + 2),))
    )


def test_reserved_addresses_are_not_allocated_to_others(kept: Any) -> None:
    """Clients at all nodes get only unreserved addresses. The pool is then exhausted, as its counts show."""
    given = [numbers(asked(kept, "abc"[number % 3], f"k{number}")) for number in range(6)]

    assert sorted(address for each in given for address in each) == [0, 1, 3, 4, 5]
    use = [kept.answer(name, GetPools()).pools[0] for name in "abc"]
    assert [8] * 3 == [usage.size for usage in use]
    assert (0, 3) == (sum(usage.free for usage in use), sum(usage.reserved for usage in use))


@pytest.mark.slow
@pytest.mark.parametrize("at", "abc")
def test_reserved_addresses_cause_no_refill(kept: Any, at: str) -> None:
    """A node that received a reserved address for a client does not ask for a refill."""
    assert [2] == numbers(asked(kept, at, "named", name="vm"))
    for number in (6, 7):
        assert [number] == numbers(asked(kept, at, f"k{number}", wants=(Want(index=number),)))

    kept.run(30)
    assert [3] == [kept.answer(at, GetPools()).pools[0].used]


@pytest.mark.parametrize("at", "abc")
def test_a_name_gets_its_address_at_any_daemon(kept: Any, at: str) -> None:
    """The owner of the pre-allocated address transfers it to the daemon that is asked."""
    assert [2] == numbers(asked(kept, at, "first", name="vm"))
    other = next(name for name in "abc" if name != at)

    refusal = asked(kept, other, "second", name="vm")
    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.IN_USE
    released(kept, at, "first")
    assert [2] == numbers(asked(kept, other, "second", name="vm"))


@pytest.mark.slow
def test_a_reserved_address_goes_to_a_client_that_names_it(kept: Any) -> None:
    """A client that specifies a reserved address gets it at any daemon. It stays reserved after a restart."""
    assert [7] == numbers(asked(kept, "a", "index", wants=(Want(index=7),)))
    exactly = Want(Family.V4, within=(Range(BASE + 6, BASE + 7),))
    assert [6] == numbers(asked(kept, "b", "exact", wants=(exactly,)))
    for key in ("index", "exact"):
        released(kept, "a" if key == "index" else "b", key)
    for name in "abc":
        kept.crash(name)
        kept.start(name)
    kept.run(20)

    given = [numbers(asked(kept, "abc"[number % 3], f"k{number}")) for number in range(6)]
    assert sorted(address for each in given for address in each) == [0, 1, 3, 4, 5]


def test_a_node_allocates_no_more_than_its_limit(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A node allocates no more than its limit, while other nodes can continue."""
    made = formed(cluster, replace(make_pool("p", "10.0.0.0/24"), node_limit=2))

    assert all(numbers(asked(made, "a", f"k{number}")) for number in range(2))
    refusal = asked(made, "a", "k2")
    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.EXHAUSTED
    assert "p (2 of 2)" in refusal.detail
    assert numbers(asked(made, "b", "k3"))
    released(made, "a", "k0")
    assert numbers(asked(made, "a", "k4"))


def test_after_a_full_pool_comes_the_next(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Pools are tried in the order of the request. Others are tried only if it allows that."""
    blue, green = make_pool("blue", "10.0.0.0/32"), make_pool("green", "10.0.0.4/30")
    made = formed(cluster, blue, green)

    assert [0] == numbers(asked(made, "a", "first", wants=(Want(pools=("blue",)),)))
    refusal = asked(made, "b", "strict", wants=(Want(pools=("blue",)),))
    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.EXHAUSTED
    assert asked(made, "b", "other", wants=(Want(pools=("blue",), fallback=True),)).allocation.addresses[
        0
    ].pool == ("green")


def test_each_pool_has_its_own_cooldown(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Each pool has its own cooldown, which defaults to the daemon's setting."""
    quick = replace(make_pool("quick", "10.0.0.0/28"), cooldown_s=0)
    made = formed(cluster, quick, make_pool("usual", "10.0.0.16/28"))

    for name in ("quick", "usual"):
        assert numbers(asked(made, "a", name, wants=(Want(pools=(name,)),)))
        released(made, "a", name)
    cooling = {pool.pool.name: pool.cooling for pool in made.answer("a", GetPools()).pools}
    assert {"quick": 0, "usual": 1} == cooling


def test_a_repeated_request_keeps_its_pool(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A repeated request keeps its pool, even if another pool comes first and its own no longer matches."""
    amber = replace(
        make_pool("amber", "10.0.0.0/28"),
        manual=True,
        preallocations=(Preallocation("vm", Family.V4, BASE + 2),),
    )
    blue = replace(
        make_pool("blue", "10.0.0.16/28"), preallocations=(Preallocation("vm", Family.V4, BASE + 18),)
    )
    made = formed(cluster, amber, blue)

    for key, number, more in (
        ("named", 18, {"name": "vm", "wants": (Want(),)}),
        ("index", 19, {"wants": (Want(Family.V4, index=3),)}),
        ("fallback", 18, {"name": "vm", "wants": (Want(pools=("blue",), fallback=True),)}),
    ):
        assert [[number]] * 2 == [numbers(asked(made, "a", key, **more)) for _ in range(2)]
        released(made, "a", key)


def test_a_pre_allocated_address_does_not_wait_for_others(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A name gets its pre-allocated address as soon as the daemon serves, although other requests wait."""
    pool = replace(make_pool("p", "10.0.0.0/30"), preallocations=(Preallocation("vm", Family.V4, BASE + 1),))
    made = cluster()
    made.add("a", seeds="a,b", join="a,b", pools=(pool,))
    others = [made.ask("a", Allocate(f"k{number}", wants=(Want(),))) for number in range(4)]
    vm = made.ask("a", Allocate("vm", wants=(Want(),), name="vm"))
    made.add("b", seeds="a,b", join="a,b", pools=(pool,))
    while not any(other in made.responses for other in others):
        made.run(0.001)

    assert [1] == numbers(made.responses[vm])
    assert not all(other in made.responses for other in others)
