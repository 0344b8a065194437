"""Which block of a pool each node has, and which are spare."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range
from ring.merge import merge
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol.values import NodeBlock
from weaveipam.core.state.node_blocks import PodSubnet, block_of, blocks_of, claim, pod_subnet, spare_blocks

A, B, C = (Peer(name, 1) for name in "abc")
AREA = [Range(0, 1024)]


def run(start: int, stop: int, epoch: int, owner: Peer, author: Peer | None = None) -> Run:
    """A run that its owner or another author has stated."""
    return Run(start, stop, Token(0, epoch), owner, author or owner)


def test_a_block_belongs_to_the_owner_that_stated_it() -> None:
    """Blocks from a grant, a decision or the first division are spare until their owner claims them."""
    ring = Ring.of([run(0, 512, 0, A), run(512, 768, 3, B, A), run(768, 1024, 1, C)])

    assert {C: Range(768, 1024)} == blocks_of(ring, AREA, 256)
    assert [Range(0, 256), Range(256, 512), Range(512, 768)] == list(
        spare_blocks(ring, AREA, 256, [Range(768, 1024)], {A, B, C})
    )


def test_parts_make_no_block() -> None:
    """A block with several owners is spare if all of them are reachable."""
    ring = Ring.of([run(0, 300, 1, A), run(300, 1024, 2, B)])

    assert {A: Range(0, 256), B: Range(512, 768)} == blocks_of(ring, AREA, 256)
    taken = list(blocks_of(ring, AREA, 256).values())
    assert [Range(256, 512), Range(768, 1024)] == list(spare_blocks(ring, AREA, 256, taken, {A, B}))
    assert [] == list(spare_blocks(ring, AREA, 256, taken, {A}))


def test_unknown_and_unaligned_addresses_are_no_blocks() -> None:
    """A block is aligned, and within one range of the pool."""
    ring = Ring.of([run(0, 512, 0, A)])

    assert [Range(256, 512)] == list(spare_blocks(ring, [Range(10, 1000)], 256, (), {A}))


def test_blocks_of_a_huge_range() -> None:
    """The search in a huge range stops at the first spare block, without scanning billions of others."""
    size, stop = 1 << 64, 1 << 96
    ring = Ring.of([run(0, stop // 2, 0, A), run(stop // 2, stop, 0, B)])

    assert Range(size, 2 * size) == next(spare_blocks(ring, [Range(0, stop)], size, [Range(0, size)], {A}))
    assert Range(stop // 2, stop // 2 + size) == next(spare_blocks(ring, [Range(0, stop)], size, (), {B}))


OWNERS = st.sampled_from([A, B, C])
EDGES = st.lists(st.integers(1, 1023), max_size=8, unique=True).map(sorted)


@pytest.mark.slow
@given(EDGES, st.data())
def test_a_claim_makes_the_block_the_owners(edges: list[int], data: st.DataObject) -> None:
    """A claim makes a block its owner's, and leaves the blocks of all other nodes unchanged."""
    starts, stops = [0, *edges], [*edges, 1024]
    ring = Ring.of(
        Run(start, stop, Token(data.draw(st.integers(0, 2)), data.draw(st.integers(0, 3))), owner, author)
        for start, stop in zip(starts, stops, strict=True)
        for owner, author in [(data.draw(OWNERS), data.draw(OWNERS))]
    )
    owned = [
        Range(at, at + 64)
        for at in range(0, 1024, 64)
        if all(part.owner == A for part in ring.within(Range(at, at + 64)))
    ]
    if not owned:
        return
    block = data.draw(st.sampled_from(owned))
    before = blocks_of(ring, AREA, 64)
    after = blocks_of(merge(ring, claim(ring, AREA, block, A)).ring, AREA, 64)

    assert {**before, A: block} == after
    assert before == {peer: own for peer in (A, B, C) if (own := block_of(peer, ring, AREA, 64))}


@pytest.mark.parametrize(
    ("family", "size", "gateway", "expected"),
    [
        (Family.V4, 256, True, PodSubnet(Range(2, 255), 1)),
        (Family.V4, 256, False, PodSubnet(Range(1, 255), None)),
        (Family.V4, 4, True, PodSubnet(Range(2, 3), 1)),
        (Family.V4, 2, True, PodSubnet(Range(0, 2), None)),
        (Family.V4, 1, True, PodSubnet(Range(0, 1), None)),
        (Family.V6, 1 << 64, True, PodSubnet(Range(2, 1 << 64), 1)),
    ],
)
def test_the_subnet_of_a_node(family: Family, size: int, gateway: bool, expected: PodSubnet) -> None:
    """Some addresses of a block are excluded, and the first one after these is the gateway."""
    length = family.bits - size.bit_length() + 1

    assert expected == pod_subnet(Range(0, size), NodeBlock(family, length, gateway))
