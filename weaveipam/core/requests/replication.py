"""
Tracks which members need this daemon's records, and which records still exist on this disk only.

The records go to the electors. If this daemon is the only elector, as in a cluster of two, they also go to a
*standby*: another member that stores them without a vote.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable

from ring.ring import Peer
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP, NameRecord
from weaveipam.core.protocol.records import ReplicaMark
from weaveipam.core.protocol.requests.conflicts import Problem
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, is_present
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import is_durable_record, replica_of

OVERDUE_S = 30.0
"""How long an allocation may wait for its replica before `check` reports it."""
PAIR = 2
"""With at most this many electors, the first one is a quorum on its own."""
SHOWN_MAX = 5
"""Keys that the problem lists."""


class Replication:
    """The replication state of one daemon's records. It is not stored: a start sends all records again."""

    def __init__(self, local: LocalState, membership: MembershipView) -> None:
        self._local = local
        self._membership = membership
        self._electors: frozenset[Peer] = frozenset()
        self.standby: Peer | None = None
        self._skipped: set[Peer] = set()
        """Members that lack records of this daemon, because they did not respond."""
        self._check_at = math.inf
        self._pending: dict[Place, float] = {}
        """The records that no other member has confirmed, each with the time when it was first sent."""
        self._blocked_since = math.inf
        """Since when changed records cannot be sent, because too many earlier ones lack a response."""
        self.outdated: set[Peer] = set()
        """The holders that run 0.3.0, and so do not keep allocations without a name."""
        self.is_limited = False
        """Whether some allocations are not sent, because this daemon has more than the limit."""

    def follow(self, electors: frozenset[Peer]) -> None:
        """Take the electors after a decision."""
        self._electors = electors
        self.outdated &= electors
        if not self._needs_standby:
            self.standby = None

    @property
    def _needs_standby(self) -> bool:
        return self._electors == {self._local.me}

    @property
    def holders(self) -> frozenset[Peer]:
        """The members that store this daemon's records."""
        return self._electors if self.standby is None else self._electors | {self.standby}

    @property
    def all_holders(self) -> frozenset[Peer]:
        """The members that need this daemon's ends. A standby has its own records too, from the lists."""
        return self.holders | {self._local.me} if len(self._electors) == 1 else self.holders

    @property
    def pending(self) -> Iterable[Place]:
        """The records that no other member has confirmed."""
        return self._pending.keys()

    def note_sent(self, place: Place, now: float) -> None:
        """Note that a record needs a replica."""
        self._pending.setdefault(place, now)

    def note_done(self, place: Place) -> None:
        """Note that a record has its replica, or no longer needs one."""
        self._pending.pop(place, None)

    def mark(self, record: NameRecord, stored_by: Collection[Peer], number: int) -> None:
        """Mark a durable allocation whose record a quorum and another disk have, after `number` decisions."""
        if (allocation := self._durable_allocation(record)) is None:
            return
        marks, me = self._local.allocations.marks, self._local.me
        is_pair = me in self._electors and len(self._electors) <= PAIR
        partner = min(peer for peer in stored_by if peer != me) if is_pair else None
        old = marks.of(allocation)
        if not (old and old.number and old.partner == partner and number - old.number < SURVIVORS_SKIP):
            marks.set(allocation, ReplicaMark(me.incarnation, number, partner))

    def lacks_mark(self, record: NameRecord) -> bool:
        """Whether a record is that of a durable allocation here, which could have a mark and has none."""
        allocation = self._durable_allocation(record)
        has_second_disk = self.holders != {self._local.me}
        return (
            allocation is not None
            and has_second_disk
            and self._local.allocations.marks.of(allocation) is None
        )

    def _durable_allocation(self, record: NameRecord) -> Allocation | None:
        allocation = self._local.allocations.at(record.ring, record.address.start)
        is_current = (
            allocation is not None and is_durable_record(allocation) and replica_of(allocation) == record.kept
        )
        return allocation if is_current else None

    def note_queue(self, now: float, *, is_blocked: bool) -> None:
        """Note whether changed records wait behind others that lack a response."""
        self._blocked_since = min(self._blocked_since, now) if is_blocked else math.inf

    def note_reply(self, member: Peer, *, keeps_durable: bool) -> None:
        """Note the release of a holder. After its upgrade, it gets all records again."""
        if not keeps_durable:
            self.outdated.add(member)
        elif member in self.outdated:
            self.outdated.remove(member)
            self._skipped.add(member)

    def note_skipped(self, members: Iterable[Peer]) -> None:
        """Note that some holders have missed a record."""
        self._skipped.update(members)

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when to call `needs_resync`."""
        return self._check_at

    def needs_resync(self, now: float) -> bool:
        """Whether to send all records again, because a holder is back or there is a new standby."""
        if self._check_at == math.inf or self._check_at <= now:
            self._choose_standby()
            self._skipped &= self.holders
            back = {member for member in self._skipped if is_present(member, self._membership)}
            self._skipped -= back
            is_watching = self._skipped or self._needs_standby
            self._check_at = now + self._local.settings.inquiry_s if is_watching else math.inf
            return bool(back)
        return False

    def _choose_standby(self) -> None:
        """Keep the standby while it runs. While no other member runs, keep it anyway: it may return."""
        if not self._needs_standby or (self.standby and is_present(self.standby, self._membership)):
            return
        running = (member.peer for member in self._membership.alive())
        chosen = next((peer for peer in running if not self._local.trust.is_excluded(peer)), None)
        if chosen is not None:
            self.standby = chosen
            self._skipped.add(chosen)

    def problems(self, now: float, *, is_alone: bool) -> list[Problem]:
        """
        One problem for all overdue replicas, or none.

        Args:
            now: Seconds on the monotonic clock.
            is_alone: Whether the cluster has no other member, so that nothing can be replicated.
        """
        since = min(self._blocked_since, next(iter(self._pending.values()), math.inf))
        if is_alone or now < since + OVERDUE_S:
            return []
        allocations = self._local.allocations
        places = {**self._pending, **allocations.changed_names, **allocations.changed_durable}
        found = (allocations.at(ring, address.start) for ring, address in places)
        keys = [
            allocation.key
            for allocation in found
            if allocation is not None and (allocation.durable or allocation.name)
        ]
        if not keys:
            return []
        shown = listed(keys[:SHOWN_MAX]) + (" and others" if len(keys) > SHOWN_MAX else "")
        detail = (
            f"no other daemon has confirmed a replica of {len(keys):,} durable allocations or sticky names "
            f"({shown}), so they may be lost with the disk of {self._local.me.name}. Replication needs a "
            "majority of the electors, or the other node in a cluster of two. Make sure that those daemons "
            "are reachable and upgraded"
        )
        if self.is_limited:
            detail += (
                f". A daemon replicates at most {self._local.settings.names_max:,} durable allocations "
                "without a name, and this one has more. Release some, or allocate at other nodes"
            )
        return [Problem("unreplicated", detail)]
