"""
Tracks which members must store this daemon's records, and issues the receipts for what they have stored.

Those members are the electors. If this daemon is the only elector, as in a cluster of two, that would leave
its records on a single disk. They then also go to a *standby*: another member that stores them but has no
vote. The electors and the standby together are the *replica set*.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP, NameRecord
from weaveipam.core.protocol.records import Receipt
from weaveipam.core.protocol.values import Allocation, ClusterGenesis
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, is_present
from weaveipam.core.state.replicas import is_durable_record, replica_of

SELF_QUORUM_ELECTORS_MAX = 2
"""The number of electors up to which a single elector, the first, can be a quorum on its own."""


class ReplicaSet:
    """The members that store one daemon's records."""

    def __init__(self, local: LocalState, membership: MembershipView) -> None:
        self._local = local
        self._membership = membership
        self.state = AcceptorState.new(local.me, ClusterGenesis(b"", (), ()))
        """The latest state of this daemon's acceptor, which has the electors and the decision number."""
        self.standby: Peer | None = None
        self.wake_at = math.inf
        """When to call `replace_standby` next, in seconds on the monotonic clock."""

    def follow(self, state: AcceptorState) -> None:
        """Tracks the acceptor's state."""
        before, self.state = self.state, state
        if before.config is not state.config and before.electors != state.electors:
            self.standby = None
            self.wake_at = -math.inf if state.electors == {self._local.me} else math.inf

    @property
    def members(self) -> frozenset[Peer]:
        """The electors and the standby."""
        return self.state.electors if self.standby is None else self.state.electors | {self.standby}

    @property
    def tombstone_receivers(self) -> frozenset[Peer]:
        """
        The members that must store this daemon's tombstones.

        If there is only one elector, they include this daemon. It may be that elector's standby, and would
        then have received its own records from a decision.
        """
        return self.members | {self._local.me} if len(self.state.electors) == 1 else self.members

    @property
    def has_second_disk(self) -> bool:
        """Whether the set has another member than this daemon."""
        return self.members != {self._local.me}

    @property
    def cluster_size(self) -> int:
        """The number of running daemons, which all send their records to the same electors."""
        return 1 + len(self._membership.alive())

    def is_running(self, member: Peer) -> bool:
        """Returns whether a member is this daemon, or appears to be running."""
        return member == self._local.me or is_present(member, self._membership)

    def replace_standby(self, now: float) -> bool:
        """
        Chooses a standby if one is needed and the current one is missing or unreachable.

        If no other member is reachable, the current standby is kept, because it may return.

        Returns:
            Whether the standby has changed.
        """
        if now < self.wake_at:
            return False
        self.wake_at = now + self._local.settings.inquiry_s
        if self.standby is not None and self.is_running(self.standby):
            return False
        running = (member.peer for member in self._membership.alive())
        chosen = next((peer for peer in running if not self._local.trust.is_excluded(peer)), None)
        if chosen is not None:
            self.standby = chosen
        return chosen is not None

    # Receipts

    def issue_receipt(self, record: NameRecord, stored_by: Collection[Peer]) -> None:
        """
        Stores the receipt of a durable allocation, whose record a quorum and another member have stored.

        Nothing is stored if the allocation has changed since the record was sent.
        """
        allocation, partner = self._local.allocations.at(record.ring, record.address.start), self._partner
        if allocation is None or not self.lacks_receipt(allocation) or replica_of(allocation) != record.kept:
            return
        if partner is None or partner in stored_by:
            receipt = Receipt(self._local.me.incarnation, self.state.config.number, partner)
            self._local.allocations.receipts.set(allocation, receipt)

    def lacks_receipt(self, allocation: Allocation) -> bool:
        """
        Returns whether an allocation could get a receipt from the current members, and has no valid one.

        A receipt is invalid if it names another partner, or predates a removal with `--survivors`.
        """
        if not (is_durable_record(allocation) and self.has_second_disk):
            return False
        receipt = self._local.allocations.receipts.of(allocation)
        if receipt is None or not receipt.number:
            return True
        return receipt.partner != self._partner or self.state.config.number - receipt.number >= SURVIVORS_SKIP

    @property
    def _partner(self) -> Peer | None:
        """The only other member at which a record can survive, or None if there are more or none."""
        electors, me = self.state.electors, self._local.me
        is_pair = me in electors and len(electors) <= SELF_QUORUM_ELECTORS_MAX
        return min(self.members - {me}, default=None) if is_pair else None
