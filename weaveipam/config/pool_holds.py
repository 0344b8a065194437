"""Sets and lists the held addresses of a pool. `weaveipam.core.protocol.holds` explains holds."""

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
"""Ranges that a restore adds to the hold of one pool. Beyond that, it includes larger gaps."""


def hold_of(pool: Pool) -> list[tuple[Family, Range]]:
    """The held addresses of a pool, sorted."""
    return [(part.family, addresses) for part in pool.ranges for addresses in held_in(part)]


def with_hold(pool: Pool, hold: Iterable[tuple[Family, Range]]) -> Pool:
    """The pool with its hold replaced. Addresses that the pool cannot allocate are ignored."""
    hold = list(hold)
    by_family = {family: union(part for other, part in hold if other is family) for family in Family}
    ranges = (_with_held(part, meeting(by_family[part.family], part.range)) for part in pool.ranges)
    return with_held_blocks(replace(pool, ranges=tuple(ranges)), pool.held_blocks)


def with_held_blocks(pool: Pool, blocks: Iterable[HeldBlock]) -> Pool:
    """The pool with its `held_blocks` replaced. Ranges that are no block with held addresses are ignored."""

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
    The reason to reject a change after which a held address is no longer held; otherwise empty.

    Reserving or excluding the address counts too, because a later change could undo that and free it.
    `wanted` is None if the pool is deleted.
    """
    after = hold_of(wanted) if wanted is not None and wanted.network == current.network else []
    kept = {family: union(part for other, part in after if other is family) for family in Family}
    lost = [
        format_range(family, part)
        for family, held in hold_of(current)
        for part in subtract([held], meeting(kept[family], held))
    ]
    if not lost:
        return ""
    return (
        f"pool {current.name} holds {listed(lost)} for a backup. "
        f"Finish the restore, or abandon it: weaveipam pool change {current.name} --clear hold"
    )


def ranges_per_part(pool: Pool) -> int:
    """The share of `RANGES_MAX` for each range of a pool."""
    return max(1, RANGES_MAX // len(pool.ranges))


def join_ranges(ranges: Sequence[Range], gap_max: int, count_max: int) -> tuple[Range, ...]:
    """Joins sorted ranges across gaps of up to `gap_max`, and larger ones until `count_max` remain."""
    gaps = sorted((Range(a.stop, b.start) for a, b in pairwise(ranges)), key=lambda gap: gap.size)
    excess = len(ranges) - count_max
    return union((*ranges, *(gap for rank, gap in enumerate(gaps) if rank < excess or gap.size <= gap_max)))


def _with_held(part: PoolRange, held: tuple[Range, ...]) -> PoolRange:
    before = held_in(part)
    if held == before:
        return part
    reserved = subtract(union((*subtract(part.reserved, before), *held)), part.excluded)
    return compact(replace(part, reserved=reserved, written=written_of(part)))
