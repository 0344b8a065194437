"""What has changed in the state of a daemon, and has had no consequences yet."""

from __future__ import annotations

from dataclasses import dataclass, field

from ring.address import Range
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.pools import PoolSlice


@dataclass(slots=True)
class Changes:
    """
    Notes of the code that changes the state. `AddressManager.settle` reads and clears them.

    So that code needs to know nothing of waiting requests, refills or defragmentation.
    """

    gained: list[tuple[RingId, Range]] = field(default_factory=list)
    """Addresses that this daemon has begun to own, or whose grant has arrived."""
    allocated: dict[PoolSlice, None] = field(default_factory=dict)
    """The pool slices from which clients got addresses."""
    lost: bool = False
    """Whether addresses went to other daemons."""
    freed: bool = False
    """Whether allocations or cooldowns have ended."""
    confirmed: bool = False
    """Whether owners or electors have answered about addresses or names that clients here wait for."""
    pools: bool = False
    """Whether the pools have changed."""
    conditions: bool = False
    """Whether anything else has changed that decides which addresses this daemon wants or may give out."""

    def __bool__(self) -> bool:
        ranges = self.gained or self.allocated or self.lost or self.freed
        return bool(ranges or self.confirmed or self.pools or self.conditions)
