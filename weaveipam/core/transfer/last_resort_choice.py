"""
Decides whether a donor may grant addresses of its boot reserve or its quarantine. Nothing here changes state.

Giving up such an address ends the guarantee for an old disk (see `state/last_resort.py`), so this module has
every case in which a donor does that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from ring.address import Range, meeting
from ring.space import Space
from weaveipam.core.protocol.messages.transfer import Need, SpaceRequest
from weaveipam.core.state.last_resort import RESERVE_MAX, LastResortRanges
from weaveipam.core.transfer.boot_reserve import TOLERANCE

REFILL_BLOCK_MIN = 8
"""The smallest ordinary block from which a daemon with last-resort addresses grants a refill."""


class Case(Enum):
    """Which addresses a donor may grant."""

    ANY = auto()
    """All, because the request specifies its addresses, or because no last-resort address is free."""
    ORDINARY = auto()
    """Only those that are not last-resort addresses."""
    AFTER_GIVING_UP = auto()
    """As `ORDINARY`, after the donor has given up some last-resort addresses, as the pool has run out."""
    BLOCK = auto()
    """`Choice.block`, of which a few addresses may stay in quarantine."""
    OLDEST_QUARANTINE = auto()
    """`Choice.block`, whose quarantine ends."""
    NONE = auto()
    """None, because another member may have better ones."""


class Choice(NamedTuple):
    """The donor's decision."""

    case: Case
    block: Range | None = None


class Blocks(NamedTuple):
    """The blocks that a donor could grant for a peer's headroom."""

    best: Callable[[Sequence[Range]], Range | None]
    """Returns the best block that avoids some ranges."""
    without_oldest: Iterable[Sequence[Range]]
    """See `LastResort.without_oldest`."""


def choose(
    request: SpaceRequest, space: Space, ranges: LastResortRanges, blocks: Blocks | None = None
) -> Choice:
    """Returns which addresses of `space` may serve a request. Only a request for headroom has `blocks`."""
    if blocks is not None:
        return _choose_block(ranges, blocks, is_last_resort=request.is_last_resort)
    is_exact = sum(addresses.size for addresses in request.within) == request.size
    if is_exact or not ranges.both:
        return Choice(Case.ANY)
    size = max(request.size, REFILL_BLOCK_MIN) if request.need.is_prefetch else request.size
    if request.need is Need.FREE or space.lowest(size, request.within, ranges.both):
        return Choice(Case.ORDINARY)
    if request.need is Need.COOLING:  # a client is waiting, and no member has an ordinary address
        return Choice(Case.AFTER_GIVING_UP if space.lowest(size, request.within) else Case.ANY)
    if request.is_last_resort and any(map(space.free_within, ranges.quarantined)):
        return Choice(Case.AFTER_GIVING_UP)
    return Choice(Case.NONE)


def _choose_block(ranges: LastResortRanges, blocks: Blocks, *, is_last_resort: bool) -> Choice:
    """Chooses a large block if there is one, because fragments would cost the peer many routes."""
    best = blocks.best(ranges.reserve)
    if best is None:
        return Choice(Case.AFTER_GIVING_UP if is_last_resort and blocks.best(()) else Case.NONE)
    if ranges.both and not is_last_resort and best.size < RESERVE_MAX // 2:
        return Choice(Case.NONE)  # a richer member may have a large block in quarantine
    if sum(part.size for part in meeting(ranges.quarantined, best)) <= best.size * TOLERANCE:
        return Choice(Case.BLOCK, best)
    wanted, ordinary = min(best.size, RESERVE_MAX), blocks.best(ranges.both)
    if ordinary is not None and ordinary.size >= (wanted // 2 if is_last_resort else wanted):
        return Choice(Case.BLOCK, ordinary)
    for newer in blocks.without_oldest if is_last_resort else ():
        if (block := blocks.best(newer)) is not None and block.size >= wanted:
            return Choice(Case.OLDEST_QUARANTINE, block)
    return Choice(Case.NONE)
