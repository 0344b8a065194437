"""Ranges of addresses as the smallest set of prefixes."""

from __future__ import annotations

from functools import cache
from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from weaveipam.routing.pods.prefixes import Stretch, aggregate, flatten, merge_adjacent, overlay

BITS = 5
HOPS = "abc"

_maps = st.lists(st.sampled_from([None, *HOPS]), min_size=1 << BITS, max_size=1 << BITS)
"""The target of each address. None: the address has no route."""

_prefixes = st.lists(
    st.tuples(st.integers(0, BITS), st.integers(0, (1 << BITS) - 1), st.sampled_from(HOPS)).map(
        lambda parts: Stretch(
            parts[1] >> parts[0] << parts[0], (parts[1] >> parts[0] << parts[0]) + (1 << parts[0]), parts[2]
        )
    ),
    unique_by=lambda stretch: (stretch.start, stretch.stop),
)


def _stretches(hops: list[str | None]) -> list[Stretch[str]]:
    """One range for each address with a target."""
    return [Stretch(at, at + 1, hop) for at, hop in enumerate(hops) if hop is not None]


def _mapped(stretches: list[Stretch[str]]) -> list[str | None]:
    """The target of each address, by the smallest range that contains it."""
    fitting = [
        [stretch for stretch in stretches if stretch.start <= at < stretch.stop] for at in range(1 << BITS)
    ]
    return [
        min(ones, key=lambda stretch: stretch.stop - stretch.start).hop if ones else None for ones in fitting
    ]


@given(_prefixes)
def test_flattened_prefixes_say_the_same(prefixes: list[Stretch[str]]) -> None:
    """Flattened prefixes are sorted and disjoint, and each address keeps the target of its longest prefix."""
    flat = flatten(prefixes)
    assert all(stretch.stop <= other.start for stretch, other in pairwise(flat))
    assert all(stretch.start < stretch.stop for stretch in flat)
    assert _mapped(prefixes) == _mapped(flat)


@given(_maps, _maps)
def test_what_is_laid_over_wins(below: list[str | None], above: list[str | None]) -> None:
    """For addresses in both tables, the overlaid table wins. No address is added."""
    laid = overlay(merge_adjacent(_stretches(below)), merge_adjacent(_stretches(above)))
    expected = [upper or lower if lower else None for lower, upper in zip(below, above, strict=True)]
    assert expected == _mapped(laid)


@given(_maps)
def test_aggregated_prefixes_are_right_and_the_fewest(hops: list[str | None]) -> None:
    """Aggregation keeps each address's target, adds no address, and gives the smallest possible table."""
    found = list(aggregate(_stretches(hops), HOPS))
    assert hops == _mapped(found)
    assert len({(stretch.start, stretch.stop) for stretch in found}) == len(found)
    assert _fewest(tuple(hops)) == len(found)


def _fewest(hops: tuple[str | None, ...]) -> int:
    """The size of the smallest table. No prefix may contain an address without a target."""
    if None in hops:
        half = len(hops) // 2
        return _fewest(hops[:half]) + _fewest(hops[half:]) if half else 0
    return min(1 + _fewest_below(hops, hop) for hop in HOPS)


@cache
def _fewest_below(hops: tuple[str | None, ...], above: str) -> int:
    """The number of prefixes that a block needs, inside a prefix with a target."""
    if set(hops) == {above}:
        return 0
    if len(hops) == 1:
        return 1
    half = len(hops) // 2
    return min(
        (hop != above) + _fewest_below(hops[:half], hop) + _fewest_below(hops[half:], hop) for hop in HOPS
    )
