"""Choosing the blocks that a daemon obtains before a restore."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from ring.address import Range
from weaveipam.cli.records.prefetch import DENSITY_MIN, dense_blocks


def test_blocks_are_as_large_as_the_free_ranges_allow() -> None:
    """Isolated addresses are left to their own claims."""
    blocks = dense_blocks([*range(2, 64), 900], [Range(2, 1024)])

    assert [Range(32, 64), Range(16, 32), Range(8, 16)] == list(blocks)


@given(st.sets(st.integers(0, 127)), st.integers(0, 127))
def test_blocks_are_free_dense_and_disjoint(wanted: set[int], used: int) -> None:
    """No block takes many more addresses from another daemon than are needed."""
    free = [Range(start, stop) for start, stop in ((0, used), (used + 1, 128)) if start < stop]

    blocks = sorted(dense_blocks(wanted, free))

    assert all(one.stop <= other.start for one, other in pairwise(blocks))
    for block in blocks:
        assert used not in block
        assert sum(address in block for address in wanted) >= DENSITY_MIN * block.size
