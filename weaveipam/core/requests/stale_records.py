"""
Finds the replicas that other members still store for allocations that this daemon has released.

The electors store a replica (*record*) of each sticky name and durable allocation, and the owner sends them a
tombstone when it is released. The owner does not persist the tombstone, so a crash can lose it, and a member
that is down never receives it.

The owner therefore fetches the records for its addresses after it starts, when the electors change, and when
a member is reachable again. `NameClaims` then sends the missing tombstones.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from random import Random

from ring.ring import Peer
from weaveipam.core.protocol.decisions import NameRecord, RingRanges
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.messages.names import NameReply
from weaveipam.core.requests.recall import PAUSE_MAX, SendRequest
from weaveipam.core.requests.record_fetch import RecordFetch
from weaveipam.core.requests.replication import Replication
from weaveipam.core.retry import Retry
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, is_present


class StaleRecords:
    """
    The scan for records that may be stale.

    Args:
        local: The state of this node.
        membership: The view of the other members.
        rng: The source of request numbers.
        replication: Provides the members that store this daemon's records.
        ask: Sends a request to a member.
        check: Receives the records that may be stale.
        is_disk_current: Returns whether the rollback witnesses have confirmed that this disk is up to date.
    """

    def __init__(
        self,
        local: LocalState,
        membership: MembershipView,
        rng: Random,
        replication: Replication,
        ask: SendRequest,
        check: Callable[[Iterable[NameRecord]], None],
        is_disk_current: Callable[[], bool],
    ) -> None:
        self._local = local
        self._membership = membership
        self._rng = rng
        self._replication = replication
        self._ask = ask
        self._check = check
        self._is_disk_current = is_disk_current
        self.number = 0
        """The number of the last decision."""
        self._fetch: RecordFetch | None = None
        self._retry = Retry(local.settings.repeat_s, PAUSE_MAX * local.settings.repeat_s)

    def start_scan(self) -> None:
        """Starts a new scan of all members that store this daemon's records."""
        self._fetch = None
        self._retry.soon(-math.inf)

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        return self._retry.at

    def wake(self, now: float) -> list[Step]:
        """Requests the next page from each reachable member that has not sent all its pages."""
        if now < self.wake_at:
            return []
        holders, me = self._replication.all_holders, self._local.me
        if self._fetch is None:
            spans = (RingRanges(ring, (run.range,)) for ring, run in self._local.rings.owned())
            self._fetch = RecordFetch(spans, holders, self._rng, is_brief=True)
        awaited = [member for member in self._fetch.awaited if member in holders]
        if not awaited:
            self._retry.stop()
            return []
        self._retry.again(now)
        if not self._is_disk_current():
            return []  # after a disk rollback, the newest records would look stale
        running = [member for member in awaited if member == me or is_present(member, self._membership)]
        requests = [(member, self._fetch.request_for(member, self.number)) for member in running]
        return [step for member, request in requests for step in self._ask(member, request, now)]

    def hear(self, member: Peer, reply: NameReply, now: float) -> list[Step]:
        """Processes a member's reply, and ignores it if it does not belong to this scan."""
        if self._fetch is None or (records := self._fetch.take(member, reply)) is None:
            return []
        self._check(filter(self._may_be_released, records))
        if member not in self._fetch.awaited:
            return []
        if member == self._local.me:
            self._retry.soon(now)  # lets clients be served between pages
            return []
        return self._ask(member, self._fetch.request_for(member, self.number), now)

    def _may_be_released(self, record: NameRecord) -> bool:
        """Returns whether a record's token is older than the ring's, as it is after a release."""
        run = self._local.rings[record.ring].at(record.address.start)
        return run is not None and record.token < run.token
