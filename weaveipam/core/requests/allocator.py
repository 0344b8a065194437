"""
The addresses of one node: answers clients, and exchanges addresses with other members.

`Allocator` passes each request and message to the part that handles it, and then tells the other parts what
changed. All rely on the order of the steps: first store a change, then tell members, then answer clients.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from random import Random

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.forming.new_identity import lost_statement
from weaveipam.core.forming.rollback import RollbackWitness
from weaveipam.core.protocol.effects import Notify, Persist, Reply, Report, Step, TakeNewIdentity, Tell
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.membership import FreeHint
from weaveipam.core.protocol.messages.names import NameMessage
from weaveipam.core.protocol.messages.transfer import (
    CordonNotice,
    CordonNoticeAck,
    Grant,
    GrantAck,
    LeaveCancelled,
    LeaveNotice,
    LeaveNoticeAck,
    PieceFindings,
    PieceRequest,
    PieceSurvey,
    SpaceRefusal,
    SpaceRequest,
    TransferMessage,
)
from weaveipam.core.protocol.name_pools import range_in_words
from weaveipam.core.protocol.notifications import Ready
from weaveipam.core.protocol.records import Leased, PendingGrant, Record, RecordKey, RollbackMark
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Released
from weaveipam.core.protocol.requests.membership import Leave, Stay
from weaveipam.core.protocol.values import Birth, Pool, RingId
from weaveipam.core.requests.clients import ClientRequests
from weaveipam.core.requests.cluster_keys import ClusterKeys
from weaveipam.core.requests.confirmation import Confirmation
from weaveipam.core.requests.name_claims import NameClaims
from weaveipam.core.requests.name_releases import NameReleases
from weaveipam.core.requests.node_block_limits import NodeBlockLimits
from weaveipam.core.requests.shared_leases import join
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.neighbours import Neighbours
from weaveipam.core.state.rings import RingChange
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.state.sticky_names import is_name_address, name_place
from weaveipam.core.transfer.cordon import Cordon
from weaveipam.core.transfer.donor_choice import DonorChoice
from weaveipam.core.transfer.gateway_claims import GatewayClaims
from weaveipam.core.transfer.give import Giver
from weaveipam.core.transfer.grant_contents import (
    accept_contents,
    end_stale_waits,
    is_accepted_whole,
    is_withheld,
    parts_of,
)
from weaveipam.core.transfer.leave import WHY_LEAVING, Leaver
from weaveipam.core.transfer.node_block_claims import NodeBlockClaims
from weaveipam.core.transfer.peer_requests import PeerRequests
from weaveipam.core.transfer.reclaim import Reclaimer
from weaveipam.core.transfer.refill import Refiller
from weaveipam.core.transfer.search import Searches
from weaveipam.core.transfer.space_query import SpaceQuery, helps
from weaveipam.core.transfer.waiting_clients import WaitingClients


class Allocator:
    """The entry point for all requests and messages about the addresses of one node."""

    def __init__(
        self, me: Peer, settings: AllocationSettings, neighbours: Neighbours, rng: Random, process: int
    ) -> None:
        self._neighbours = neighbours
        self.local = LocalState(me, settings)
        self.readiness = self.local.readiness
        self.waiting = WaitingClients()
        self.giver = Giver(neighbours, rng, self.local)
        self.rollback = RollbackWitness(me, settings, neighbours, process, self.readiness)
        self.reclaimer = Reclaimer(neighbours, rng, self.local, self.giver)
        self.leaver = Leaver(neighbours, rng, self.local, self.giver)
        self._cordon = Cordon(neighbours, rng, self.local, self.giver, self.leaver)
        self._peer_requests = PeerRequests(neighbours, rng, self.local)
        self._claims = NodeBlockClaims(neighbours, rng, self.local, self.leaver, self._peer_requests)
        self._known_blocks = self._claims.state
        self._refiller = Refiller(neighbours, rng, self.local, self.giver.home_ranges, self.leaver)
        self._searches = Searches(
            rng,
            self._peer_requests,
            DonorChoice(neighbours, rng, self.local),
            self.local,
            self._refiller,
            self.waiting,
        )
        confirmation = Confirmation(self.local, self.reclaimer, neighbours)
        self._cluster_keys = ClusterKeys(self.local, self.waiting, self.giver, self.rollback, confirmation)
        self.names = NameClaims(neighbours, rng, self.local, self.waiting, self.rollback)
        self.name_releases = NameReleases(self.local, self.names)
        self.clients = ClientRequests(
            self.local,
            self.waiting,
            self._searches,
            self.giver,
            self.rollback,
            confirmation,
            NodeBlockLimits(self.local, self._claims),
            self.names,
        )
        self._gateway_claims = GatewayClaims(self.local, self._peer_requests, self.clients.gateways)

    @property
    def serving(self) -> bool:
        """Whether requests are answered. Until then, they wait."""
        return self.readiness.serving

    def restore(
        self, birth: Birth, pools: Iterable[Pool], records: Sequence[Record], now: float
    ) -> list[Step]:
        """Load the state from the records of the store. Unacknowledged grants are sent again."""
        few = [record for record in records if not isinstance(record, Leased)]  # there may be a million
        self.giver.grants.restore((record for record in few if isinstance(record, PendingGrant)), now)
        self.leaver.restore(few, now)
        self.rollback.restore((record for record in few if isinstance(record, RollbackMark)), now)
        return [*self.local.restore(birth, pools, records, now), *end_stale_waits(self.local, now)]

    def serve(self, now: float) -> list[Step]:
        """Begin to answer requests, the waiting ones first."""
        self.readiness.serving = True
        self.giver.defragment_timer.start(now)
        if self.local.leases:  # the last process may have stopped before it counted the last one
            self.rollback.note_allocation(now)
        noted = self.local.record_cooldowns()
        steps: list[Step] = [] if noted is None else [noted]
        return [*steps, *self._begin(now)]

    def admit(self, now: float) -> list[Step]:
        """Note that this daemon is admitted, and begin to ask members for addresses."""
        self.readiness.admitted = True
        self.reclaimer.ask_soon(now)
        return self._begin(now) if self.serving else []

    def _begin(self, now: float) -> list[Step]:
        ready: list[Step] = [Report.info("ready"), Notify(Ready())] if self.readiness.admitted else []
        return [*ready, *self._retry_all(now)]

    def follow_pools(self, now: float) -> list[Step]:
        """The pools have changed: end searches in removed pools, and try waiting requests again."""
        self._searches.follow_pools()
        if self.serving and self.readiness.admitted:
            self._refiller.take_turns(now)
        self.giver.defragment_timer.start(now)
        return self._retry_all(now) if self.serving else []

    def follow_name_owners(self, now: float) -> list[Step]:
        """After a decision, search again for the names that clients wait for: owners may have changed."""
        queries = dict.fromkeys(client.query for client in self.waiting if name_place(client.request))
        for query in queries:
            if query is not None and is_name_address(query.within):
                self._searches.cancel(query)
        return [*self.clients.retry(now, queries), *self._retry(now)] if queries else []

    def follow_pod_cidrs(self, ranges: Iterable[tuple[Family, Range]], now: float) -> list[Step]:
        """Set the `podCIDRs` of this node, and take them as its blocks."""
        self.local.pod_cidrs = dict(ranges)
        return self._retry_all(now) if self.serving else []

    def follow_labels(self, labels: Iterable[tuple[str, str]], now: float) -> list[Step]:
        """Set the labels of this node in Kubernetes, and try waiting requests again."""
        self.local.set_object_labels(labels)
        self.giver.defragment_timer.start(now)
        return self._retry_all(now) if self.serving else []

    def follow_cordon(self, now: float, *, cordoned: bool) -> list[Step]:
        """Begin or end a cordon. A cordoned daemon gives its free addresses away, and does not refill."""
        steps = self._cordon.change(now, cordoned=cordoned)
        return [*steps, *self._searches.refill_all(now)] if self.serving else steps

    def follow_lateness(self, round_trip_s: float) -> None:
        """Wait this many seconds longer for answers of donors. Only with 0 does this daemon defragment."""
        self._peer_requests.round_trip_s = round_trip_s

    def _retry_all(self, now: float) -> list[Step]:
        """Try all waiting requests again, and ask for all addresses that this node needs."""
        steps = [*self._claims.follow(now), *self.clients.retry(now), *self._searches.refill_all(now)]
        return [*steps, *self._retry(now)]

    def _retry(self, now: float, changes: Iterable[RingChange] = ()) -> list[Step]:
        """
        Try the requests again that may get addresses now.

        These are the requests that `changes` may help, and those whose search has ended. If this node got or
        lost a block, they are all requests.
        """
        steps: list[Step] = []
        if self._claims.state != self._known_blocks:
            self._known_blocks = self._claims.state
            steps += self.clients.retry(now)
        ready = self._helped([change for change in changes if change.gained])
        while ready := ready.union(self._searches.take_queries_to_retry()):
            steps += self.clients.retry(now, ready)
            steps += self._searches.wake(now)
            ready = frozenset()
        return steps

    def _helped(self, gained: Sequence[RingChange]) -> frozenset[SpaceQuery | None]:
        """The queries of waiting requests that gained addresses may match."""
        queries = {waiting.query for waiting in self.waiting} if gained else set()
        return frozenset(
            query for query in queries if query is None or any(helps(change, query) for change in gained)
        )

    def identity_records(self) -> tuple[RecordKey, ...]:
        """The keys of the records to delete when this daemon takes a new identity."""
        ours = (*self.local.identity_keys(), *self.giver.grants.keys(), *self.rollback.identity_keys())
        return (*ours, *self.leaver.identity_keys())

    # The clients' side

    def allocate(self, request_id: int, request: Allocate, now: float) -> list[Step]:
        """Answer at once, or let the request wait for addresses."""
        if request.at:
            self.local.clock_offset_s = request.at - now
        steps = self.leaver.client_asked()
        refusal = self.leaver.refuses(request)
        if refusal is not None:
            return [*steps, Reply(request_id, refusal)]
        steps += self.clients.allocate(request_id, request, now)
        if self.giver.home_ranges.name(request) and self.serving:
            steps += self._searches.refill_all(now)
        return [*steps, *self._retry(now)]

    def release(self, request_id: int, request: Release, now: float) -> list[Step]:
        """Release the addresses of a key, or one address. For a sticky name, the answer comes later."""
        steps: list[Step] = []
        for step in self.release_here(request_id, request, now):
            if isinstance(step, Reply) and isinstance(step.answer, Released):
                steps += self.name_releases.answer(
                    request, step.answer, step, partial(Reply, request_id), now
                )
            else:
                steps.append(step)
        return steps

    def release_here(self, request_id: int, request: Release, now: float) -> list[Step]:
        """As `release`, but the answer comes at once. Pass it through `name_releases`."""
        handed = None if request.key is None else self.leaver.transferred(request.network, request.key)
        if handed is not None:
            return [Reply(request_id, handed)]
        if request.key is not None and request.address is not None:
            family, address = request.address
            held = self.local.leases.at(RingId(request.network, family), address)
            if held is None or held.key != request.key:
                return [Reply(request_id, Refusal(Reason.NOT_FOUND, "the key no longer has this address"))]
        return self.clients.release(request_id, request, now)

    def leave(self, request_id: int, request: Leave | Stay, now: float) -> list[Step]:
        """Handle `Leave`, which also refuses all waiting requests, or `Stay`, which cancels a leave."""
        if isinstance(request, Stay):
            return [*self.leaver.stay(request_id), *(self._searches.refill_all(now) if self.serving else ())]
        steps = self.leaver.leave(request_id, now)
        return [*steps, *(self.clients.refuse_waiting(WHY_LEAVING) if self.leaver.leaving else ())]

    # The peers' side

    def learn(self, ownership: Ownership, now: float) -> list[Step]:
        """Merge a member's statements about owners, and publish those that were new here."""
        if self.local.rings.knows(ownership):
            return []
        trusted = self.local.trusted(ownership)
        if trusted is None:
            return [Report.warning("bad-statement", ring=str(ownership.ring))]
        change = self.local.merge(ownership.ring, trusted)
        unknown = lost_statement(self.local.me, change)
        if unknown is not None:
            text = range_in_words(ownership.ring.family, Range(unknown.start, unknown.stop))
            return [
                TakeNewIdentity(
                    f"members know what this daemon once said of {text}, and its own store does not"
                )
            ]
        for addresses in change.gained:
            # A cordoned member also gives cooling addresses, and 0.2.0 does not mark the address of a name.
            is_of_name = addresses.size == 1 and self.clients.may_bring_names(now)
            if is_of_name or any(
                self.local.cordons.has(run.author, now) for run in trusted.within(addresses)
            ):
                self.local.start_cooldown(ownership.ring, addresses, now)
        cooling = self.local.record_cooldowns() if change.gained else None
        steps = [*change.writes, *([] if cooling is None else [cooling])]
        return [*steps, *self._announce(change, now), *self._retry(now, [change])]

    def _announce(self, change: RingChange, now: float) -> list[Step]:
        if change.gained or change.lost:
            self.giver.defragment_timer.start(now)
        return self.local.announce(change, now)

    def receive(self, header: Header, message: TransferMessage, now: float) -> list[Step]:
        """Handle a message of another member about its addresses or those of this node."""
        match message:
            case SpaceRequest():
                return self._give(header, message, now)
            case Grant():
                return self._granted(header, message, now)
            case GrantAck():
                steps = self.giver.grants.acknowledged(message.grant, header.sender)
                return [*steps, *self.leaver.acknowledged(header, now)]
            case SpaceRefusal():
                return self._refused(header, message, now)
            case PieceSurvey():
                return self.giver.survey(header, message)
            case PieceRequest():
                return self.giver.give_piece(header, message, now)
            case PieceFindings():
                return [*self._peer_requests.receive(header.sender, message, now), *self._retry(now)]
            case LeaveNotice() | LeaveNoticeAck() | LeaveCancelled():
                return self._hear_of_leaving(header, message, now)
            case CordonNotice() | CordonNoticeAck():
                return self._cordon.hear(header, message, now)

    def hear_of_names(self, header: Header, message: NameMessage, now: float) -> list[Step]:
        """Handle a message about the records of names."""
        return [*self.names.receive(header, message, now), *self._retry_stored_names(now)]

    def _retry_stored_names(self, now: float) -> list[Step]:
        steps = self.name_releases.take_due(now)
        if not self.names.take_progress():
            return steps
        return [*steps, *self.clients.retry_unconfirmed(now), *self._retry(now)]

    def _give(self, header: Header, request: SpaceRequest, now: float) -> list[Step]:
        """Grant addresses to a member that asks, or refuse."""
        if request.key:
            steps = self.reclaimer.answer(header, request, now)
        elif is_name_address(request.within):
            steps = self._cluster_keys.answer(header, request, now)
        else:
            steps = self.giver.give(header, request, now)
        if header.sender in self.local.departing:
            steps += self.leaver.confirm_leaving(header.sender, header.endpoint)
        return steps

    def _granted(self, header: Header, grant: Grant, now: float) -> list[Step]:
        """
        Store the addresses of a grant, acknowledge it, and try the requests that wait for them.

        A repeated grant is only acknowledged again. A node that is leaving transfers the addresses further,
        and one that has left does not answer.
        """
        parts = parts_of(grant)
        if self.leaver.left or not all(part.runs for part in parts):  # no member sends an empty grant
            return []
        trusted = [self.local.trusted(part) for part in parts]
        if None in trusted or any(run.owner != self.local.me for part in parts for run in part.runs):
            # Invalid, or sent to an earlier identity: learn what is valid, but do not acknowledge it.
            return [step for part in parts for step in self.learn(part, now)]
        if not is_accepted_whole(parts, trusted) or is_withheld(self.local, grant):
            return []  # not trusted, or too early: its sender repeats it
        changes = [
            self.local.merge(part.ring, ring) for part, ring in zip(parts, trusted, strict=True) if ring
        ]
        steps = [step for change in changes for step in change.writes]
        is_known = not any(change.gained for change in changes)
        was_awaited = header.sender in self.local.departing or (is_known and self.local.awaited(grant.runs))
        steps += accept_contents(self.local, grant, header.sender.name, changes, now)
        if grant.leases:
            self.rollback.note_allocation(now)
        others = (lent for lent in grant.lent if lent.holder.name != self.local.me.name)
        steps += self.local.lend(others, now + self.local.settings.unrenewed_loan_s)
        steps.append(Tell(header.endpoint, GrantAck(grant.grant)))
        steps += [step for change in changes for step in self._announce(change, now)]
        steps += self._peer_requests.receive(header.sender, grant, now)  # marks queries for `_retry`
        steps += self._claims.follow(now)
        if was_awaited:  # this node owned the addresses before, without using them
            steps += self.clients.retry(now)
        return [*steps, *self._retry(now, changes), *self.leaver.go_on(now)]

    def _hear_of_leaving(
        self, header: Header, notice: LeaveNotice | LeaveNoticeAck | LeaveCancelled, now: float
    ) -> list[Step]:
        """Handle a message about the leave of a member, or of this daemon."""
        steps = self.leaver.hear(header, notice, now)
        if any(isinstance(step, Persist) for step in steps):
            self.rollback.note_allocation(now)  # a member that leaves relies on what is stored here
        return steps

    def _refused(self, header: Header, refusal: SpaceRefusal, now: float) -> list[Step]:
        """Handle an owner's refusal, and ask the next one. It may contain the allocation of a name."""
        reclaimed = self.reclaimer.refused(header, refusal, now)
        if reclaimed is not None:
            return [*reclaimed, *self.clients.retry_unconfirmed(now)]
        steps: list[Step] = []
        if refusal.held is not None:
            self.rollback.note_allocation(now)
            asking = self.waiting.of_answer(header.sender, refusal.request)
            steps += join(self.local, self.waiting, asking, refusal.held)
            steps += self._cluster_keys.answered(asking, refusal.held, header.sender)
        return [*steps, *self._peer_requests.receive(header.sender, refusal, now), *self._retry(now)]

    def hints(self) -> tuple[FreeHint, ...]:
        """The rough number of free addresses by pool, for gossip. Empty while this node can give none."""
        return self.local.pools.hints() if self.serving and not self.leaver.leaving else ()

    # Time

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when `wake` has something to do."""
        # One list, as this is called after every packet.
        due = [
            self.waiting.wake_at,
            self._searches.wake_at,
            self.giver.grants.wake_at,
            self.local.cooldown_ends_at,
        ]
        due += (
            self.leaver.wake_at,
            self._claims.wake_at,
            self._peer_requests.wake_at,
            self.name_releases.wake_at,
        )
        if self.serving:  # `wake` does nothing about these before
            due += (
                self.local.coalesce_at,
                self.names.wake_at,
                self._cordon.wake_at,
                self.giver.defragment_timer.wake_at,
                self.local.leases.expirations.wake_at,
            )
            due += (self.rollback.wake_at, self.reclaimer.wake_at, self._gateway_claims.wake_at)
        return min(due)

    def wake(self, now: float) -> list[Step]:
        """Do what is due: repeat requests and grants, end cooldowns and leases, refill, defragment."""
        steps = self._peer_requests.wake(now)
        steps += self._searches.wake(now)
        steps += self._retry(now)
        steps += self.clients.wake(now)
        steps += self.giver.grants.wake(self._neighbours, now)
        cooled = self.local.end_cooldowns(now)
        steps += cooled
        if cooled:
            self.giver.defragment_timer.start(now)
        if self.serving:
            steps += self.clients.expire(now)
            steps += [*self.names.wake(now), *self._retry_stored_names(now)]
            steps += self.clients.retry(now) if cooled else []
            steps += self._searches.refill_all(now)
            steps += self.local.coalesce(now)
            steps += self._claims.wake(now)
            steps += self._retry(now)
            busy = bool(self.waiting) or self._searches.busy or self.leaver.leaving
            is_late = self._peer_requests.round_trip_s > 0
            steps += self.giver.defragment(now, busy=busy or is_late or self.local.cordons.here)
            steps += self._cordon.wake(now, busy=busy)
            steps += self.rollback.wake(now)
            steps += self.reclaimer.wake(now)
            steps += self._gateway_claims.wake(now)
        steps += [*self.name_releases.take_due(now), *self.leaver.forget_left(now)]
        return [*steps, *self.leaver.wake(now)]
