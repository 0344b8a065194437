"""The state of a daemon, and its records on disk."""

from __future__ import annotations

import math
from collections.abc import Iterable

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from ring.address import Family, Range
from ring.invariants import violations
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import (
    Cooling,
    Leased,
    Lent,
    Owned,
    PendingGrant,
    Record,
    RecordKey,
)
from weaveipam.core.protocol.values import Allocation, Assigned, ClusterGenesis, Loan, Pool, PoolRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings

ME, OTHER = Peer("me", 1), Peer("other", 1)
V4 = RingId("default", Family.V4)
BLUE = PoolSlice("blue", V4)
SIZE = 32
BIRTH = ClusterGenesis(
    bytes(16),
    (ME, OTHER),
    (Pool("blue", "default", (PoolRange(Family.V4, Range(0, SIZE), 27, None, (Range(0, 1),)),)),),
)
SETTINGS = AllocationSettings(cooldown_s=10.0, coalesce_s=1.0)

actions = st.lists(st.tuples(st.integers(0, 7), st.integers(0, SIZE - 1), st.integers(1, 8)), max_size=30)


class World:
    """The state of a daemon, and a simulated disk."""

    def __init__(self) -> None:
        self.now = 0.0
        self.disk: dict[RecordKey, Record] = {}
        self.local = LocalState(ME, SETTINGS)
        self.persist(self.local.join_cluster(BIRTH))

    def persist(self, steps: Iterable[object]) -> None:
        """Perform the writes among some steps, and store the cooldowns, as a node does."""
        for step in (*steps, *self.local.take_pending_writes()):
            if isinstance(step, Persist):
                for key in step.delete:
                    self.disk.pop(key, None)
                self.disk.update((record.record_key, record) for record in step.put)

    def act(self, kind: int, at: int, size: int) -> None:
        """Do one of several things, if that is possible now."""
        local = self.local
        self.now += 1.0
        match kind:
            case 0 | 1 | 6:
                block = 1 << (size.bit_length() - 1) if kind == 6 else 1
                what = local.pools.take(BLUE, block, (), cooling=kind != 0)
                if what is not None:
                    one = local.pools.assigned(V4, what.range)
                    self.persist(
                        [local.add_allocation(Allocation(f"k{self.now}", "default", (one,), durable=False))]
                    )
            case 2:
                held = local.allocations.at(V4, at)
                self.persist(local.release_allocations([held] if held else [], self.now))
            case 3:
                self.persist(local.end_cooldowns(self.now))
                self.persist(local.coalesce(self.now))
            case 4 | 7:
                within = [Range(at, min(at + size, SIZE))]
                given = local.pools.spaces[BLUE].space.donate(1, within, cooling=kind == 7)
                if given is not None:
                    self.persist([local.transfer_ownership(V4, given, OTHER).persist])
            case _:
                run = local.rings[V4].at(at)
                if run is not None and run.owner == OTHER:
                    stop = min(at + size, run.stop)
                    granted = Run(at, stop, Token(0, run.token.epoch + 1), ME, OTHER)
                    change = local.merge(V4, Ring.of([granted]))
                    self.persist([change.persist, *local.announce(change, self.now)])

    def taken(self, addresses: Range) -> Assigned:
        """Take an aligned block that is free or cooling."""
        taken = self.local.pools.take(BLUE, addresses.size, [addresses], cooling=True)
        assert taken is not None
        assert taken.range == addresses
        return self.local.pools.assigned(V4, addresses)

    def cooling_on_disk(self) -> set[Range]:
        """The cooling ranges on disk."""
        return {record.range for record in self.disk.values() if isinstance(record, Cooling)}

    def restored(self) -> LocalState:
        """The state after a restart."""
        again = LocalState(ME, SETTINGS)
        assert again.restore(BIRTH, BIRTH.pools, tuple(self.disk.values()), self.now) == []
        return again


def addresses(ranges: Iterable[Range]) -> set[int]:
    """The addresses of ranges."""
    return {at for addresses in ranges for at in range(addresses.start, addresses.stop)}


def cooling(local: LocalState) -> set[int]:
    """Returns the cooling addresses, and ends their cooldown."""
    return addresses(local.pools.spaces[BLUE].space.end_cooldowns(float("inf")))


@pytest.mark.slow
@given(actions)
def test_a_restart_restores_everything(todo: list[tuple[int, int, int]]) -> None:
    """After any sequence of events, a restart has the same ring, allocations, free and cooling addresses."""
    world = World()
    for action in todo:
        world.act(*action)
    local, again = world.local, world.restored()
    pool_space, other = local.pools.spaces[BLUE], again.pools.spaces[BLUE]

    assert violations(local.rings[V4], [Range(0, SIZE)]) == []
    assert pool_space.owned == pool_space.used + pool_space.space.free_count + pool_space.space.cooling_count
    assert local.rings[V4] == again.rings[V4]
    assert list(local.allocations) == list(again.allocations)
    assert (pool_space.owned, pool_space.used) == (other.owned, other.used)
    assert pool_space.space.free_ranges() == other.space.free_ranges()
    assert world.cooling_on_disk() == set(pool_space.space.cooling_ranges())
    assert cooling(local) == cooling(again)


def test_the_rest_of_a_cooling_block_cools_after_a_restart() -> None:
    """If a part of a cooling block is allocated or transferred, the disk still has the others."""
    world = World()
    for block in (Range(4, 8), Range(8, 12), Range(12, 16)):
        held = Allocation(f"k{block.start}", "default", (world.taken(block),), durable=False)
        world.persist([world.local.add_allocation(held)])
        world.persist(world.local.release_allocations([held], 1.0))
    part = Allocation("part", "default", (world.taken(Range(4, 6)),), durable=False)
    world.persist([world.local.add_allocation(part)])
    given = world.local.pools.spaces[BLUE].space.donate(2, [Range(10, 12)], cooling=True)
    assert given is not None
    world.persist([world.local.transfer_ownership(V4, given, OTHER).persist])
    world.persist([world.local.merge(V4, Ring.of([Run(13, 15, Token(1, 0), OTHER, OTHER)])).persist])
    left = {Range(6, 8), Range(8, 10), Range(12, 13), Range(15, 16)}

    assert left == world.cooling_on_disk()
    assert addresses(left) == cooling(world.restored())


def test_surplus_records_are_deleted() -> None:
    """Records of addresses that cannot cool here are deleted."""
    world = World()
    held = Allocation("k", "default", (world.taken(Range(4, 6)),), durable=False)
    world.persist([world.local.add_allocation(held)])
    said = Cooling(V4, Range(4, 12))
    world.disk[said.record_key] = said
    again = world.restored()
    world.persist(again.take_pending_writes())

    assert world.cooling_on_disk() == {Range(6, 12)}
    assert not again.take_pending_writes()


@given(actions)
@example([(0, 0, 1), (2, 1, 1), *[(3, 0, 1)] * 10])  # a cooldown ends
def test_a_new_identity_keeps_only_allocations(todo: list[tuple[int, int, int]]) -> None:
    """A new identity owns nothing, has nothing cooling or lent, and keeps all allocations as foreign ones."""
    world = World()
    for action in todo:
        world.act(*action)
    world.persist([Persist((), world.local.identity_keys(), Durability.HOST)])
    again = LocalState(Peer("me", 2), SETTINGS)
    assert again.restore(BIRTH, BIRTH.pools, tuple(world.disk.values()), world.now) == []
    world.persist([again._reuse_order.note(again.pools, ())])  # its first write deletes the old order
    pool_space = again.pools.spaces[BLUE]

    assert {"Owned", "Leased"}.issuperset(key.kind for key in world.disk)
    assert list(world.local.allocations) == list(again.allocations)
    assert all(map(again.foreign.includes, again.allocations))
    assert (0, 0, 0) == (pool_space.owned, pool_space.space.free_count, pool_space.space.cooling_count)
    assert again.release_allocations(again.allocations, world.now) or not world.local.allocations
    assert (0, 0) == (pool_space.used, pool_space.space.cooling_count)


def test_lent_addresses_are_not_allocated() -> None:
    """Lent addresses are not allocated, even after a restart, until the loan and then a cooldown end."""
    world = World()
    used = Lent(Loan(V4, Range(6, 8), "k"), OTHER)
    world.persist(world.local.lend([used, Lent(Loan(V4, Range(20, 21), "not-mine"), OTHER)], 5.0))
    assert world.local.lend([used], 9.0) == []
    assert world.local.end_loans(8.0) == []
    for local in (world.local, world.restored()):
        assert local.loans.of(V4) == (used,)
        assert addresses(local.pools.spaces[BLUE].space.free_ranges()).isdisjoint({6, 7})
    assert world.local.loans.wake_at == 9.0
    world.persist(world.local.end_loans(9.0))

    assert len(world.local.loans) == len(world.restored().loans) == 0
    assert cooling(world.local) == {6, 7}


def test_all_choose_the_same_of_two_equal_tokens() -> None:
    """All daemons choose the same of two equal tokens, and the loser does not allocate the address again."""
    world = World()
    world.act(0, 0, 0)
    (held,) = world.local.allocations
    at = held.addresses[0].range.start
    change = world.local.merge(V4, Ring.of([Run(at, at + 1, Token(0, 0), OTHER, OTHER)]))
    world.persist([change.persist, *world.local.announce(change, 1.0)])
    assert world.local.foreign.includes(held)
    world.persist(world.local.release_allocations([held], 1.0))

    assert at not in cooling(world.local)


def test_lost_addresses_are_reported_and_stay_allocated() -> None:
    """Lost addresses are reported and stay allocated, and are not allocated again after their release."""
    world = World()
    world.act(0, 0, 0)
    (held,) = world.local.allocations
    change = world.local.merge(V4, Ring.of([Run(0, SIZE, Token(1, 0), OTHER, OTHER)]))
    events = {getattr(step, "event", "") for step in world.local.announce(change, 1.0)}
    pool_space = world.local.pools.spaces[BLUE]

    assert "ownership-lost" in events
    assert [held] == list(world.local.allocations)
    assert (0, 0) == (pool_space.owned, pool_space.space.free_count)
    world.persist(world.local.release_allocations([held], 2.0))
    assert (0, 0) == (pool_space.used, pool_space.space.cooling_count)


def test_an_address_that_comes_back_in_use_is_not_free() -> None:
    """If this daemon owns a foreign address again, the key keeps it."""
    world = World()
    world.act(0, 0, 0)
    (held,) = world.local.allocations
    at = held.addresses[0].range.start
    for generation, owner in ((1, OTHER), (2, ME)):
        world.local.merge(V4, Ring.of([Run(0, SIZE, Token(generation, 0), owner, owner)]))

    free = addresses(world.local.pools.spaces[BLUE].space.free_ranges())
    assert set(range(1, SIZE)) - {at} == free


def test_only_what_another_owns_is_foreign_after_a_restart() -> None:
    """
    After a restart, only addresses that another daemon owns are foreign.

    Adjacent allocations, and the same addresses in other rings, are not.
    """
    pools = [
        Pool(f"{network}-{family}", network, (PoolRange(family, Range(0, SIZE), 27),))
        for network in ("default", "red")
        for family in Family
    ]
    given = [
        (pool, Range(start, stop))
        for pool in pools
        for start, stop in ((2, 3), (3, 4), (4, 8), (8, 9), (12, 13))
    ]
    allocations = [
        Leased(
            Allocation(
                f"{pool.name}-{addresses.start}",
                pool.network,
                (Assigned(pool.name, pool.ranges[0].family, addresses, 27, None),),
                durable=False,
            )
        )
        for pool, addresses in given
    ]
    taken = Owned(RingId("red", Family.V6), Run(5, 6, Token(1, 0), OTHER, OTHER))
    local = LocalState(ME, SETTINGS)
    local.restore(ClusterGenesis(bytes(16), (ME,), tuple(pools)), pools, [*allocations, taken], 0.0)

    foreign = [allocation.key for allocation in local.allocations if local.foreign.includes(allocation)]
    assert [f"red-{Family.V6}-4"] == foreign
    for pool_space in local.pools.spaces.values():
        assert pool_space.used == 8
        assert pool_space.space.free_ranges() == (Range(0, 2), Range(9, 12), Range(13, SIZE))


def test_a_lease_whose_ranges_are_not_on_disk_yet_stays_leased() -> None:
    """An allocation survives a restart even if the daemon had not stored its share of the first division."""
    held = Allocation("k", "default", (Assigned("blue", Family.V4, Range(3, 4), 27, None),), durable=False)
    local = LocalState(ME, SETTINGS)
    local.restore(BIRTH, BIRTH.pools, [Leased(held)], 0.0)
    taken = [local.pools.take(BLUE, 1, (), cooling=True) for _ in range(SIZE)]

    assert held == local.allocations.at(V4, 3)
    assert Range(3, 4) not in {allocated.range for allocated in taken if allocated is not None}


def test_ranges_gained_before_a_restart_are_joined_after_it() -> None:
    """Ranges that the daemon gained but had not joined before it stopped are joined after the restart."""
    world = World()
    change = world.local.merge(V4, Ring.of([Run(16, 20, Token(0, 1), ME, OTHER)]))
    world.persist([change.persist])
    local = world.restored()
    assert [run.stop for _, run in local.rings.owned()] == [16, 20]
    world.persist(local.coalesce(local.coalesce_at))

    assert [(run.start, run.stop) for _, run in world.restored().rings.owned()] == [(0, 20)]
    assert local.coalesce_at == world.restored().coalesce_at == math.inf


def test_foreign_uses_are_listed() -> None:
    """The list of foreign uses includes allocations in grants that are not acknowledged yet."""
    world = World()
    for at in (3, 5, 6):
        one = world.local.pools.assigned(V4, Range(at, at + 1))
        world.local.receive_allocation(Allocation(f"k{at}", "default", (one,), durable=True))
    world.local.merge(V4, Ring.of([Run(5, 6, Token(1, 0), OTHER, OTHER)]))
    (leased,) = world.local.allocations.within(V4, Range(6, 7))
    record = PendingGrant(7, OTHER, V4, (Run(6, 7, Token(0, 1), OTHER, ME),), allocations=(leased,))
    world.local.drop_allocation(leased)
    world.local.grants.add(record, 0, 0.0)
    told = world.local.foreign_uses([RingRanges(V4, (Range(0, 6), Range(6, SIZE)))])

    assert told == (RingRanges(V4, (Range(5, 7),)),)
