"""
Keeps the ring small by merging a daemon's adjacent entries after the daemon has gained addresses.

Each entry of the ring is a *run*: a range of addresses with one owner and one version, its *token*. After a
transfer, the receiver often owns several adjacent runs with different tokens. It *coalesces* them by
*restating* them, which means that it rewrites them with one new token. Coalescing is delayed, because more
addresses may arrive, and every merge is gossiped to all daemons.

Owners must also *renew* their tokens after a decision has marked an unreachable member as absent (see
`decisions.absences`). That uses the same mechanism.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence

from ring.address import Range, meeting, subtract
from ring.changes import coalesce, renew
from ring.ring import EMPTY, Peer, Ring, Run
from weaveipam.core.protocol.values import RingId

RANGES_PER_BATCH_MAX = 256
"""The most ranges to coalesce in one batch, so that a large new pool does not delay clients."""
RUNS_MAX = 1024
"""
The most runs to merge at a time on each side of a range.

A daemon that has inherited the addresses of a removed member can have two runs for each sticky name.
"""


class Coalescer:
    """Schedules the ranges that this daemon has gained for coalescing with their adjacent runs."""

    def __init__(self, me: Peer, pause_s: float, restatable: Callable[[RingId, Run], bool]) -> None:
        """
        Creates a coalescer with an empty schedule.

        Args:
            me: This daemon's identity.
            pause_s: The seconds between gaining a range and coalescing it.
            restatable: Returns whether this daemon may give a run a new token.
        """
        self._me = me
        self._pause_s = pause_s
        self._restatable = restatable
        self._due: dict[tuple[RingId, Range], float] = OrderedDict()
        """Maps each scheduled range to the time at which it is due, earliest first."""
        self.renew_at = math.inf
        """When to scan all rings for tokens that need renewal, in seconds on the monotonic clock."""

    @property
    def wake_at(self) -> float:
        """When the next range or renewal is due, in seconds on the monotonic clock."""
        return min(next(iter(self._due.values()), math.inf), self.renew_at)

    def expect(self, ring: RingId, gained: Range, now: float) -> None:
        """Schedules a newly gained range for coalescing."""
        self._due.setdefault((ring, gained), now + self._pause_s)

    def restore(self, ring: RingId, owners: Ring, addresses: Range, now: float) -> None:
        """
        Schedules a run at startup, because it may have been gained just before the daemon stopped.

        Does nothing if there is no adjacent run to merge it with.
        """
        adjacent = (owners.at(addresses.start - 1), owners.at(addresses.stop))
        if any(run is not None and self._restatable(ring, run) for run in adjacent):
            self.expect(ring, addresses, now)

    def take_due(self, now: float) -> Iterator[tuple[RingId, Range]]:
        """Removes and yields the ranges that are due, one at a time, up to `RANGES_PER_BATCH_MAX`."""
        for _ in range(RANGES_PER_BATCH_MAX):
            key = next(iter(self._due), None)
            if key is None or now < self._due[key]:
                return
            del self._due[key]
            yield key

    def build_change(
        self,
        ring: RingId,
        owners: Ring,
        addresses: Range,
        generation_min: int,
        keeps_epochs: Sequence[Range] = (),
    ) -> Ring:
        """
        Returns the ring change that merges a range with up to `RUNS_MAX` runs on each side.

        The change is empty if the range cannot be restated yet, for example while its grant is awaited.

        Args:
            ring: The ID of the ring.
            owners: This daemon's replica of the ring.
            addresses: A range that this daemon has gained.
            generation_min: Tokens with a lower generation are renewed; see `ring.changes.coalesce`.
            keeps_epochs: The sorted, disjoint ranges whose runs are only renewed, and not merged.
        """
        if not all(self._restatable(ring, run) for run in owners.within(addresses) if run.owner == self._me):
            return EMPTY
        within = self._neighbourhood(ring, owners, addresses)
        changes = (
            *(coalesce(owners, self._me, part, generation_min) for part in subtract([within], keeps_epochs)),
            *(renew(owners, self._me, part, generation_min) for part in meeting(keeps_epochs, within)),
        )
        return Ring.of(sorted(run for change in changes for run in change))

    def _neighbourhood(self, ring: RingId, owners: Ring, addresses: Range) -> Range:
        """Extends a range over the adjacent runs that this daemon may restate."""
        start, stop = addresses.start, addresses.stop
        for _ in range(RUNS_MAX):
            if not ((run := owners.at(start - 1)) and self._restatable(ring, run)):
                break
            start = run.start
        for _ in range(RUNS_MAX):
            if not ((run := owners.at(stop)) and self._restatable(ring, run)):
                break
            stop = run.stop
        return Range(start, stop)
