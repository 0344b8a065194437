"""Which blocks can be collected from several owners, and in which order."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from ring.space import Space
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.block_candidates import BlockPiece, Candidate, candidates
from weaveipam.core.transfer.space_query import SpaceQuery

ME, YOU, THEY = (Peer(name, 1) for name in ("me", "you", "they"))
BLUE = PoolSlice("blue", RingId("default", Family.V4))
SIZE = 64
OWNERS = st.lists(st.sampled_from([ME, YOU, THEY]), min_size=SIZE, max_size=SIZE)
USED = st.sets(st.integers(0, SIZE - 1), max_size=4)


def ring_of(owners: Sequence[Peer]) -> Ring:
    """A ring by the owner of each address."""
    return Ring.of(Run(at, at + 1, Token(0, at % 3), owner, owner) for at, owner in enumerate(owners))


def space_of(owners: Sequence[Peer], used: set[int]) -> Space:
    """The free addresses of `ME`."""
    space = Space(0)
    for at, owner in enumerate(owners):
        if owner == ME and at not in used:
            space.add(Range(at, at + 1))
    return space


def found(
    owners: Sequence[Peer], used: set[int], size: int, *within: Range, there: Sequence[Peer] = (YOU, THEY)
) -> list[Candidate]:
    """The candidates in a pool of `SIZE` addresses."""
    query = SpaceQuery(BLUE, within, size)
    return candidates(query, ring_of(owners), [Range(0, SIZE)], space_of(owners, used), ME, there)


@pytest.mark.slow
@given(OWNERS, USED, st.sampled_from([2, 4, 8, 16, 32, 64]))
def test_candidates_are_the_aligned_blocks_of_several(owners: list[Peer], used: set[int], size: int) -> None:
    """All aligned blocks with several owners are found, unless addresses here are in use."""
    blocks = {candidate.block for candidate in found(owners, used, size)}
    expected = {
        Range(start, start + size)
        for start in range(0, SIZE, size)
        if len(set(owners[start : start + size])) > 1
        and not any(owners[at] == ME and at in used for at in range(start, start + size))
    }

    assert blocks == expected


@pytest.mark.slow
@given(OWNERS, st.sampled_from([2, 8, 64]))
def test_own_addresses_and_pieces_make_up_a_block(owners: list[Peer], size: int) -> None:
    """A candidate's own addresses and pieces cover it without gaps, and one owner's pieces do not touch."""
    for candidate in found(owners, set(), size):
        parts = sorted([*candidate.own, *(piece.addresses for piece in candidate.pieces)])
        assert [part.stop for part in parts[:-1]] == [part.start for part in parts[1:]]
        assert (candidate.block.start, candidate.block.stop) == (parts[0].start, parts[-1].stop)
        assert all(
            {owners[at] for at in range(p.addresses.start, p.addresses.stop)} == {p.owner}
            for p in candidate.pieces
        )
        ends = {(piece.addresses.stop, piece.owner) for piece in candidate.pieces}
        assert not any((piece.addresses.start, piece.owner) in ends for piece in candidate.pieces)


def test_blocks_with_most_own_addresses_come_first() -> None:
    """Blocks with the most local addresses come first, and among equals, those with fewer owners."""
    owners = [ME, YOU, YOU, THEY] + [ME, YOU, YOU, YOU] + [ME, ME, ME, YOU] + [THEY] * 52
    assert [candidate.block.start for candidate in found(owners, set(), 4)] == [8, 4, 0]


def test_unreachable_owners_are_left_out() -> None:
    """Blocks with addresses of unreachable owners are no candidates."""
    owners = [ME, YOU, ME, THEY] + [THEY] * 60
    assert [candidate.block.start for candidate in found(owners, set(), 2, there=[YOU])] == [0]


def test_candidates_are_within_the_query() -> None:
    """A query for one particular block has only this candidate."""
    owners = [ME, YOU] * 32
    (candidate,) = found(owners, set(), 4, Range(8, 12))

    assert candidate == Candidate(
        Range(8, 12),
        (Range(8, 9), Range(10, 11)),
        (BlockPiece(Range(9, 10), YOU), BlockPiece(Range(11, 12), YOU)),
    )


def test_reserved_addresses_are_in_no_candidate() -> None:
    """Blocks with excluded addresses are no candidates."""
    owners = [ME, YOU] * 32
    query = SpaceQuery(BLUE, (), 16)
    space = space_of(owners, set())
    blocks = [
        candidate.block for candidate in candidates(query, ring_of(owners), [Range(1, 63)], space, ME, [YOU])
    ]

    assert blocks == [Range(16, 32), Range(32, 48)]
