"""
Chooses the first owners of addresses that were in no pool before, as part of a decision.

A large range is divided among all members, so that each can serve the pool at once. The others stay with the
proposer or with a few members, so that many small pools do not make the rings large.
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
"""With much fewer addresses, a member would ask for more at once."""
FIRST_OWNERS_MAX = 5
"""Among how many members the smaller ranges of a manual pool are divided."""
DIVIDED_RANGES_MAX = 64
"""How many of these ranges are each divided among them. The others are divided as a whole."""


def first_owners(
    takeover: Takeover, span: RingRanges, pools: Sequence[Pool], members: Sequence[Peer]
) -> RingRuns:
    """
    The statements for the new addresses of one ring.

    Args:
        takeover: That of the decision.
        span: The new addresses.
        pools: The pools that the decision creates or changes.
        members: Those that can get addresses, beginning with the proposer.
    """
    shares = _shares(span, pools, len(members))
    groups: list[tuple[tuple[Range, ...], Sequence[Peer]]]
    groups = [((share,), [member]) for share, member in zip(shares, members, strict=False)]
    # A controller allocates from manual pools, which have a range for each of its objects. It moves to
    # another node if its own is lost, so no range may depend on one member.
    few = members[: FIRST_OWNERS_MAX if pools and all(pool.manual for pool in pools) else 1]
    others = subtract(span.ranges, shares)
    apart = [part for part in others if part.size >= FIRST_OWNERS_MAX][:DIVIDED_RANGES_MAX]
    groups += [*(((part,), few) for part in apart), (subtract(others, apart), few)]
    runs = (takeover.new_space(RingRanges(span.ring, parts), owners) for parts, owners in groups if parts)
    return RingRuns(span.ring, tuple(Ring.of(sorted(chain(*runs), key=lambda run: run.start))))


def _shares(span: RingRanges, pools: Sequence[Pool], count: int) -> list[Range]:
    """A share for each member of the range with the most usable addresses in a row; empty if it is small."""
    usable = [
        (piece, pool)
        for pool in filter(_is_for_all, pools)
        for part in pool.ranges
        if part.range.size >= SHARE_MIN * count and RingId(pool.network, part.family) == span.ring
        for piece in subtract(meeting(span.ranges, part.range), (*part.excluded, *part.reserved, NAMES))
    ]
    if not usable:
        return []
    piece, pool = max(usable, key=lambda pair: pair[0].size)
    # Each share has one or two aligned units, so it needs no more routes than that.
    unit = 1 << piece.size.bit_length()
    while unit > 1 and len(_units(piece, unit)) < count:
        unit //= 2
    family = span.ring.family
    blocks = [1 << (family.bits - size.prefix_length) for size in pool.block_size if size.family is family]
    if unit < max([SHARE_MIN, *blocks]):
        return []
    units, whole = _units(piece, unit), next(part for part in span.ranges if part.covers(piece))
    inner = [unit * units[len(units) * index // count] for index in range(1, count)]
    return [Range(*edges) for edges in pairwise([whole.start, *inner, whole.stop])]


def _units(addresses: Range, size: int) -> range:
    """The numbers of the aligned units of which at least half is in a range."""
    return range((addresses.start + size // 2) // size, (addresses.stop + size // 2) // size)


def _is_for_all(pool: Pool) -> bool:
    """Whether each member should have addresses of a pool, and any will do."""
    return not (pool.per_node or pool.kind or only_host(pool.node_selector)) and pool.order is Order.SPREAD
