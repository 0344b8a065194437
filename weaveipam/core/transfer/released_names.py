"""
Returns the name addresses of released names to the owners of the adjacent addresses.

A daemon that uses a name owns its name address, which splits another member's range and so adds two runs to
the ring. Clients can release names faster than `defragment` finds them, and never let the daemon become idle.
So each release schedules its own cleanup, once a quorum has stored the tombstone.

The schedule is only in memory, and each address gets one attempt. `defragment` finds what remains after a
crash, or while the adjacent owner is unreachable.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from itertools import islice

from ring.ring import Peer
from weaveipam.core.protocol.effects import Step
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.transfer.defragment import adjacent_runs
from weaveipam.core.transfer.donor import Donor
from weaveipam.core.transfer.leave_plan import RangeBundle

BATCH_MAX = 64
"""The most names to return at a time, so that a mass release does not delay clients."""


class ReleasedNames:
    """The name addresses that are due to be returned. `is_needed` returns whether one must stay for now."""

    def __init__(self, local: LocalState, donor: Donor, is_needed: Callable[[Place], bool]) -> None:
        self._local = local
        self._donor = donor
        self._is_needed = is_needed
        self._places: dict[Place, None] = {}
        self.wake_at = math.inf
        """When `wake` is next due, in seconds on the monotonic clock."""

    def schedule(self, places: Collection[Place], now: float) -> None:
        """Schedules the return of name addresses, after a delay that lets several share one grant."""
        if places:
            self._places.update(dict.fromkeys(places))
            self.wake_at = min(self.wake_at, now + self._local.settings.coalesce_s)

    def wake(self, now: float) -> list[Step]:
        """Returns a batch of name addresses, in one grant for each receiver."""
        if now < self.wake_at:
            return []
        by_receiver: dict[Peer, list[Place]] = {}
        for place in sorted(islice(self._places, BATCH_MAX)):
            del self._places[place]
            if self._is_spare(place) and (receiver := self._receiver_of(place, now)):
                by_receiver.setdefault(receiver, []).append(place)
        self.wake_at = now if self._places else math.inf
        steps: list[Step] = []
        for receiver, places in by_receiver.items():
            steps += self._donor.transfer(RangeBundle(receiver, tuple(places)), now, event="space-drifted")
        return steps

    def _is_spare(self, place: Place) -> bool:
        """Returns whether a name address is still free here, and no newer change awaits its replication."""
        is_changing = self._is_needed(place) or self._local.allocations.is_queued(place)
        return self._local.pools.is_unused(*place) and not is_changing

    def _receiver_of(self, place: Place, now: float) -> Peer | None:
        """Returns an adjacent owner that may receive an address, or None if this daemon should keep it."""
        ring, address = place
        owners = [run.owner for run in adjacent_runs(address, self._local.rings[ring])]
        if self._local.me in owners:
            return None
        staying = (owner for owner in owners if not self._local.cordons.has(owner, now))
        return next(filter(self._donor.can_receive, staying), None)
