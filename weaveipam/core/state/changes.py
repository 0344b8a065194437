"""The changes to a daemon's local state that the daemon has yet to react to."""

from __future__ import annotations

from dataclasses import dataclass, field

from ring.address import Range
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.pools import PoolSlice


@dataclass(slots=True)
class Changes:
    """
    A summary of recent state changes, which `AddressManager.settle` consumes and resets.

    Code that changes the state only sets these fields, so it needs to know nothing about waiting requests,
    refills or defragmentation.
    """

    gained: list[tuple[RingId, Range]] = field(default_factory=list)
    """Addresses that this daemon has newly come to own, or whose grant has arrived."""
    allocated: dict[PoolSlice, None] = field(default_factory=dict)
    """The pool slices from which addresses were allocated to clients."""
    lost: list[tuple[RingId, Range]] = field(default_factory=list)
    """Addresses whose ownership this daemon has lost to other daemons."""
    freed: list[tuple[RingId, Range]] = field(default_factory=list)
    """Addresses whose allocation, loan or cooldown has ended."""
    confirmed: bool = False
    """Whether an owner or an elector has sent a response that a local client may be waiting for."""
    pools: bool = False
    """Whether the pools have changed."""
    conditions: bool = False
    """Whether anything else has changed that affects allocation or refills, such as the node's labels."""

    def __bool__(self) -> bool:
        ranges = self.gained or self.allocated or self.lost or self.freed
        return bool(ranges or self.confirmed or self.pools or self.conditions)
