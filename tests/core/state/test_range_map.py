"""The map from addresses to values."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from ring.address import Range
from weaveipam.core.state.range_map import RangeMap

RANGES = st.builds(lambda start, size: Range(start, start + size), st.integers(0, 20), st.integers(1, 8))


@given(st.lists(st.tuples(RANGES, st.sampled_from([None, "a", "b"]))), RANGES)
def test_it_equals_a_dictionary(changes: list[tuple[Range, str | None]], asked: Range) -> None:
    """Each address has the value that it got last, in as few ranges as possible."""
    ranges, plain = RangeMap[str](), dict[int, str]()
    for addresses, value in changes:
        had = [plain.pop(address) for address in range(addresses.start, addresses.stop) if address in plain]
        assert len(had) == ranges.clear(addresses)
        if value is not None:
            ranges.put(addresses, value)
            plain |= dict.fromkeys(range(addresses.start, addresses.stop), value)
    found = [
        (address, value) for value, part in ranges.within(asked) for address in range(part.start, part.stop)
    ]

    assert sorted(entry for entry in plain.items() if entry[0] in asked) == found
    assert plain == {address: entry[1] for address in range(30) if (entry := ranges.at(address))}
    assert all(a.stop < b.start or plain[a.start] != plain[b.start] for a, b in pairwise(ranges.ranges))
