"""The addresses that a daemon searches for, and the state of one search."""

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
"""After so many rounds in which ranges moved, a search accepts addresses in cooldown."""


class SpaceQuery(NamedTuple):
    """The addresses that a search looks for."""

    pool_slice: PoolSlice
    within: tuple[Range, ...]
    """Only in these ranges. Empty: anywhere in the pool slice."""
    size: int
    """The length of one aligned block in addresses, a power of two."""

    @property
    def is_refill(self) -> bool:
        """Whether any address of the pool slice matches."""
        return self.size == 1 and not self.within


def helps(ring: RingId, gained: Range, query: SpaceQuery) -> bool:
    """Whether new addresses may match a query."""
    return ring == query.pool_slice.ring and (not query.within or any(map(gained.meet, query.within)))


@dataclass(slots=True)
class Search:
    """
    One search for addresses: the owners to ask next, and when to give up.

    A search asks all owners of matching addresses, one after the other. That is a round. If the ring changed
    during a round without a grant, the search repeats it, because the addresses may have moved past it.
    Otherwise, or after `FREE_ROUNDS_MAX` such repeats, it also asks for addresses in cooldown. It fails after
    a round for these in which the ring did not change.
    """

    query: SpaceQuery
    need: Need
    queue: list[Peer] = field(default_factory=list)
    """The owners to ask in this round, in order."""
    tries: Counter[Peer] = field(default_factory=Counter)
    """How often each owner did not answer in this round."""
    moves: int = -1
    """The ring's count of merges at the start of the round. -1: no round has begun."""
    resume_at: float = math.inf
    """Seconds on the monotonic clock: when to begin the next round."""
    taken: tuple[Peer, int] | None = None
    """The owner that said that all matching addresses are in use, and the number of the request to it."""
    repeats: int = 0
    """The number of rounds that were repeated because the ring changed."""
    attempts: int = 0
    """The number of failed attempts to assemble a block, or to refill."""
    silent: list[Peer] = field(default_factory=list)
    """Owners that did not answer in this round, or were not ready."""
    in_parts: bool = False
    """Whether no owner seems to have a whole block of a pool with `block_size`."""
    came: bool = False
    """Whether an owner granted addresses. Waiting clients are tried first, before the search goes on."""
    failed: bool = False
    found_none: bool = False
    """For a refill: whether a search for a client has failed since the last attempt."""
    near: tuple[Range, int] | None = None
    """The candidate block with the most free addresses, and their number."""

    def begin(self, owners: Iterable[Peer], moves: int) -> None:
        """Begin a round with these owners, in this order. `moves` is the ring's count of merges."""
        self.queue, self.moves, self.tries, self.silent = [*owners], moves, Counter(), []

    def end_round(self, moves: int, now: float, pause_s: float) -> None:
        """End a round in which no owner granted anything: fail, or begin another round at `resume_at`."""
        if self.need is Need.REFILL or self.taken:
            self.failed = True
        elif self.moves != moves and (self.need is Need.COOLING or self.repeats < FREE_ROUNDS_MAX):
            self.repeats += 1
            self.again(now + pause_s)
        elif self.need is Need.FREE:
            self.need = Need.COOLING
            self.again(now)
        else:
            self.failed = True

    def again(self, at: float) -> None:
        """Begin a new round at `at`."""
        self.failed, self.moves, self.resume_at = False, -1, at

    def refused(self, owner: Peer, reason: RefusalReason | None, tries_max: int) -> None:
        """Note that an owner refused. None: it did not answer. It is asked up to `tries_max` times."""
        if reason is None:
            self.tries[owner] += 1
            if self.tries[owner] < tries_max:
                self.queue.append(owner)
                return
        if reason in {None, RefusalReason.NOT_READY}:
            self.silent.append(owner)
