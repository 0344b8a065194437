"""
Determines or predicts which node has which block of a `per_node` pool.

Such a pool assigns one block of addresses to each node, and a restore can claim an address only on the node
that has its block.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import TypeAlias

from ring.address import Family, Range, parse_range, subtract
from weaveipam.cli.common import ask
from weaveipam.client import api
from weaveipam.core.protocol.values import HeldBlock, Pool, RingId
from weaveipam.core.state.node_blocks import block_size, ranges_of, usable_blocks
from weaveipam.integrations.migration.allocation_records import AllocationRecord

Blocks: TypeAlias = dict[tuple[str, RingId, int], str]
"""
The name of the node that has each block.

The key is the pool's name, its network and IP family (`RingId`), and the block's first address.
"""

BLOCK_WAIT_S = 5.0
"""
How many seconds to wait for the nodes to claim their blocks of a new pool.

The wait must be limited, because a node selector can prevent some nodes from ever claiming a block.
"""
POLL_S = 0.1


def is_predictable(pool: Pool) -> bool:
    """Returns whether the node names alone determine which node gets which block of a new pool."""
    return not (pool.pod_cidr or pool.node_selector)


def recorded_blocks(pool: Pool, records: Iterable[AllocationRecord]) -> list[HeldBlock]:
    """
    Infers each node's block from a backup: it is the block that contains most of the node's keys.

    No two nodes get the same block.
    """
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
    blocks_by_node: dict[tuple[str, Family], HeldBlock] = {}
    assigned_blocks: set[tuple[Family, Range]] = set()
    for block in sorted(counts, key=lambda block: (-counts[block], block)):
        if (block.node, block.family) not in blocks_by_node and (
            block.family,
            block.range,
        ) not in assigned_blocks:
            blocks_by_node[block.node, block.family] = block
            assigned_blocks.add((block.family, block.range))
    return list(blocks_by_node.values())


def predict_blocks(pools: Iterable[Pool], nodes: Sequence[str]) -> Blocks:
    """
    Predicts the blocks of new pools, in the same way that `NodeBlockClaims` chooses them.

    A restore records each node's former block in `Pool.held_blocks`, and a node with such an entry gets that
    block again. The other nodes, in the order of their names, get the lowest usable blocks. The former blocks
    of nodes that are not in `nodes` are used last.
    """
    blocks: Blocks = {}
    for pool in pools:
        for node_block in pool.per_node:
            ring = RingId(pool.network, node_block.family)
            size = 1 << (node_block.family.bits - node_block.prefix_length)
            parts = [part for part in pool.ranges if part.family is ring.family]
            free = (
                block for part in parts for block in subtract([part.range], (*part.excluded, *part.reserved))
            )
            starts = (
                start
                for block in usable_blocks(free, node_block)
                for start in range(block.start, block.stop, size)
            )
            former_nodes = {
                block.range.start: block.node for block in pool.held_blocks if block.family is ring.family
            }
            nodes_by_start = {start: node for start, node in former_nodes.items() if node in nodes}
            spare_starts = chain(
                (start for start in starts if start not in former_nodes),
                sorted(former_nodes.keys() - nodes_by_start.keys()),
            )
            nodes_by_start |= dict(
                zip(spare_starts, sorted({*nodes} - {*nodes_by_start.values()}), strict=False)
            )
            blocks |= {(pool.name, ring, start): node for start, node in nodes_by_start.items()}
    return blocks


def read_blocks(expected: int = 0, of_pools: Sequence[str] = ()) -> Blocks:
    """
    Asks the daemon which node has which block, for all `per_node` pools.

    Nodes need a moment to claim their blocks of a new pool. This function therefore polls until the pools in
    `of_pools` have a total of `expected` blocks, or until `BLOCK_WAIT_S` has passed.
    """
    deadline = time.monotonic() + BLOCK_WAIT_S
    while True:
        blocks: Blocks = {
            (pool["name"], RingId(pool["network"], family), block.start): node
            for pool in ask(api.POOLS)
            for node, texts in (pool["blocks"] or {}).items()
            for family, block in map(parse_range, texts)
        }
        if sum(name in of_pools for name, _, _ in blocks) >= expected or time.monotonic() > deadline:
            return blocks
        time.sleep(POLL_S)
