"""
The gateways that clients specify in their requests, as the configuration of a CNI network can.

Such a gateway is an ordinary address of the pool. The client's daemon must reserve it, and first claim it
from its owner if that is another member.
"""

from __future__ import annotations

from weaveipam.core.protocol.requests.allocation import NO_GATEWAYS, Gateways
from weaveipam.core.protocol.values import Order, Pool

POOL_SIZE_MIN = 16
"""The fewest addresses of a range from which a gateway is taken, so that most remain for clients."""


def gateways_of(pool: Pool, position: float = 0.5) -> Gateways:
    """
    Returns a gateway at a position from 0 to 1 in a pool's first range, or none if that is not suitable.

    Blocks of `per_node` move only as a whole, and the checker of sequential pools knows only clients' keys.
    """
    part = pool.ranges[0]
    if pool.per_node or pool.kind or pool.order is Order.SEQUENTIAL or part.range.size < POOL_SIZE_MIN:
        return NO_GATEWAYS
    address = part.range.start + int(part.range.size * position)
    if any(address in kept for kept in (*part.excluded, *part.reserved)):
        return NO_GATEWAYS
    if any(entry.address == address for entry in pool.preallocations):
        return NO_GATEWAYS
    return Gateways(pool.name, ((part.family, address),))
