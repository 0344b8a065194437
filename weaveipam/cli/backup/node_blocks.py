"""Finds out which node has which block of the pools with `per_node`, or will have it."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import TypeAlias

from ring.address import Family, Range, parse_range, subtract
from weaveipam.cli.common import ask
from weaveipam.core.protocol.values import HeldBlock, Pool, RingId
from weaveipam.core.state.node_blocks import block_size, ranges_of, usable_blocks
from weaveipam.integrations.migration.allocation_records import AllocationRecord

Blocks: TypeAlias = dict[tuple[str, RingId, int], str]
"""The node of each block, by pool, ring and first address."""

PATIENCE_S = 5.0
"""Seconds for the nodes to take their blocks of a new pool. A selector may keep some from ever doing so."""
POLL_S = 0.1


def is_predictable(pool: Pool) -> bool:
    """Whether the names of the nodes alone determine their blocks of a new pool."""
    return not (pool.pod_cidr or pool.node_selector)


def recorded_blocks(pool: Pool, records: Iterable[AllocationRecord]) -> list[HeldBlock]:
    """The block of each node in a backup: the one with most of its keys. No two nodes get the same block."""
    if not pool.per_node or pool.pod_cidr:
        return []
    counts: Counter[HeldBlock] = Counter()
    for record in records:
        if record.network != pool.network or record.unique_name or not record.node:
            continue
        for family, addresses, _ in record.addresses:
            size = block_size(pool, family)
            if size and any(area.covers(addresses) for area in ranges_of(pool, family)):
                start = addresses.start // size * size
                counts[HeldBlock(record.node, family, Range(start, start + size))] += 1
    chosen: dict[tuple[str, Family], HeldBlock] = {}
    taken: set[tuple[Family, Range]] = set()
    for block in sorted(counts, key=lambda block: (-counts[block], block)):
        if (block.node, block.family) not in chosen and (block.family, block.range) not in taken:
            chosen[block.node, block.family] = block
            taken.add((block.family, block.range))
    return list(chosen.values())


def predict_blocks(pools: Iterable[Pool], nodes: Sequence[str]) -> Blocks:
    """
    The blocks of new pools, as `NodeBlockClaims` chooses them.

    Nodes take their held blocks. The other nodes take the lowest usable blocks in the order of their names,
    and the held blocks of absent nodes last.
    """
    found: Blocks = {}
    for pool in pools:
        for node_block in pool.per_node:
            ring, size = (
                RingId(pool.network, node_block.family),
                1 << (node_block.family.bits - node_block.prefix_length),
            )
            parts = [part for part in pool.ranges if part.family is ring.family]
            free = (
                each for part in parts for each in subtract([part.range], (*part.excluded, *part.reserved))
            )
            starts = (
                at for each in usable_blocks(free, node_block) for at in range(each.start, each.stop, size)
            )
            held = {each.range.start: each.node for each in pool.held_blocks if each.family is ring.family}
            chosen = {at: node for at, node in held.items() if node in nodes}
            spare = chain((at for at in starts if at not in held), sorted(held.keys() - chosen.keys()))
            chosen |= dict(zip(spare, sorted({*nodes} - {*chosen.values()}), strict=False))
            found |= {(pool.name, ring, at): node for at, node in chosen.items()}
    return found


def read_blocks(expected: int = 0, of_pools: Sequence[str] = ()) -> Blocks:
    """The blocks of all pools. It waits a while until `of_pools` have the `expected` number of blocks."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        found: Blocks = {
            (pool["name"], RingId(pool["network"], family), block.start): node
            for pool in ask("GET", "/v1/pools")
            for node, texts in (pool["blocks"] or {}).items()
            for family, block in map(parse_range, texts)
        }
        if sum(name in of_pools for name, _, _ in found) >= expected or time.monotonic() > deadline:
            return found
        time.sleep(POLL_S)
