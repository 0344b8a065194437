"""
Leaving the cluster: a daemon transfers everything that it owns to other members, and then ends.

1. It stores that it leaves, and tells every member (`LeaveNotice`).
2. Each member stores that too, gives it nothing from then on, and answers. So no grant can arrive later.
3. It transfers its ranges to members that have answered. `leave_plan` chooses the receiver of each range.
   Allocations and cooldowns travel in the grants, so receivers use a range only once its grant has arrived.
4. It has left when it owns nothing, all grants are acknowledged, and all reachable members have answered.
   This is on disk before any member hears of it.

A daemon that is killed while it leaves goes on leaving after a restart.

Only this daemon can release the addresses of its pods. So it refuses to leave while pods have addresses here.
Durable allocations are transferred. Those of the node itself (`is_of_node`) are released.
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
from weaveipam.core.protocol.keys import is_of_node
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.transfer import LeaveCancelled, LeaveNotice, LeaveNoticeAck
from weaveipam.core.protocol.name_pools import size_without_names
from weaveipam.core.protocol.records import Leaving, Left, Record, RecordKey
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.membership import LeaveProgress, PlannedTransfer
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.allocation_manager import AllocationManager
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, with_advice
from weaveipam.core.transfer.defragment import GIFTS_MAX
from weaveipam.core.transfer.donor import Donor
from weaveipam.core.transfer.grant_contents import forget_departed, note_departing
from weaveipam.core.transfer.leave_obstacles import obstacles, owned, why_not_begin, why_not_end, why_not_give
from weaveipam.core.transfer.leave_plan import plan

WHY_LEAVING = (
    "this daemon is leaving the cluster. Ask another daemon, or keep this one with weaveipam leave --cancel"
)
WHY_LEFT = "this daemon has left the cluster. Ask another daemon"
NOTICES_MAX = 64
"""Members that are told at a time, so that a large cluster does not answer all at once."""


class Leaver:
    """Lets this daemon leave the cluster, and keeps track of other members that leave."""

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
        """The number of the last attempt to leave. 0: there was none."""
        self.leaving = False
        """Whether this daemon is leaving, or has left."""
        self._is_bound = False
        """Whether decisions still need this daemon, so that it must not end."""
        self.left = False
        """Whether everything is transferred. The daemon only tells the others that it has left."""
        self._left_identity: Peer | None = None
        """The previous identity, if it has left and no client has asked for an address since."""
        self._accepts: dict[Peer, bool] = {}
        """The members that have answered the notice, and whether they accept ranges."""
        self._wake_at = math.inf
        self._ask_at = 0.0
        """When to ask leaving members whether they still leave."""
        self._done_since = math.inf
        """Since when nothing is left to do. The daemon waits `linger_s` before it ends."""
        self._stop_at = math.inf

    @property
    def is_back(self) -> bool:
        """
        Whether the previous identity has left, and no client has asked for an address since.

        Such a daemon asks for no ranges: it may have been restarted on a host that will soon be deleted.
        """
        return self._left_identity is not None

    @property
    def wants_ranges(self) -> bool:
        """Whether this daemon takes addresses that no client here waits for."""
        goes = self.leaving or self.is_back or self._local.cordons.here
        return self._local.readiness.admitted and not goes

    def restore(self, records: Iterable[Record], now: float) -> None:
        """Continue with the state on disk."""
        for record in records:
            if isinstance(record, Leaving):
                self._attempt, self.leaving = record.attempt, not record.stays
                self._wake_at = now if self.leaving else math.inf
            elif isinstance(record, Left) and not record.used:
                self._left_identity = record.peer

    def identity_keys(self) -> tuple[RecordKey, ...]:
        """The records to delete when this daemon takes a new identity."""
        return (Leaving(0).record_key,) if self._attempt else ()

    # Requests of operators and clients

    def transferred(self, network: str, key: str) -> Refusal | None:
        """Why a key's request is refused here: its allocation was transferred. None if it was not."""
        receiver = self._donor.grants.receiver_of(network, key)
        if receiver is None or self._local.allocations.get(network, key) is not None:
            return None
        if self._donor.grants.includes_key(network, key):
            detail = f"key {key} is being transferred to {receiver.name}. Try again in a moment"
            return Refusal(Reason.NOT_READY, detail)
        detail = f"key {key} was transferred to {receiver.name}. Ask that daemon"
        return Refusal(Reason.NOT_OWNER, detail)

    def refuses(self, request: Allocate) -> Refusal | None:
        """Why an allocation is refused: this daemon leaves, or has transferred the key's allocation."""
        refusal = None if request.sticky else self.transferred(request.network, request.key)
        allocation = self._local.allocations.get(request.network, request.key)
        if refusal is not None or not self.leaving or allocation is not None:
            return refusal
        return Refusal(Reason.NOT_READY, WHY_LEFT if self.left else WHY_LEAVING)

    def leave(self, request_id: int, now: float) -> list[Step]:
        """Begin to leave, or answer why that is impossible. Repeating the request changes nothing."""
        if self.leaving:
            return [Reply(request_id, self.departure())]
        if not self._local.readiness.serving:
            detail = f"the daemon is not ready: {self._local.readiness.reason}"
            return [Reply(request_id, Refusal(Reason.NOT_READY, detail))]
        if why := self._why_not_begin():
            return [Reply(request_id, Refusal(Reason.CONFLICT, why))]
        self._attempt, self.leaving = self._attempt + 1, True
        self._accepts, self._done_since, self._wake_at = {}, math.inf, now
        steps: list[Step] = [Persist((Leaving(self._attempt),), (), Durability.HOST)]
        detail = "this daemon leaves the cluster: it allocates nothing, and transfers its ranges"
        steps.append(Report.info("leaving", detail=detail))
        own = [
            allocation
            for allocation in self._local.allocations
            if is_of_node(allocation.key, self._local.me.name)
        ]
        steps += AllocationManager(self._local).release(own, now)
        return [*steps, *self._repeat(now), Reply(request_id, self.departure())]

    def stay(self, request_id: int) -> list[Step]:
        """Cancel the leave, unless the daemon has left already. Transferred ranges do not come back."""
        if self.left:
            detail = "this daemon has left already. Run weaveipam join to join again"
            return [Reply(request_id, Refusal(Reason.CONFLICT, detail))]
        steps: list[Step] = []
        if self.leaving:
            self.leaving, self._wake_at, self._local.changes.conditions = False, math.inf, True
            steps.append(Persist((Leaving(self._attempt, stays=True),), (), Durability.HOST))
            steps.append(Report.info("staying"))
            for neighbour in self._membership.alive():
                steps += self._tell_staying(neighbour.peer, neighbour.endpoint, self._attempt)
        return [*steps, Reply(request_id, self.departure())]

    def client_asked(self) -> list[Step]:
        """Note a client's request. After it, a daemon that is back from a leave asks for ranges again."""
        if self._left_identity is None or self.leaving:
            return []
        earlier, self._left_identity = self._left_identity, None
        return [Persist((Left(earlier, used=True),), (), Durability.PROCESS)]

    def departure(self) -> LeaveProgress:
        """The progress of the leave. Before a leave: its obstacles, and the transfers that it would make."""
        ranges = [addresses for _, addresses in owned(self._local)]
        receivers = self._receivers() if self.leaving else self._members()
        bundles = [] if self.left else plan(self._local, receivers, GIFTS_MAX)
        gifts = [(bundle.receiver, ring, addresses) for bundle in bundles for ring, addresses in bundle.parts]
        return LeaveProgress(
            peer=self._local.me,
            state="left" if self.left else "leaving" if self.leaving else "staying",
            why=self._why(),
            obstacles=tuple(obstacles(self._local)),
            addresses=sum(map(size_without_names, ranges)),
            ranges=sum(size_without_names(addresses) > 0 for addresses in ranges),
            gifts=tuple(
                PlannedTransfer(*gift, len(self._local.allocations.within(*gift[1:]))) for gift in gifts
            ),
            unacknowledged=self._donor.grants.count_by_receiver(),
            unheard=tuple(self._unheard()) if self.leaving else (),
        )

    # Obstacles

    def _why_not_begin(self) -> str:
        """Why this daemon cannot begin to leave. Empty if it can."""
        why = why_not_begin(self._local)
        if why or self._members():
            return why
        return (
            "no other member can be reached to take this daemon's ranges. Wait for one. To end the cluster, "
            "stop this daemon and delete its data directory"
        )

    def _why(self) -> str:
        """Why the daemon cannot leave, or what a leave waits for. Empty if nothing is in the way."""
        if self.left:
            return ""
        if not self.leaving:
            return self._why_not_begin()
        if not self._local.readiness.serving:
            return "waits for a member to answer after the start"
        return self._why_not_done() or "has transferred everything, and ends in a moment"

    def _why_not_done(self) -> str:
        """Why the leave is not complete. Empty: everything is transferred, and all members know of it."""
        if owned(self._local) and not self._receivers():
            if self._unheard():
                return "waits for members to confirm the leave"
            return (
                "no member accepts this daemon's ranges: all are unreachable, are cordoned, leave too, or"
                " are back from a leave and have allocated nothing since"
            )
        why = why_not_give(self._local) if owned(self._local) else why_not_end(self._local)
        if why:
            return why
        if self._donor.grants:
            names = listed([name for name, _ in self._donor.grants.count_by_receiver()])
            advice = self._local.advise({grant.receiver for grant in self._donor.grants.records()})
            return with_advice(f"waits until {names} confirm the transfers", advice)
        if owned(self._local):
            return "transfers its ranges"
        if self._is_bound:
            return "waits for a decision of the members, or for their choice of who keeps the roster after it"
        if self._unheard():
            return f"waits until {listed(self._unheard())} confirm the leave"
        return "" if self._members() else "waits until another member can be reached"

    def _unheard(self) -> list[str]:
        """The names of the members that have not answered the notice."""
        return [member.name for member in self._members() if member not in self._accepts]

    # Going on

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when `wake` has something to do."""
        return min(self._wake_at, self._ask_at) if self._local.departing else self._wake_at

    def wake(self, now: float) -> list[Step]:
        """Follow the leaves of other members, and go on with that of this daemon."""
        return [*self._forget_left(now), *self._repeat(now)]

    def _repeat(self, now: float) -> list[Step]:
        """Tell members that have not answered, transfer what is possible, and end if nothing is left."""
        if now < self._wake_at:
            return []
        if self.left:
            self._wake_at = self._stop_at if now < self._stop_at else math.inf
            return [] if now < self._stop_at else [Stop()]
        self._wake_at = now + self._local.settings.repeat_s
        unconfirmed = [
            neighbour for neighbour in self._membership.alive() if not self._accepts.get(neighbour.peer)
        ]
        steps: list[Step] = [
            SendMessage(neighbour.endpoint, LeaveNotice(self._attempt))
            for neighbour in self._rng.sample(unconfirmed, min(len(unconfirmed), NOTICES_MAX))
        ]
        return [*steps, *self.advance(now)]

    def follow_decisions(self, *, is_bound: bool) -> None:
        """Note whether this node takes part in a decision that is not complete: it must not leave before."""
        self._is_bound = is_bound

    def advance(self, now: float) -> list[Step]:
        """Send the grants that are possible now, and finish the leave if nothing is left."""
        if not self.leaving or self.left or not self._local.readiness.serving:
            return []
        steps: list[Step] = []
        room = GIFTS_MAX - len(self._donor.grants)
        bundles = plan(self._local, self._receivers(), room) if room > 0 else []
        for bundle in bundles:
            steps += self._donor.transfer(bundle, now)
        if self._why_not_done():
            self._done_since = math.inf
            return steps
        self._done_since = min(self._done_since, now)
        if now < self._done_since + self._local.settings.leave_pause_s:
            self._wake_at = min(self._wake_at, self._done_since + self._local.settings.leave_pause_s)
            return steps
        return [*steps, *self._finish(now)]

    def _finish(self, now: float) -> list[Step]:
        self.left = True
        self._wake_at, self._stop_at = now, now + self._local.settings.leave_pause_s
        detail = "other members have all ranges of this daemon. It ends now"
        return [FinishLeave(), Report.info("left", detail=detail)]

    def _members(self) -> list[Peer]:
        return [
            neighbour.peer
            for neighbour in self._membership.alive()
            if not self._local.trust.is_excluded(neighbour.peer)
        ]

    def _receivers(self) -> list[Peer]:
        staying = (member for member in self._members() if member not in self._local.departing)
        return [
            member
            for member in staying
            if self._accepts.get(member) and self._local.trust.may_receive(member)
        ]

    # Messages of members

    def hear(
        self, header: Header, message: LeaveNotice | LeaveNoticeAck | LeaveCancelled, now: float
    ) -> list[Step]:
        """Handle a message about a leave: of another member, or of this daemon."""
        match message:
            case LeaveNotice():
                return self._note_leaving(header, message, now)
            case LeaveNoticeAck():
                return self._confirmed(header, message, now)
            case LeaveCancelled():
                return self._staying(header, message, now)

    def _note_leaving(self, header: Header, notice: LeaveNotice, now: float) -> list[Step]:
        """Store that a member leaves. Answer once no grant to it is open."""
        peer = header.sender
        if not self._local.readiness.serving:
            return []  # this daemon may not change its ring yet; the member asks again
        self._ask_at = now + self._local.settings.member_check_s
        steps: list[Step] = []
        if self._local.departing.get(peer, 0) < notice.attempt:  # else it is a repeat, or late
            steps += note_departing(self._local, peer, notice.attempt)
        return [*steps, *self.confirm_leaving(peer, header.endpoint)]

    def confirm_leaving(self, peer: Peer, endpoint: Endpoint) -> list[Step]:
        """Acknowledge a member's leave, unless a grant to it is open. If it has cancelled, it says so."""
        if self._donor.grants.has_grant_to(peer):
            return []  # the member asks again
        attempt = self._local.departing[peer]
        return [SendMessage(endpoint, LeaveNoticeAck(attempt, self.wants_ranges))]

    def _confirmed(self, header: Header, response: LeaveNoticeAck, now: float) -> list[Step]:
        if not self.leaving:
            return self._tell_staying(header.sender, header.endpoint, response.attempt)
        if response.attempt != self._attempt:
            return []
        self._accepts[header.sender] = response.takes
        return self.advance(now)

    def _tell_staying(self, peer: Peer, endpoint: Endpoint, attempt: int) -> list[Step]:
        """
        Tell a member that the leave is cancelled.

        This waits until it has all grants: it must not take them for those of a member that stays.
        """
        return (
            [] if self._donor.grants.has_grant_to(peer) else [SendMessage(endpoint, LeaveCancelled(attempt))]
        )

    def acknowledged(self, header: Header, now: float) -> list[Step]:
        """A member has received a grant, so the leave may continue."""
        if self._attempt and not self.leaving:
            return self._tell_staying(header.sender, header.endpoint, self._attempt)
        return self.advance(now)

    def _staying(self, header: Header, message: LeaveCancelled, now: float) -> list[Step]:
        """A member has cancelled its leave."""
        if self._local.departing.get(header.sender) != message.attempt:
            return []
        return self._forget(header.sender, now)

    def _forget_left(self, now: float) -> list[Step]:
        """Delete the records of members that have left, and ask the others whether they still leave."""
        departing = self._local.departing
        left = [peer for peer in departing if self._membership.state_of(peer) is MemberState.LEFT]
        steps = [step for peer in left for step in self._forget(peer, now)]
        if departing and now >= self._ask_at:
            self._ask_at = now + self._local.settings.member_check_s
            for neighbour in self._membership.alive():
                if neighbour.peer in departing:  # its cancellation may have been lost
                    steps += self.confirm_leaving(neighbour.peer, neighbour.endpoint)
        return steps

    def _forget(self, peer: Peer, now: float) -> list[Step]:
        """Stop treating a member as leaving, unless one of its grants is still awaited."""
        if any(run.author == peer for _, run in self._local.rings.owned()):
            return []
        return forget_departed(self._local, peer, now)
