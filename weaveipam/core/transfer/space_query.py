"""
The data types of a search for addresses: what is needed (`SpaceQuery`), and the progress so far (`Search`).

A daemon that lacks addresses searches for them by asking their owners. Either a client is waiting for the
result, or the search is a *refill*, which prefetches addresses in the background. `search.py` drives the
searches and sends their requests.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.messages.transfer import Need, RefusalReason
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.pools import PoolSlice

FREE_ROUNDS_MAX = 3
"""How many rounds a search repeats because the ring changed, before it also accepts addresses in cooldown."""


class SpaceQuery(NamedTuple):
    """A description of the addresses that a search is looking for."""

    pool_slice: PoolSlice
    within: tuple[Range, ...]
    """The ranges in which the addresses must lie, or empty for anywhere in the pool slice."""
    size: int
    """The number of addresses in the aligned block that is needed, a power of two."""
    is_for_headroom: bool = False
    """Whether this is the refill that gathers headroom (see `headroom`), which no client ever shares."""

    @property
    def matches_any_address(self) -> bool:
        """Whether any single address of the pool slice satisfies the query."""
        return self.size == 1 and not self.within


def may_satisfy(ring: RingId, gained: Range, query: SpaceQuery) -> bool:
    """Returns whether newly gained addresses may satisfy a query."""
    return ring == query.pool_slice.ring and (not query.within or any(map(gained.meet, query.within)))


@dataclass(slots=True)
class Search:
    """
    The state of one search for addresses: which owners to ask next, and when to give up.

    In each *round*, a search asks all owners of matching addresses, one after another. If the ring changes
    during an unsuccessful round, the round is repeated, because free addresses may have moved to an owner
    that was already asked. A search for a client has two phases:

    1. It asks for free addresses, and repeats that round at most `FREE_ROUNDS_MAX` times.
    2. It also asks for last-resort addresses and those in cooldown. If such a round finds nothing, and the
    ring has not changed in the meantime, the search fails.

    A refill fails after its first unsuccessful round. So does a search for specific addresses that their
    owner reports as in use.
    """

    query: SpaceQuery
    need: Need
    """How urgently the addresses are needed. It also determines the phase of the search."""
    queue: list[Peer] = field(default_factory=list)
    """The owners that have yet to be asked in this round, in order."""
    rich: Counter[Peer] = field(default_factory=Counter)
    """
    How many more times a refill asks each owner in `queue` for headroom, because a large grant saves routes.

    The last of these requests also accepts last-resort addresses.
    """
    tries: Counter[Peer] = field(default_factory=Counter)
    """How many times each owner has failed to respond in this round."""
    merge_count: int = -1
    """How often the ring had changed when the round started, or -1 if no round is in progress."""
    resume_at: float = math.inf
    """When to start the next round, in seconds on the monotonic clock."""
    in_use_at: tuple[Peer, int] | None = None
    """
    The owner that reported all matching addresses as in use, and the number of the request that it refused.
    """
    repeats: int = 0
    """The number of rounds that were repeated because the ring changed."""
    attempts: int = 0
    """The number of failed attempts to assemble a block, or to refill."""
    unresponsive: list[Peer] = field(default_factory=list)
    """The owners that did not respond in this round, or were not ready."""
    accepts_partial: bool = False
    """Whether to accept less than a whole block of a pool with `block_size`, because no owner had one."""
    was_granted: bool = False
    """Whether an owner has granted addresses. Waiting clients are retried before the search continues."""
    failed: bool = False
    """Whether the last round has ended the search without a result."""
    client_search_failed: bool = False
    """For a refill, whether a client's search for the same query has failed since the refill last ran."""
    best_candidate: tuple[Range, int] | None = None
    """The candidate block with the most free addresses, and the number of those addresses."""

    def begin_round(self, owners: Iterable[Peer], merge_count: int) -> None:
        """Starts a round that asks `owners` in order. `merge_count` counts the ring's changes so far."""
        self.queue, self.merge_count, self.tries, self.unresponsive = [*owners], merge_count, Counter(), []

    def end_round(self, merge_count: int, now: float, pause_s: float) -> None:
        """Ends a round in which no owner granted anything. The search fails, or schedules another round."""
        if self.need is Need.REFILL or self.in_use_at:
            self.failed = True
        elif self.merge_count != merge_count and (
            self.need is Need.COOLING or self.repeats < FREE_ROUNDS_MAX
        ):
            self.repeats += 1
            self.schedule_round(now + pause_s)
        elif self.need is Need.FREE:
            self.need = Need.COOLING
            self.schedule_round(now)
        else:
            self.failed = True

    def schedule_round(self, at: float) -> None:
        """Schedules a new round for the time `at`."""
        self.failed, self.merge_count, self.resume_at = False, -1, at

    def record_refusal(self, owner: Peer, reason: RefusalReason | None, tries_max: int) -> None:
        """
        Records an owner's refusal, or a timeout if `reason` is None.

        An owner that does not respond is queued again, until it has been asked `tries_max` times.
        """
        if reason is None:
            self.tries[owner] += 1
            if self.tries[owner] < tries_max:
                self.queue.append(owner)
                return
        if reason in {None, RefusalReason.NOT_READY}:
            self.unresponsive.append(owner)
