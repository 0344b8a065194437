"""Which address of a pool comes next."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range
from weaveipam.controller.free_list import AddressRange, FreeList, Span


def span(*texts: str, length: int = 24) -> Span:
    """A span of ranges that are written `FIRST-LAST` as numbers."""
    pairs = [text.split("-") for text in texts]
    return Span(Family.V4, tuple(Range(int(first), int(last) + 1) for first, last in pairs), length)


def one(number: int) -> AddressRange:
    """The address with this number."""
    return AddressRange(Family.V4, Range(number, number + 1))


def take(free_list: FreeList, count: int) -> list[int]:
    """Holds the next addresses, and returns their numbers."""
    found = []
    for _ in range(count):
        ip = free_list.next()
        assert ip is not None
        free_list.hold(ip)
        found.append(ip.addresses.start)
    return found


def test_spans_are_used_in_order() -> None:
    """The second span comes after the first, even if its addresses are lower, and overlaps count once."""
    free_list = FreeList([span("10-12"), span("5-6", "12-13")])

    assert [10, 11, 12, 5, 6, 13] == take(free_list, free_list.total)
    assert free_list.next() is None
    free_list.release(one(11))
    assert [11] == take(free_list, 1)


def test_a_place_with_two_holders_is_free_after_both() -> None:
    """An address with two holders, as when two objects share it, is free only after both release it."""
    free_list = FreeList([span("1-2")])
    for ip in (one(1), one(1), one(9)):
        free_list.hold(ip)
    free_list.release(one(1))

    assert (1, True, None) == (free_list.free, free_list.is_held(one(1)), free_list.span_of(one(9)))
    free_list.release(one(1))
    free_list.release(one(9))
    assert 2 == free_list.free


def test_kept_addresses_are_never_next() -> None:
    """Kept addresses are never chosen as the next address, but belong to the pool and can be held."""
    free_list = FreeList([span("1-3")], reserved=[one(1)])

    assert (3, 2, True, False) == (
        free_list.total,
        free_list.free,
        free_list.is_reserved(one(1)),
        free_list.is_held(one(1)),
    )
    free_list.hold(one(1))
    free_list.release(one(1))
    assert [2, 3] == take(free_list, 2)


def test_blocks_are_whole() -> None:
    """Only aligned blocks are assigned, and an unaligned holder blocks every block that it overlaps."""
    free_list = FreeList([span("3-21")], block=4)
    free_list.hold(one(9))

    assert (4, 3) == (free_list.total, free_list.free)
    assert [4, 12] == take(free_list, 2)
    free_list.release(one(9))
    assert [8, 16] == take(free_list, 2)


def test_a_random_address_is_any_of_the_first_span() -> None:
    """All addresses of one span are used before the next one."""
    free_list = FreeList([span("1-9", "20-29"), span("50-59")], rng=random.Random(1))

    first, second = take(free_list, 19), take(free_list, 10)

    assert first != sorted(first)
    assert ({*range(1, 10), *range(20, 30)}, {*range(50, 60)}) == ({*first}, {*second})


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 40)), max_size=60))
def test_the_book_equals_a_list(steps_: list[tuple[bool, int]]) -> None:
    """After any steps, the next address is the lowest one that nobody holds."""
    free_list, held = FreeList([span("5-14", "20-30")]), []
    for is_new, number in steps_:
        if is_new:
            free_list.hold(one(number))
            held.append(number)
        elif number in held:
            free_list.release(one(number))
            held.remove(number)
    free = [number for number in (*range(5, 15), *range(20, 31)) if number not in held]

    assert len(free) == free_list.free
    assert free_list.next() == (one(free[0]) if free else None)


def test_the_cost_does_not_grow(steps: Callable[[Callable[[], object]], int]) -> None:
    """An address costs as much with 10,000 held ones as with 10."""
    costs = []
    for held in (10, 10_000):
        free_list = FreeList([span("1-100000")])
        take(free_list, held)
        free_list.release(one(5))
        costs.append(steps(lambda free_list=free_list: (take(free_list, 2), free_list.release(one(7)))))  # type: ignore[misc]

    assert costs[0] == costs[1]


@pytest.mark.parametrize(
    ("text", "length"), [("10.0.0.1-10.0.0.2", None), ("10.0.0.0/24", None), ("fd00::1", 64)]
)
def test_places_are_strict(text: str, length: int | None) -> None:
    """A range must be given as one address, or as the first address of a block."""
    with pytest.raises(ValueError, match=r"fd00|10"):
        AddressRange.of(text, length)
    assert "fd00::/64" == str(AddressRange.of("fd00::", 64))


def test_avoided_addresses() -> None:
    """Avoided addresses are never chosen as the next address, either in order or at random."""
    spans = [Span(Family.V4, (Range(0, 8),), 24)]
    for rng in (None, random.Random(1)):
        free_list = FreeList(spans, rng=rng)
        assert AddressRange(Family.V4, Range(6, 7)) == free_list.next({Family.V4: (Range(0, 6), Range(7, 9))})
        assert free_list.next({Family.V4: (Range(0, 8),)}) is None
