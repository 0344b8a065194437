"""
Tracks which hosts are cordoned.

A cordoned host may disappear soon, so other members grant its daemon only the addresses that it requests. The
daemon repeats a notice for as long as it is cordoned, and the others forget the cordon when the notices stop.
"""

from __future__ import annotations

import math

from ring.ring import Peer
from weaveipam.core.state.settings import AllocationSettings


class Cordons:
    """
    The cordon status of this host and of other members.

    Cordons are hints, and are not persisted. A wrong hint moves addresses needlessly, but never loses any.
    """

    def __init__(self, settings: AllocationSettings) -> None:
        self.here = False
        """Whether this host is cordoned."""
        self.may_stay = False
        """
        Whether this host is cordoned but may stay in the cluster, because no termination has been announced.
        """
        self.repeat_s = 3 * settings.member_check_s
        """Seconds between a cordoned daemon's notices. Other members forget the cordon after missing two."""
        self._until: dict[Peer, float] = {}
        """Maps each cordoned member to the time at which its cordon expires, earliest first."""

    def note(self, peer: Peer, now: float, *, cordoned: bool) -> None:
        """Records a member's notice that it is, or no longer is, cordoned."""
        self._until.pop(peer, None)
        while self._until and self._until[oldest := next(iter(self._until))] <= now:
            del self._until[oldest]
        if cordoned:
            # This outlasts two intervals, so that a single lost notice does not end the cordon.
            self._until[peer] = now + 2.5 * self.repeat_s

    def has(self, peer: Peer, now: float) -> bool:
        """Returns whether another member has recently reported that it is cordoned."""
        return now < self._until.get(peer, -math.inf)
