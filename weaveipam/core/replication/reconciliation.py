"""
Compares this daemon's disk with the records that each member of the replica set stores for its addresses.

This is the only repair mechanism. It does not matter why the two differ: a tombstone may have been lost in a
crash, an elector may have been down, or a delayed packet may have overwritten a newer one. The owner
compares:

- all of its addresses in each *round*. A round begins at the start, when the replica set changes, and about
  every 30 seconds;
- all of its addresses with a member that has missed an entry, as soon as that member is reachable;
- the addresses that it gains.

Each query carries the digest of the owner's records in a batch of ranges. A member that has the same digest
only confirms that, so nothing else is sent or written while both agree. Otherwise the member lists its
records, and the owner queues each place that differs as if it had just changed.

The disk wins, because an owner persists a change before it sends it. So nothing is compared until the disk is
known to be current. `recall` handles a disk that is not.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from random import Random
from typing import NamedTuple

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.decisions import NameRecord, RingRanges
from weaveipam.core.protocol.effects import Step, TakeNewIdentity
from weaveipam.core.protocol.messages.names import NameReply
from weaveipam.core.protocol.name_pools import describe_address_range
from weaveipam.core.protocol.values import RingId
from weaveipam.core.replication.backlog import Backlog
from weaveipam.core.replication.fingerprints import Fingerprints
from weaveipam.core.replication.record_fetch import PAUSE_MAX, RANGES_MAX, RecordFetch, SendRequest
from weaveipam.core.replication.replica_set import ReplicaSet
from weaveipam.core.retry import Retry
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import (
    DIGEST_RECORDS_MAX,
    NameList,
    Place,
    combine_fingerprints,
    fingerprint,
    record_version,
)
from weaveipam.core.state.replicas import is_name_place
from weaveipam.core.state.sticky_names import name_record, own_record

ROUND_PAUSE = 3
"""The pause between two rounds, in multiples of `member_check_s`."""
PAUSE_PER_MEMBER_S = 0.05
"""The least pause per member of the cluster, so that an elector serves at most 20 owners per second."""
PAUSE_PER_QUERY_S = 0.5
"""The least pause per query of the last round, which limits the load from an owner with many records."""


class Difference(NamedTuple):
    """A place at which a member does not store what the owner's disk calls for."""

    place: Place
    record: NameRecord | None = None
    """The member's record, if it has one."""
    tombstone: NameRecord | None = None
    """The member's tombstone, if it has one."""


@dataclass(slots=True)
class _Progress:
    """The progress of the comparison with one member."""

    retry: Retry
    needs_all: bool = False
    """Whether to compare all addresses once `ranges` is empty."""
    ranges: deque[tuple[RingId, Range]] = field(default_factory=deque)
    fetch: RecordFetch | None = None
    """The query for the current batch, which is no longer in `ranges`."""
    is_comparing_all: bool = False
    replies: int = 0
    """How many replies the latest comparison of all addresses has needed."""


class Reconciliation:
    """The comparisons of one owner. `may_compare` returns whether the disk is known to be current."""

    def __init__(
        self,
        local: LocalState,
        rng: Random,
        replica_set: ReplicaSet,
        fingerprints: Fingerprints,
        backlog: Backlog,
        send: SendRequest,
        may_compare: Callable[[], bool],
    ) -> None:
        self._local = local
        self._rng = rng
        self._replica_set = replica_set
        self._fingerprints = fingerprints
        self._backlog = backlog
        self._send = send
        self._may_compare = may_compare
        self._progress: dict[Peer, _Progress] = {}
        self._round_at = -math.inf
        self.compared: set[Peer] = set()
        """The members of the replica set with which this process has compared all of its addresses."""

    # What to compare

    def start_round(self) -> None:
        """Makes the next `wake` begin a round."""
        self._round_at = -math.inf

    def catch_up(self, members: Iterable[Peer], now: float) -> None:
        """Schedules the comparison of all addresses with members that have missed an entry."""
        for progress in filter(None, map(self._progress.get, members)):
            progress.needs_all = True
            progress.retry.at = min(progress.retry.at, now + progress.retry.first_s)

    def compare(self, ranges: Collection[tuple[RingId, Range]], now: float) -> None:
        """Schedules the comparison of some addresses, after a delay that lets more of them arrive."""
        for progress in self._progress.values():
            if not progress.needs_all:
                progress.ranges.extendleft(ranges)
                progress.retry.at = min(progress.retry.at, now + progress.retry.first_s)

    def _begin_round(self, now: float) -> None:
        settings = self._local.settings
        queries = max((progress.replies for progress in self._progress.values()), default=1)
        least_s = self._replica_set.cluster_size * PAUSE_PER_MEMBER_S + queries * PAUSE_PER_QUERY_S
        pause_s = max(ROUND_PAUSE * settings.member_check_s, least_s)
        self._round_at = now + pause_s * self._rng.uniform(0.8, 1.0)
        self._progress = {
            member: self._progress.get(member)
            or _Progress(Retry(settings.repeat_s, PAUSE_MAX * settings.repeat_s))
            for member in sorted(self._replica_set.members)
        }
        self.compared.intersection_update(self._progress)
        for progress in self._progress.values():
            progress.needs_all = True
            progress.retry.soon(now)

    # Queries

    @property
    def wake_at(self) -> float:
        """When `wake` is next due. It waits for the queues, whose places have outdated fingerprints."""
        if self._local.allocations.has_changes:
            return math.inf
        return min([self._round_at, *(progress.retry.at for progress in self._progress.values())])

    def wake(self, now: float) -> list[Step]:
        """Begins a round if one is due, and sends the next query to each member, or repeats the last one."""
        if now < self.wake_at:
            return []
        if self._round_at <= now:
            self._begin_round(now)
        may_compare = self._may_compare()
        owned = cache(lambda: [(ring, run.range) for ring, run in self._local.rings.owned()])
        steps: list[Step] = []
        for member, progress in self._progress.items():
            if progress.retry.at <= now:
                progress.retry.again(now)
                if may_compare and self._replica_set.is_running(member):
                    steps += self._query(member, progress, owned, now)
        return steps

    def _query(
        self, member: Peer, progress: _Progress, owned: Callable[[], list[tuple[RingId, Range]]], now: float
    ) -> list[Step]:
        while progress.fetch is None:
            if not progress.ranges:
                if progress.is_comparing_all:
                    self.compared.add(member)
                progress.is_comparing_all = progress.needs_all
                if not progress.needs_all:
                    progress.retry.stop()
                    return []
                progress.needs_all, progress.ranges, progress.replies = False, deque(owned()), 0
            progress.fetch = self._next_batch(member, progress.ranges)
        request = progress.fetch.request_for(member, self._replica_set.state.config.number)
        return self._send(member, request, now)

    def _next_batch(self, member: Peer, ranges: deque[tuple[RingId, Range]]) -> RecordFetch | None:
        """Removes a batch from `ranges` and returns its query, or None if this daemon owns none of it."""
        taken = [ranges.popleft() for _ in range(min(RANGES_MAX, len(ranges)))]
        received = self._local.received(RingRanges(ring, (part,)) for ring, part in taken)
        rest = deque((span.ring, part) for span in received for part in span.ranges)
        batch: list[RingRanges] = []
        fingerprints: list[int] = []
        while rest and len(batch) < RANGES_MAX and len(fingerprints) < DIGEST_RECORDS_MAX:
            (ring, part), room = rest.popleft(), DIGEST_RECORDS_MAX - len(fingerprints)
            own = self._fingerprints.within(ring, part, room + 1)
            if len(own) > room:  # end the batch before the first record that does not fit
                stop, _ = own.popitem()
                rest.appendleft((ring, Range(stop, part.stop)))
                part = Range(part.start, stop)
            batch.append(RingRanges(ring, (part,)))
            fingerprints += own.values()
        ranges.extendleft(reversed(rest))
        digest = combine_fingerprints(fingerprints)
        return RecordFetch(batch, [member], self._rng, is_brief=False, digest=digest) if batch else None

    # Replies

    def hear(self, member: Peer, reply: NameReply, now: float) -> list[Difference]:
        """Processes a reply to a query, and returns the differences if it completes a batch."""
        progress = self._progress.get(member)
        if progress is None or (fetch := progress.fetch) is None or fetch.take(member, reply) is None:
            return []
        progress.replies += progress.is_comparing_all
        progress.retry.soon(now)
        if fetch.awaited:
            return []
        progress.fetch = None
        if not self._may_compare():
            # The disk can be unconfirmed for a moment, while a new rollback counter is on its way to the
            # witnesses. Repeat the batch, so that its differences do not last until the next round.
            progress.ranges.extendleft(reversed(fetch.ranges))
            return []
        differences = {each.place: each for each in self._unconfirmed(member, fetch.ranges)}
        if (pages := fetch.responses.get(member)) is not None:
            differences |= {each.place: each for each in self._differences(fetch.ranges, pages)}
        return [
            difference
            for place, difference in differences.items()
            if self._local.has_received(*place) and not self._local.allocations.is_queued(place)
        ]

    def _differences(
        self, ranges: Iterable[tuple[RingId, Range]], pages: Sequence[NameList]
    ) -> Iterator[Difference]:
        records = {record.place: record for page in pages for record in page.names}
        tombstones = {tombstone.place: tombstone for page in pages for tombstone in page.ended}
        expected = self._expected(ranges)
        for place in dict.fromkeys((*expected, *records)):
            record = records.get(place)
            if record is None or expected.get(place) != fingerprint(record):
                yield Difference(place, record, tombstones.get(place))

    def _unconfirmed(self, member: Peer, ranges: Iterable[tuple[RingId, Range]]) -> list[Difference]:
        """Returns the records that must be sent again for their receipts, because the replies were lost."""
        if member == self._local.me or not self._backlog.places:
            return []
        return [Difference(place) for place in self._expected(ranges) if place in self._backlog.places]

    def _expected(self, ranges: Iterable[tuple[RingId, Range]]) -> dict[Place, int]:
        """Returns the fingerprints of the records that the disk calls for in some ranges."""
        return {
            (ring, Range(address, address + 1)): value
            for ring, part in ranges
            for address, value in self._fingerprints.within(ring, part).items()
        }

    def repair(self, difference: Difference, now: float) -> list[Step]:
        """Queues a place so that the disk's version replaces the member's, unless the member's is newer."""
        local, (place, theirs, tombstone) = self._local, difference
        own, token = own_record(local, place), name_record(local, place).token
        if (latest := theirs or tombstone) is not None and latest.token > token:
            return []  # this daemon's ring is outdated, which gossip will reveal
        if own is None and theirs is not None:
            is_current = theirs.token == token and not is_name_place(place)
            if is_current and theirs.origin == local.me.name:
                # The write that releases such an allocation also raises the token, so it was not released.
                text = describe_address_range(place[0].family, place[1])
                return [TakeNewIdentity(f"an elector has a record of {text} that its own store lacks")]
            local.allocations.queue_for_replication(place, theirs.token)
            return local.restate(*place, now) if is_current else []
        local.allocations.queue_for_replication(place)
        is_ended = tombstone is not None and tombstone.token == token
        is_outranked = own is not None and theirs is not None and record_version(theirs) > record_version(own)
        # In these cases the member would ignore the record, unless it has a higher token.
        return local.restate(*place, now) if is_ended or is_outranked else []
