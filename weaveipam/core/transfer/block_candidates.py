"""Finds and ranks the aligned blocks that `block_assembly` could collect from several owners."""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import NamedTuple

from ring.address import Range
from ring.ring import Peer, Ring
from ring.space import Space
from weaveipam.core.transfer.space_query import SpaceQuery


class BlockPiece(NamedTuple):
    """A contiguous part of a block that has a single owner."""

    addresses: Range
    owner: Peer


class Candidate(NamedTuple):
    """An aligned block with several owners."""

    block: Range
    own: tuple[Range, ...]
    """The parts of the block that this daemon owns."""
    pieces: tuple[BlockPiece, ...]
    """The parts that other daemons own, sorted by address."""


def pieces_of(ring: Ring, block: Range) -> list[BlockPiece]:
    """Splits a block into pieces by owner, in address order. Addresses without a known owner are omitted."""
    pieces: list[BlockPiece] = []
    for run in ring.within(block):
        start = run.start
        if pieces and pieces[-1].owner == run.owner and pieces[-1].addresses.stop == start:
            start = pieces.pop().addresses.start
        pieces.append(BlockPiece(Range(start, run.stop), run.owner))
    return pieces


def candidates(
    query: SpaceQuery,
    ring: Ring,
    assignable: Sequence[Range],
    space: Space,
    me: Peer,
    reachable: Container[Peer],
) -> list[Candidate]:
    """
    Returns the blocks that match a query and may be completely free, best first.

    Blocks rank higher the more of them this daemon owns. Ties are broken by fewer owners, then fewer pieces,
    then the lower address.

    Args:
        query: The addresses that are needed.
        ring: The ring that contains the pool slice.
        assignable: The assignable addresses of the pool slice, as sorted, disjoint ranges.
        space: This daemon's free addresses in the pool slice.
        me: This daemon's identity.
        reachable: The other reachable members.

    Cost: linear in the number of runs, not in the number of addresses.
    """
    blocks: list[Candidate] = []
    for area in assignable:
        # Consider only blocks in which a run starts. A block with a single owner cannot be free, or that
        # owner would have granted it.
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
                    and all(piece.owner in reachable for piece in others)
                    and all(space.free_within(addresses) == addresses.size for addresses in own)
                ):
                    blocks.append(Candidate(block, own, others))
    return sorted(blocks, key=_rank)


def _rank(candidate: Candidate) -> tuple[int, int, int, int]:
    owners = {piece.owner for piece in candidate.pieces}
    owned = sum(own.size for own in candidate.own)
    return -owned, len(owners), len(candidate.pieces), candidate.block.start
