"""Pools, and this daemon's addresses in them."""

from __future__ import annotations

import weakref
from dataclasses import replace

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from weaveipam.core.gossip.seal import OVERHEAD_BYTES
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.decisions import differences
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX
from weaveipam.core.protocol.messages.membership import Ping
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.core.protocol.values import Pool, PoolRange, Preallocation, RingId
from weaveipam.core.requests.resolve import resolve
from weaveipam.core.state.extent import changed_ranges
from weaveipam.core.state.pools import Pools, PoolSlice

V4 = RingId("default", Family.V4)
V6 = RingId("default", Family.V6)
BLUE = Pool(
    "blue",
    "default",
    (
        PoolRange(Family.V4, Range(0, 16), 28, 1, (Range(0, 2), Range(15, 16))),
        PoolRange(Family.V4, Range(32, 40), 29),
        PoolRange(Family.V6, Range(0, 1 << 64), 64),
    ),
)
RED = Pool("red", "default", (PoolRange(Family.V4, Range(16, 32), 28),))


def test_excluded_addresses_are_owned_but_not_assignable() -> None:
    """Excluded addresses have an owner, but do not count as free."""
    pools = Pools((BLUE,), 0)
    pools.gain(V4, Range(0, 16))
    pool_space = pools.spaces[PoolSlice("blue", V4)]

    assert (13, 13) == (pool_space.owned, pool_space.space.free_count)
    assert 13 + 8 == pool_space.size


def test_gain_goes_to_the_pools_that_cover_it() -> None:
    """A range in two pools is split between them."""
    pools = Pools((RED, BLUE), 0)
    pools.gain(V4, Range(8, 40))
    owned = {
        pool_slice.pool: pool_space.owned
        for pool_slice, pool_space in pools.spaces.items()
        if pool_slice.ring == V4
    }
    pools.lose(V4, Range(8, 40))
    rest = {
        pool_slice.pool: pool_space.space.free_count
        for pool_slice, pool_space in pools.spaces.items()
        if pool_slice.ring == V4
    }

    assert {"blue": 7 + 8, "red": 16} == owned
    assert {"blue": 0, "red": 0} == rest


def test_domain_covers_excluded_addresses_and_no_gap() -> None:
    """The ring covers exactly the addresses of all pools."""
    pools = Pools((RED, BLUE), 0)

    assert (Range(0, 16), Range(16, 32), Range(32, 40)) == pools.domain(V4)
    assert pools.covers(V4, 0, 40)
    assert not pools.covers(V4, 30, 41)
    assert (V4, V6) == pools.rings()


def test_what_a_run_says_of_a_ring_is_inside_its_domain() -> None:
    """Parts of a run outside the pools are left out."""
    pools, me = Pools((replace(BLUE, ranges=BLUE.ranges[:2]),), 0), Peer("me", 1)
    run = Run(10, 36, Token(0, 0), me, me)

    assert [(10, 16), (32, 36)] == [(part.start, part.stop) for part in pools.clip(V4, run)]
    assert [run.clipped(10, 12)] == [*pools.clip(V4, run.clipped(10, 12))]
    assert [] == [*pools.clip(V6, run)]


def test_look_ups_find_the_first_and_the_last_address() -> None:
    """Lookups find the first and last address of a range, but not the addresses beside it."""
    pools = Pools((BLUE,), 0)

    for address, expected in ((0, "blue"), (15, "blue"), (16, None), (31, None), (39, "blue"), (40, None)):
        found = pools.range_at(V4, address)
        assert expected == (found[0] if found else None), address


def test_assigned_carries_prefix_length_and_gateway() -> None:
    """An assigned address carries the prefix length and gateway of its range."""
    pools = Pools((BLUE,), 0)

    first, second = pools.assigned(V4, Range(5, 6)), pools.assigned(V4, Range(33, 34))

    assert (28, 1) == (first.prefix_length, first.gateway)
    assert (29, None) == (second.prefix_length, second.gateway)


def test_parts_keep_the_order_asked_for() -> None:
    """Pool slices keep the requested order, or are sorted by name if no pools are specified."""
    pools = Pools((RED, BLUE), 0)

    def order(family: Family, *names: str) -> tuple[str, ...]:
        queries = resolve(Allocate("key", wants=(Want(family, names),)), pools)
        assert not isinstance(queries, Refusal)
        return tuple(pool_slice.pool for pool_slice in queries[0].slices)

    assert ("red", "blue") == order(Family.V4, "red", "blue")
    assert ("blue", "red") == order(Family.V4)
    assert ("blue",) == order(Family.V6)


def test_removed_addresses_are_not_allocated() -> None:
    """Addresses that were removed from a pool are not allocated, although the daemon still owns them."""
    pools = Pools((RED,), 0)
    pools.gain(V4, Range(16, 32))
    pools.remove_free(V4, Range(0, 20))
    pool_space = pools.spaces[PoolSlice("red", V4)]

    assert (16, 12) == (pool_space.owned, pool_space.space.free_count)


def test_hints_are_powers_of_two() -> None:
    """Hints are powers of two, and a pool without free addresses has no hint."""
    pools = Pools((RED, BLUE), 0)
    pools.gain(V4, Range(16, 32))
    (hint,) = pools.hints()

    assert ("red", Family.V4, 5) == (hint.pool, hint.family, hint.bucket)


def test_many_hints_take_turns() -> None:
    """With many pools, the hints take turns, so that they always fit into a datagram."""
    names = [f"{number:02}{'p' * 61}" for number in range(40)]
    ranges = [Range(number << 4, number + 1 << 4) for number in range(40)]
    pools = Pools(
        (
            Pool(name, "default", (PoolRange(Family.V4, addresses, 28),))
            for name, addresses in zip(names, ranges, strict=True)
        ),
        0,
    )
    pools.gain(V4, Range(0, 40 << 4))
    told = [pools.hints() for _ in range(40)]
    long = Peer("n" * 253, 2**64 - 1)
    room = DATAGRAM_BYTES_MAX - OVERHEAD_BYTES - codec.HEADER_BYTES_MAX

    assert set(names) == {hint.pool for hints in told for hint in hints}
    assert min(map(len, told)) > 1
    assert all(codec.encoded_size(Ping(2**64 - 1, long, 2**64 - 1, hints)) <= room for hints in told)


def test_what_lies_in_a_child_is_the_childs() -> None:
    """Free addresses, look-ups and pre-allocations belong to the innermost pool."""
    held = PoolRange(Family.V4, Range(0, 64), 26)
    names = (Preallocation("one", Family.V4, 20), Preallocation("two", Family.V4, 50))
    top = Pool("top", "default", (held,), kind="pool", preallocations=names)
    inner = Pool("inner", "default", (replace(held, range=Range(16, 32)),), kind="pool")
    pools = Pools((inner, top), 0)
    pools.gain(V4, Range(8, 64))

    owned = {pool_slice: pool_space.owned for pool_slice, pool_space in pools.spaces.items()}
    assert {
        PoolSlice("inner", V4): 16,
        PoolSlice("top", V4): 39,
        PoolSlice("top", V4, reserved=True): 1,
    } == owned
    found = [pools.range_at(V4, address) for address in (15, 16, 31, 32)]
    assert ["top", "inner", "inner", "top"] == [part[0] for part in found if part is not None]
    assert (None, "two") == tuple(pools.preallocated_to(V4, Range(at, at + 1)) for at in (20, 50))
    assert (Range(0, 16), Range(16, 32), Range(32, 64)) == pools.domain(V4)
    assert (Range(0, 64),) == pools.whole(V4)
    assert ("top", "") == (pools.parent("inner"), pools.parent("top"))
    assert (True, False) == (pools.has_kinds("default"), pools.has_kinds("red"))


@pytest.mark.usefixtures("no_collector")
def test_a_deleted_pool_is_freed_without_the_garbage_collector() -> None:
    """The daemon freezes old objects, so a reference cycle would keep the pool's memory in use."""
    pools = Pools((BLUE, RED), 0)
    pool_space = weakref.ref(pools.spaces[PoolSlice("red", V4)])

    changes = differences((BLUE, RED), (BLUE,))
    pools.change((BLUE,), changes, changed_ranges(changes))

    assert pool_space() is None
