"""Pools inside pools are created and deleted while a cluster runs, and each address is in one of them."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range, format_range, parse_address, parse_range
from ring.invariants import violations
from ring.ring import Ring
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Want
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged, PoolList, PoolUse
from weaveipam.core.protocol.values import Allocation, Pool, RingId

RING = RingId("default", Family.V4)


def at(text: str) -> Want:
    """Exactly this address."""
    family, address = parse_address(text)
    return Want(family, within=(Range(address, address + 1),))


def shown(held: Allocation) -> str:
    """The first range of an allocation, and its pool."""
    one = held.addresses[0]
    return f"{format_range(one.family, one.range)} of {one.pool}"


class Nested:
    """A cluster of three, with methods that change its pools at any of them."""

    def __init__(self, it: Cluster, make_pool: MakePool) -> None:
        self.it = it
        self._make = make_pool

    def pool(self, name: str, cidr: str, kind: str) -> Pool:
        """A pool of a kind."""
        made: Pool = replace(self._make(name, cidr), kind=str(kind))
        return made

    def create(self, name: str, cidr: str, kind: str, where: str = "a") -> None:
        """Create a pool. The test fails if that is refused."""
        made = self.pool(name, cidr, kind)
        assert PoolChanged(made) == self.it.answer(where, ChangePool(name, None, made))
        self.it.run(2)

    def refused(self, change: ChangePool, where: str = "a") -> Refusal:
        """Why a change is refused. The test fails if it is not."""
        answer = self.it.answer(where, change)
        assert isinstance(answer, Refusal)
        return answer

    def delete(self, name: str, where: str = "a") -> None:
        """Delete a pool. The test fails if that is refused."""
        assert PoolChanged(None) == self.it.answer(where, ChangePool(name, self.use(name).pool, None))
        self.it.run(2)

    def use(self, name: str, where: str = "a") -> PoolUse:
        """The use of a pool, as one of the daemons shows it."""
        answer = self.it.answer(where, GetPools())
        assert isinstance(answer, PoolList)
        return next(pool for pool in answer.pools if pool.pool.name == name)

    def take(self, key: str, *wants: Want, where: str = "b") -> Allocation:
        """The allocation of a key."""
        given: Allocation = self.it.allocate(where, key, Allocate(key, wants=wants))
        return given

    def cannot(self, key: str, *wants: Want, where: str = "b") -> Refusal:
        """Why an allocation is refused. The test fails if it is not."""
        answer = self.it.answer(where, Allocate(key, wants=wants, wait_s=2))
        assert isinstance(answer, Refusal), answer
        return answer

    def check(self) -> None:
        """Check that each address has one owner and is in one pool, and that all counts are right."""
        for name in "abc":
            answer = self.it.answer(name, GetPools())
            assert isinstance(answer, PoolList)
            ranges = [addresses.range for use in answer.pools for addresses in use.pool.ranges]
            tops = [
                addresses
                for addresses in ranges
                if not any(addresses != other and other.covers(addresses) for other in ranges)
            ]
            assert [] == violations(Ring.of(self.it.ring(name, RING).runs), sorted(tops))
            assert Check(()) == self.it.answer(name, GetCheck())
            assert sum(top.size for top in tops) == sum(use.size for use in answer.pools)


@pytest.fixture
def nested(three: Cluster, make_pool: MakePool) -> Nested:
    """A cluster with pool p, of no kind, and an aggregate of 10.8.0.0/24."""
    made = Nested(three, make_pool)
    made.create("top", "10.8.0.0/24", PrefixKind.AGGREGATE)
    return made


@pytest.mark.slow
def test_children_take_their_addresses_from_their_parent(nested: Nested) -> None:
    """
    Child pools take their addresses from their parent, which counts the rest.

    Children are shown with their parents, and all daemons allocate from them.
    """
    nested.create("net", "10.8.0.0/26", PrefixKind.NETWORK, "b")
    nested.create("supply", "10.8.0.128/26", PrefixKind.POOL, "c")
    nested.create("inner", "10.8.0.160/28", PrefixKind.POOL, "a")
    nested.check()
    sizes = {name: nested.use(name, "c").size for name in ("top", "net", "supply", "inner")}
    assert {"top": 128, "net": 64, "supply": 48, "inner": 16} == sizes
    parents = {name: nested.use(name, "c").parent for name in ("p", "top", "net", "supply", "inner")}
    assert {"p": "", "top": "", "net": "top", "supply": "top", "inner": "supply"} == parents
    taken = [
        nested.take(f"k{number}", Want(pools=("inner",)), where="abc"[number % 3]) for number in range(16)
    ]
    inner = parse_range("10.8.0.160/28")[1]
    ranges = [allocation.addresses[0].range for allocation in taken]
    assert 16 == len(set(ranges))
    assert all(inner.covers(addresses) for addresses in ranges)
    assert Reason.EXHAUSTED is nested.cannot("more", Want(pools=("inner",))).reason
    nested.check()


@pytest.mark.slow
def test_an_address_comes_from_the_innermost_pool(nested: Nested) -> None:
    """A request for a specific address gets it from the innermost pool that contains it."""
    nested.create("supply", "10.8.0.128/26", PrefixKind.POOL)
    nested.create("inner", "10.8.0.160/28", PrefixKind.POOL)
    assert "10.8.0.161 of inner" == shown(nested.take("i", at("10.8.0.161")))
    assert "10.8.0.176 of supply" == shown(nested.take("s", at("10.8.0.176")))
    refusal = nested.cannot("t", at("10.8.0.1"))
    assert Reason.INVALID is refusal.reason
    assert "top (aggregate)" in refusal.detail


@pytest.mark.slow
def test_a_child_cannot_take_addresses_in_use(nested: Nested) -> None:
    """A child pool is rejected, naming the users, until the addresses in use in it are released."""
    block = nested.take("block", Want(pools=("top",), prefix_length=26))
    text = format_range(Family.V4, block.addresses[0].range)
    child = nested.pool("net", text, PrefixKind.NETWORK)
    refusal = nested.refused(ChangePool("net", None, child))
    assert (Reason.IN_USE, True) == (refusal.reason, "at b by block" in refusal.detail)
    nested.it.answer("b", Release("block"))
    nested.it.run(1)
    nested.create("net", text, PrefixKind.NETWORK)
    nested.check()

    nested.create(
        "supply", "10.8.0.128/26" if not text.startswith("10.8.0.128") else "10.8.0.0/26", PrefixKind.POOL
    )
    start = nested.use("supply").pool.ranges[0].range.start
    held = nested.take("addr", Want(pools=("supply",)), where="c")
    at_held = held.addresses[0].range.start & ~1
    inner = nested.pool("inner", format_range(Family.V4, Range(at_held, at_held + 2)), PrefixKind.POOL)
    assert Reason.IN_USE is nested.refused(ChangePool("inner", None, inner)).reason
    beside = start + (32 if at_held < start + 32 else 0)
    nested.create("inner", format_range(Family.V4, Range(beside, beside + 32)), PrefixKind.POOL, "b")
    nested.check()
    assert held == nested.take("addr", Want(pools=("supply",)), where="c")


def test_a_child_can_be_any_free_block(nested: Nested) -> None:
    """A child pool can be any free block, whichever daemon owns it, and all daemons allocate from it."""
    lower = (parse_range("10.8.0.0/25")[1],)
    for number, where in enumerate("abcabc"):
        nested.take(f"k{number}", Want(Family.V4, ("top",), lower, 30), where=where)
    want = Want(pools=("top",), prefix_length=25, kind="pool")
    found = nested.it.answer("b", Allocate("rack", wants=(want,), dry_run=True))
    assert isinstance(found, Allocated), found
    (block,) = found.allocation.addresses
    nested.create("rack", format_range(block.family, block.range), PrefixKind.POOL, "b")
    nested.check()
    given = [
        nested.take(f"r{number}", Want(pools=("rack",)), where="abc"[number % 3]) for number in range(12)
    ]
    assert all(block.range.covers(allocation.addresses[0].range) for allocation in given)


@pytest.mark.slow
def test_a_deleted_child_returns_its_addresses(nested: Nested) -> None:
    """A child pool is deleted only when it is unused, and its parent then allocates its addresses again."""
    nested.create("net", "10.8.0.0/25", PrefixKind.NETWORK)
    held = nested.take("web", Want(pools=("net",)), where="c")
    refusal = nested.refused(ChangePool("net", nested.use("net").pool, None))
    assert (Reason.IN_USE, True) == (refusal.reason, "at c by web" in refusal.detail)
    assert held == nested.take("web", Want(pools=("net",)), where="c")
    nested.it.answer("c", Release("web"))
    nested.delete("net")
    nested.check()
    assert 256 == nested.use("top").size
    nested.it.run(10)
    assert "10.8.0.0/25 of top" == shown(
        nested.take("half", Want(Family.V4, ("top",), (parse_range("10.8.0.0/25")[1],), 25))
    )


def test_a_child_keeps_the_cooldowns_of_its_parent(nested: Nested) -> None:
    """A new child pool does not immediately allocate addresses that were just released in its parent."""
    nested.create("supply", "10.8.0.128/28", PrefixKind.POOL)
    gone = nested.take("k", at("10.8.0.130")).addresses[0].range
    nested.it.answer("b", Release("k"))
    nested.create("inner", "10.8.0.128/29", PrefixKind.POOL)
    fresh = [nested.take(f"f{number}", Want(pools=("inner",))).addresses[0].range for number in range(7)]
    assert gone not in fresh


def test_a_parent_with_children_is_not_deleted(nested: Nested) -> None:
    """Deleting a parent pool is rejected, naming its children."""
    nested.create("net", "10.8.0.0/26", PrefixKind.NETWORK)
    refusal = nested.refused(ChangePool("top", nested.use("top").pool, None), "b")
    assert (Reason.IN_USE, True) == (refusal.reason, "contains 10.8.0.0/26 'net' (network)" in refusal.detail)
    nested.delete("net", "c")
    nested.delete("top", "b")
    nested.it.run(2)
    assert ["p"] == [pool.pool.name for pool in nested.it.answer("c", GetPools()).pools]


def test_an_aggregate_can_be_created_around_pools(nested: Nested) -> None:
    """Pools keep their addresses when an aggregate is created around them, and it allocates the rest."""
    held = nested.take("k", Want(pools=("top",), prefix_length=30))
    nested.create("wide", "10.8.0.0/22", PrefixKind.AGGREGATE, "c")
    nested.check()
    assert held == nested.take("k", Want(pools=("top",), prefix_length=30))
    assert ("wide", 768) == (nested.use("top").parent, nested.use("wide").size)
    block = nested.take("w", Want(pools=("wide",), prefix_length=24))
    assert parse_range("10.8.0.0/24")[1].meet(block.addresses[0].range) is None


@pytest.mark.slow
def test_a_parent_grows_and_shrinks_around_its_children(nested: Nested) -> None:
    """A parent pool can grow and shrink as long as it contains all its children, which do not change."""
    nested.create("net", "10.8.0.0/26", PrefixKind.NETWORK)
    held = nested.take("web", Want(pools=("net",)))
    top = nested.use("top").pool
    less, off = (
        nested.pool("top", "10.8.0.0/25", "aggregate"),
        nested.pool("top", "10.8.0.128/25", "aggregate"),
    )
    refusal = nested.refused(ChangePool("top", top, off))
    assert "must be directly in an aggregate" in refusal.detail
    assert PoolChanged(less) == nested.it.answer("c", ChangePool("top", top, less))
    nested.it.run(2)
    nested.check()
    assert PoolChanged(top) == nested.it.answer("b", ChangePool("top", less, top))
    nested.it.run(2)
    nested.check()
    assert held == nested.take("web", Want(pools=("net",)))


def test_pools_follow_the_rules_for_kinds(nested: Nested) -> None:
    """Invalid nesting is rejected with a suggestion that would work. Pools without a kind never nest."""
    nested.create("net", "10.8.0.0/26", PrefixKind.NETWORK)
    for name, cidr, kind, detail in (
        ("in-net", "10.8.0.0/28", PrefixKind.POOL, "10.8.0.64/28 in 10.8.0.0/24 'top' is free"),
        ("alone", "10.9.0.0/24", PrefixKind.LOOPBACK, "must be directly in an aggregate"),
        ("above", "10.8.0.0/25", PrefixKind.POOL, "'net'"),
        ("plain", "10.8.0.64/26", "", "overlap in network default"),
        ("same", "10.8.0.0/24", PrefixKind.AGGREGATE, "has the same addresses"),
        ("odd", "10.8.0.64/26", "nonsense", "there is no kind nonsense"),
    ):
        refusal = nested.refused(ChangePool(name, None, nested.pool(name, cidr, kind)))
        assert (Reason.CONFLICT, True) == (refusal.reason, detail in refusal.detail), refusal
    net = nested.use("net").pool
    refusal = nested.refused(ChangePool("net", net, replace(net, kind=PrefixKind.LOOPBACK)))
    assert "a pool's kind cannot be changed" in refusal.detail


def test_of_two_overlapping_children_one_is_created(nested: Nested) -> None:
    """If two members concurrently create overlapping child pools, only one is created."""
    it = nested.it
    one, other = (
        nested.pool("n", "10.8.0.0/26", PrefixKind.NETWORK),
        nested.pool("m", "10.8.0.0/25", PrefixKind.POOL),
    )
    numbers = [it.ask("a", ChangePool("n", None, one)), it.ask("b", ChangePool("m", None, other))]
    it.run(12)
    assert 1 == sum(isinstance(it.responses[number], PoolChanged) for number in numbers)
    assert 1 == sum(isinstance(it.responses[number], Refusal) for number in numbers)
    nested.check()


@pytest.mark.slow
def test_allocations_while_children_are_created_and_deleted(nested: Nested) -> None:
    """While child pools come and go, each address is allocated once, from a pool that contains it."""
    it = nested.it
    nested.create("supply", "10.8.0.0/25", PrefixKind.POOL)
    inner = nested.pool("inner", "10.8.0.0/27", PrefixKind.POOL)
    for turn in range(4):
        base, wanted = (None, inner) if turn % 2 == 0 else (inner, None)
        change = it.ask("abc"[turn % 3], ChangePool("inner", base, wanted, drain=True, wait_s=30))
        keys = []
        for number in range(12):
            where = "abc"[number % 3]
            keys.append((where, f"{turn}/{number}"))
            it.ask(
                where, Allocate(f"{turn}/{number}", wants=(Want(pools=("supply",)),), wait_s=1), wait_s=0.05
            )
        it.run(1)
        for where, key in keys:
            it.answer(where, Release(key))
        it.run(6)
        assert isinstance(it.responses[change], PoolChanged)
        nested.check()
    given = [answer.allocation for answer in it.responses.values() if isinstance(answer, Allocated)]
    inside = parse_range("10.8.0.0/25")[1]
    assert given
    assert all(inside.covers(allocation.addresses[0].range) for allocation in given)


@pytest.mark.slow
def test_nested_pools_survive_restarts(nested: Nested) -> None:
    """Restarted daemons and newcomers have the same pools with the same addresses."""
    it = nested.it
    nested.create("net", "10.8.0.0/26", PrefixKind.NETWORK)
    held = nested.take("k", Want(pools=("net",)), where="c")
    for name in "abc":
        it.crash(name)
    for name in "abc":
        it.start(name)
    it.add("d", join="a")
    it.run(10)
    nested.check()
    assert held == nested.take("k", Want(pools=("net",)), where="c")
    assert 64 == nested.use("net", "d").size
    assert "net" == nested.take("d", Want(pools=("net",)), where="d").addresses[0].pool


def test_a_cluster_can_begin_with_nested_pools(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A cluster can be formed with nested pools, and its first division contains each address once."""
    it = cluster()
    top = replace(make_pool("top", "10.8.0.0/24"), kind="aggregate")
    net = replace(make_pool("net", "10.8.0.64/26"), kind="network")
    it.form("abc", net, top)
    it.run(5)
    Nested(it, make_pool).check()
    assert 64 == len({it.allocate("abc"[key % 3], f"k{key}").addresses[0].range for key in range(64)})


def test_a_request_can_name_a_kind(nested: Nested) -> None:
    """A request for a kind gets an address from a pool of a matching kind, or else from the aggregate."""
    refusal = nested.cannot("n", Want(pools=("top",)))
    assert (Reason.INVALID, True) == (
        refusal.reason,
        "cannot serve an address: only pools of" in refusal.detail,
    )
    assert "top" == nested.take("l", Want(kind=PrefixKind.LOOPBACK)).addresses[0].pool
    nested.it.answer("b", Release("l"))
    nested.create("lo", "10.8.0.192/28", PrefixKind.LOOPBACK)
    assert "lo" == nested.take("m", Want(kind=PrefixKind.LOOPBACK)).addresses[0].pool
    assert "p" == nested.take("any").addresses[0].pool, "loopbacks are for who says so"
    assert "lo" == nested.take("named", Want(pools=("lo",))).addresses[0].pool
    refusal = nested.cannot("o", Want(kind=PrefixKind.POOL))
    assert "kind pool" in refusal.detail
    refusal = nested.cannot("b", Want(pools=("lo",), prefix_length=30))
    assert "Use pool p, top." in refusal.detail
    assert "top" == nested.take("b", Want(kind=PrefixKind.POOL, prefix_length=30)).addresses[0].pool
