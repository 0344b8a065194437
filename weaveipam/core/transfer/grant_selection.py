"""
Chooses the free addresses that an owner gives to a daemon that asks.

An owner keeps the free addresses in its own home ranges. It gives from them only if a client waits, or if the
other daemon has the same home range and owns much less of it.

One grant is a small part of the pool, because all of it is unreachable if the receiver vanishes.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from ring.address import Range, meeting, subtract
from ring.ring import Peer, Ring
from weaveipam.core.protocol.messages.transfer import Need, SpaceRequest
from weaveipam.core.state.pools import PoolSpace

SHARES = 32
"""A grant has at most one of so many shares of a pool."""
SHARE_MIN = 128
"""The least size of a share: enough for the 110 pods of a node that a network partition isolates."""


def take_donation(
    pool_space: PoolSpace, request: SpaceRequest, home: Sequence[Range], watermark: int
) -> Range | None:
    """
    Take out the addresses to give for a request, or None. For home ranges, use `take_home_range`.

    Args:
        pool_space: The free addresses here of the requested pool slice.
        request: The request.
        home: This daemon's home ranges in the pool slice; sorted, disjoint.
        watermark: With fewer free addresses, this daemon itself asks for more.
    """
    space = pool_space.space
    # Rounded up, so that a few excluded addresses do not halve the share.
    share = max(SHARE_MIN, 1 << (pool_space.size // SHARES - 1).bit_length())
    donate = partial(space.donate, most=share)
    plenty = watermark + max(watermark, request.size)
    if home and not request.within and not pool_space.sequential:
        others = subtract(pool_space.assignable, home)
        if request.need is Need.REFILL:
            free = sum(space.free_within(addresses) for addresses in others)
            return donate(request.size, others) if others and free >= plenty else None
        given = donate(request.size, others) if others else None
        given = given or space.allocate_block(request.size, home)  # no more than is needed
        if given is not None:
            return given
    if request.need is Need.REFILL and space.free_count < plenty:
        return None
    if pool_space.block > request.size and not request.within:
        whole = donate(pool_space.block)
        if whole is not None:
            return whole
    if len(request.within) > 1 and not pool_space.sequential:
        for addresses in request.within:  # clients use them in this order
            if (given := donate(request.size, (addresses,))) is not None:
                return given
    return donate(request.size, request.within, cooling=request.need is Need.COOLING)


def take_home_range(
    pool_space: PoolSpace, within: Sequence[Range], home: Sequence[Range], ring: Ring, me: Peer, asker: Peer
) -> Range | None:
    """
    The range to give to a peer that collects its home ranges: the largest free one, as a whole.

    If it is a home range of this daemon too, the peer gets a part of it, and only if it owns less than half
    as much there. So both have some, and nothing goes back.

    Args:
        pool_space: The free addresses here of the requested pool slice.
        within: The peer's home ranges; sorted, disjoint.
        home: As for `take_donation`.
        ring: The owners.
        me: This daemon.
        asker: The peer.
    """
    free = pool_space.space.free_ranges()
    found = [both for addresses in subtract(within, home) for both in meeting(free, addresses)]
    if found:
        return max(found, key=lambda addresses: addresses.size)
    shared = [both for addresses in within for both in meeting(home, addresses)]
    if not shared or pool_space.sequential or 2 * _owned(ring, shared, asker) >= _owned(ring, shared, me):
        return None
    return pool_space.space.donate(1, shared)


def _owned(ring: Ring, ranges: Sequence[Range], peer: Peer) -> int:
    """How many addresses of some ranges a peer owns."""
    runs = (run for addresses in ranges for run in ring.within(addresses))
    return sum(run.size for run in runs if run.owner == peer)
