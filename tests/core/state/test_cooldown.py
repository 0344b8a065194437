"""The records of cooling addresses."""

from __future__ import annotations

import pytest

from ring.address import Family, Range
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.records import Cooling
from weaveipam.core.protocol.values import Pool, PoolRange, RingId
from weaveipam.core.state.cooldown import CooldownRecords
from weaveipam.core.state.pools import Pools, PoolSlice

V4 = RingId("default", Family.V4)
BLUE, RED = PoolSlice("blue", V4), PoolSlice("red", V4)


def pools(blue: int = 16) -> Pools:
    """Two pools of one ring, in which all addresses are free. The first one has `blue` addresses."""
    sizes = {"blue": Range(0, blue), "red": Range(16, 32)}
    made = Pools(
        [
            Pool(name, "default", (PoolRange(Family.V4, addresses, 28, None, ()),))
            for name, addresses in sizes.items()
        ],
        cooldown_s=10.0,
    )
    made.gain(V4, Range(0, 32))
    return made


def released(held: Pools, pool_slice: PoolSlice, addresses: Range, now: float = 0.0) -> None:
    """Allocate a free range, and release it."""
    held.spaces[pool_slice].space.remove(addresses)
    held.spaces[pool_slice].space.release(addresses, now)


def written(records: CooldownRecords, held: Pools) -> tuple[set[Range], set[int]]:
    """The ranges that are written to disk, and the first addresses of those that are deleted."""
    noted = records.take_write(held)
    assert noted is not None
    starts = {Cooling(V4, Range(at, at + 1)).record_key: at for at in range(64)}
    put = {record.range for record in noted.put if isinstance(record, Cooling)}
    return put, {starts[key] for key in noted.delete}


@pytest.fixture
def both() -> tuple[Pools, CooldownRecords]:
    """One range cools in each pool, and both are on disk."""
    held, records = pools(), CooldownRecords()
    released(held, BLUE, Range(4, 8))
    released(held, RED, Range(20, 24))
    assert written(records, held) == ({Range(4, 8), Range(20, 24)}, set())
    return held, records


def test_nothing_is_written_twice(both: tuple[Pools, CooldownRecords]) -> None:
    """A cooling range is written once, and not at all if its cooldown began and ended between writes."""
    held, records = both
    released(held, RED, Range(30, 31))
    held.spaces[RED].space.remove(Range(30, 31))

    assert records.take_write(held) is None


def test_allocating_a_part_leaves_a_record_of_what_still_cools(both: tuple[Pools, CooldownRecords]) -> None:
    """Allocating part of a cooling range leaves records for the parts that are still cooling."""
    held, records = both
    held.spaces[BLUE].space.remove(Range(4, 6))
    held.spaces[RED].space.remove(Range(22, 23))
    left = {Range(6, 8), Range(20, 22), Range(23, 24)}

    assert written(records, held) == (left, {4})
    assert records.keys() == tuple(Cooling(V4, addresses).record_key for addresses in sorted(left))


def test_addresses_set_aside_stay_on_disk_and_cool_again(both: tuple[Pools, CooldownRecords]) -> None:
    """Addresses that a decision may remove stay on disk, and start a new cooldown in the next pools."""
    held, records = both
    records.withhold(held, [RingRanges(V4, (Range(0, 6),))])
    assert written(records, held) == ({Range(4, 6), Range(6, 8)}, set())
    assert held.spaces[BLUE].space.free_within(Range(0, 6)) == 0

    told = records.begin_pool_change(held, [RingRanges(V4, (Range(0, 32),))])
    assert {Cooling(V4, addresses) for addresses in (Range(4, 6), Range(6, 8), Range(20, 24))} == set(told)
    fresh = pools(blue=7)
    for cooling in told:
        for pool_space in fresh.spaces.values():
            for part in pool_space.space.remove(cooling.range):
                pool_space.space.release(part, 1.0)
    assert written(records, fresh) == ({Range(6, 7)}, set())


def test_a_restart_deletes_outdated_records() -> None:
    """After a restart, records of addresses that do not cool any more are deleted."""
    held, records = pools(), CooldownRecords()
    records.restore([Cooling(V4, Range(4, 8)), Cooling(V4, Range(12, 14)), Cooling(V4, Range(40, 44))])
    released(held, BLUE, Range(5, 8))
    released(held, BLUE, Range(12, 14))

    assert written(records, held) == ({Range(5, 8)}, {4, 40})


def test_a_range_that_goes_on_cooling_in_another_slice_stays_on_disk(
    both: tuple[Pools, CooldownRecords],
) -> None:
    """
    A cooling range stays on disk when a pool change moves it to the reserved slice.

    The slice that it has left may report its change last.
    """
    held, records = both
    held.spaces[RED].space.remove(Range(20, 24))
    held.spaces[BLUE].space.release(Range(20, 24), 1.0)

    assert records.take_write(held) is None
    assert Cooling(V4, Range(20, 24)).record_key in records.keys()  # noqa: SIM118 - no dictionary
