"""
Graceful decommissioning: a daemon transfers everything that it owns to other members, and then exits.

1. The daemon persists its intent to leave, and sends a `LeaveNotice` to every member.
2. Each member persists the notice, stops granting addresses to the daemon, and acknowledges. So no grant
(transfer message) from that member can arrive later.
3. The daemon transfers its ranges to members that have acknowledged, and `leave_plan` chooses the receivers.
Allocations and cooldowns travel in the grants, so a receiver uses a range only once its grant has arrived.
4. The daemon has left when it owns nothing, all its grants are acknowledged, and all reachable members have
acknowledged the notice. It persists this before any member hears of it.

A daemon that is killed in the middle of a leave resumes it after a restart. A daemon that is restarted after
it has left *rejoins* the cluster under a new identity.

Only the local daemon can release the addresses of a node's pods, so it refuses to leave while any pod has an
address. Durable allocations are transferred, and the addresses that the daemon has allocated for the node
itself are released.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from random import Random

from ring.ring import Peer
from weaveipam.core.protocol.effects import (
    Durability,
    FinishLeave,
    Persist,
    Reply,
    Report,
    SendMessage,
    Step,
    Stop,
)
from weaveipam.core.protocol.keys import NODE, is_node_key
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.transfer import LeaveCancelled, LeaveNotice, LeaveNoticeAck
from weaveipam.core.protocol.name_pools import size_without_names
from weaveipam.core.protocol.records import Leaving, Left, Record, RecordKey
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.membership import LeaveProgress, PlannedTransfer
from weaveipam.core.protocol.values import UNCONFIRMED, Endpoint, MemberState
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.boot import unconfirmed_problem
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, with_advice
from weaveipam.core.state.replicas import renamed_key
from weaveipam.core.transfer.donor import Donor
from weaveipam.core.transfer.grant_contents import forget_departed, note_departing
from weaveipam.core.transfer.leave_obstacles import (
    explain_blocked_finish,
    explain_blocked_start,
    explain_blocked_transfer,
    obstacles,
    owned,
)
from weaveipam.core.transfer.leave_plan import count_within, next_batch, plan

WHY_LEAVING = (
    "this daemon is leaving the cluster. Use another daemon, or keep this one with weaveipam leave --cancel"
)
WHY_LEFT = "this daemon has left the cluster. Use another daemon"
GRANTS_MAX = 16
"""The most unacknowledged grants, which limits the damage if a receiver turns out to be unreachable."""
PAGES_PER_BATCH = 16
"""How many allocations are transferred before the daemon awaits them, in multiples of `names_per_page`."""
NOTICES_MAX = 64
"""The most members to notify at a time, so that a large cluster does not respond all at the same moment."""


class Leaver:
    """Performs this daemon's leave, and keeps track of other members that are leaving."""

    def __init__(
        self,
        membership: MembershipView,
        rng: Random,
        local: LocalState,
        donor: Donor,
    ) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self._donor = donor
        self._attempt = 0
        """The number of the latest attempt to leave, or 0 if there has been none."""
        self.leaving = False
        """Whether this daemon is leaving, or has left."""
        self._must_stay = False
        """Whether the daemon must not finish its leave yet, because a decision needs its vote."""
        self.left = False
        """
        Whether everything has been transferred, so that it only remains to tell the other members and exit.
        """
        self._left_identity: Peer | None = None
        """
        The identity with which this daemon left before it rejoined. None once a client requests an address.
        """
        self._accepts: dict[Peer, bool] = {}
        """Maps each member that has acknowledged the notice to whether it accepts ranges."""
        self._with_unconfirmed_keys: set[Peer] = set()
        """The members that have reported unconfirmed keys with their latest acknowledgement."""
        self._wake_at = math.inf
        self._check_departing_at = 0.0
        """When to check next whether leaving members are still leaving."""
        self._done_since = math.inf
        """The time since which nothing has been left to do. The leave finishes `leave_pause_s` later."""
        self._stop_at = math.inf
        """When to exit after the leave has finished."""

    @property
    def has_just_rejoined(self) -> bool:
        """
        Whether the daemon has rejoined after a leave, and no client has requested an address since.

        Such a daemon requests no ranges, because it may have been restarted on a host that is about to be
        deleted.
        """
        return self._left_identity is not None

    @property
    def wants_ranges(self) -> bool:
        """Whether this daemon accepts addresses that no local client is waiting for."""
        may_disappear = self.leaving or self.has_just_rejoined or self._local.cordons.here
        return self._local.readiness.admitted and not may_disappear

    def restore(self, records: Iterable[Record], now: float) -> None:
        """Restores the state of a leave from stored records."""
        for record in records:
            if isinstance(record, Leaving):
                self._attempt, self.leaving = record.attempt, not record.stays
                self._wake_at = now if self.leaving else math.inf
            elif isinstance(record, Left) and not record.used:
                self._left_identity = record.peer

    def identity_keys(self) -> tuple[RecordKey, ...]:
        """Returns the keys of the records to delete when this daemon takes a new identity."""
        return (Leaving(0).record_key,) if self._attempt else ()

    # Requests from operators and clients

    def check_transferred(self, network: str, key: str) -> Refusal | None:
        """Returns the refusal for a key whose allocation was transferred to another daemon, or else None."""
        receiver = self._donor.grants.receiver_of(network, key)
        if receiver is None or self._local.allocations.get(network, key) is not None:
            return None
        if self._donor.grants.includes_key(network, key):
            detail = f"key {key} is being transferred to {receiver.name}. Try again in a moment"
            return Refusal(Reason.NOT_READY, detail)
        detail = (
            f"key {key} was transferred to {receiver.name}. Send the request there. If {receiver.name} "
            f'already had such a key, the new key is "{renamed_key(key, self._local.me.name)}"'
        )
        return Refusal(Reason.NOT_OWNER, detail)

    def check_request(self, request: Allocate) -> Refusal | None:
        """Returns a refusal if the key was transferred, or if the key is new and this daemon is leaving."""
        is_local_key = not (request.sticky or request.cluster_wide)  # any daemon can find the others
        refusal = self.check_transferred(request.network, request.key) if is_local_key else None
        allocation = self._local.allocations.get(request.network, request.key)
        if refusal is not None or not self.leaving or allocation is not None:
            return refusal
        return Refusal(Reason.NOT_READY, WHY_LEFT if self.left else WHY_LEAVING)

    def leave(self, request_id: int, now: float) -> list[Step]:
        """Starts to leave, or responds with the reason why that is impossible. The request is idempotent."""
        if self.leaving:
            return [Reply(request_id, self.progress())]
        if self._local.readiness.is_unconfirmed:
            return [
                Reply(request_id, Refusal(Reason.NOT_READY, unconfirmed_problem(self._local.me.name).detail))
            ]
        if not self._local.readiness.serving:
            detail = f"the daemon is not ready: {self._local.readiness.reason}"
            return [Reply(request_id, Refusal(Reason.NOT_READY, detail))]
        if why := self._obstacle_to_start():
            return [Reply(request_id, Refusal(Reason.CONFLICT, why))]
        self._attempt, self.leaving = self._attempt + 1, True
        self._accepts, self._done_since, self._wake_at = {}, math.inf, now
        steps: list[Step] = [Persist((Leaving(self._attempt),), (), Durability.HOST)]
        detail = (
            "this daemon is leaving the cluster: it has stopped allocating, and is transferring its ranges"
        )
        steps.append(Report.info("leaving", detail=detail))
        node_allocations = [
            allocation
            for allocation in self._local.allocations.starting_with(None, NODE)
            if is_node_key(allocation.key, self._local.me.name)
        ]
        steps += self._local.release_allocations(node_allocations, now)
        return [*steps, *self._continue_leave(now), Reply(request_id, self.progress())]

    def stay(self, request_id: int) -> list[Step]:
        """Cancels the leave, unless the daemon has already left. Transferred ranges do not return."""
        if self.left:
            detail = "this daemon has already left. Run weaveipam join to join again"
            return [Reply(request_id, Refusal(Reason.CONFLICT, detail))]
        steps: list[Step] = []
        if self.leaving:
            self.leaving, self._wake_at, self._local.changes.conditions = False, math.inf, True
            steps.append(Persist((Leaving(self._attempt, stays=True),), (), Durability.HOST))
            steps.append(Report.info("staying"))
            for member in self._membership.alive():
                steps += self._send_cancellation(member.peer, member.endpoint, self._attempt)
        return [*steps, Reply(request_id, self.progress())]

    def note_client_request(self) -> list[Step]:
        """Records a client's request, after which a daemon that has rejoined accepts ranges again."""
        if self._left_identity is None or self.leaving:
            return []
        earlier, self._left_identity = self._left_identity, None
        return [Persist((Left(earlier, used=True),), (), Durability.PROCESS)]

    def progress(self) -> LeaveProgress:
        """Returns the progress of the leave or, before a leave, its obstacles and planned transfers."""
        ranges = [addresses for _, addresses in owned(self._local)]
        receivers = self._receivers() if self.leaving else self._members()
        bundles = [] if self.left else plan(self._local, receivers, GRANTS_MAX)
        transfers = [
            (bundle.receiver, ring, addresses) for bundle in bundles for ring, addresses in bundle.parts
        ]
        if self.left:
            state = "left"
        elif self.leaving:
            state = "leaving"
        else:
            state = "staying"
        return LeaveProgress(
            peer=self._local.me,
            state=state,
            why=self._status_detail(),
            obstacles=tuple(obstacles(self._local)),
            addresses=sum(map(size_without_names, ranges)),
            ranges=sum(size_without_names(addresses) > 0 for addresses in ranges),
            transfers=tuple(
                PlannedTransfer(*transfer, count_within(self._local, *transfer[1:])) for transfer in transfers
            ),
            unacknowledged=self._donor.grants.count_by_receiver(),
            unheard=tuple(self._unconfirmed_members()) if self.leaving else (),
        )

    # Obstacles

    def _obstacle_to_start(self) -> str:
        """Returns why this daemon cannot start to leave, or an empty string if it can."""
        why = explain_blocked_start(self._local)
        if why or self._members():
            return why
        return (
            "no other member can be reached to take this daemon's ranges. Wait for one. To shut down the "
            "cluster, stop this daemon and delete its data directory"
        )

    def _status_detail(self) -> str:
        """Returns why the daemon cannot leave, or what its leave is waiting for, or else ""."""
        if self.left:
            return ""
        if not self.leaving:
            return self._obstacle_to_start()
        if not self._local.readiness.trusts_disk:
            return "is waiting for a member to respond after its start"
        return self._obstacle_to_finish() or "has transferred everything, and will exit shortly"

    def _obstacle_to_finish(self) -> str:
        """Returns why the leave is incomplete, or "" if everything is transferred and all members know."""
        if owned(self._local) and not self._receivers():
            if self._unconfirmed_members():
                return "is waiting for members to confirm the leave"
            return (
                "no member accepts this daemon's ranges: each one is unreachable, cordoned or leaving, or "
                "has allocated nothing since it rejoined"
            )
        why = (
            explain_blocked_transfer(self._local)
            if owned(self._local)
            else explain_blocked_finish(self._local)
        )
        if why:
            return why
        if self._donor.grants:
            names = listed([name for name, _ in self._donor.grants.count_by_receiver()])
            advice = self._local.advise({grant.receiver for grant in self._donor.grants.records()})
            return with_advice(f"is waiting for {names} to confirm the transfers", advice)
        if owned(self._local):
            return "is transferring its ranges"
        if self._must_stay:
            return "is waiting for the members to finish a decision, or to replace it as an elector"
        if self._unconfirmed_members():
            return f"is waiting for {listed(self._unconfirmed_members())} to confirm the leave"
        return "" if self._members() else "is waiting for another member to become reachable"

    def _unconfirmed_members(self) -> list[str]:
        """Returns the names of the reachable members that have not acknowledged the notice."""
        return [member.name for member in self._members() if member not in self._accepts]

    # Progress of the leave

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        return min(self._wake_at, self._check_departing_at) if self._local.departing else self._wake_at

    def wake(self, now: float) -> list[Step]:
        """Checks on other members that are leaving, and continues this daemon's own leave."""
        return [*self._check_departing_members(now), *self._continue_leave(now)]

    def _continue_leave(self, now: float) -> list[Step]:
        """Resends the notice to members that have not accepted, and advances the leave or finally exits."""
        if now < self._wake_at:
            return []
        if self.left:
            self._wake_at = self._stop_at if now < self._stop_at else math.inf
            return [] if now < self._stop_at else [Stop()]
        self._wake_at = now + self._local.settings.repeat_s
        unconfirmed = [member for member in self._membership.alive() if not self._accepts.get(member.peer)]
        steps: list[Step] = [
            SendMessage(member.endpoint, LeaveNotice(self._attempt))
            for member in self._rng.sample(unconfirmed, min(len(unconfirmed), NOTICES_MAX))
        ]
        return [*steps, *self.advance(now)]

    def follow_decisions(self, *, is_bound: bool) -> None:
        """Records whether a decision still needs this daemon, in which case the leave cannot finish yet."""
        self._must_stay = is_bound

    def advance(self, now: float) -> list[Step]:
        """Sends the grants that are possible now, and finishes the leave if nothing remains to be done."""
        if not self.leaving or self.left or not self._local.readiness.trusts_disk:
            return []
        batch_size = PAGES_PER_BATCH * self._local.settings.names_per_page
        if self._count_in_transit() >= batch_size:
            self._done_since = math.inf
            return []
        steps: list[Step] = []
        capacity = GRANTS_MAX - len(self._donor.grants)
        bundles = plan(self._local, self._receivers(), capacity) if capacity > 0 else []
        for bundle in next_batch(self._local, bundles, batch_size):
            steps += self._donor.transfer(bundle, now)
        if self._obstacle_to_finish():
            self._done_since = math.inf
            return steps
        self._done_since = min(self._done_since, now)
        if now < self._done_since + self._local.settings.leave_pause_s:
            self._wake_at = min(self._wake_at, self._done_since + self._local.settings.leave_pause_s)
            return steps
        return [*steps, *self._finish(now)]

    def _count_in_transit(self) -> int:
        """Returns the number of allocations that reachable members have yet to acknowledge."""
        grants = [grant for grant in self._donor.grants.records() if grant.allocations]
        members = self._members() if grants else ()
        return sum(len(grant.allocations) for grant in grants if grant.receiver in members)

    def _finish(self, now: float) -> list[Step]:
        """Records that the leave is complete, and schedules the exit."""
        self.left = True
        self._wake_at, self._stop_at = now, now + self._local.settings.leave_pause_s
        detail = "this daemon has transferred all its ranges, and is exiting"
        return [FinishLeave(), Report.info("left", detail=detail)]

    def _members(self) -> list[Peer]:
        """Returns the reachable members that are not being removed."""
        return [
            member.peer
            for member in self._membership.alive()
            if not self._local.trust.is_excluded(member.peer)
        ]

    def _receivers(self) -> list[Peer]:
        """
        Returns the members that have accepted ranges, and that may still receive them.

        A member with unconfirmed keys is the last resort. It may have an outdated copy of a key that is in
        use here. It would then rename the current allocation, and give its client the old addresses.
        """
        staying = (member for member in self._members() if member not in self._local.departing)
        willing = [
            member
            for member in staying
            if self._accepts.get(member) and self._local.trust.may_receive(member)
        ]
        preferred = [member for member in willing if member not in self._with_unconfirmed_keys]
        return preferred if preferred or self._unconfirmed_members() else willing

    # Messages from other members

    def hear(
        self, header: Header, message: LeaveNotice | LeaveNoticeAck | LeaveCancelled, now: float
    ) -> list[Step]:
        """Handles a message about another member's leave, or about this daemon's own."""
        match message:
            case LeaveNotice():
                return self._handle_notice(header, message, now)
            case LeaveNoticeAck():
                return self._handle_notice_ack(header, message, now)
            case LeaveCancelled():
                return self._handle_cancellation(header, message, now)

    def _handle_notice(self, header: Header, notice: LeaveNotice, now: float) -> list[Step]:
        """Persists that a member is leaving, and acknowledges its notice once no grant to it is pending."""
        peer = header.sender
        if not self._local.readiness.serving:
            return []  # this daemon may not change its ring yet, and the member will retry
        self._check_departing_at = now + self._local.settings.member_check_s
        steps: list[Step] = []
        if self._local.departing.get(peer, 0) < notice.attempt:  # otherwise it is a duplicate, or late
            steps += note_departing(self._local, peer, notice.attempt)
        return [*steps, *self.confirm_leaving(peer, header.endpoint)]

    def confirm_leaving(self, peer: Peer, endpoint: Endpoint) -> list[Step]:
        """
        Acknowledges a member's leave, unless a grant to that member is still pending.

        A member that has cancelled its leave responds with `LeaveCancelled`.
        """
        if self._donor.grants.has_grant_to(peer):
            return []  # the member will retry
        attempt = self._local.departing[peer]
        allocations = self._local.allocations
        has_unconfirmed_keys = allocations.receipts.has_unverified or any(
            allocation.durable for allocation in allocations.with_labels((UNCONFIRMED,), None)
        )
        return [SendMessage(endpoint, LeaveNoticeAck(attempt, self.wants_ranges, has_unconfirmed_keys))]

    def _handle_notice_ack(self, header: Header, response: LeaveNoticeAck, now: float) -> list[Step]:
        if not self.leaving:
            return self._send_cancellation(header.sender, header.endpoint, response.attempt)
        if response.attempt != self._attempt:
            return []
        self._accepts[header.sender] = response.accepts_addresses
        if response.has_unconfirmed_keys:
            self._with_unconfirmed_keys.add(header.sender)
        else:
            self._with_unconfirmed_keys.discard(header.sender)
        return self.advance(now)

    def _send_cancellation(self, peer: Peer, endpoint: Endpoint, attempt: int) -> list[Step]:
        """
        Tells a member that the leave is cancelled, unless a grant to that member is still pending.

        The member must have all grants first. Otherwise it would stop awaiting them, and use their addresses
        as if they came from a daemon that stays.
        """
        if self._donor.grants.has_grant_to(peer):
            return []
        return [SendMessage(endpoint, LeaveCancelled(attempt))]

    def handle_grant_ack(self, header: Header, now: float) -> list[Step]:
        """Continues the leave, or its cancellation, after a member has acknowledged a grant."""
        if self._attempt and not self.leaving:
            return self._send_cancellation(header.sender, header.endpoint, self._attempt)
        return self.advance(now)

    def _handle_cancellation(self, header: Header, message: LeaveCancelled, now: float) -> list[Step]:
        """Handles a member's cancellation of its leave."""
        if self._local.departing.get(header.sender) != message.attempt:
            return []
        return self._forget_departing(header.sender, now)

    def _check_departing_members(self, now: float) -> list[Step]:
        """Forgets the members that have left, and periodically checks that the others are still leaving."""
        departing = self._local.departing
        left = [peer for peer in departing if self._membership.state_of(peer) is MemberState.LEFT]
        steps = [step for peer in left for step in self._forget_departing(peer, now)]
        if departing and now >= self._check_departing_at:
            self._check_departing_at = now + self._local.settings.member_check_s
            for member in self._membership.alive():
                if member.peer in departing:  # its cancellation may have been lost
                    steps += self.confirm_leaving(member.peer, member.endpoint)
        return steps

    def _forget_departing(self, peer: Peer, now: float) -> list[Step]:
        """Stops treating a member as leaving, unless one of its grants is still awaited."""
        if any(run.author == peer for _, run in self._local.rings.owned()):
            return []
        return forget_departed(self._local, peer, now)
