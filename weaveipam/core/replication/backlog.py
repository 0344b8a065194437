"""Tracks the records that have no copy on another disk yet, so that `check` can report overdue ones."""

from __future__ import annotations

import math
from collections.abc import Collection

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place

OVERDUE_S = 30.0
"""Seconds that an allocation may wait for its replica before `check` reports it."""
SHOWN_MAX = 5
"""The most keys that the `unreplicated` problem lists."""


class Backlog:
    """One daemon's unconfirmed records. They are not persisted, because a start queues every record."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._pending: dict[Place, float] = {}
        """The places of the unconfirmed records, each with the time of its first send."""
        self._blocked_since = math.inf
        """When the full outbox began to block the queues, or `math.inf` if it does not block them."""
        self.is_limited = False
        """Whether some allocations are not replicated, because this daemon has more than `names_max`."""

    @property
    def places(self) -> Collection[Place]:
        """The places of the records that no other member has confirmed."""
        return self._pending.keys()

    def note_sent(self, place: Place, now: float) -> None:
        """Registers that the record under a place needs a replica."""
        self._pending.setdefault(place, now)

    def note_done(self, place: Place) -> None:
        """Registers that the record under a place has its replica, or no longer needs one."""
        self._pending.pop(place, None)

    def note_queue(self, now: float, *, is_blocked: bool) -> None:
        """Registers whether changed records are queued behind unacknowledged ones."""
        self._blocked_since = min(self._blocked_since, now) if is_blocked else math.inf

    def problems(self, now: float, *, is_alone: bool) -> list[Problem]:
        """
        Returns a single problem that covers all overdue replicas, or an empty list if none is overdue.

        Args:
            now: The current time, in seconds on the monotonic clock.
            is_alone: Whether the cluster has no other member, so that nothing can be replicated.
        """
        since = min(self._blocked_since, next(iter(self._pending.values()), math.inf))
        if is_alone or now < since + OVERDUE_S:
            return []
        allocations = self._local.allocations
        places = {**self._pending, **allocations.changed_names, **allocations.changed_durable}
        unreplicated = (allocations.at(ring, address.start) for ring, address in places)
        keys = [
            allocation.key
            for allocation in unreplicated
            if allocation is not None and (allocation.durable or allocation.name)
        ]
        if not keys:
            return []
        key_list = listed(keys[:SHOWN_MAX]) + (" and others" if len(keys) > SHOWN_MAX else "")
        summary = (
            f"no other daemon has confirmed a replica of {len(keys):,} durable allocations or sticky names "
            f"({key_list}), so they may be lost with the disk of {self._local.me.name}"
        )
        steps: tuple[str, ...] = (
            "Replication needs a majority of the electors, or the other node in a cluster of two.",
            "Make sure that those daemons are reachable and upgraded",
        )
        if self.is_limited:
            steps += (
                (
                    f"A daemon replicates at most {self._local.settings.names_max:,} durable allocations "
                    "without a name, and this one has more."
                ),
                "Allocate at other nodes, or release unused ones",
            )
        return [Problem("unreplicated", summary, steps=steps)]
