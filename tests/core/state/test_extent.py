"""Which addresses a change of pools adds and removes."""

from __future__ import annotations

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.values import Pool, PoolRange, RingId
from weaveipam.core.state.extent import added_ranges, merge_spans, removed_ranges, without_owner

RING, OTHER = RingId("default", Family.V4), RingId("red", Family.V4)


def pool(name: str, start: int, stop: int, *excluded: Range, network: str = "default") -> Pool:
    """A pool of one range."""
    return Pool(name, network, (PoolRange(Family.V4, Range(start, stop), 32, None, excluded),))


def test_moving_between_pools_neither_adds_nor_removes() -> None:
    """Only addresses that were in no pool are added, and only those that are in none now are removed."""
    before, after = [pool("p", 0, 10), pool("q", 10, 20)], [pool("p", 5, 15), pool("r", 15, 25)]

    assert added_ranges(before, after) == (RingRanges(RING, (Range(20, 25),)),)
    assert removed_ranges(before, after) == (RingRanges(RING, (Range(0, 5),)),)


def test_networks_have_addresses_of_their_own() -> None:
    """The same addresses in two networks are different ones."""
    here, there = pool("p", 0, 10), pool("p", 0, 10, network="red")

    assert added_ranges([here], [there]) == (RingRanges(OTHER, (Range(0, 10),)),)
    assert removed_ranges([here], [there]) == (RingRanges(RING, (Range(0, 10),)),)


def test_newly_excluded_addresses_are_removed_too() -> None:
    """Newly excluded addresses count as removed, in one entry with the addresses that leave the pool."""
    assert removed_ranges([pool("p", 0, 10, Range(1, 2))], [pool("p", 0, 8, Range(1, 2), Range(4, 5))]) == (
        RingRanges(RING, (Range(4, 5), Range(8, 10))),
    )
    assert removed_ranges([pool("p", 0, 10, Range(1, 2))], [pool("p", 0, 10)]) == ()


def test_spans_of_one_ring_become_one() -> None:
    """The ranges of each ring are joined."""
    spans = [
        RingRanges(RING, (Range(0, 4),)),
        RingRanges(OTHER, (Range(0, 1),)),
        RingRanges(RING, (Range(3, 6),)),
    ]

    assert merge_spans(spans) == (RingRanges(RING, (Range(0, 6),)), RingRanges(OTHER, (Range(0, 1),)))


def test_addresses_without_an_owner() -> None:
    """Addresses in gaps of a ring, and all of a ring that is unknown, have no owner."""
    me = Peer("me", 1)
    known = {RING: Ring.of([Run(2, 4, Token(0, 0), me, me), Run(8, 12, Token(0, 0), me, me)])}

    assert without_owner([pool("p", 0, 10), pool("q", 0, 5, network="red")], known) == (
        RingRanges(RING, (Range(0, 2), Range(4, 8))),
        RingRanges(OTHER, (Range(0, 5),)),
    )
    assert () == without_owner([pool("p", 2, 4)], known)
