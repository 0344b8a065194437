"""
Derives from the ring which node has which block of a `per_node` pool, and which blocks are spare.

A `per_node` pool gives each node one aligned block, such as a /24, for its pods. There is no separate record
of the blocks. Instead, a daemon *claims* a block by rewriting the block's entry in the ring with a higher
*epoch* (version number) than all its other entries in the pool.

So among the blocks that a daemon owns completely and whose entries it wrote itself, its own block is the one
with the highest epoch. If several qualify, the lowest block counts. All other blocks are *spare*.
Epoch 0 is no claim, so a daemon without a block must not raise the epoch of a whole block for other reasons.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Iterator, Sequence
from typing import NamedTuple

from ring.address import Family, Range, subtract, union
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol.values import NodeBlock, Pool

BLOCKS_EXAMINED_MAX = 100_000
"""The most blocks that a search for a spare block examines. No cluster has this many nodes."""


class PodSubnet(NamedTuple):
    """The subnet of a node's pods."""

    usable: Range
    """The addresses that pods can get."""
    gateway: int | None


def block_size(pool: Pool, family: Family) -> int:
    """Returns the number of addresses in a node's block, or 0 if the pool has no blocks in this family."""
    lengths = [node_block.prefix_length for node_block in pool.per_node if node_block.family is family]
    return 1 << (family.bits - lengths[0]) if lengths else 0


def ranges_of(pool: Pool, family: Family) -> list[Range]:
    """Returns a pool's sorted ranges in one family."""
    return [addresses.range for addresses in pool.ranges if addresses.family is family]


def pod_subnet(block: Range, node_block: NodeBlock) -> PodSubnet:
    """
    Returns the addresses of a node's block that pods can get, and their gateway.

    As in any subnet, the network and broadcast addresses (IPv4) and the subnet-router anycast address (IPv6)
    are never allocated. A block of one or two addresses has none of these, and no gateway either.

    >>> pod_subnet(Range(256, 512), NodeBlock(Family.V4, 24))
    PodSubnet(usable=Range(start=258, stop=511), gateway=257)
    """
    if block.size <= 2:  # noqa: PLR2004  # RFC 3021, RFC 6164
        return PodSubnet(block, None)
    start, stop = block.start + 1, block.stop - (node_block.family is Family.V4)
    if not node_block.gateway or stop - start < 2:  # noqa: PLR2004  # the gateway and at least one pod
        return PodSubnet(Range(start, stop), None)
    return PodSubnet(Range(start + 1, stop), start)


def usable_blocks(addresses: Iterable[Range], node_block: NodeBlock) -> tuple[Range, ...]:
    """
    Returns the blocks in which a pod could get one of `addresses`, sorted and with adjacent blocks merged.

    >>> usable_blocks([Range(255, 600), Range(768, 770)], NodeBlock(Family.V4, 24))
    (Range(start=256, stop=768),)
    """
    size = 1 << (node_block.family.bits - node_block.prefix_length)
    blocks: list[Range] = []
    for part in addresses:
        # Round outwards to block boundaries.
        start, stop = part.start // size * size, -(-part.stop // size) * size
        # At either end, the part may contain only a network, gateway or broadcast address.
        first, last = Range(start, start + size), Range(stop - size, stop)
        if pod_subnet(first, node_block).usable.meet(part) is None:
            start += size
        if pod_subnet(last, node_block).usable.meet(part) is None:
            stop -= size
        if start < stop:
            blocks.append(Range(start, stop))
    return union(blocks)


def blocks_of(ring: Ring, areas: Sequence[Range], size: int) -> dict[Peer, Range]:
    """
    Returns the block of each member that has one.

    Args:
        ring: The ring that contains the pool.
        areas: The pool's sorted, disjoint ranges in this ring.
        size: The number of addresses in a block.

    Cost: linear in the number of runs.
    """
    best: dict[Peer, tuple[int, Range]] = {}
    for area in areas:
        for owner, epoch, addresses in _claimed_ranges(ring, area):
            # Round up to the next block boundary.
            start = -(-addresses.start // size) * size
            previous_best = best.get(owner)
            if start + size <= addresses.stop and (previous_best is None or epoch > previous_best[0]):
                best[owner] = (epoch, Range(start, start + size))
    return {owner: block for owner, (_, block) in best.items()}


def block_of(peer: Peer, ring: Ring, areas: Sequence[Range], size: int) -> Range | None:
    """
    Returns the block of one daemon, or None if it has none.

    This is much faster than `blocks_of`, which matters because it is called on every ring change.
    """
    return blocks_of(Ring.of(ring.owned_by(peer)), areas, size).get(peer)


def _claimed_ranges(ring: Ring, area: Range) -> Iterator[tuple[Peer, int, Range]]:
    """
    Yields the owner, epoch and range of the ring entries that their owners wrote themselves.

    Adjacent entries with the same owner and epoch are merged.
    """
    last: tuple[Peer, int, Range] | None = None
    for run in ring.within(area):
        owner, epoch = run.owner, run.token.epoch
        claimed = epoch > 0 and run.author == owner
        start = run.start
        # Extend the previous stretch if this run adjoins it, and has the same owner and epoch.
        if last is not None and claimed and (owner, epoch, start) == (last[0], last[1], last[2].stop):
            start = last[2].start
        elif last is not None:
            yield last
        last = (owner, epoch, Range(start, run.stop)) if claimed else None
    if last is not None:
        yield last


def claim(ring: Ring, areas: Sequence[Range], block: Range, me: Peer) -> Ring:
    """
    Returns the ring change by which a daemon claims a block that it owns.

    The new epoch is higher than that of every other address that the daemon owns in the pool.
    """
    owned = (run for area in areas for run in ring.within(area) if run.owner == me)
    epoch = 1 + max(run.token.epoch for run in owned)
    runs = list(ring.within(block))
    assert all(run.owner == me for run in runs), "a claim of somebody else's addresses"
    return Ring.of(Run(run.start, run.stop, Token(run.token.generation, epoch), me, me) for run in runs)


def unclaimed_ranges(
    ring: Ring, pools: Iterable[Pool], family: Family, me: Peer, changed: Range
) -> tuple[Range, ...]:
    """
    Returns the sorted ranges whose epochs a daemon must keep, because it would otherwise claim a block.

    These are the ranges of the `pools` in which it has no block. If `changed` is smaller than a block, such
    as a released address, the daemon may still merge the runs of that block, apart from its first address.
    """
    ranges: list[Range] = []
    for pool in pools:
        areas, size = ranges_of(pool, family), block_size(pool, family)
        if size and block_of(me, ring, areas, size) is None:
            start = changed.start // size * size
            ranges += subtract(areas, [Range(start + 1, start + size)] if changed.size < size else [])
    return union(ranges)


def spare_blocks(
    ring: Ring,
    areas: Sequence[Range],
    size: int,
    excluded_blocks: Collection[Range],
    reachable: Container[Peer],
) -> Iterator[Range]:
    """
    Yields the blocks that this daemon could claim, lowest first.

    Args:
        ring: The ring that contains the pool.
        areas: The sorted, disjoint ranges to search.
        size: The number of addresses in a block.
        excluded_blocks: The blocks to skip.
        reachable: This daemon and the members that it can reach. Blocks with other owners are skipped.
    """
    starts = {addresses.start for addresses in excluded_blocks}
    examined = 0
    for area in areas:
        # Round up to the next block boundary.
        position = -(-area.start // size) * size
        while position + size <= area.stop and examined < BLOCKS_EXAMINED_MAX:
            examined += 1
            block = Range(position, position + size)
            position = block.stop
            if block.start in starts:
                continue
            runs = list(ring.within(block))
            unreachable = [run for run in runs if run.owner not in reachable]
            if unreachable:
                # Skip ahead to the block in which the unreachable owner's run ends.
                last = ring.at(unreachable[-1].start)
                position = max(position, (last.stop if last else 0) // size * size)
            elif sum(run.size for run in runs) == size:
                yield block
