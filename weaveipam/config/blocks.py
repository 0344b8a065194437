"""
Parses the pool settings that divide a pool into blocks: `per_node`, `pod_cidr` and `block_size`.

With `per_node`, each node gets one block of the pool and allocates only from it. With `pod_cidr`, that block
is the Node's `podCIDR`. `block_size` instead sets the size of the blocks that nodes transfer to each other.

Invalid values do not raise an exception. They are recorded as problems in the pool's `Table`.
"""

from __future__ import annotations

from collections.abc import Sequence

from ring.address import Family, format_address, format_range
from weaveipam.config.tables import Table
from weaveipam.core.protocol.requests.allocation import first_host_address
from weaveipam.core.protocol.values import BlockSize, NodeBlock, PoolRange

POD_CIDR_LENGTHS = {Family.V4: 24, Family.V6: 64}
"""Kubernetes' default prefix lengths for a Node's `podCIDRs`."""


def read_per_node(table: Table, ranges: Sequence[PoolRange]) -> tuple[NodeBlock, ...]:
    """
    Parses `per_node`, which lists one prefix length for each address family in the pool.

    If `pod_cidr` is set, `per_node` defaults to the prefix lengths that Kubernetes uses.

    Args:
        table: The pool's table, which also collects any problems.
        ranges: The pool's ranges. If they have a gateway, each block gets its own gateway, which is the
            block's first usable address.
    """
    by_family = _lengths(table, "per_node", ranges)
    if table.get("pod_cidr") is True and not table.get("per_node"):
        by_family = {part.family: POD_CIDR_LENGTHS[part.family] for part in ranges}
    if by_family:
        for part in ranges:
            _check_size(table, "per_node", part, by_family[part.family])
            _check_gateway(table, part)
    return tuple(
        NodeBlock(
            family, length, gateway=any(part.gateway is not None for part in ranges if part.family is family)
        )
        for family, length in by_family.items()
    )


def read_block_size(table: Table, ranges: Sequence[PoolRange]) -> tuple[BlockSize, ...]:
    """Parses `block_size`, which lists one prefix length for each address family in the pool."""
    by_family = _lengths(table, "block_size", ranges)
    if by_family:
        for part in ranges:
            _check_size(table, "block_size", part, by_family[part.family])
    if by_family and (table.get("per_node") or table.get("pod_cidr")):
        table.reject("block_size", "each node has one block of this pool already. Remove block_size")
    if by_family and table.get("order") == "sequential":
        table.reject("block_size", 'with order = "sequential", nodes have no blocks. Remove one of the two')
    return tuple(BlockSize(family, length) for family, length in by_family.items())


def _lengths(table: Table, key: str, ranges: Sequence[PoolRange]) -> dict[Family, int]:
    """Returns the prefix length that `key` sets for each family. Empty if the key is absent or invalid."""
    lengths = table.parsed(key, _parse_length)
    if not lengths or not ranges:
        return {}
    families = sorted({part.family for part in ranges})
    by_family = dict(zip(families, sorted(lengths), strict=False))  # the longer prefix is for IPv6
    if len(lengths) == len(families) and all(length <= family.bits for family, length in by_family.items()):
        return by_family
    names = " and ".join(f"IPv{int(version)}" for version in families)
    shown = ", ".join(f"/{number}" for number in lengths)
    table.reject(key, f"expected one prefix length for each family ({names}), not {shown}")
    return {}


def _parse_length(text: str) -> int:
    digits = text.removeprefix("/")
    if digits.isascii() and digits.isdigit() and int(digits) <= Family.V6.bits:
        return int(digits)
    raise ValueError(f'expected a prefix length, as "/24", not {text!r}')


def _check_size(table: Table, key: str, part: PoolRange, length: int) -> None:
    """Records a problem unless the range contains at least one aligned block with this prefix length."""
    size = 1 << (part.family.bits - length)
    text = format_range(part.family, part.range)
    # Round the start of the range up to a multiple of `size`, and check that a block fits from there.
    if -(-part.range.start // size) * size + size > part.range.stop:
        table.reject(key, f"{text} has no whole /{length}. Widen the range, or give nodes smaller blocks")


def _check_gateway(table: Table, part: PoolRange) -> None:
    """Records a problem if the range has a gateway other than the first usable address of its subnet."""
    first = first_host_address(part.family, part.range.start, part.prefix_length)
    if part.gateway not in (None, first):
        gateway = format_address(part.family, part.gateway)
        table.reject(
            "gateway",
            f"{gateway} cannot be the gateway of every node. Remove it, and each node uses the first usable "
            'address of its block, or write "none"',
        )
