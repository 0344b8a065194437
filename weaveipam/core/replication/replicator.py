"""
The entry point of the replication, which connects its components. README.md describes the protocol.

Every change of a name or durable allocation puts its place into a queue of the `AllocationTable`. This module
drains the queues, and passes each place to `NameClaims` or `NamelessRecords`, which decide what the `Outbox`
sends. `Reconciliation` repairs a difference by putting its place into the same queues.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from dataclasses import replace
from itertools import islice
from random import Random

from ring.address import Range
from ring.ring import Peer, Token
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP
from weaveipam.core.protocol.effects import SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.names import NameAction, NameMessage, NameReply, NameRequest
from weaveipam.core.protocol.messages.voting import Decided
from weaveipam.core.protocol.values import RingId
from weaveipam.core.replication.backlog import Backlog
from weaveipam.core.replication.elector import Elector
from weaveipam.core.replication.fingerprints import Fingerprints
from weaveipam.core.replication.name_claims import NameClaims
from weaveipam.core.replication.nameless_records import NamelessRecords
from weaveipam.core.replication.outbox import Outbox
from weaveipam.core.replication.recall import Recall
from weaveipam.core.replication.reconciliation import Reconciliation
from weaveipam.core.replication.replica_set import ReplicaSet
from weaveipam.core.rules import RULES
from weaveipam.core.state.allocation_table import PlaceQueue
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, as_identity
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import is_name_place, record_place
from weaveipam.core.state.sticky_names import own_record
from weaveipam.core.transfer.waiting_clients import WaitingClients


class Replicator:
    """
    One daemon's part in the replication, both as the owner of records and as an elector.

    `is_disk_current` returns whether the rollback witnesses have confirmed that the disk is up to date.
    """

    def __init__(
        self,
        membership: MembershipView,
        rng: Random,
        local: LocalState,
        waiting: WaitingClients,
        is_disk_current: Callable[[], bool],
    ) -> None:
        self._membership = membership
        self._local = local
        self._is_disk_current = is_disk_current
        self._replica_set = replica_set = ReplicaSet(local, membership)
        self._elector = Elector(local, rng, replica_set)
        self.backlog = Backlog(local)
        self._fingerprints = Fingerprints()
        self._outbox = Outbox(local, rng, replica_set, self.backlog, self._send)
        self.recall = Recall(local, membership, rng, replica_set, self._send)
        self.names = NameClaims(membership, local, waiting, replica_set, self._outbox, self.backlog)
        self._nameless = NamelessRecords(local, replica_set, self._outbox, self.backlog, self._fingerprints)
        self._reconciliation = Reconciliation(
            local, rng, replica_set, self._fingerprints, self.backlog, self._send, self._prepare_comparison
        )
        self._not_owned: dict[Place, None] = {}
        """The places of local allocations that this daemon does not own yet. They are stored once it does."""

    # Decisions and transfers

    def follow(self, state: AcceptorState) -> None:
        """Tracks the acceptor's state. After a decision, resends all pending entries to the electors."""
        before = self._replica_set.state
        self._replica_set.follow(state)
        self.recall.follow(state)
        if before.config.number == state.config.number:
            return
        self._local.changes.confirmed = True
        self._outbox.restart()
        has_skipped = state.config.number - before.config.number >= SURVIVORS_SKIP
        if before.electors != state.electors or has_skipped or not before.config.by_majority:
            self._follow_replica_set()

    def _follow_replica_set(self) -> None:
        """Gets new receipts from a changed replica set, and compares the disk with each of its members."""
        allocations = self._local.allocations
        unconfirmed = filter(self._replica_set.lacks_receipt, allocations.durable())
        for place in (*map(record_place, unconfirmed), *self.backlog.places):
            self.names.forget_stored(place)
            allocations.queue_for_replication(place)
        self._reconciliation.start_round()

    def follow_gains(self, gained: Collection[tuple[RingId, Range]], now: float) -> None:
        """Compares the records of newly gained addresses, and sends those that were waiting for them."""
        self._reconciliation.compare(gained, now)
        are_places = all(addresses.size == 1 for _, addresses in gained)
        for place in gained if are_places else self._not_owned:
            if place in self._not_owned and self._local.has_received(*place):
                self._local.allocations.queue_for_replication(place)

    def needs_names(self, ring: RingId, addresses: Range) -> bool:
        """
        Returns whether a client waits for one of some free name addresses, or a quorum may lack its release.

        Such an address must stay here, because a daemon that does not own a name confirms any release of it.
        After a crash, only the reconciliation finds the releases that were in progress.
        """
        state, place = self._replica_set.state, (ring, addresses)
        if state.config.by_majority and not RULES.is_majority(state.electors, self._reconciliation.compared):
            return True
        if self.names.is_ending(place) or self._local.allocations.is_queued(place):
            return True
        busy = (*self.names.wanted, *self._outbox.unconcluded())
        return any(ring == name_ring and addresses.covers(name) for name_ring, name in busy)

    # Messages

    def receive(self, header: Header, message: NameMessage, now: float) -> list[Step]:
        """Handles an owner's request as an elector, or an elector's reply as an owner."""
        if isinstance(message, NameReply):
            return self._hear(header.sender, message, now)
        if message.number != self._replica_set.state.config.number:
            return [SendMessage(header.endpoint, Decided(self._replica_set.state.config.number))]
        if self._local.trust.is_excluded(header.sender):
            return []
        writes, reply = self._elector.handle(self._without_late_records(header.sender, message), now)
        return [*writes] if reply is None else [*writes, SendMessage(header.endpoint, reply)]

    def _without_late_records(self, sender: Peer, request: NameRequest) -> NameRequest:
        """
        Returns a request without its records of nameless allocations, if the sender has a later identity.

        That identity reads the records only once, and may have allocated or released their keys since. A
        delayed record would then come back as a second allocation when the sender is removed.
        """
        latest = self._membership.get(sender.name)
        if latest is None or latest.peer <= sender:
            return request
        entries = (
            entry
            for entry in request.entries
            if entry.action is not NameAction.STORE or is_name_place(entry.record.place)
        )
        return replace(request, entries=tuple(entries))

    def _send(self, elector: Peer, request: NameRequest, now: float) -> list[Step]:
        """Sends a request to a member, or handles it synchronously if that member is this daemon."""
        if elector != self._local.me:
            member = as_identity(elector, self._membership)
            return [] if member is None else [SendMessage(member.endpoint, request)]
        writes, reply = self._elector.handle(request, now)
        return [*writes] if reply is None else [*writes, *self._hear(elector, reply, now)]

    def _hear(self, elector: Peer, reply: NameReply, now: float) -> list[Step]:
        """Passes a reply to all components that send requests. Each one ignores the others' replies."""
        steps: list[Step] = [*self.names.note_losses(reply.lost)]
        self._outbox.hear(elector, reply, now)
        steps += self.recall.hear(elector, reply, now)
        for difference in self._reconciliation.hear(elector, reply, now):
            # A place that is being changed differs only because the electors have not got the change yet.
            if not (difference.place in self._outbox or self.names.is_wanted(difference.place)):
                self.names.forget_stored(difference.place)
                steps += self._reconciliation.repair(difference, now)
        return steps

    def _prepare_comparison(self) -> bool:
        """
        Returns whether the disk is known to be current, so that it may overrule the electors' records.

        If only the recall is missing, this schedules it.
        """
        is_replicating = self._replica_set.state.config.by_majority and self._local.readiness.admitted
        if not (is_replicating and self._is_disk_current()):
            return False
        if self.recall.is_pending():
            self.recall.schedule()
            return False
        return True

    # Timers

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        outbox, ((changed_names, name_room), (changed_durable, nameless_room)) = self._outbox, self._queues()
        if changed_names and name_room > 0:
            return -math.inf
        return min(
            outbox.gathers_until if changed_durable and nameless_room > 0 else math.inf,
            self.recall.wake_at,
            self._replica_set.wake_at,
            self.names.wake_at,
            self._outbox.wake_at,
            self._reconciliation.wake_at,
            self._elector.wake_at,
        )

    def wake(self, now: float) -> list[Step]:
        """Sends the queued changes, and runs the timers of all components."""
        steps = self.recall.wake(now)
        if self._replica_set.replace_standby(now):
            self._follow_replica_set()
        if self._elector.needs_list(now):
            self.names.ask_for_decision(())
        self.names.wake(now)
        for place, ended in self._take_changes(now).items():
            steps += self._replicate(place, ended, now)
        steps += self._outbox.wake(now, is_urgent=self.names.has_clients)
        self._reconciliation.catch_up(self._outbox.take_missed(), now)
        return [*steps, *self._reconciliation.wake(now)]

    def _queues(self) -> tuple[tuple[PlaceQueue, int], ...]:
        """
        Returns the queues of changed names and nameless allocations, each with its room in the outbox.

        An unconfirmed disk gets no room, because its records could revive keys that were released since.
        """
        allocations, outbox = self._local.allocations, self._outbox
        if self._local.readiness.may_be_outdated:
            return (allocations.changed_names, 0), (allocations.changed_durable, 0)
        return (allocations.changed_names, outbox.name_room), (
            allocations.changed_durable,
            outbox.nameless_room,
        )

    def _take_changes(self, now: float) -> PlaceQueue:
        """Removes the places that the outbox has room for. Released names go first, because clients wait."""
        changed_names = self._local.allocations.changed_names
        due = {place: changed_names.pop(place, None) for place in self.names.take_released()}
        queues = self._queues()
        self.backlog.note_queue(now, is_blocked=any(changed and room <= 0 for changed, room in queues))
        for changed, room in queues:
            if changed is not changed_names and now < self._outbox.gathers_until:
                continue
            for place in list(islice(changed, max(0, room))):
                due[place] = changed.pop(place)
            if not changed:
                changed.clear()  # frees the table, which a start has filled with every place
        return due

    def _replicate(self, place: Place, ended: Token | None, now: float) -> list[Step]:
        """Starts replicating the current state of a place. `ended` is its value in the `PlaceQueue`."""
        local, allocation = self._local, self._local.allocations.at(place[0], place[1].start)
        self._not_owned.pop(place, None)
        if allocation is not None and not local.has_received(*place):
            self._not_owned[place] = None
        if allocation is not None and local.allocations.receipts.is_unverified(allocation):
            return []  # storing its record could mask a release by an earlier identity
        record = own_record(local, place)
        if is_name_place(place):
            self._fingerprints.update(place, record)
        if not self._replica_set.state.config.by_majority:
            return []
        end = local.names.tombstone_at(place)
        if end is not None and local.is_earlier(local.holder_at(place[0], place[1].start)):
            self._outbox.begin(NameAction.END, end)
        if is_name_place(place):
            return self.names.replicate(place, record, ended, now)
        self._nameless.replicate(place, record, ended, now)
        return []
