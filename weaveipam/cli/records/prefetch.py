"""
Chooses the blocks that a daemon obtains from other daemons before it claims many addresses.

Claiming an address that another daemon owns costs one transfer, with a disk sync at both ends. Transferring a
whole block costs no more, and keeps the ring (the map of address owners) and the routing tables small. A
daemon therefore *prefetches* each block that contains enough *wanted* addresses, which are the addresses that
it is about to claim.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from ring.address import Range, meeting

BLOCK_BITS = range(12, 2, -1)
"""The block sizes to try, as powers of two: from 4,096 addresses down to 8."""
DENSITY_MIN = 1 / 16
"""
The minimum fraction of wanted addresses in a block.

Without this limit, a few scattered claims would take most of a pool away from the other daemons.
"""
WANTED_MIN = 3
"""The minimum number of wanted addresses in a block. With fewer, a prefetch saves almost nothing."""


def dense_blocks(
    wanted: Iterable[int], free: Sequence[Range], claimed: Sequence[int] = ()
) -> Iterator[Range]:
    """
    Yields disjoint, aligned blocks that contain many wanted addresses, largest first.

    Args:
        wanted: The addresses that this daemon will claim.
        free: The ranges that the blocks must lie in, sorted and disjoint.
        claimed: The addresses that any daemon will claim, sorted. Blocks avoid those of other daemons.
    """
    remaining = sorted(wanted)
    for bits in BLOCK_BITS:
        size, uncovered = 1 << bits, []
        # Group the addresses by `address // size`, which is the number of their block.
        for number, group in groupby(remaining, key=size.__rfloordiv__):
            addresses, block = list(group), Range(number * size, (number + 1) * size)
            is_dense = len(addresses) >= max(WANTED_MIN, DENSITY_MIN * size)
            is_wanted_elsewhere = bisect_left(claimed, block.stop) - bisect_left(claimed, block.start) > len(
                addresses
            )
            if is_dense and not is_wanted_elsewhere and tuple(meeting(free, block)) == (block,):
                yield block
            else:
                uncovered += addresses
        remaining = uncovered
