"""The hold of a pool during a restore, and afterwards."""

from __future__ import annotations

from collections.abc import Iterable

from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range, parse_address
from weaveipam.cli.backup.holds import Addresses, hold_after_restore, hold_during_restore
from weaveipam.config.pool_holds import RANGES_MAX, hold_of, with_hold
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import Pool, RingId

FIRST = parse_address("10.0.0.0")[1]
POOL = parse_pool(
    {"name": "p", "ranges": ["10.0.0.0/16"], "reserve": ["10.0.0.20", "10.0.0.23"], "exclude": ["10.0.0.26"]}
)
HOSTS = st.sets(st.integers(2, 99).filter(lambda host: host not in {20, 23, 26}), max_size=12)


def addresses(hosts: Iterable[int]) -> Addresses:
    """Some addresses of the pool."""
    return Addresses((RingId("default", Family.V4), Range(FIRST + it, FIRST + it + 1)) for it in hosts)


def held(pool: Pool) -> set[int]:
    """The reverse of `addresses`, for the hold of a pool."""
    return {address - FIRST for _, part in hold_of(pool) for address in range(part.start, part.stop)}


@given(HOSTS, HOSTS, HOSTS)
def test_exactly_the_failed_addresses_stay_held(backup: set[int], done: set[int], failed: set[int]) -> None:
    """
    Exactly the addresses that failed to restore stay held, even after an interrupted run.

    An address that another backup needs also stays held.
    """
    pool = with_hold(POOL, hold_during_restore(POOL, addresses([200]), ()))
    failed = (failed & backup) - done
    for missing in (backup, backup - done):
        pool = with_hold(pool, hold_during_restore(pool, addresses(missing), ()))
        assert missing <= held(pool)
        assert pool_table(POOL) == pool_table(pool)

    pool = with_hold(pool, hold_after_restore(pool, addresses(backup), addresses(failed), ()))

    assert failed | {200} == held(pool)
    assert POOL.ranges[0].written == with_hold(pool, ()).ranges[0].written
    assert with_hold(pool, ()) == POOL


def test_the_hold_of_scattered_addresses_has_a_limited_length() -> None:
    """The hold for scattered addresses has a limited length, but still covers all of them."""
    pool = parse_pool({"name": "p", "ranges": ["10.0.0.0/8"]})
    hosts = range(2, 40 * RANGES_MAX, 20)

    pool = with_hold(pool, hold_during_restore(pool, addresses(hosts), ()))

    assert RANGES_MAX == len(hold_of(pool))
    assert set(hosts) <= held(pool)


def test_a_partial_backup_releases_only_its_own_addresses() -> None:
    """A partial backup releases only its own addresses, as another node may hold an address between them."""
    pool = with_hold(POOL, hold_during_restore(POOL, addresses([10, 11, 12]), ()))

    pool = with_hold(pool, hold_during_restore(pool, addresses([10, 12, 14]), (), with_gaps=False))
    pool = with_hold(
        pool, hold_after_restore(pool, addresses([10, 12, 14]), addresses([]), (), with_gaps=False)
    )

    assert held(pool) == {11}
