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
from typing import NamedTuple

from ring.address import Family, Range, meeting, subtract, union
from weaveipam.cli.records.cluster_map import ClusterMap
from weaveipam.cli.records.predict import Prediction
from weaveipam.cli.records.requests import block_fields
from weaveipam.client.api import AllocationRequest
from weaveipam.core.protocol.values import Pool, PoolRange, RingId, by_ring
from weaveipam.integrations.migration.allocation_records import AllocationRecord

BLOCK_BITS = range(12, 2, -1)
"""The block sizes to try, as powers of two: from 4,096 addresses down to 8."""
DENSITY_MIN = 1 / 16
"""
The minimum fraction of wanted addresses in a block.

Without this limit, a few scattered claims would take most of a pool away from the other daemons.
"""
WANTED_MIN = 3
"""The minimum number of wanted addresses in a block. With fewer, a prefetch saves almost nothing."""


class Wanted(NamedTuple):
    """The single addresses that one node will claim in one range of a pool."""

    node: str
    pool: Pool
    part: PoolRange
    addresses: Sequence[int]
    claimed: Sequence[int]
    """The addresses that any node will claim in the range, sorted."""
    used: Sequence[Range]
    """The allocated addresses and claimed blocks in the range, sorted and disjoint."""

    def prefetches(self, transferable: Iterable[Range]) -> Iterator[AllocationRequest]:
        """Yields a request for each block to obtain within `transferable`, which is sorted and disjoint."""
        free = [span for piece in transferable for span in subtract([piece], meeting(self.used, piece))]
        for block in dense_blocks(self.addresses, free, self.claimed):
            fields = block_fields(self.part.family, block)
            yield {"key": "prefetch", "network": self.pool.network, "pool": self.pool.name, **fields}


def wanted_addresses(
    missing: Iterable[Prediction], existing: Iterable[AllocationRecord], cluster: ClusterMap
) -> Iterator[Wanted]:
    """Groups the addresses of the `missing` records by pool range and node."""
    used = [
        (RingId(it.network, address.family), address.range) for it in existing for address in it.addresses
    ]
    parts: dict[tuple[str, Family, Range], tuple[Pool, PoolRange]] = {}
    groups: dict[tuple[str, Family, Range], dict[str, list[int]]] = {}
    for record, node, *_ in missing:
        for address in record.addresses:
            if address.range.size > 1:
                used.append((RingId(record.network, address.family), address.range))
            elif location := cluster.find_pool(record.network, address):
                pool, part = location
                group = pool.name, part.family, part.range
                parts[group], by_node = location, groups.setdefault(group, {})
                by_node.setdefault(node, []).append(address.range.start)
    used_by_ring = {ring: union(ranges) for ring, ranges in by_ring(used).items()}
    for group, by_node in groups.items():
        pool, part = parts[group]
        in_use = meeting(used_by_ring.get(RingId(pool.network, part.family), ()), part.range)
        claimed = sorted(address for addresses in by_node.values() for address in addresses)
        for node, addresses in by_node.items():
            yield Wanted(node, pool, part, addresses, claimed, in_use)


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
