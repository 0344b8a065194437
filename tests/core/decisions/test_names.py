"""Names in decisions."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from support.cluster import pool
from weaveipam.core.decisions.names import (
    ObsoleteRecords,
    assign_heirs,
    orphaned_allocations,
    select_gaps,
    unused_names,
)
from weaveipam.core.protocol.decisions import ClusterConfig, NameRecord, RingRanges
from weaveipam.core.protocol.values import NAMES, Allocation, Assigned, RingId, RingRuns
from weaveipam.core.state.pools import Pools

A, B, X = (Peer(name, 1) for name in "abx")
V4, V6 = (RingId("default", family) for family in (Family.V4, Family.V6))
POOLS = (pool("names", "100::/64"), pool("p", "10.0.0.0/24"))


def names(start: int, stop: int) -> Range:
    """Addresses of names, counted from the first one."""
    return Range(NAMES.start + start, NAMES.start + stop)


def run(addresses: Range, owner: Peer, author: Peer | None = None, generation: int = 0) -> Run:
    """A statement, by default of its owner."""
    return Run(addresses.start, addresses.stop, Token(generation, 0), owner, author or owner)


def sticky(index: int) -> NameRecord:
    """The record of a sticky name that has the IPv4 address with the same number."""
    given = Assigned("p", Family.V4, Range(index, index + 1), 24, None)
    own = Assigned("names", Family.V6, names(index, index + 1), 64, None)
    kept = Allocation(f"name/n{index}", "default", (given, own), durable=True, name=f"n{index}")
    return NameRecord(V6, own.range, Token(0, 0), kept)


def test_only_names_without_a_record_are_unused() -> None:
    """A name is unused if it has no record, and the absent owner has it or its grant has not arrived."""
    rings = {V6: Ring.of([run(names(0, 4), X), run(names(4, 6), A, X), run(names(6, 9), A)])}

    unused = unused_names([RingRanges(V6, (NAMES,))], rings, {X}, [sticky(1), sticky(4)])

    assert unused == (RingRanges(V6, (names(0, 1), names(2, 4), names(5, 6))),)


def test_a_decision_takes_the_largest_gaps_and_the_wanted_ones() -> None:
    """A decision takes the largest gaps and those with wanted names. A wanted name in use has no gap."""
    unused = [RingRanges(V6, (names(0, 2), names(3, 9), names(10, 13), names(14, 15)))]

    taken = select_gaps(unused, [(V6, names(1, 2)), (V6, names(13, 14))], 1)

    assert taken == (RingRanges(V6, (names(0, 2), names(3, 9))),)


def test_a_name_is_kept_if_removed_members_own_all_of_it() -> None:
    """
    A name is kept only if removed members own all its addresses.

    Otherwise its record is out of date. One heir gets the whole runs that contain the names.
    """
    rings = {
        V4: Ring.of([run(Range(0, 3), X), run(Range(3, 9), A)]),
        V6: Ring.of([run(names(0, 9), X)]),
    }
    kept = orphaned_allocations([sticky(1), sticky(2), sticky(3), replace(sticky(0), kept=None)], rings, {X})

    assert kept == (sticky(1).kept, sticky(2).kept)
    assert assign_heirs(kept, [A, B], rings, {X}) == {
        A: (RingRanges(V4, (Range(0, 3),)), RingRanges(V6, (names(0, 9),))),
    }


def test_a_record_ends_when_a_decision_takes_its_address() -> None:
    """A name's record ends when a decision takes its address, unless the name is kept or was used since."""
    taken = (RingRuns(V6, (run(names(0, 4), A, generation=3),)),)
    kept = sticky(2).kept
    assert kept is not None
    config = ClusterConfig(3, (A,), POOLS, by_majority=True, statements=taken, kept=(kept,))
    records = [sticky(1), sticky(2), replace(sticky(3), token=Token(3, 0)), sticky(4)]

    assert list(map(ObsoleteRecords(config, Pools(POOLS, 0).range_at), records)) == [
        True,
        False,
        False,
        False,
    ]
    assert all(map(ObsoleteRecords(config, Pools(POOLS[1:], 0).range_at), records))


def test_a_name_is_kept_until_a_later_decision_takes_it() -> None:
    """A name is kept until a later decision takes it. Old transfers that a removal repeats do not count."""
    first, second = (record.kept for record in (sticky(1), sticky(5)))
    assert first is not None
    assert second is not None
    transfer = run(names(8, 9), B, X)._replace(token=Token(0, 7))
    runs = (run(names(0, 4), A, generation=3), run(names(4, 8), B, generation=4), transfer)
    config = ClusterConfig(4, (A,), POOLS, statements=(RingRuns(V6, runs),), kept=(first, second))

    assert config.still_kept == (first,)


@pytest.mark.parametrize(
    ("since", "generation", "origin", "is_kept"),
    [(5, 0, "x", False), (9, 0, "x", True), (0, 0, "x", True), (5, 1, "x", True), (5, 0, "a", True)],
    ids=["released", "same-second", "undated", "current-token", "other-node"],
)
def test_a_record_with_the_key_of_another_is_dropped_only_if_it_was_released(
    since: int, generation: int, origin: str, *, is_kept: bool
) -> None:
    """A record is dropped only if it is older, has an outdated token, and comes from the same node."""
    first, second = (
        Allocation("vm", "default", (Assigned("p", Family.V4, part, 24, None),), durable=True, since=at)
        for part, at in ((Range(1, 2), since), (Range(2, 3), 9))
    )
    records = [
        NameRecord(V4, Range(1, 2), Token(generation, 0), first, origin=origin),
        NameRecord(V4, Range(2, 3), Token(1, 0), second, origin="x"),
    ]

    kept = orphaned_allocations(records, {V4: Ring.of([run(Range(0, 9), X, generation=1)])}, {X})

    if origin != X.name:
        first = first._replace(labels=(("weaveipam.io/kept-from", origin),))
    assert kept == ((first, second) if is_kept else (second,))
