"""The order in which released addresses are allocated again."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range
from ring.space import RECENT_MAX
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.decisions import differences
from weaveipam.core.protocol.records import Cooled
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, Pool, RingId
from weaveipam.core.state.pools import Pools, PoolSlice
from weaveipam.core.state.reuse_order import ReuseOrder

POOL = parse_pool({"name": "lan", "ranges": ["10.0.0.0/23"], "manual": True})
PODS = replace(POOL, manual=False)
SLICE = PoolSlice("lan", RingId(POOL.network, Family(4)))
OWNED = range(POOL.ranges[0].range.start + 10, POOL.ranges[0].range.start + 310)


def started(pool: Pool = POOL) -> Pools:
    """The pools after a start, with all owned addresses free."""
    pools = Pools([pool], 30)
    pools.gain(SLICE.ring, Range(OWNED.start, OWNED.stop))
    return pools


def released(pools: Pools) -> list[Cooled]:
    """The records after the cooldowns of all addresses have ended, from the highest down."""
    write = ReuseOrder().note(pools, [(SLICE, Range(at, at + 1)) for at in reversed(OWNED)])
    return [record for record in write.put if isinstance(record, Cooled)]


def test_a_restart_keeps_the_order_of_the_latest_addresses() -> None:
    """After a restart, recently released addresses still come last, oldest first, up to a limit."""
    running, restarted = started(), started()
    records = released(running)
    ReuseOrder().restore(restarted, reversed(records))

    assert len(records) == RECENT_MAX
    for space in (running.spaces[SLICE].space, restarted.spaces[SLICE].space):
        assert [space.allocate() for _ in OWNED] == [*OWNED[RECENT_MAX:], *reversed(OWNED[:RECENT_MAX])]
        assert space.allocate() is None


def test_addresses_that_are_no_longer_free_leave_the_order() -> None:
    """
    Addresses that are no longer free leave the reuse order, and are not allocated.

    The first write after a restart deletes their records.
    """
    pools, order = started(), ReuseOrder()
    records = released(pools)
    pools.lose(SLICE.ring, Range(OWNED[1], OWNED.stop))
    order.restore(pools, records)

    assert [pools.spaces[SLICE].space.allocate() for _ in range(2)] == [OWNED[0], None]
    assert order.note(pools, ()).delete == tuple(record.record_key for record in records[:-1])


def test_a_restart_holds_back_only_the_latest_addresses_of_a_pod_pool() -> None:
    """A restart neither reuses an address too soon, nor moves the pods to addresses that were never used."""
    restarted = started(PODS)
    restarted.lose(SLICE.ring, Range(OWNED[128], OWNED.stop))
    ended = [(SLICE, Range(at, at + 1)) for at in reversed(OWNED[:64])]
    write = ReuseOrder().note(started(PODS), ended)
    ReuseOrder().restore(restarted, (record for record in write.put if isinstance(record, Cooled)))

    space = restarted.spaces[SLICE].space
    assert [space.allocate() for _ in range(3)] == [OWNED[16], OWNED[15], OWNED[14]]


def test_a_pod_pool_fills_its_large_ranges_first() -> None:
    """Small ranges are used last, so that they become free to merge with their neighbours."""
    pools, start = Pools([PODS], 30), OWNED.start
    for first, size in ((0, 2), (10, 8), (30, 64), (100, 128)):
        pools.gain(SLICE.ring, Range(start + first, start + first + size))
    space = pools.spaces[SLICE].space

    offsets = [*range(30, 94), *range(100, 228), *range(10, 18), 0, 1]
    assert [space.allocate() for _ in offsets] == [start + offset for offset in offsets]


@pytest.mark.parametrize(
    "other",
    [
        POOL,
        replace(PODS, services="local"),
        replace(PODS, labels=((MANAGED_BY_LABEL, "claims"),)),
    ],
    ids=["manual", "services", "machines"],
)
def test_only_pod_pools_are_compact(other: Pool) -> None:
    """Other pools keep their order, and a change of the pool takes effect without a restart."""
    pools = started(PODS)
    for before, after in ((PODS, other), (other, PODS)):
        pools.change((after,), differences((before,), (after,)), ())

        assert pools.spaces[SLICE].space.compact == (after is PODS)
