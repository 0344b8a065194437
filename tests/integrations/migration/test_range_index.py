"""The index of ranges that may overlap."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range
from weaveipam.integrations.migration.range_index import RangeIndex

RANGES = st.builds(lambda start, size: Range(start, start + size), st.integers(0, 40), st.integers(1, 20))


@given(st.lists(st.tuples(st.sampled_from(Family), RANGES)), RANGES)
def test_it_finds_what_a_scan_finds(ranges: list[tuple[Family, Range]], wanted: Range) -> None:
    """Equal, nested and touching ranges are found in the order in which they were added."""
    index: RangeIndex[int] = RangeIndex()
    for number, (family, part) in enumerate(ranges):
        index.add(family, part, number)

    assert index.overlapping(Family.V4, wanted) == [
        number for number, (family, part) in enumerate(ranges) if family is Family.V4 and part.meet(wanted)
    ]
