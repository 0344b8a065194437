"""Which address of a pool comes next."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range
from weaveipam.controller.free_list import AddressRange, Book, Span


def span(*texts: str, length: int = 24) -> Span:
    """A span of ranges that are written `FIRST-LAST` as numbers."""
    pairs = [text.split("-") for text in texts]
    return Span(Family.V4, tuple(Range(int(first), int(last) + 1) for first, last in pairs), length)


def one(number: int) -> AddressRange:
    """The address with this number."""
    return AddressRange(Family.V4, Range(number, number + 1))


def take(book: Book, count: int) -> list[int]:
    """Holds the next addresses, and returns their numbers."""
    found = []
    for _ in range(count):
        place = book.next()
        assert place is not None
        book.hold(place)
        found.append(place.addresses.start)
    return found


def test_spans_are_used_in_order() -> None:
    """The second span comes after the first, even if its addresses are lower, and overlaps count once."""
    book = Book([span("10-12"), span("5-6", "12-13")])

    assert [10, 11, 12, 5, 6, 13] == take(book, book.total)
    assert book.next() is None
    book.release(one(11))
    assert [11] == take(book, 1)


def test_a_place_with_two_holders_is_free_after_both() -> None:
    """Somebody can create two objects with the same address."""
    book = Book([span("1-2")])
    for place in (one(1), one(1), one(9)):
        book.hold(place)
    book.release(one(1))

    assert (1, True, None) == (book.free, book.is_held(one(1)), book.span_of(one(9)))
    book.release(one(1))
    book.release(one(9))
    assert 2 == book.free


def test_kept_addresses_are_never_next() -> None:
    """They belong to the pool, and can be held."""
    book = Book([span("1-3")], kept=[one(1)])

    assert (3, 2, True, False) == (book.total, book.free, book.is_kept(one(1)), book.is_held(one(1)))
    book.hold(one(1))
    book.release(one(1))
    assert [2, 3] == take(book, 2)


def test_blocks_are_whole() -> None:
    """Only aligned blocks are given, and an odd holder blocks all that it touches."""
    book = Book([span("3-21")], block=4)
    book.hold(one(9))

    assert (4, 3) == (book.total, book.free)
    assert [4, 12] == take(book, 2)
    book.release(one(9))
    assert [8, 16] == take(book, 2)


def test_a_random_address_is_any_of_the_first_span() -> None:
    """All addresses of one span are used before the next one."""
    book = Book([span("1-9", "20-29"), span("50-59")], chance=random.Random(1))

    first, second = take(book, 19), take(book, 10)

    assert first != sorted(first)
    assert ({*range(1, 10), *range(20, 30)}, {*range(50, 60)}) == ({*first}, {*second})


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 40)), max_size=60))
def test_the_book_equals_a_list(steps_: list[tuple[bool, int]]) -> None:
    """After any steps, the next address is the lowest one that nobody holds."""
    book, held = Book([span("5-14", "20-30")]), []
    for is_new, number in steps_:
        if is_new:
            book.hold(one(number))
            held.append(number)
        elif number in held:
            book.release(one(number))
            held.remove(number)
    free = [number for number in (*range(5, 15), *range(20, 31)) if number not in held]

    assert len(free) == book.free
    assert book.next() == (one(free[0]) if free else None)


def test_the_cost_does_not_grow(steps: Callable[[Callable[[], object]], int]) -> None:
    """An address costs as much with 10,000 held ones as with 10."""
    costs = []
    for held in (10, 10_000):
        book = Book([span("1-100000")])
        take(book, held)
        book.release(one(5))
        costs.append(steps(lambda book=book: (take(book, 2), book.release(one(7)))))  # type: ignore[misc]

    assert costs[0] == costs[1]


@pytest.mark.parametrize(
    ("text", "length"), [("10.0.0.1-10.0.0.2", None), ("10.0.0.0/24", None), ("fd00::1", 64)]
)
def test_places_are_strict(text: str, length: int | None) -> None:
    """A place is one address, or the first one of a block."""
    with pytest.raises(ValueError, match=r"fd00|10"):
        AddressRange.of(text, length)
    assert "fd00::/64" == str(AddressRange.of("fd00::", 64))


def test_avoided_addresses() -> None:
    """The next address is not one of them, in the order of the pool and at random."""
    spans = [Span(Family.V4, (Range(0, 8),), 24)]
    for chance in (None, random.Random(1)):
        book = Book(spans, chance=chance)
        assert AddressRange(Family.V4, Range(6, 7)) == book.next({Family.V4: (Range(0, 6), Range(7, 9))})
        assert book.next({Family.V4: (Range(0, 8),)}) is None
