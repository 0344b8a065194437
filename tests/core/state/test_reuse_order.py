"""The order in which released addresses are allocated again."""

from __future__ import annotations

from ring.address import Family, Range
from ring.space import RECENT_MAX
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.records import Cooled
from weaveipam.core.protocol.values import Pool, RingId
from weaveipam.core.state.pools import Pools, PoolSlice
from weaveipam.core.state.reuse_order import ReuseOrder

POOL = parse_pool({"name": "lan", "ranges": ["10.0.0.0/23"]})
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


def test_a_pool_with_blocks_keeps_the_order_too() -> None:
    """With `block_size`, released addresses come last in their block, both before and after a restart."""
    pool = parse_pool({"name": "lan", "ranges": ["10.0.0.0/23"], "block_size": "/29"})
    running, restarted = started(pool), started(pool)
    write = ReuseOrder().note(running, [(SLICE, Range(at, at + 1)) for at in (OWNED[1], OWNED[0])])
    ReuseOrder().restore(restarted, (record for record in write.put if isinstance(record, Cooled)))

    for pools in (running, restarted):
        pools.lose(SLICE.ring, Range(OWNED[14], OWNED.stop))  # leaves six addresses, and one whole block
        space = pools.spaces[SLICE].space
        assert [space.allocate() for _ in range(7)] == [OWNED[index] for index in (2, 3, 4, 5, 1, 0, 6)]
