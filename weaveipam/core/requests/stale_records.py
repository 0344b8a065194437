"""
Finds the records of allocations and names that this daemon has released, and whose end a member has missed.

Ends are not on the owner's disk until they are sent, and a member that is down gets none. So the owner asks
for the records under its addresses: after a start, when the electors change, and when a member is back.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from random import Random

from ring.ring import Peer
from weaveipam.core.protocol.decisions import NameRecord, RingRanges
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.messages.names import NameReply
from weaveipam.core.requests.recall import PAUSE_MAX, Ask
from weaveipam.core.requests.record_fetch import RecordFetch
from weaveipam.core.requests.replication import Replication
from weaveipam.core.retry import Retry
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, is_present


class StaleRecords:
    """
    Passes the records that may be stale to `check`.

    `ask` sends a request to a member. `is_disk_current` says whether the witnesses have confirmed this disk.
    """

    def __init__(
        self,
        local: LocalState,
        membership: MembershipView,
        rng: Random,
        replication: Replication,
        ask: Ask,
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

    def look(self) -> None:
        """Ask all members that store records of this daemon."""
        self._fetch = None
        self._retry.soon(-math.inf)

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when `wake` has something to do."""
        return self._retry.at

    def wake(self, now: float) -> list[Step]:
        """Ask the members that run and have not answered."""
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
            return []  # to a disk that went back in time, the newest records would look stale
        running = [member for member in awaited if member == me or is_present(member, self._membership)]
        requests = [(member, self._fetch.request_for(member, self.number)) for member in running]
        return [step for member, request in requests for step in self._ask(member, request, now)]

    def hear(self, member: Peer, reply: NameReply, now: float) -> list[Step]:
        """Take a reply of a member, which may be for another request."""
        if self._fetch is None or (records := self._fetch.take(member, reply)) is None:
            return []
        self._check(filter(self._may_be_released, records))
        if member not in self._fetch.awaited:
            return []
        if member == self._local.me:
            self._retry.soon(now)  # clients are served between two pages
            return []
        return self._ask(member, self._fetch.request_for(member, self.number), now)

    def _may_be_released(self, record: NameRecord) -> bool:
        """A release raises the token."""
        run = self._local.rings[record.ring].at(record.address.start)
        return run is not None and record.token < run.token
