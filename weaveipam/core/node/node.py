"""
The complete behaviour of one daemon, as a state machine that performs no I/O. Start reading here.

`weaveipam.daemon` feeds a `Node` four kinds of input: a packet, a client's request, a client's disconnection,
and the expiry of a timer. The node dispatches each input to the component that handles it. The components
return *steps*, which `_finish` turns into the *effects* that the daemon performs in order: persist records,
send packets, respond to clients, and log events.

Two rules hold for every component:

1. **It performs no I/O, and reads no clock.** The time is an argument, and random numbers come from the
   generator that the node was given. So the simulator runs the same code as the daemon, and a seed reproduces
   a run exactly.
2. **It does not order its own writes.** A change must be persisted before anyone hears of it. If each
   component had to ensure that, one mistake could give an address two owners after a crash. Instead, every
   input ends in `_finish`, which lets waiting requests and refills react to the change, merges all writes
   into one, and puts that write first. A crash therefore keeps all changes of an input, or none.

| Component | Responsibility |
| --- | --- |
| `Formation`, `Joiner` | find or form a cluster |
| `Startup` | sync with other members after a start, before clients are served |
| `Gossip` | detect which members are alive, and spread updates among them |
| `AntiEntropy` | compare the state of two members, and exchange the differences |
| `AddressManager` | allocate addresses to clients, and transfer them between members |
| `DecisionMember`, `DecisionFollower` | reach consensus on removals and pools, and apply the decisions |
| `Adoption`, `DeferredRequests` | adopt many inherited allocations in slices, serving only pods meanwhile |
| `LossDetector` | notify the daemon of records that are or may be lost |
| `CatchUp` | ask the electors for missed decisions before a request is rejected |
| `Splits` | detect and resolve conflicting results of the same decision |
| `Queries` | serve read-only requests |
| `RemoteRequests` | forward the requests of this daemon's clients to other members |
| `PacketSecurity`, `Packets` | encrypt, decrypt, encode and decode packets |
| `RevertGuard` | react to signs of a revert to a snapshot with memory |
| `IdentityChange` | replace the identity after a leave, a removal or a disk rollback |
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from functools import partial
from itertools import groupby, takewhile
from random import Random
from typing import ClassVar, TypeAlias

from ring.ring import Peer
from weaveipam.core.decisions.member import DecisionMember
from weaveipam.core.forming.formation import Formation
from weaveipam.core.forming.waiting_reasons import WaitingReasons
from weaveipam.core.gossip.gossip import Digest, Gossip
from weaveipam.core.gossip.packet_security import PacketSecurity, is_key_mismatch
from weaveipam.core.node.anti_entropy import AntiEntropy
from weaveipam.core.node.catch_up import CatchUp, RetryableRequest
from weaveipam.core.node.decision_follower import DecisionFollower
from weaveipam.core.node.deferred_requests import DeferredRequests
from weaveipam.core.node.identity_change import IdentityChange
from weaveipam.core.node.join import Joiner, init_options
from weaveipam.core.node.losses import LossDetector
from weaveipam.core.node.packets import Packets
from weaveipam.core.node.queries import Queries
from weaveipam.core.node.remote_requests import RemoteRequests
from weaveipam.core.node.reverts import RevertGuard
from weaveipam.core.node.splits import Splits
from weaveipam.core.node.startup import Startup
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import (
    Effect,
    FinishLeave,
    NoteHistory,
    Notify,
    Persist,
    Publish,
    Reply,
    Report,
    Send,
    SendMessage,
    Step,
    Stop,
    TakeNewIdentity,
)
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.anti_entropy import Ownership, ReconcileMessage, RingShare
from weaveipam.core.protocol.messages.forming import FormingMessage
from weaveipam.core.protocol.messages.identity import (
    PresenceMessage,
    PresenceQuery,
    PresenceReply,
    WitnessMessage,
)
from weaveipam.core.protocol.messages.membership import Ping, ProbeMessage, Rumour
from weaveipam.core.protocol.messages.names import NameMessage
from weaveipam.core.protocol.messages.profiles import ProfileMessage
from weaveipam.core.protocol.messages.remote import RemoteMessage
from weaveipam.core.protocol.messages.transfer import Grant, TransferMessage
from weaveipam.core.protocol.messages.voting import Prepare
from weaveipam.core.protocol.records import Born, Identity, Leased, Record
from weaveipam.core.protocol.requests import Reason, Refusal, Request
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, Release
from weaveipam.core.protocol.requests.conflicts import Check, ReportPodMismatches
from weaveipam.core.protocol.requests.history import HistoryRead, ReadHistory
from weaveipam.core.protocol.requests.membership import (
    GetDecisionProgress,
    Leave,
    RemovePeers,
    ReplaceElectors,
    Stay,
)
from weaveipam.core.protocol.requests.network import ReportNetwork
from weaveipam.core.protocol.requests.pledges import GetPledge, OpenServicePools
from weaveipam.core.protocol.requests.pools import ChangeNetwork, ChangePool, GetPools
from weaveipam.core.protocol.requests.remote import (
    AskMembers,
    ClaimsDone,
    GetReport,
    MemberReport,
    QuickRequest,
)
from weaveipam.core.protocol.requests.settings import (
    ConfirmDisk,
    GetKeyring,
    NoteResume,
    SetCordoned,
    SetEndpoint,
    SetKeyring,
    SetNodeLabels,
    SetPodCidrs,
    SetProfile,
    Setting,
)
from weaveipam.core.protocol.requests.status import GetStatus
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.core.requests.address_manager import AddressManager
from weaveipam.core.requests.name_pools import NamePools
from weaveipam.core.settings import NodeSettings
from weaveipam.core.state.audit import pod_problems
from weaveipam.core.state.replicas import share_with_record
from weaveipam.core.state.rings import combine
from weaveipam.core.timers import Timed, Timer
from weaveipam.errors import PeerError

MakeGossip: TypeAlias = Callable[..., Gossip]
"""A factory with the same arguments as `Gossip`. Benchmarks use it to substitute other implementations."""


class Node:
    """
    One daemon as a deterministic state machine: the same inputs always produce the same effects.

    An input produces at most one `Persist`, which precedes all other effects. The only exception is a change
    of identity, which is a separate write.

    Args:
        me: The identity of this daemon. It must already be on stable storage.
        settings: The node's configuration.
        rng: The only source of random numbers.
        now: The current time, in seconds on the monotonic clock.
        make_gossip: Creates the component for membership and dissemination.
        machine: The value of `Identity.machine`, which a new identity keeps.
    """

    _ANTI_ENTROPY: ClassVar[type[AntiEntropy]] = AntiEntropy
    """The anti-entropy implementation. Benchmarks override it to measure other algorithms."""

    def __init__(
        self,
        me: Peer,
        settings: NodeSettings,
        rng: Random,
        now: float,
        make_gossip: MakeGossip = Gossip,
        machine: str | None = None,
    ) -> None:
        self.me = me
        self._gossip = gossip = make_gossip(me, settings.endpoint, settings.gossip, rng, now)
        self._security = security = PacketSecurity(settings.keyring, settings.session)
        self._packets = packets = Packets(me, settings.endpoint, security, gossip)
        members, process = gossip.members, gossip.duplicates.process
        entropy = settings.entropy or Random(f"{settings.session.hex()}/{process}")
        manager = AddressManager(me, settings.allocation, members, rng, process, self._advise, entropy)
        self._manager = manager
        self._reverts = RevertGuard(gossip, security, manager.rollback, entropy)
        self._local, readiness = manager.local, manager.readiness
        decisions = DecisionMember(me, settings.allocation, members, self._local, rng, readiness)
        self._decisions = decisions
        self._follower = follower = DecisionFollower(decisions, manager)
        self._adoption = decisions.acceptor.adoption
        self._deferred = DeferredRequests(self._adoption, self._local)
        self._losses = LossDetector(decisions, self._local, members)
        self._anti_entropy = anti_entropy = self._ANTI_ENTROPY(gossip, manager, decisions, rng)
        self._formation = formation = Formation(me, init_options(settings), settings.allocation, rng, now)
        self._startup = startup = Startup(gossip, manager, decisions, formation, anti_entropy, rng)
        self._joiner = Joiner(settings, gossip, formation, packets, anti_entropy, startup, follower)
        self._splits = splits = Splits(decisions, self._local, members)
        self._queries = Queries(
            gossip,
            manager,
            decisions,
            formation,
            security,
            startup,
            self._joiner,
            splits,
            packets.versions,
            on_kubernetes=settings.on_kubernetes,
        )
        self._common_options = settings.common_options
        self._remote = RemoteRequests(
            members, self._local, manager.names, manager.name_releases, rng, self._serve_member
        )
        self._name_pools = NamePools(self._local, manager.waiting, decisions.proposer)
        self._catch_up = CatchUp(decisions.acceptor, self._local, members, process, self._attempt)
        self._waiting_reasons = WaitingReasons(readiness, self._queries.not_ready)
        self._identity = IdentityChange(
            me, manager, decisions, security, rng, stays_out=settings.stays_out, machine=machine
        )
        self._restore_steps: list[Step] = []
        """The steps produced by `restore`. They are returned with the effects of the first input."""
        # The components with timers, before and after this node has a cluster.
        self._timers_before_joining, self._timers = self._list_timers()

    @classmethod
    def restore(
        cls,
        identity: Peer,
        settings: NodeSettings,
        rng: Random,
        records: Iterable[Record],
        now: float,
        gossip: MakeGossip = Gossip,
    ) -> Node:
        """Creates a node from stored records in any order. Call `wake` immediately afterwards."""
        records = tuple(records)
        # Filter out the allocations once, because there may be a million of them.
        other_records = [record for record in records if not isinstance(record, Leased)]
        machine = next((record.machine for record in other_records if isinstance(record, Identity)), None)
        node = cls(identity, settings, rng, now, gossip, machine)
        node._formation.restore(other_records)
        genesis_record = next((record for record in other_records if isinstance(record, Born)), None)
        if genesis_record is not None:
            node._restore_steps = node._follower.restore(genesis_record.genesis, records, now)
            node._joiner.restore(genesis_record.genesis, now)
            node._losses.restore()
        else:
            node._follower.recovered = [record for record in records if isinstance(record, Leased)]
        node._local.allocations.transitions = []  # loading an allocation is not an event in its history
        return node

    def _advise(self, identities: Collection[Peer]) -> str:
        """Forwards to `Queries`, which is created after the components that ask for advice."""
        return self._queries.advice(identities)

    # The four inputs

    def receive(self, packet: bytes, source: Endpoint, now: float) -> tuple[Effect, ...]:
        """Handles a packet from the network. An invalid packet causes a report, and never an exception."""
        try:
            header, messages, key = self._packets.read(packet, partial(share_with_record, self._local.names))
        except codec.VersionError as error:
            return self._packets.versions.reject(error.header, now)
        except PeerError as error:
            if is_key_mismatch(error):
                self._formation.hear_undecrypted(source, now)
            return self._security.reject(error, source, now, may_respond=self._formation.has_key)
        if header.sender == self.me:
            return self._finish(self._receive_from_own_identity(header, messages, now), now)
        if not self._joiner.is_same_cluster(header):
            return self._finish(self._joiner.receive_from_outside(header, source, messages, now), now)
        steps: list[Step] = []
        if self._gossip.duplicates.holder(header) is None:
            steps += self._formation.known.store(header.sender, header.endpoint)
        steps += self._anti_entropy.follow(self._gossip.receive_header(header, now))
        if self._gossip.members.get(header.sender.name) is not None:  # None if the membership table is full
            self._security.heard(header.sender.name, key)
        steps += self._decisions.heard(header, now)
        self._anti_entropy.reset_reply_limit()
        for message in messages:
            # Dropping messages during an adoption is harmless, because it is brief and members retransmit
            # them.
            is_ignored = self._manager.leaver.left or self._adoption.is_pending
            if not is_ignored or isinstance(message, ProbeMessage):
                steps += self._with_consequences(self._dispatch_message(header, message, now), now)
        self._catch_up.hear(header.sender, messages)
        return self._finish(steps, now)

    def request(self, request_id: int, request: Request, now: float) -> tuple[Effect, ...]:
        """Handles a client's request. Its `Reply` is among the effects of this input or of a later one."""
        return self._finish(self._dispatch_request(request_id, request, now), now)

    def _dispatch_request(  # noqa: C901, PLR0912 - a case for each kind of request
        self, request_id: int, request: Request, now: float
    ) -> list[Step]:
        if self._deferred.defer(request_id, request):
            return []
        match request:
            case Allocate() | ChangePool() | ChangeNetwork() | GetPools():
                steps = self._catch_up.handle(request_id, request, now)
            case Release() | Collect() if self._follower.recovered:
                detail = "the recovered allocations will be loaded once the daemon has joined. Try again."
                steps = [Reply(request_id, Refusal(Reason.NOT_READY, detail))]
            case Release():
                steps = [*self._catch_up.release(request), *self._manager.release(request_id, request, now)]
            case Collect():
                steps = self._manager.releases.collect(request_id, request, now)
            case AskMembers():
                steps = self._ask_members(request_id, request, now)
            case HistoryRead():
                steps = [*self._remote.deliver_history(request, now), Reply(request_id, request.history)]
            case ClaimsDone():
                steps = [*self._remote.finish_claims(request, now), Reply(request_id, request.results)]
            case ReportPodMismatches():
                self._local.vanished = request
                steps = [Reply(request_id, Check(tuple(pod_problems(self._local))))]
            case ReportNetwork():
                self._local.inspections.store_report(request)
                steps = [Reply(request_id, Check(request.network.findings))]
            case OpenServicePools():
                self._local.service_guard.open(request.names)
                steps = [Reply(request_id, self._queries.respond(GetPledge(), now))]
            case GetReport():
                steps = self._serve_member(request_id, request, now)
            case Leave() | Stay():
                steps = self._manager.leave(request_id, request, now)
            case RemovePeers():
                steps = self._remove(request_id, request, now)
            case ReplaceElectors():
                steps = self._decisions.replace_electors(request.names, now)
                steps.append(Reply(request_id, self._queries.respond(GetDecisionProgress(), now)))
            case _ if isinstance(request, Setting):
                steps = self._reconfigure(request_id, request, now)
            case _:
                steps = [Reply(request_id, self._queries.respond(request, now))]
        return steps

    def cancel(self, request_id: int, now: float) -> tuple[Effect, ...]:
        """Abandons a request whose client has disconnected."""
        steps = self._decisions.proposer.cancel(request_id, now)
        self._manager.waiting.drop(request_id)
        self._manager.name_releases.cancel(request_id)
        self._remote.cancel(request_id)
        self._deferred.cancel(request_id)
        self._catch_up.cancel(request_id)
        return self._finish(steps, now)

    def wake(self, now: float) -> tuple[Effect, ...]:
        """Runs all timers that are due by `now`. Calling it early is harmless."""
        unsent = self._packets.send_unfinished()
        if self._adoption.is_pending:
            return self._finish(self._adoption.advance(now), now, unsent)
        # After a start, the last decision may not have been applied yet, and the components rely on it.
        steps = self._consequences(now) if self._joiner.genesis is not None else []
        for request_id, request in self._deferred.take().items():
            steps += self._with_consequences(self._dispatch_request(request_id, request, now), now)
        for component in self._active_timers():
            if self._adoption.is_pending:
                break
            steps += self._with_consequences(component.wake(now), now)
        steps += self._waiting_reasons.report_if_due(now)
        if self._manager.leaver.left and self._gossip.members.me.state is not MemberState.LEFT:
            steps += self._anti_entropy.follow(self._gossip.leave(now))
        return self._finish(steps, now, unsent)

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock, or `math.inf` for never."""
        if self._restore_steps or self._packets.has_unfinished or self.is_adopting:
            return -math.inf
        return min([component.wake_at for component in self._active_timers()])

    @property
    def is_adopting(self) -> bool:
        """Whether requests that depend on inherited allocations are currently deferred."""
        return self._adoption.is_pending or bool(self._deferred)

    @property
    def revision(self) -> object:
        """A value that changes with the members, their profiles, the decisions, pools and node labels."""
        members, decided = self._gossip.members, self._decisions.acceptor.state.config.number
        local = self._local.pools.revision, self._local.node_labels
        return self._gossip.profiles.revision, members.moves, members.me.state, decided, local

    def end_identity(self, why: TakeNewIdentity) -> tuple[Effect, ...]:
        """Hands the store over to a new identity before the first input. Do not use this node afterwards."""
        return (*self._write(self._restore_steps), *self._effects([*self._restore_steps, why]))

    # Messages from members

    def _dispatch_message(  # noqa: C901 - a case for each kind of message
        self, header: Header, message: Message, now: float
    ) -> Sequence[Step]:
        if isinstance(message, ProbeMessage):
            return self._receive_probe(header, message, now)
        if isinstance(message, Rumour):
            return self._anti_entropy.follow(self._gossip.receive_rumour(header, message, now))
        if isinstance(message, ProfileMessage):
            return self._gossip.profiles.receive(header, message, now)
        if isinstance(message, PresenceMessage):
            steps = self._gossip.duplicates.receive(header, message, now)
            return [*steps, *self._splits.summary(header)] if isinstance(message, PresenceQuery) else steps
        if isinstance(message, Ownership | RingShare | Grant) and not self._decisions.learns_from(
            header.sender
        ):
            return ()
        if isinstance(message, ReconcileMessage | WitnessMessage):
            return self._startup.hear(header, message, now)
        if isinstance(message, Ownership):
            return self._manager.learn(message, now)
        if isinstance(message, TransferMessage):
            return self._manager.receive(header, message, now)
        if isinstance(message, NameMessage):
            return self._manager.replicator.receive(header, message, now)
        if isinstance(message, RemoteMessage):
            return self._remote.hear(header, message, now)
        if isinstance(message, FormingMessage):
            return ()  # sent before its sender had joined
        if isinstance(message, Prepare):
            self._manager.rollback.stop_waiting_for(message.fenced)
        return self._splits.receive(header, message, now)

    def _receive_probe(self, header: Header, probe: ProbeMessage, now: float) -> list[Step]:
        steps = self._anti_entropy.follow(self._gossip.receive(header, probe, self._digest(), now))
        if isinstance(probe, Ping):  # these messages travel in the same packet as the ack
            steps += [*self._splits.compare(header, now), *self._decisions.candidacies.repeat(header)]
            steps += self._losses.query_candidacy(header, now)
            if self._gossip.duplicates.holder(header) is None:
                steps += self._manager.rollback.check_ping(header, probe)
        return steps

    def _receive_from_own_identity(
        self, header: Header, messages: Iterable[Message], now: float
    ) -> list[Step]:
        """Handles a packet with this daemon's own identity: an echo, or one from a copy of its store."""
        steps = self._anti_entropy.follow(self._gossip.receive_header(header, now))
        if header.cluster_id != self._joiner.cluster_id:
            return steps
        for message in messages:
            if isinstance(message, PresenceQuery | PresenceReply):
                steps += self._gossip.duplicates.receive(header, message, now)
        return steps

    def _ask_members(self, request_id: int, request: AskMembers, now: float) -> list[Step]:
        if self._joiner.genesis is None:
            return [Reply(request_id, self._queries.not_ready(now))]
        return self._remote.ask(request_id, request, now)

    def _serve_member(self, request_id: int, request: QuickRequest, now: float) -> list[Step]:
        """Serves another member's request as if a local client had sent it, with an immediate `Reply`."""
        if isinstance(request, Release):
            return [*self._catch_up.release(request), *self._manager.release_here(request_id, request, now)]
        steps = self._local.inspections.request(request.inspection) if isinstance(request, GetReport) else []
        response = self._queries.respond(request, now)
        if isinstance(response, MemberReport):
            response = replace(response, options=self._common_options)
        return [*steps, Reply(request_id, response)]

    def _attempt(self, request_id: int, request: RetryableRequest, now: float) -> list[Step]:
        """Handles a request with the pools that this daemon currently knows. `CatchUp` may call it again."""
        if isinstance(request, Allocate):
            return self._manager.allocate(request_id, request, now)
        if isinstance(request, GetPools):
            return [Reply(request_id, self._queries.respond(request, now))]
        if not self._local.readiness.voting:
            return [Reply(request_id, self._queries.not_ready(now))]
        return self._with_consequences(self._decisions.proposer.change(request_id, request, now), now)

    # Requests from operators

    def _reconfigure(self, request_id: int, request: Setting, now: float) -> list[Step]:
        steps: list[Step] = []
        if isinstance(request, SetKeyring):
            names = (member.name for member in self._gossip.members.identities())
            steps += self._security.change(request.ring, names)
            self._formation.set_key(now, is_proposed=request.is_proposed)
            return [*steps, Reply(request_id, self._queries.respond(GetKeyring(), now))]
        if isinstance(request, SetEndpoint):
            self._formation.set_endpoint(request.endpoint)
            self._packets.move(request.endpoint)
            steps += self._gossip.move(request.endpoint)
        elif isinstance(request, SetPodCidrs):
            self._local.set_pod_cidrs(request.ranges)
        elif isinstance(request, SetNodeLabels):
            self._local.set_object_labels(request.labels)
        elif isinstance(request, SetProfile):
            steps += self._gossip.profiles.publish(request.content)
        elif isinstance(request, NoteResume):
            self._reverts.note_resume(now)
            steps.append(Report.info("host-resumed", sign=request.sign))
        elif isinstance(request, ConfirmDisk):
            steps += self._startup.confirm_disk(request.by)
        elif isinstance(request, SetCordoned):
            steps += self._manager.cordon.change(now, cordoned=request.cordoned, may_stay=request.may_stay)
        else:
            self._formation.reconfigure(request, now)
            steps += self._joiner.try_to_form(now)
        return [*steps, Reply(request_id, self._queries.respond(GetStatus(), now))]

    def _remove(self, request_id: int, request: RemovePeers, now: float) -> list[Step]:
        removed = self._queries.identities_to_remove(request, now)
        if isinstance(removed, Refusal):
            return [Reply(request_id, removed)]
        self._gossip.start_bulk_probe(removed, now)
        if self._manager.rollback.unheard.difference(removed):
            return [Reply(request_id, self._queries.not_ready(now))]
        survivors = None if request.survivors is None else frozenset(request.survivors)
        steps: list[Step] = []
        if removed:  # otherwise they are already removed, and the client is only polling for progress
            steps = self._decisions.proposer.remove(removed, survivors, now, forced=request.forced)
        return [*steps, Reply(request_id, self._queries.respond(GetDecisionProgress(request.names), now))]

    # Timers

    def _list_timers(self) -> tuple[tuple[Timed, ...], tuple[Timed, ...]]:
        """Returns the components to wake, in order, both before and after this node has a cluster."""
        lateness = self._gossip.lateness
        forming = Timer(lambda: self._formation.wake_at, self._wake_formation)
        member = (
            self._startup,
            Timer(lambda: self._gossip.wake_at, self._wake_gossip),
            self._splits.repair,
            self._name_pools,
            self._decisions,
            self._manager,
            self._remote,
            Timer(
                lambda: self._catch_up.wake_at, lambda now: self._catch_up.wake(now, lateness.round_trip_s)
            ),
        )
        return (forming, self._manager), member

    def _active_timers(self) -> tuple[Timed, ...]:
        if self._joiner.genesis is None:
            return self._timers_before_joining
        return self._timers

    def _wake_formation(self, now: float) -> list[Step]:
        return [*self._formation.wake(now), *self._joiner.try_to_form(now)]

    def _wake_gossip(self, now: float) -> list[Step]:
        steps = self._anti_entropy.follow(self._gossip.wake(self._digest(), now))
        self._manager.set_round_trip(self._gossip.lateness.round_trip_s)
        return steps

    def _digest(self) -> Digest:
        return Digest(self._anti_entropy.fingerprint, self._manager.hints())

    # Finishing an input

    def _finish(self, steps: Sequence[Step], now: float, unsent: Iterable[Send] = ()) -> tuple[Effect, ...]:
        """
        Finishes an input: reacts to its changes, merges its writes into one, and puts that write first.

        The order ensures that no peer or client hears of a change before it is persisted. `unsent` contains
        packets that previous inputs left unsent.
        """
        steps, self._restore_steps = [*self._restore_steps, *steps], []
        if self._joiner.genesis is not None and all(map(_keeps_identity, steps)):
            steps += self._consequences(now)
        self._reverts.follow(now)
        write = self._write(steps)
        if write and any(record.raises_counter for record in write[0].put):
            self._manager.rollback.raise_soon(now)
        return (*write, *unsent, *self._effects(steps))

    def _consequences(self, now: float) -> list[Step]:
        """Applies new decisions, and lets waiting requests, refills and timers react to all changes."""
        if self._adoption.is_pending:
            return [*self._losses.follow(now)]
        steps = self._follower.follow(now)
        # A sole elector decides synchronously, so `follow` itself can start an adoption.
        return [*steps, *self._adoption.finish(now), *self._manager.settle(now), *self._losses.follow(now)]

    def _with_consequences(self, steps: Sequence[Step], now: float) -> list[Step]:
        """
        Appends the consequences of one stage of an input, so that the next stage sees a settled state.

        For example, waiting clients get the addresses of a grant before the next message can request them.
        """
        has_consequences = steps and self._joiner.genesis is not None and all(map(_keeps_identity, steps))
        return [*steps, *self._consequences(now)] if has_consequences else [*steps]

    def _write(self, steps: Sequence[Step]) -> tuple[Persist, ...]:
        """Merges the pending writes and all writes before this identity ends into at most one write."""
        writes = [step for step in takewhile(_keeps_store, steps) if type(step) is Persist]
        pending = self._local.take_pending_writes()
        if self._identity.has_left or not (writes or pending):
            return ()
        return (combine(*pending, *writes),)

    def _effects(self, steps: Sequence[Step]) -> list[Effect]:
        """Converts all steps except writes into effects. Consecutive messages to one target share packets."""
        effects: list[Effect] = []
        allocations = self._local.allocations
        if allocations.transitions:
            effects.append(NoteHistory(tuple(allocations.transitions)))
            self._manager.rollback.note_allocations(allocations.transitions)
            allocations.transitions = []
        for target, group in groupby(steps, _target):
            if target is not None:
                endpoint, stream = target
                messages = [self._stamp(step.message) for step in group if isinstance(step, SendMessage)]
                effects += self._packets.sends(endpoint, messages, stream=stream)
                continue
            for step in group:
                match step:
                    case Publish():
                        effects += self._gossip.push(step.ownership)
                    case TakeNewIdentity() | Stop():
                        return [*effects, *self._catch_up.end(), *self._identity.end(step)]
                    case FinishLeave():
                        effects.append(self._identity.leave())
                    case Reply() if not self._catch_up.hold_reply(step):
                        effects.append(step)
                    case Report() | Notify() | ReadHistory():
                        effects.append(step)
        return effects

    def _stamp(self, message: Message) -> Message:
        """Adds the fields to an outgoing message that the component which sends it does not know."""
        return self._manager.rollback.stamp(message) if type(message) is Ping else self._splits.stamp(message)


def _keeps_identity(step: Step) -> bool:
    """Returns whether this identity continues after a step, so that later steps still apply."""
    return type(step) is not TakeNewIdentity and type(step) is not Stop


def _keeps_store(step: Step) -> bool:
    """Returns whether the store still belongs to this identity after a step."""
    return type(step) is not FinishLeave and _keeps_identity(step)


def _target(step: Step) -> tuple[Endpoint, bool] | None:
    """Returns a message's endpoint and whether it needs a stream, or None if the step is not a message."""
    return (step.target, step.stream) if isinstance(step, SendMessage) else None
