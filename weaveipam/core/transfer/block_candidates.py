"""Aligned blocks without a single owner that could be collected from several."""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import NamedTuple

from ring.address import Range
from ring.ring import Peer, Ring
from ring.space import Space
from weaveipam.core.transfer.space_query import SpaceQuery


class BlockPiece(NamedTuple):
    """Adjacent addresses of one owner within a block."""

    addresses: Range
    owner: Peer


class Candidate(NamedTuple):
    """An aligned block with several owners."""

    block: Range
    own: tuple[Range, ...]
    """The ranges of it that this daemon owns."""
    pieces: tuple[BlockPiece, ...]
    """The ranges of others, by address."""


def pieces_of(ring: Ring, block: Range) -> list[BlockPiece]:
    """The owners of a block, by address. Ranges without a known owner are left out."""
    pieces: list[BlockPiece] = []
    for run in ring.within(block):
        start = run.start
        if pieces and pieces[-1].owner == run.owner and pieces[-1].addresses.stop == start:
            start = pieces.pop().addresses.start
        pieces.append(BlockPiece(Range(start, run.stop), run.owner))
    return pieces


def candidates(
    query: SpaceQuery, ring: Ring, assignable: Sequence[Range], space: Space, me: Peer, there: Container[Peer]
) -> list[Candidate]:
    """
    The blocks that match a query and may be free as a whole, the best first.

    These are the blocks of which this daemon owns most, then those with fewer owners, fewer pieces, and lower
    addresses.

    Args:
        query: The addresses that are searched for.
        ring: The owners.
        assignable: The ranges of the pool slice that can be allocated; sorted, disjoint.
        space: The free addresses of this daemon there.
        me: This daemon.
        there: The other reachable members.

    Cost: linear in the runs, not in the addresses.
    """
    found: list[Candidate] = []
    for area in assignable:
        # A block with a single owner is not free, or the owner would have granted it.
        for start in dict.fromkeys(run.start // query.size * query.size for run in ring.within(area)):
            block = Range(start, start + query.size)
            if area.covers(block) and (
                not query.within or any(addresses.covers(block) for addresses in query.within)
            ):
                pieces = pieces_of(ring, block)
                own = tuple(piece.addresses for piece in pieces if piece.owner == me)
                others = tuple(piece for piece in pieces if piece.owner != me)
                if (
                    len(pieces) > 1
                    and sum(piece.addresses.size for piece in pieces) == block.size
                    and all(piece.owner in there for piece in others)
                    and all(space.free_within(addresses) == addresses.size for addresses in own)
                ):
                    found.append(Candidate(block, own, others))
    return sorted(found, key=_rank)


def _rank(candidate: Candidate) -> tuple[int, int, int, int]:
    owners = {piece.owner for piece in candidate.pieces}
    here = sum(own.size for own in candidate.own)
    return -here, len(owners), len(candidate.pieces), candidate.block.start
