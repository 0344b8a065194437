"""
Hands over the unused addresses of a daemon whose host is cordoned, because the host may disappear soon.

1. The daemon sends a `CordonNotice` to the owners of adjacent ranges and to a few other members. They reply
whether they accept addresses.
2. Shortly afterwards, the daemon grants its spare ranges, and the sticky names that no pod uses, to the
members that accept. `cordon_plan` selects the ranges and names.
3. The daemon repeats these steps whenever a pod has released an address.

Because the daemon asks first, nothing is granted to a member that is down or also cordoned. If all members
are cordoned, each keeps what it has. Until the termination of its host is announced, a daemon also keeps a
reserve, because the receivers may fail and the cordon may be lifted.

Unlike a daemon that leaves the cluster, a cordoned daemon still serves clients, and requests addresses if a
client needs them. The cordon is not persisted, and can be lifted at any time.
"""

from __future__ import annotations

import math
from itertools import cycle
from random import Random

from ring.ring import Peer
from weaveipam.core.protocol.effects import Publish, Report, SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.transfer import CordonNotice, CordonNoticeAck
from weaveipam.core.retry import Retry
from weaveipam.core.state.grants import UNSOLICITED
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, MemberView
from weaveipam.core.transfer.cordon_plan import bundles, idle_names, ring_neighbours, spare_ranges
from weaveipam.core.transfer.donor import Donor
from weaveipam.core.transfer.leave import Leaver

NOTIFIED_MIN = 4
"""How many members to notify besides the owners of adjacent ranges. It doubles while none of them accepts."""
NOTIFIED_MAX = 32
"""The most owners of adjacent ranges, and the most other members, to notify at a time."""
PAUSE_MAX = 32
"""The longest pause between notices while no member accepts, as a multiple of `donor_timeout_s`."""
NAMES_MAX = 64
"""The most sticky names to transfer at a time."""
POSTPONED_MAX = 20
"""How many times in a row waiting clients can postpone the handover, before it proceeds anyway."""


class Cordon:
    """Hands over this daemon's spare addresses while it is cordoned, and responds to cordon notices."""

    def __init__(
        self, membership: MembershipView, rng: Random, local: LocalState, donor: Donor, leaver: Leaver
    ) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self._donor = donor
        self._leaver = leaver
        self.wake_at = math.inf
        """When `wake` is next due, in seconds on the monotonic clock."""
        self._accepting: set[Peer] = set()
        """The members that have reported since the last `wake` that they accept addresses."""
        self._notified: set[Peer] = set()
        """The members that have been notified of the cordon."""
        self._notice_timer = Retry(local.settings.donor_timeout_s, PAUSE_MAX * local.settings.donor_timeout_s)
        """The timer for the next notices. Its pause doubles while no member accepts."""
        self._postponed = 0
        """How many times in a row waiting clients have postponed the handover."""
        self.may_have_spare = True
        """Whether addresses may have become free since this daemon last found nothing to hand over."""

    def change(self, now: float, *, cordoned: bool, may_stay: bool = False) -> list[Step]:
        """Starts or ends the cordon; see `SetCordoned`. Addresses that were handed over do not return."""
        if may_stay != self._local.cordons.may_stay:
            self._local.cordons.may_stay = may_stay
            self._notice_timer.soon(now)
        if cordoned == self._local.cordons.here:
            return []
        self._local.cordons.here, self._local.changes.conditions = cordoned, True
        notified, self._notified, self._accepting = self._notified, set(), set()
        self._notice_timer.soon(now)
        self._postponed = 0
        if cordoned:
            self.wake_at = now + self._local.settings.donor_timeout_s
            detail = (
                "this node may be removed soon, so the daemon transfers its free addresses to other nodes"
            )
            return [Report.info("cordoned", detail=detail)]
        self.wake_at = math.inf
        members = (member for member in self._membership.alive() if member.peer in notified)
        notices = (SendMessage(member.endpoint, CordonNotice(cordoned=False)) for member in members)
        return [Report.info("uncordoned"), *notices]

    def hear(self, header: Header, message: CordonNotice | CordonNoticeAck, now: float) -> list[Step]:
        """Handles another member's cordon notice, or its acknowledgement of this daemon's notice."""
        if isinstance(message, CordonNoticeAck):
            if message.accepts_addresses and self._local.cordons.here:
                self._accepting.add(header.sender)
            return []
        self._local.cordons.note(header.sender, now, cordoned=message.cordoned)
        accepts = self._local.readiness.serving and self._leaver.wants_ranges
        return [SendMessage(header.endpoint, CordonNoticeAck(accepts))] if message.cordoned else []

    def wake(self, now: float, *, busy: bool) -> list[Step]:
        """
        Grants spare addresses to the members that have accepted, and looks for further receivers.

        Args:
            now: Seconds on the monotonic clock.
            busy: Whether local clients are waiting. They may need the addresses that have just arrived.
        """
        if now < self.wake_at:
            return []
        self.wake_at = now + self._local.settings.donor_timeout_s
        accepting, self._accepting = sorted(self._accepting), set()
        if self._leaver.leaving or not self._local.readiness.admitted:
            return []
        self._postponed = self._postponed + 1 if busy else 0
        if busy and self._postponed <= POSTPONED_MAX:
            return []
        return [*self._hand_over(accepting, now), *self._notify_if_due(now)]

    def _hand_over(self, accepting: list[Peer], now: float) -> list[Step]:
        """Grants idle names and spare ranges to the accepting members that have no grant outstanding."""
        donor = self._donor
        receivers = [
            peer for peer in accepting if donor.can_receive(peer) and not donor.grants.has_grant_to(peer)
        ]
        if not receivers:
            return []
        steps: list[Step] = []
        for allocation, receiver in zip(idle_names(self._local)[:NAMES_MAX], cycle(receivers)):
            steps += donor.move_name(allocation, receiver, now, UNSOLICITED)
        for bundle in bundles(self._local, receivers):
            steps += donor.transfer(bundle, now, event="space-spared")
        if steps:
            self._notice_timer.soon(now)
            self._postponed = 0
        # Leave it to the receivers to gossip the new owners. Otherwise the gossip could overtake a grant, and
        # the receiver would allocate addresses before the grant tells it which of them are in cooldown.
        return [step for step in steps if not isinstance(step, Publish)]

    def _notify_if_due(self, now: float) -> list[Step]:
        """
        Sends notices to find receivers if there is anything to hand over.

        Otherwise it only reminds the owners of adjacent ranges periodically, so that they do not grant this
        daemon their spare ranges.
        """
        is_due = now >= self._notice_timer.at
        # Send notices early only if addresses may have become free, and the timer is not backing off.
        if not is_due and (self._notice_timer.doublings or not self.may_have_spare):
            return []
        if idle_names(self._local) or spare_ranges(self._local):
            others = min(NOTIFIED_MIN << self._notice_timer.doublings, NOTIFIED_MAX)
            self._notice_timer.again(now)
            return self._notify(others)
        self.may_have_spare, self._notice_timer.doublings = False, 0
        if not is_due:
            return []
        self._notice_timer.at = now + self._local.cordons.repeat_s
        return self._notify(0)

    def _notify(self, others: int) -> list[Step]:
        """Sends the notice to the owners of adjacent ranges, and to `others` random other members."""
        adjacent_owners, alive = ring_neighbours(self._local), self._membership.alive()
        adjacent = self._sample([member for member in alive if member.peer in adjacent_owners], NOTIFIED_MAX)
        distant = self._sample([member for member in alive if member.peer not in adjacent_owners], others)
        self._notified.intersection_update(member.peer for member in alive)
        self._notified.update(member.peer for member in (*adjacent, *distant))
        return [SendMessage(member.endpoint, CordonNotice()) for member in (*adjacent, *distant)]

    def _sample(self, members: list[MemberView], limit: int) -> list[MemberView]:
        return self._rng.sample(members, min(len(members), limit))
