"""
Chooses the first owners of addresses that a decision adds to the pools.

A large range is divided among all members, so that each of them can allocate from the pool immediately. All
other ranges go to the member that proposes the decision, or to a few members, so that many small pools do not
bloat the *rings* (the replicated maps from addresses to owners). The result is a list of *statements*, which
are ring entries that each assign one range to an owner.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, pairwise

from ring.address import Range, meeting, subtract
from ring.ring import Peer, Ring
from weaveipam.core.decisions.takeover import Takeover
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.values import NAMES, Order, Pool, RingId, RingRuns
from weaveipam.core.state.home_ranges import only_host

SHARE_MIN = 32
"""The smallest share for one member. With far fewer addresses, the member would immediately request more."""
FIRST_OWNERS_MAX = 5
"""The maximum number of first owners of a manual pool, which serves only requests that specify it."""
DIVIDED_RANGES_MAX = 64
"""
The maximum number of ranges of a manual pool that are split individually. Any others are split as a set.
"""


def first_owners(
    takeover: Takeover, span: RingRanges, pools: Sequence[Pool], members: Sequence[Peer]
) -> RingRuns:
    """
    Returns the ownership statements for the new addresses of one ring.

    Args:
        takeover: The decision's `Takeover`, which creates the statements.
        span: The new addresses.
        pools: The pools that the decision creates or changes.
        members: The members that can receive addresses, starting with the proposer.
    """
    shares = _divide_largest_range(span, pools, len(members))
    groups: list[tuple[tuple[Range, ...], Sequence[Peer]]]
    groups = [((share,), [member]) for share, member in zip(shares, members, strict=False)]
    # The controller allocates from manual pools, in which each range belongs to one Kubernetes object. Split
    # every range among a few members, so that it stays usable if the controller's node fails.
    owners_of_rest = members[: FIRST_OWNERS_MAX if pools and all(pool.is_opt_in for pool in pools) else 1]
    remaining_ranges = subtract(span.ranges, shares)
    divided = [part for part in remaining_ranges if part.size >= FIRST_OWNERS_MAX][:DIVIDED_RANGES_MAX]
    groups += [
        *(((part,), owners_of_rest) for part in divided),
        (subtract(remaining_ranges, divided), owners_of_rest),
    ]
    runs = (takeover.new_space(RingRanges(span.ring, parts), owners) for parts, owners in groups if parts)
    return RingRuns(span.ring, tuple(Ring.of(sorted(chain(*runs), key=lambda run: run.start))))


def _divide_largest_range(span: RingRanges, pools: Sequence[Pool], count: int) -> list[Range]:
    """
    Divides the range with the most consecutive usable addresses into `count` shares.

    Returns an empty list if the shares would be too small.
    """
    usable = [
        (piece, pool)
        for pool in filter(_is_spread_over_all, pools)
        for part in pool.ranges
        if part.range.size >= SHARE_MIN * count and RingId(pool.network, part.family) == span.ring
        for piece in subtract(meeting(span.ranges, part.range), (*part.excluded, *part.reserved, NAMES))
    ]
    if not usable:
        return []
    piece, pool = max(usable, key=lambda pair: pair[0].size)
    # Each share consists of one or two aligned CIDR blocks (units), so it needs at most two routes.
    unit = 1 << piece.size.bit_length()
    while unit > 1 and len(_block_indexes(piece, unit)) < count:
        unit //= 2
    family = span.ring.family
    blocks = [1 << (family.bits - size.prefix_length) for size in pool.block_size if size.family is family]
    # Give up if a unit is smaller than the minimum share, or than the blocks that members transfer.
    if unit < max([SHARE_MIN, *blocks]):
        return []
    # Cut at unit boundaries. The outer shares extend to the ends of the new range.
    units, whole = _block_indexes(piece, unit), next(part for part in span.ranges if part.covers(piece))
    inner = [unit * units[len(units) * index // count] for index in range(1, count)]
    return [Range(*edges) for edges in pairwise([whole.start, *inner, whole.stop])]


def _block_indexes(addresses: Range, size: int) -> range:
    """Returns the indexes of the aligned blocks of `size` addresses that are at least half in the range."""
    return range((addresses.start + size // 2) // size, (addresses.stop + size // 2) // size)


def _is_spread_over_all(pool: Pool) -> bool:
    """Returns whether every member should get a share of the pool, and it does not matter which share."""
    return not (pool.per_node or pool.kind or only_host(pool.node_selector)) and pool.order is Order.SPREAD
