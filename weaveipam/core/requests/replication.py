"""
Tracks which members must store this daemon's records, and which records have not been replicated yet.

A *record* is the replica of a sticky name, cluster-wide key or durable allocation. It is identified by its
*place*, the ring and address under which it is stored. `NameClaims` sends the records to the electors (voting
members).

If this daemon is the only elector, as in a cluster of two, that would leave them on a single disk. They then
also go to a *standby*: another member that stores them but has no vote. The electors and the standby together
are the *holders*.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable

from ring.ring import Peer
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP, NameRecord
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.records import Receipt
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, is_present
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import is_durable_record, replica_of

OVERDUE_S = 30.0
"""Seconds that an allocation may wait for its replica before `check` reports it."""
SELF_QUORUM_ELECTORS_MAX = 2
"""The number of electors up to which a single elector, the first, can be a quorum on its own."""
SHOWN_MAX = 5
"""The most keys that the `unreplicated` problem lists."""


class Replication:
    """The replication state of one daemon's records. It is not persisted, as a restart resends them all."""

    def __init__(self, local: LocalState, membership: MembershipView) -> None:
        self._local = local
        self._membership = membership
        self._electors: frozenset[Peer] = frozenset()
        self.standby: Peer | None = None
        self._skipped: set[Peer] = set()
        """The members that have missed some of this daemon's records, or are new as a standby."""
        self._check_at = math.inf
        self._pending: dict[Place, float] = {}
        """
        The places of the records that no other member has confirmed, each with the time of its first send.
        """
        self._blocked_since = math.inf
        """
        When the limit on unacknowledged records began to block the queue; `math.inf` if it is not blocked.
        """
        self.is_limited = False
        """Whether some allocations are not replicated, because this daemon has more than `names_max`."""

    def follow(self, electors: frozenset[Peer]) -> None:
        """Updates the electors after a decision."""
        self._electors = electors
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
        """
        The members that must store this daemon's tombstones.

        If there is only one elector, they include this daemon. It may be that elector's standby, and would
        then have received its own records from a decision.
        """
        return self.holders | {self._local.me} if len(self._electors) == 1 else self.holders

    @property
    def pending(self) -> Iterable[Place]:
        """The places of the records that no other member has confirmed."""
        return self._pending.keys()

    def note_sent(self, place: Place, now: float) -> None:
        """Registers that the record under a place needs a replica."""
        self._pending.setdefault(place, now)

    def note_done(self, place: Place) -> None:
        """Registers that the record under a place has its replica, or no longer needs one."""
        self._pending.pop(place, None)

    def issue_receipt(self, record: NameRecord, stored_by: Collection[Peer], number: int) -> None:
        """
        Stores a durable allocation's receipt, once a quorum and another member have its record.

        If the disk is later restored from a snapshot, the receipt shows that a missing record means a
        release, rather than an allocation that was never replicated (see `comparison.py`).

        Args:
            record: The allocation's record. Nothing is stored if the allocation has changed since.
            stored_by: The members that have stored the record.
            number: The number of the last decision.
        """
        if (allocation := self._durable_allocation(record)) is None:
            return
        receipts, me = self._local.allocations.receipts, self._local.me
        # With so few electors, the record may survive at only one other member, so the receipt identifies it.
        is_pair = me in self._electors and len(self._electors) <= SELF_QUORUM_ELECTORS_MAX
        partner = min(peer for peer in stored_by if peer != me) if is_pair else None
        old = receipts.of(allocation)
        # Keep an existing receipt, unless it proves nothing, names another partner, or predates a removal
        # with `--survivors`.
        if not (old and old.number and old.partner == partner and number - old.number < SURVIVORS_SKIP):
            receipts.set(allocation, Receipt(me.incarnation, number, partner))

    def lacks_receipt(self, record: NameRecord) -> bool:
        """Returns whether a record's local durable allocation could have a receipt, but has none."""
        allocation = self._durable_allocation(record)
        has_second_disk = self.holders != {self._local.me}
        return (
            allocation is not None
            and has_second_disk
            and self._local.allocations.receipts.of(allocation) is None
        )

    def _durable_allocation(self, record: NameRecord) -> Allocation | None:
        """Returns the local durable allocation that a record describes, or None if it has changed since."""
        allocation = self._local.allocations.at(record.ring, record.address.start)
        is_current = (
            allocation is not None and is_durable_record(allocation) and replica_of(allocation) == record.kept
        )
        return allocation if is_current else None

    def note_queue(self, now: float, *, is_blocked: bool) -> None:
        """Registers whether changed records are queued behind unacknowledged ones."""
        self._blocked_since = min(self._blocked_since, now) if is_blocked else math.inf

    def note_missed(self, members: Iterable[Peer]) -> None:
        """Registers that some holders have missed a record, so that they get all records on their return."""
        self._skipped.update(members)

    @property
    def wake_at(self) -> float:
        """When to call `needs_resync` next, in seconds on the monotonic clock."""
        return self._check_at

    def needs_resync(self, now: float) -> bool:
        """Returns whether to resend all records, because a holder has returned or the standby is new."""
        if self._check_at == math.inf or self._check_at <= now:
            self._choose_standby()
            self._skipped &= self.holders
            returned = {member for member in self._skipped if is_present(member, self._membership)}
            self._skipped -= returned
            is_watching = self._skipped or self._needs_standby
            self._check_at = now + self._local.settings.inquiry_s if is_watching else math.inf
            return bool(returned)
        return False

    def _choose_standby(self) -> None:
        """
        Chooses a standby if one is needed and the current one is missing or unreachable.

        If no other member is reachable, the current standby is kept, because it may return.
        """
        if not self._needs_standby or (self.standby and is_present(self.standby, self._membership)):
            return
        running = (member.peer for member in self._membership.alive())
        chosen = next((peer for peer in running if not self._local.trust.is_excluded(peer)), None)
        if chosen is not None:
            self.standby = chosen
            self._skipped.add(chosen)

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
        detail = (
            f"no other daemon has confirmed a replica of {len(keys):,} durable allocations or sticky names "
            f"({key_list}), so they may be lost with the disk of {self._local.me.name}. Replication needs a "
            "majority of the electors, or the other node in a cluster of two. Make sure that those daemons "
            "are reachable and upgraded"
        )
        if self.is_limited:
            detail += (
                f". A daemon replicates at most {self._local.settings.names_max:,} durable allocations "
                "without a name, and this one has more. Release some, or allocate at other nodes"
            )
        return [Problem("unreplicated", detail)]
