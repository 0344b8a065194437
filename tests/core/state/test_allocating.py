"""Allocating addresses to keys, and releasing them."""

from __future__ import annotations

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Cooling, Leased
from weaveipam.core.protocol.values import Allocation, ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice, PoolSpace
from weaveipam.core.state.settings import AllocationSettings

ME = Peer("me", 1)
V4 = RingId("default", Family.V4)
BLUE = PoolSlice("blue", V4)
BIRTH = ClusterGenesis(
    bytes(16), (ME,), (Pool("blue", "default", (PoolRange(Family.V4, Range(0, 8), 29, None, ()),)),)
)


@pytest.fixture
def local() -> LocalState:
    """A daemon that owns a small pool."""
    made = LocalState(ME, AllocationSettings(cooldown_s=10.0))
    made.join_cluster(BIRTH)
    return made


def allocate(
    local: LocalState, key: str, size: int = 1, *, durable: bool = False
) -> tuple[Allocation, Persist]:
    """Allocate the next addresses to a key, cooling ones if no others are free."""
    taken = local.pools.take(BLUE, size, (), cooling=True)
    assert taken is not None
    allocation = Allocation(key, "default", (local.pools.assigned(V4, taken.range),), durable)
    return allocation, local.add_allocation(allocation)


def counts(pool_space: PoolSpace) -> tuple[int, int, int]:
    """How many addresses are free, cooling and in use."""
    return pool_space.space.free_count, pool_space.space.cooling_count, pool_space.used


def test_durable_allocations_survive_the_host(local: LocalState) -> None:
    """Durable allocations are synced to survive a power failure. Others survive only a process crash."""
    found: list[Durability] = []
    for durable in (False, True):
        allocation, persist = allocate(local, "k", durable=durable)
        *_, step = local.release_allocations([allocation], 0.0)
        assert isinstance(step, Persist)
        found += [persist.durability, step.durability]

    process, host = Durability.PROCESS, Durability.HOST
    assert [process, process, host, host] == found


def test_a_lease_becomes_durable(local: LocalState) -> None:
    """An allocation that becomes durable keeps its addresses."""
    pod, _ = allocate(local, "k")
    durable, persist = local.renew_allocation(pod, 0.0, durable=True, ttl_s=None)

    assert durable.addresses == pod.addresses
    assert list(local.allocations) == [durable]
    assert persist == Persist((Leased(durable),), (), Durability.HOST)


def test_what_was_taken_and_put_back_is_free(local: LocalState) -> None:
    """Addresses that were taken and put back are free, so a request that fails in part allocates nothing."""
    taken = local.pools.take(BLUE, 4, (), cooling=True)
    assert taken is not None
    local.pools.put_back(taken)

    assert counts(local.pools.spaces[BLUE]) == (8, 0, 0)


def test_cooling_addresses_that_are_put_back_go_on_cooling(local: LocalState) -> None:
    """Cooling addresses that are put back keep their remaining cooldown, as one range."""
    block, _ = allocate(local, "block", 8)
    local.release_allocations([block], 1.0)
    local.cooldowns.take_write(local.pools)
    for at in (4, 0, 2):
        taken = local.pools.take(BLUE, 2, [Range(at, at + 2)], cooling=True)
        assert taken is not None
        assert counts(local.pools.spaces[BLUE]) == (0, 6, 2)
        local.pools.put_back(taken)

    assert counts(local.pools.spaces[BLUE]) == (0, 8, 0)
    assert local.pools.spaces[BLUE].space.cooling_ranges() == (Range(0, 8),)
    assert local.cooldown_ends_at == 11.0
    assert local.cooldowns.take_write(local.pools) is None


def test_the_rest_of_a_cooling_block_goes_on_cooling(local: LocalState) -> None:
    """Allocating cooling addresses updates the records of those around them."""
    block, _ = allocate(local, "block", 8)
    given = local.release_allocations([block], 1.0)
    assert given == [Persist((), (Leased(block).record_key,), Durability.PROCESS)]
    assert local.cooldowns.take_write(local.pools) == Persist(
        (Cooling(V4, Range(0, 8)),), (), Durability.PROCESS
    )
    allocate(local, "part", 4)

    assert counts(local.pools.spaces[BLUE]) == (0, 4, 4)
    # The record of what is left from the fifth address on is a new one, and that of all the block is gone.
    assert local.cooldowns.take_write(local.pools) == Persist(
        (Cooling(V4, Range(4, 8)),), (Cooling(V4, Range(0, 8)).record_key,), Durability.PROCESS
    )


def test_releasing_nothing_writes_nothing(local: LocalState) -> None:
    """Releasing a key without an allocation writes nothing."""
    assert local.release_allocations([], 0.0) == []
