"""Address sets behave like sets of single addresses."""

from __future__ import annotations

from random import Random

from weaveipam.controller.address_set import address_set, texts_of

ADDRESSES = [f"{prefix}{number}" for prefix in ("10.0.0.", "fd00::") for number in range(5)]


def test_the_operators_agree_with_those_of_a_set() -> None:
    """This includes empty sets, and sets of one family."""
    rng = Random(1)
    for _ in range(200):
        left, right = ({*rng.sample(ADDRESSES, rng.randrange(10))} for _ in range(2))
        first, second = address_set(left), address_set(right)

        assert first - second == address_set(left - right)
        assert first & second == address_set(left & right)
        assert first | second == address_set(left | right)
        assert (first <= second) == (left <= right)
        assert bool(first - second) == bool(left - right)
        assert address_set(texts_of(first)) == first
