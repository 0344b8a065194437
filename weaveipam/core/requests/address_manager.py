"""
Manages the addresses of one node: serves clients, and transfers addresses to and from other members.

`AddressManager` dispatches each request and message to the component that handles it. The components only
change the state, and record what they changed in `LocalState.changes`. `settle` then reacts to those changes
in one place, for example by retrying the requests that were waiting for addresses.

- A *grant* is the message with which a donor transfers addresses.
- A *search* asks other members, one after another, for addresses that match a `SpaceQuery`. A *refill* is a
  search that starts in advance, when this node runs low.
- A *statement* is an entry of the ring, which assigns a range to an owner.
- A *name* is a sticky name or a cluster-wide key; see `state/sticky_names.py`.
- `Changes.conditions` is set when something has changed that may affect any waiting request.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from itertools import chain
from random import Random

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.forming.new_identity import find_lost_statement
from weaveipam.core.forming.rollback import RollbackWitness
from weaveipam.core.protocol.effects import Notify, Reply, Report, SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.membership import FreeHint
from weaveipam.core.protocol.messages.transfer import (
    CordonNotice,
    CordonNoticeAck,
    Grant,
    GrantAck,
    LeaveCancelled,
    LeaveNotice,
    LeaveNoticeAck,
    PieceAvailability,
    PieceRequest,
    PieceSurvey,
    SpaceRefusal,
    SpaceRequest,
    TransferMessage,
)
from weaveipam.core.protocol.name_pools import describe_address_range
from weaveipam.core.protocol.notifications import Ready
from weaveipam.core.protocol.records import Leased, PendingGrant, Record, RecordKey, RollbackMark
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Released
from weaveipam.core.protocol.requests.membership import Leave, Stay
from weaveipam.core.protocol.values import NAMES, ClusterGenesis, Pool, RingId
from weaveipam.core.replication.name_releases import NameReleases
from weaveipam.core.replication.replicator import Replicator
from weaveipam.core.requests.allocator import Allocator
from weaveipam.core.requests.cluster_keys import ClusterKeys
from weaveipam.core.requests.confirmation import Confirmation
from weaveipam.core.requests.node_block_limits import NodeBlockLimits
from weaveipam.core.requests.releases import Releases
from weaveipam.core.state.boot import BootCheck
from weaveipam.core.state.changes import Changes
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import Advise, MembershipView, is_present, no_advice
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.state.sticky_names import is_name_address, name_place
from weaveipam.core.timers import Timed, Timer
from weaveipam.core.transfer.cordon import Cordon
from weaveipam.core.transfer.defragment import Defragmenter
from weaveipam.core.transfer.donor import Donor
from weaveipam.core.transfer.donor_choice import DonorChoice
from weaveipam.core.transfer.gateway_claims import GatewayClaims
from weaveipam.core.transfer.grant_contents import (
    accept_contents,
    is_accepted_whole,
    is_too_early,
    parts_of,
    resolve_stale_waits,
)
from weaveipam.core.transfer.leave import WHY_LEAVING, Leaver
from weaveipam.core.transfer.node_block_claims import NodeBlockClaims
from weaveipam.core.transfer.peer_requests import PeerRequests
from weaveipam.core.transfer.reclaim import Reclaimer
from weaveipam.core.transfer.refill import Refiller
from weaveipam.core.transfer.search import Searches
from weaveipam.core.transfer.space_query import SpaceQuery, may_satisfy
from weaveipam.core.transfer.waiting_clients import WaitingClient, WaitingClients


class AddressManager:
    """The entry point for all requests and messages that concern the addresses of one node."""

    def __init__(
        self,
        me: Peer,
        settings: AllocationSettings,
        membership: MembershipView,
        rng: Random,
        process: int,
        advise: Advise = no_advice,
        entropy: Random | None = None,
    ) -> None:
        self._membership = membership
        self._rng = rng
        self.local = LocalState(me, settings, advise)
        self.readiness = self.local.readiness
        self.waiting = WaitingClients()
        self.donor = Donor(membership, rng, self.local)
        self.rollback = RollbackWitness(me, settings, membership, process, self.readiness, entropy)
        self.boot = BootCheck(settings.boot, self.readiness)
        self.reclaimer = Reclaimer(membership, rng, self.local, self.donor)
        self.leaver = Leaver(membership, rng, self.local, self.donor)
        self.cordon = Cordon(membership, rng, self.local, self.donor, self.leaver)
        self._peer_requests = PeerRequests(membership, rng, self.local)
        self._claims = NodeBlockClaims(membership, rng, self.local, self.leaver, self._peer_requests)
        self._known_blocks = self._claims.state
        headroom = self.donor.headroom
        self._refiller = Refiller(membership, rng, self.local, self.donor.home_ranges, headroom, self.leaver)
        self._searches = Searches(
            rng,
            self._peer_requests,
            DonorChoice(membership, rng, self.local, headroom),
            self.local,
            self._refiller,
            self.waiting,
        )
        confirmation = Confirmation(self.local, self.reclaimer, membership)
        self.replicator = Replicator(
            membership, rng, self.local, self.waiting, lambda: self.rollback.confirmed or self.rollback.known
        )
        self.names, recall = self.replicator.names, self.replicator.recall
        self.cluster_keys = ClusterKeys(self.local, self.waiting, self.donor, confirmation, self.names)
        self.name_releases = NameReleases(self.local, self.names)
        self._defragmenter = Defragmenter(membership, rng, self.local, self.donor, self._is_awaited)
        limits = NodeBlockLimits(self.local, self._claims)
        self.allocator = Allocator(
            self.local, self.waiting, self._searches, confirmation, limits, self.names, recall
        )
        self.releases = Releases(
            self.local, self.waiting, self.allocator.replies, self.names, recall, confirmation
        )
        self._gateway_claims = GatewayClaims(self.local, self._peer_requests, self.allocator.supply.gateways)
        self._timed_before_serving, self._timed = self._list_timed_components()

    @property
    def serving(self) -> bool:
        """Whether this daemon serves allocation requests. Until it does, they wait."""
        return self.readiness.serving

    def restore(
        self, genesis: ClusterGenesis, pools: Iterable[Pool], records: Sequence[Record], now: float
    ) -> list[Step]:
        """Loads the state from stored records, and schedules the retransmission of unacknowledged grants."""
        # Filter out the allocations once, because there may be a million of them.
        other_records = [record for record in records if not isinstance(record, Leased)]
        self.donor.grants.restore(
            (record for record in other_records if isinstance(record, PendingGrant)), now
        )
        self.leaver.restore(other_records, now)
        self.replicator.recall.restore(other_records)
        self.boot.restore(other_records)
        self.rollback.restore((record for record in other_records if isinstance(record, RollbackMark)), now)
        return [*self.local.restore(genesis, pools, records, now), *resolve_stale_waits(self.local, now)]

    def serve(self, now: float) -> list[Step]:
        """Starts serving requests, beginning with those that are already waiting."""
        self.readiness.serving = self.local.changes.conditions = True
        self.replicator.recall.distrust_old_keys()
        # The previous process may have stopped before it told other members about its last allocation; see
        # `forming/rollback.py`.
        if self.local.allocations:
            self.rollback.raise_soon(now)
        return [*self.boot.store(), *self._report_if_ready()]

    def confirm_disk(self) -> list[Step]:
        """Trusts the disk until the host's next boot, and retries the requests that have waited for that."""
        if not self.readiness.may_be_outdated:
            return []
        self.readiness.may_be_outdated, self.local.changes.conditions = False, True
        self.local.pools.review_all()
        return self.boot.store()

    def admit(self, now: float) -> list[Step]:
        """Records that this daemon has been admitted, so that it may request addresses from other members."""
        self.readiness.admitted = self.local.changes.conditions = True
        self.reclaimer.ask_soon(now)
        return self._report_if_ready()

    def _report_if_ready(self) -> list[Step]:
        return [Report.info("ready"), Notify(Ready())] if self.serving and self.readiness.admitted else []

    def follow_name_owners(self) -> None:
        """
        Restarts the searches for the names that clients are waiting for.

        Call it after a decision, which may have given those names new owners.
        """
        for client in self.waiting:
            self.local.changes.conditions |= name_place(client.request) is not None
            if client.query is not None and is_name_address(client.query.within):
                self._searches.cancel(client.query)

    def renew_tokens(self, now: float) -> None:
        """
        Schedules raising the tokens of this daemon's addresses, after a member has been marked as absent.

        `decisions/absences.py` explains why. The delay is random and grows with the cluster, so that the
        members do not all announce new tokens at the same time.
        """
        turns_s = self.local.settings.turns_s(1 + len(self._membership.alive()))
        self.local.renew_tokens(now + turns_s * self._rng.random())

    def set_round_trip(self, round_trip_s: float) -> None:
        """
        Sets how many extra seconds to wait for a donor's reply because the network is slow.

        Most defragmentation is paused while the value is above 0.
        """
        self._peer_requests.round_trip_s = round_trip_s

    def identity_records(self) -> tuple[RecordKey, ...]:
        """Returns the keys of the records to delete when this daemon takes a new identity."""
        keys = (*self.local.identity_keys(), *self.donor.grants.keys(), *self.rollback.identity_keys())
        return (*keys, *self.leaver.identity_keys(), *self.boot.identity_keys())

    # Reacting to changes

    def settle(self, now: float) -> list[Step]:
        """Retries requests, starts refills and sets timers for all recorded changes, until none is left."""
        steps = self.name_releases.take_ready_responses()
        while (
            (ended := self._searches.take_queries_to_retry()) or self.local.changes or self._blocks_changed()
        ):
            changes, self.local.changes = self.local.changes, Changes()
            steps += self._apply_changes(changes, frozenset(ended), now)
        return [*steps, *self.local.allocations.save_receipts()]

    def _blocks_changed(self) -> bool:
        """Returns whether requests are waiting, and the state of this node's blocks has changed."""
        return bool(self.waiting) and self._claims.state != self._known_blocks

    def _apply_changes(self, changes: Changes, ended: frozenset[SpaceQuery], now: float) -> list[Step]:
        """Reacts to one batch of changes. `ended` contains the queries whose search for a donor has ended."""
        affects_all = changes.pools or changes.conditions
        if changes.pools:
            self._searches.follow_pools()
            if self.serving and self.readiness.admitted:
                self._refiller.start_staggering(now)
        if affects_all or changes.gained or changes.lost or changes.freed:
            self.cordon.may_have_spare = True
        if changes.gained:
            self.replicator.follow_gains(changes.gained, now)
        self._defragmenter.follow(changes, now)
        if not self.serving:
            return []
        steps = self._claims.follow(now) if affects_all or changes.gained else []
        for pool_slice in changes.allocated:
            steps += self._searches.note_allocation(pool_slice, now)
        if self.waiting:
            steps += self.allocator.retry(self._clients_to_retry(changes, ended), now)
        if ended:  # after the retries, because a search continues only for clients that still wait
            steps += self._searches.wake(now)
        return [*steps, *self._searches.refill_all(now)] if affects_all else steps

    def _clients_to_retry(self, changes: Changes, ended: frozenset[SpaceQuery]) -> Iterable[WaitingClient]:
        """Returns the waiting requests whose outcome may have changed."""
        previous_blocks, self._known_blocks = self._known_blocks, self._claims.state
        if changes.pools or changes.conditions or changes.freed or previous_blocks != self._known_blocks:
            return self.waiting
        queries = {client.query for client in self.waiting} if changes.gained else ()
        retryable = {
            *ended,
            *(
                query
                for query in queries
                if not query or any(may_satisfy(*new, query) for new in changes.gained)
            ),
        }
        confirms = changes.confirmed or changes.gained
        return [
            client
            for client in self.waiting
            if client.query in retryable or (confirms and client.unconfirmed)
        ]

    # Requests from clients

    def allocate(self, request_id: int, request: Allocate, now: float) -> list[Step]:
        """Responds to an allocation request immediately, or queues it until addresses are available."""
        if request.at:
            self.local.clock_offset_s = request.at - now
        steps = self.leaver.note_client_request()
        refusal = self.leaver.check_request(request)
        if refusal is not None:
            return [*steps, Reply(request_id, refusal)]
        steps += self.allocator.allocate(request_id, request, now)
        self.local.changes.conditions |= self.donor.home_ranges.note_request(request)
        self._defragmenter.note_request(request, now)
        return steps

    def release(self, request_id: int, request: Release, now: float) -> list[Step]:
        """
        Releases the allocation of a key or of an address.

        If the release ends a sticky name, the response is delayed until a quorum has stored the tombstone.
        """
        steps: list[Step] = []
        for step in self.release_here(request_id, request, now):
            if isinstance(step, Reply) and isinstance(step.response, Released):
                steps += self.name_releases.respond(
                    request, step.response, step, partial(Reply, request_id), now
                )
            else:
                steps.append(step)
        return steps

    def release_here(self, request_id: int, request: Release, now: float) -> list[Step]:
        """
        Performs a release like `release`, but always returns the response immediately.

        The caller must pass a successful response through `name_releases` before it sends it.
        """
        transferred = (
            None if request.key is None else self.leaver.check_transferred(request.network, request.key)
        )
        if transferred is not None:
            return [Reply(request_id, transferred)]
        if request.key is not None and request.address is not None:
            family, address = request.address
            allocation = self.local.allocations.at(RingId(request.network, family), address)
            if allocation is None or allocation.key != request.key:
                return [Reply(request_id, Refusal(Reason.NOT_FOUND, "the key no longer has this address"))]
        return self.releases.release(request_id, request, now)

    def leave(self, request_id: int, request: Leave | Stay, now: float) -> list[Step]:
        """Handles `Leave`, which also rejects all waiting requests, or `Stay`, which cancels a leave."""
        if isinstance(request, Stay):
            return self.leaver.stay(request_id)
        steps = self.leaver.leave(request_id, now)
        if self.leaver.leaving:
            return [*steps, *self.allocator.replies.refuse_all(WHY_LEAVING)]
        return steps

    # Messages from peers

    def learn(self, ownership: Ownership, now: float) -> list[Step]:
        """Merges a member's ownership statements into the ring, and publishes those that were new."""
        if self.local.rings.knows(ownership):
            return []
        trusted = self.local.trusted(ownership)
        if trusted is None:
            return [Report.warning("bad-statement", ring=str(ownership.ring))]
        change = self.local.merge(ownership.ring, trusted)
        # Members know a statement by this daemon that its disk lacks, so the disk was rolled back.
        forgotten_run = find_lost_statement(self.local.me, change)
        if forgotten_run is not None:
            text = describe_address_range(
                ownership.ring.family, Range(forgotten_run.start, forgotten_run.stop)
            )
            return self.rollback.end_outdated_identity(
                f"members have a statement by this daemon about {text} that its own store lacks"
            )
        for addresses in change.gained:
            # A cordoned member also gives away addresses that were released recently, so they need a cooldown
            # here.
            if any(self.local.cordons.has(run.author, now) for run in trusted.within(addresses)):
                self.local.start_cooldown(ownership.ring, addresses, now)
        return [*change.writes, *self.local.announce(change, now)]

    def receive(self, header: Header, message: TransferMessage, now: float) -> list[Step]:
        """Handles another member's message about transferring addresses, leaving or cordoning."""
        match message:
            case SpaceRequest():
                return self._receive_request(header, message, now)
            case Grant():
                return self._receive_grant(header, message, now)
            case GrantAck():
                steps = self.donor.grants.acknowledged(message.grant, header.sender)
                return [*steps, *self.leaver.handle_grant_ack(header, now)]
            case SpaceRefusal():
                return self._receive_refusal(header, message, now)
            case PieceSurvey():
                return self.donor.survey(header, message)
            case PieceRequest():
                return self.donor.handle_piece_request(header, message, now)
            case PieceAvailability():
                return self._peer_requests.receive(header.sender, message, now)
            case LeaveNotice() | LeaveNoticeAck() | LeaveCancelled():
                return self.leaver.hear(header, message, now)
            case CordonNotice() | CordonNoticeAck():
                return self.cordon.hear(header, message, now)

    def _receive_request(self, header: Header, request: SpaceRequest, now: float) -> list[Step]:
        """Grants addresses to the member that requests them, or rejects its request."""
        if request.key:
            steps = self.reclaimer.handle_request(header, request, now)
        elif is_name_address(request.within):
            steps = self.cluster_keys.handle_request(header, request, now)
        else:
            steps = self.donor.handle_request(header, request, now)
        if header.sender in self.local.departing:
            steps += self.leaver.confirm_leaving(header.sender, header.endpoint)
        return steps

    def _receive_grant(self, header: Header, grant: Grant, now: float) -> list[Step]:
        """
        Persists the addresses of a grant, and acknowledges it.

        A retransmitted grant is only acknowledged again. A node that is leaving passes the addresses on to
        other members, and a node that has already left does not reply.
        """
        parts = parts_of(grant)
        if self.leaver.left or not all(part.runs for part in parts):  # no member sends an empty grant
            return []
        trusted = [self.local.trusted(part) for part in parts]
        if None in trusted or any(run.owner != self.local.me for part in parts for run in part.runs):
            # The grant is invalid, or meant for an earlier identity. Merge its valid statements, but do not
            # acknowledge it.
            return [step for part in parts for step in self.learn(part, now)]
        if not is_accepted_whole(parts, trusted) or is_too_early(self.local, grant):
            return []  # untrusted or too early, and the donor will retransmit it
        changes = [
            self.local.merge(part.ring, ring) for part, ring in zip(parts, trusted, strict=True) if ring
        ]
        steps = [step for change in changes for step in change.writes]
        steps += accept_contents(self.local, grant, header.sender.name, changes, now)
        loans_to_others = (lent for lent in grant.lent if lent.holder.name != self.local.me.name)
        steps += self.local.lend(loans_to_others, now + self.local.settings.unrenewed_loan_s)
        steps.append(SendMessage(header.endpoint, GrantAck(grant.grant)))
        steps += [step for change in changes for step in self.local.announce(change, now)]
        return [*steps, *self._peer_requests.receive(header.sender, grant, now), *self.leaver.advance(now)]

    def _receive_refusal(self, header: Header, refusal: SpaceRefusal, now: float) -> list[Step]:
        """Handles an owner's rejection of a request for addresses, so that the next owner can be asked."""
        reclaimed = self.reclaimer.handle_refusal(header, refusal, now)
        if reclaimed is not None:
            return reclaimed
        # The owner of a name does not transfer it while it is in use, and reports its allocation instead.
        allocation = refusal.held
        steps = (
            []
            if allocation is None
            else self.cluster_keys.receive_from_holder(header.sender, refusal.request, allocation)
        )
        return [*steps, *self._peer_requests.receive(header.sender, refusal, now)]

    def hints(self) -> tuple[FreeHint, ...]:
        """
        Returns the approximate number of free addresses in each pool, to be spread by gossip.

        The result is empty while this node cannot donate, because it is starting or leaving.
        """
        return self.local.pools.hints() if self.readiness.trusts_disk and not self.leaver.leaving else ()

    # Timers

    def _list_timed_components(self) -> tuple[tuple[Timed, ...], tuple[Timed, ...]]:
        """
        Returns two lists of the components with timers, in the order in which they are woken.

        The first list applies until this daemon serves requests, and the second from then on.
        """
        local, donor = self.local, self.donor
        always = (
            self._peer_requests,
            self._searches,
            self.allocator,
            Timer(lambda: donor.grants.wake_at, partial(donor.grants.wake, self._membership)),
            Timer(lambda: local.cooldown_ends_at, local.end_cooldowns),
            Timer(lambda: local.publish_at, local.publish_raised_tokens),
        )
        serving = (
            self.releases,
            self.replicator,
            Timer(lambda: self._searches.refill_at, self._searches.refill_all),
            Timer(lambda: local.coalesce_at, local.coalesce),
            self._claims,
            Timer(lambda: self._defragmenter.wake_at, self._defragment),
            Timer(lambda: self.cordon.wake_at, lambda now: self.cordon.wake(now, busy=self._is_busy)),
            self.rollback,
            self.reclaimer,
            self._gateway_claims,
        )
        last = (self.name_releases, self.leaver)
        return (*always, *last), (*always, *serving, *last)

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        return min([part.wake_at for part in (self._timed if self.serving else self._timed_before_serving)])

    def wake(self, now: float) -> list[Step]:
        """Runs the timers that are due, such as those for retransmissions, cooldowns, TTLs and refills."""
        parts = self._timed if self.serving else self._timed_before_serving
        return [step for part in parts for step in part.wake(now)]

    @property
    def _is_busy(self) -> bool:
        """Whether this daemon is leaving, or clients or searches may need its free addresses soon."""
        queries = chain((client.query for client in self.waiting), self._searches.running)
        return self.leaver.leaving or not all(map(self._awaits_absent_member, queries))

    def _awaits_absent_member(self, query: SpaceQuery | None) -> bool:
        """
        Returns whether a query waits for a name whose owner is unreachable.

        Such a query can last for days, so it does not count as activity that postpones other work.
        """
        if query is None:
            return False
        holder = self.allocator.shortage.holder_of_name(query.pool_slice.ring, query.within)
        return holder is not None and holder != self.local.me and not is_present(holder, self._membership)

    def _is_awaited(self, ring: RingId, addresses: Range) -> bool:
        """Returns whether a request may be about to use free addresses, or their release is unreplicated."""
        if addresses.start in NAMES:
            return self.replicator.needs_names(ring, addresses)
        # A request for several addresses may already have fetched some of them.
        wants = (want for client in self.waiting for want in client.request.wants)
        return any(addresses.meet(part) for want in wants for part in want.within)

    def _defragment(self, now: float) -> list[Step]:
        return self._defragmenter.wake(
            now,
            is_leaving=self.leaver.leaving or self.local.cordons.here,
            is_network_slow=self._peer_requests.round_trip_s > 0,
        )
