"""
Reads and changes the hold of a pool.

While a backup is being restored, its addresses must not be allocated to other clients. The restore therefore
puts a *hold* on them, which is a temporary reservation in their pool. These addresses are *held* until the
restore has claimed them. `weaveipam.core.protocol.holds` explains how a hold is stored.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import pairwise

from ring.address import Family, Range, format_range, meeting, subtract, union
from weaveipam.config.range_drafts import compact, written_of
from weaveipam.core.protocol.holds import held_in
from weaveipam.core.protocol.values import HeldBlock, Pool, PoolRange
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.node_blocks import block_size

RANGES_MAX = 5000
"""
The most ranges that a restore adds to one pool's hold. Beyond that, ranges are merged across wider gaps.
"""


def hold_of(pool: Pool) -> list[tuple[Family, Range]]:
    """Returns the held addresses of a pool, sorted."""
    return [(part.family, addresses) for part in pool.ranges for addresses in held_in(part)]


def with_hold(pool: Pool, hold: Iterable[tuple[Family, Range]]) -> Pool:
    """Returns the pool with its hold replaced. Addresses that the pool cannot allocate are ignored."""
    hold = list(hold)
    by_family = {family: union(part for other, part in hold if other is family) for family in Family}
    ranges = (_with_held(part, meeting(by_family[part.family], part.range)) for part in pool.ranges)
    return with_held_blocks(replace(pool, ranges=tuple(ranges)), pool.held_blocks)


def with_held_blocks(pool: Pool, blocks: Iterable[HeldBlock]) -> Pool:
    """
    Returns the pool with new `held_blocks`, which record the block that each node had in a backup.

    An entry is dropped unless it is exactly one of the pool's `per_node` blocks, and contains a held address.
    """

    def is_valid(block: HeldBlock) -> bool:
        size = block_size(pool, block.family)
        parts = (
            part for part in pool.ranges if part.family is block.family and part.range.covers(block.range)
        )
        is_block = block.range.size == size and block.range.start % size == 0
        return is_block and any(held_in(part, block.range) for part in parts)

    return replace(pool, held_blocks=tuple(sorted(set(filter(is_valid, blocks)))))


def why_hold_is_lost(current: Pool, wanted: Pool | None) -> str:
    """
    Returns an error message if a pool change would drop held addresses, and otherwise an empty string.

    Reserving or excluding a held address also counts as dropping it, because a later change could remove that
    setting and so free the address. `wanted` is the pool after the change, or None if it is being deleted.
    """
    after = hold_of(wanted) if wanted is not None and wanted.network == current.network else []
    remaining_hold = {family: union(part for other, part in after if other is family) for family in Family}
    lost = [
        format_range(family, part)
        for family, held in hold_of(current)
        for part in subtract([held], meeting(remaining_hold[family], held))
    ]
    if not lost:
        return ""
    return (
        f"pool {current.name} holds {listed(lost)} for a backup. "
        "Finish the restore. Abandon it only if no machine uses the held addresses: "
        f"weaveipam pool change {current.name} --clear hold"
    )


def ranges_per_part(pool: Pool) -> int:
    """Returns how many held ranges each of the pool's ranges may have, as its share of `RANGES_MAX`."""
    return max(1, RANGES_MAX // len(pool.ranges))


def join_ranges(ranges: Sequence[Range], gap_max: int, count_max: int) -> tuple[Range, ...]:
    """
    Merges sorted ranges across all gaps of up to `gap_max` addresses.

    If more than `count_max` ranges would remain, the smallest of the other gaps are closed too.
    """
    gaps = sorted((Range(a.stop, b.start) for a, b in pairwise(ranges)), key=lambda gap: gap.size)
    excess = len(ranges) - count_max
    return union((*ranges, *(gap for rank, gap in enumerate(gaps) if rank < excess or gap.size <= gap_max)))


def _with_held(part: PoolRange, held: tuple[Range, ...]) -> PoolRange:
    """Returns a pool range with its held addresses replaced by `held`."""
    before = held_in(part)
    if held == before:
        return part
    reserved = subtract(union((*subtract(part.reserved, before), *held)), part.excluded)
    return compact(replace(part, reserved=reserved, written=written_of(part)))
