"""
Replicates this daemon's names and durable allocations to the electors, and looks up unreachable names.

If a node is lost, its sticky names and durable allocations must keep their addresses. The electors (voting
members) therefore store replicas of them. This module implements both sides of that replication.

- A *name* is a sticky name or a cluster-wide key. It hashes to a hidden *name address*, and only the owner of
  that address may use the name. A name is *wanted* while a local client waits for it.
- A *record* is the replica of one name or durable allocation. Its field `kept` contains the allocation, and
  is None if only the use of the name is recorded.
- A *place* is the ring and address under which a record is stored.
- An *entry* asks the electors to store a record (`STORE`), to replace it with a tombstone (`END`), or to look
  it up (`LOOKUP`). With `CHECK`, an elector asks the owner whether a record is still valid.

The protocol works as follows:

- A new name gets addresses only after a quorum has stored its record. The client gets its response once a
  quorum has stored the addresses too, unless the name is a cluster-wide key that is not durable.
- Durable allocations without a name are replicated in the background (see `nameless_records`).
- When a name is released, the electors store a tombstone. The daemon also raises the token of the name
  address, so that a delayed tombstone cannot affect the next use of the name.
- An elector that was unreachable is sent all of this daemon's names again, because it may turn out to be the
  only survivor.
- An owner can crash before it has sent a tombstone, so it fetches its records to find the stale ones (see
  `stale_records`). Electors also ask the owners to check a few records at a time, because an address may have
  moved to another owner since its release.
- A daemon with a new identity compares its disk with the records of its earlier identities (see `recall`).
- If the owner of a wanted name does not respond and the electors have no record of the name, the daemon asks
  for a decision that takes all unused name addresses from that owner.

None of this happens while decisions must be unanimous (`by_majority` is not set). `docs/design/safety.md`
explains why the protocol is safe.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field, replace
from itertools import islice
from random import Random

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP, NameRecord
from weaveipam.core.protocol.effects import SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.names import NameAction, NameEntry, NameMessage, NameReply, NameRequest
from weaveipam.core.protocol.messages.voting import Decided
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.values import Allocation, ClusterGenesis
from weaveipam.core.protocol.wording import listed
from weaveipam.core.requests.nameless_records import NamelessRecords
from weaveipam.core.requests.recall import Recall
from weaveipam.core.requests.replication import SELF_QUORUM_ELECTORS_MAX, Replication
from weaveipam.core.requests.stale_records import StaleRecords
from weaveipam.core.retry import Retry
from weaveipam.core.rules import RULES
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, as_identity, display_name, is_present
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import is_name_place
from weaveipam.core.state.sticky_names import name_place, name_record
from weaveipam.core.transfer.waiting_clients import WaitingClients

IN_FLIGHT_MAX = 128
"""
The most records in flight at a time, unless clients are waiting for them.

The limit matters because a daemon resends all its records after it starts. It applies separately to names and
to allocations without a name, so that a large import does not delay any name.
"""
STANDBY_TIMEOUT_FACTOR = 4
"""
How long a record is retransmitted to an unresponsive standby, in multiples of `donor_timeout_s`.

A standby stores the records of a cluster's only elector; see `replication`. Clients wait for the standby for
only one such timeout.
"""
PAUSE_MAX = 16
"""The longest pause between retransmissions while no client waits, in multiples of `repeat_s`."""
CHECK_BATCH_SIZE = 16
"""The number of records that an elector asks their owners to check at a time."""
CHECK_SAMPLE_MAX = 1024
"""The maximum number of records that an elector samples at once, and then has checked batch by batch."""
CHECK_PAUSE = 6
"""The pause between two checks of an elector's records, in multiples of `member_check_s`."""


@dataclass(slots=True)
class _InFlight:
    """An entry that is being sent to the electors, and the replies received so far."""

    entry: NameEntry
    replied: set[Peer] = field(default_factory=set)
    in_use: set[Peer] = field(default_factory=set)
    """For `LOOKUP`, the electors that have a record of the name."""
    has_room: bool = False
    """Whether at least one member that replied is within the cluster's limit on names."""
    sent_at: float = math.inf
    """When the entry was first sent, or `math.inf` if it has not been sent yet."""
    is_concluded: bool = False
    """Whether the result has been acted on. The entry may still be retransmitted to the remaining members."""


def _is_replica(entry: NameEntry) -> bool:
    """Returns whether an entry stores an allocation that must survive the loss of this daemon."""
    return entry.action is NameAction.STORE and entry.record.kept is not None


def _needs_second_disk(entry: NameEntry) -> bool:
    """Returns whether an entry matters after the loss of this daemon, so that a standby must get it too."""
    return _is_replica(entry) or entry.action is NameAction.END


class NameClaims:
    """This daemon's part in the replication of records, both as their owner and as an elector."""

    def __init__(
        self,
        membership: MembershipView,
        rng: Random,
        local: LocalState,
        waiting: WaitingClients,
        is_disk_current: Callable[[], bool],
    ) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self._waiting = waiting
        self._state = AcceptorState.new(local.me, ClusterGenesis(b"", (), ()))
        self._in_flight: dict[Place, _InFlight] = {}
        self._places: dict[int, Place] = {}
        """The place of each entry in `_in_flight`, by the entry's request number."""
        self._stored: dict[Place, tuple[NameRecord, int]] = {}
        """
        The name records that a quorum has stored for this daemon, each with the decision number at the time.
        """
        self._wanted: dict[Place, float] = {}
        """The names that clients are waiting for, each with the time of its next check."""
        self._lookups: dict[Place, float] = {}
        """The wanted names that clients only look up, each with the time at which the lookup expires."""
        self._in_use: set[Place] = set()
        """The wanted names that the electors know to be in use."""
        self._beyond_limit: set[Place] = set()
        """The wanted names that would exceed the cluster's limit on names."""
        self._not_owned: dict[Place, None] = {}
        """The places of local allocations that this daemon does not own yet. They are stored once it does."""
        self._ending: dict[Place, NameRecord] = {}
        """The tombstones of names that clients have released, until a quorum has stored them."""
        self._released: list[Place] = []
        """
        The places in `_ending` that have not been sent yet. They skip the queue, because clients are waiting.
        """
        self._nameless: set[Place] = set()
        """The keys of `_in_flight` that belong to allocations without a name."""
        self.replication = Replication(local, membership)
        self._nameless_records = NamelessRecords(local, self.replication, self._begin)
        self.recall = Recall(local, membership, rng, self._state, self._send_request)
        self.stale_records = StaleRecords(
            local, membership, rng, self.replication, self._send_request, self._check, is_disk_current
        )
        self._unchecked: list[Place] = []
        """The sampled records that this elector has not yet asked their owners to check."""
        self._check_at = math.inf
        self._send_at = math.inf
        self._repeat = Retry(local.settings.repeat_s, PAUSE_MAX * local.settings.repeat_s)
        self._owners_for_decision: frozenset[Peer] | None = None
        """The result for the next call of `take_absent_owners`."""

    # Clients

    def may_use(self, place: Place, now: float) -> bool:
        """
        Returns whether a name whose address this daemon owns may be assigned addresses.

        If it may not yet, this starts the replication of its record, and the client must wait.
        """
        config, record = self._state.config, name_record(self._local, place)
        is_stored = not config.by_majority or self._stored.get(place) == (record, config.number)
        return self._may_change(record, now, is_stored=is_stored)

    def _may_change(self, record: NameRecord, now: float, *, is_stored: bool) -> bool:
        """
        Returns whether a name may be changed as `record` describes.

        If not, registers the name as wanted, and starts storing the record unless it is stored already or the
        name's tombstone is still pending.
        """
        # This member may have listed its names for a ballot that is still in progress. That list can replace
        # the electors' records, so no name may change until the decision.
        if is_stored and not self._state.freezes_names:
            return True
        self._wanted.setdefault(record.place, now + 2 * self._local.settings.donor_timeout_s)
        if not is_stored and record.place not in self._ending:
            self._begin(NameAction.STORE, record)
        return False

    def refusal(self, place: Place, name: str) -> Refusal | None:
        """
        Returns a `Refusal` if the electors have reported that a new name exceeds the limit, or None.

        The record of a rejected name is queued for deletion.
        """
        if place not in self._beyond_limit:
            return None
        self._stored.pop(place, None)
        self._drop_entry(place)
        self._drop_wanted(place)
        detail = (
            f"the cluster has {self._local.settings.names_max:,} sticky names and cluster-wide keys, which "
            f"is the limit, and {name} would be a new one. Release those that you no longer need."
        )
        return Refusal(Reason.CONFLICT, detail)

    def _drop_wanted(self, place: Place) -> None:
        del self._wanted[place]
        self._in_use.discard(place)
        self._beyond_limit.discard(place)
        # The name's record may have been stored although the name never got addresses.
        self._local.allocations.queue_for_replication(place)

    def may_respond(self, place: Place, now: float) -> bool:
        """Returns whether a client may be told the addresses of a local name. If not, starts storing them."""
        record, (stored, _) = name_record(self._local, place), self._stored.get(place, (None, 0))
        if not self._state.config.by_majority or (stored is not None and stored.kept == record.kept):
            return True
        self._wanted.setdefault(place, now + 2 * self._local.settings.donor_timeout_s)
        self._begin(NameAction.STORE, record)
        return False

    def may_make_durable(self, allocation: Allocation, now: float) -> bool:
        """Returns whether a local cluster-wide key may be reported as durable. If not, replicates it."""
        config, place = self._state.config, allocation.name_place
        if allocation.durable or not config.by_majority or not self._local.has_received(*place):
            return True
        record = name_record(self._local, place, allocation._replace(durable=True))
        stored, number = self._stored.get(place, (None, 0))
        is_stored = stored is not None and (stored.kept, number) == (record.kept, config.number)
        return self._may_change(record, now, is_stored=is_stored)

    def release(self, place: Place, *, was_here: bool) -> None:
        """
        Queues the tombstone for a name that a client has released.

        Args:
            place: The name address.
            was_here: Whether the name had addresses at this daemon. If not, a crash may have interrupted an
                earlier release, so the tombstone is sent anyway.
        """
        self._local.lost_names.forget(place)
        is_unused = self._local.has_received(*place) and not self._is_used(place)
        if self._state.config.by_majority and is_unused and (was_here or place not in self._ending):
            self._ending[place] = name_record(self._local, place)
            self._stored.pop(place, None)
            self._drop_entry(place)
            self._released.append(place)

    def is_ending(self, place: Place) -> bool:
        """Returns whether a name has been released, but no quorum has stored its tombstone yet."""
        return place in self._ending

    def want(self, place: Place, now: float) -> None:
        """
        Records that a client is waiting for a name address, and schedules a lookup at the electors.

        A reachable owner first gets `donor_timeout_s` to respond. Otherwise the lookup is due immediately.
        """
        holder = self._holder(place)
        is_present = holder is not None and self._is_present(holder)
        self._wanted.setdefault(place, now + is_present * self._local.settings.donor_timeout_s)

    def seek(self, place: Place, now: float) -> bool:
        """
        Works like `want`, but for a client that only looks up a name. Call it repeatedly while it waits.

        Returns:
            Whether it is worth waiting, because a decision may still take the name from its unreachable
            owner.
        """
        electors = self._state.electors
        has_majority = RULES.is_majority(electors, [peer for peer in electors if self._is_present(peer)])
        if not (self._state.config.by_majority and has_majority) or place in self._in_use:
            return False
        self._lookups[place] = now + self._local.settings.donor_timeout_s
        self.want(place, now)
        return True

    def is_in_use(self, place: Place) -> bool:
        """Returns whether the electors have reported that a name that a client waits for is in use."""
        return place in self._in_use

    def why_waiting(self, place: Place) -> str:
        """
        Explains which electors have not yet replied about a name, or returns "" if none is awaited.

        The result is the predicate of a sentence, so the caller must put a subject in front of it.
        """
        in_flight = self._in_flight.get(place)
        if in_flight is None or in_flight.is_concluded or place in self._in_use:
            return ""
        silent = sorted(self._state.electors - in_flight.replied)
        names = listed([display_name(elector, self._membership) for elector in silent])
        return f"needs a majority of the electors, and {names} did not respond. Run weaveipam check"

    # Decisions

    def follow(self, state: AcceptorState) -> None:
        """Tracks the acceptor's state. After a decision, resends all pending entries to the electors."""
        before, self._state = self._state, state
        self.recall.follow(state)
        if before.config.number == state.config.number:
            return
        self.stale_records.number = state.config.number
        if state.config.by_majority and before.electors != state.electors:
            self.stale_records.start_scan()
        self._local.changes.confirmed = True
        self.replication.follow(state.electors)
        has_skipped = state.config.number - before.config.number >= SURVIVORS_SKIP
        is_small = min(len(before.electors), len(state.electors)) <= SELF_QUORUM_ELECTORS_MAX
        if not before.config.by_majority:
            self._store_all()  # a name that was in transit during the ballot is on no list
        elif has_skipped or (is_small and before.electors != state.electors):
            self._store_all()  # each `Receipt` must be renewed
        elif before.electors != state.electors:
            self._local.allocations.queue_nameless_durable()  # ballots pass on only names
            for place in self.replication.pending:
                self._stored.pop(place, None)
                self._local.allocations.queue_for_replication(place)
        records = [(sent.entry.action, sent.entry.record) for sent in self._in_flight.values()]
        self._in_flight, self._places = {}, {}  # replies from different sets of electors must not be combined
        self._nameless.clear()
        for action, record in records:
            # Do not store a record whose address has moved. Its new owner may have sent a tombstone, and a
            # complete list of names may have replaced that tombstone since.
            if action is not NameAction.STORE or self._local.has_received(*record.place):
                self._begin(action, record)

    def _store_all(self) -> None:
        """Queues all of this daemon's records to be sent again."""
        self._stored.clear()
        self._local.allocations.queue_all_names()
        self._local.allocations.queue_nameless_durable()

    def follow_gains(self, gained: Collection[Place]) -> None:
        """Queues the records of local allocations that were waiting for the newly gained addresses."""
        are_places = all(addresses.size == 1 for _, addresses in gained)
        for place in gained if are_places else self._not_owned:
            if place in self._not_owned and self._local.has_received(*place):
                self._local.allocations.queue_for_replication(place)

    @property
    def wanted(self) -> tuple[Place, ...]:
        """The name addresses that clients are waiting for."""
        return tuple(self._wanted)

    def take_absent_owners(self) -> frozenset[Peer] | None:
        """
        Returns and clears the members whose unused name addresses a decision should take.

        None means that no decision is needed. An empty set asks for any decision, for example because clients
        are blocked by a ballot that another member has started.
        """
        owners, self._owners_for_decision = self._owners_for_decision, None
        return owners

    # Messages

    def receive(self, header: Header, message: NameMessage, now: float) -> list[Step]:
        """Handles a request to store, end, look up or check records, or counts an elector's reply."""
        if isinstance(message, NameReply):
            return self._count_reply(header.sender, message, now)
        if message.number != self._state.config.number:
            return [SendMessage(header.endpoint, Decided(self._state.config.number))]
        if self._local.trust.is_excluded(header.sender):
            return []
        if all(entry.action is NameAction.CHECK for entry in message.entries):
            self._check(entry.record for entry in message.entries)
            return []
        writes, reply = self._apply_request(message)
        if reply is None:
            return writes
        return [*writes, SendMessage(header.endpoint, reply)]

    def _check(self, records: Iterable[NameRecord]) -> None:
        """Queues an elector's records for reconciliation, which ends those that are no longer in use."""
        for record in records:
            if not self._nameless_records.is_sent(record.place) and self._local.rings.owns(*record.place):
                self._local.allocations.queue_for_replication(record.place)

    def _apply_request(self, request: NameRequest) -> tuple[list[Step], NameReply | None]:
        """Applies a request as an elector or standby. The reply is None if it may not store records now."""
        if not self._local.readiness.voting or not self._state.stores_names():
            return [], None
        writes, reply = self._local.names.handle(request.entries, request.number + 1)
        is_full = self._local.names.name_count > self._local.settings.names_max
        size = self._local.settings.names_per_page
        page = None if request.query is None else self._local.names.page(request.query, size)
        return [*writes], replace(reply, is_full=is_full, keeps_durable=True, page=page)

    def _count_reply(self, elector: Peer, reply: NameReply, now: float) -> list[Step]:
        """Counts a reply towards the entries that it acknowledges, and passes it on to the record fetches."""
        lost_names = self._local.lost_names
        awaited_losses = (
            allocation
            for allocation in reply.lost
            if allocation.name and allocation.name_place in self._wanted
        )
        reports: list[Step] = [
            lost_names.lose(allocation)
            for allocation in awaited_losses
            if not self._is_used(allocation.name_place)
            and lost_names.unreported(allocation.name_place) is None
        ]
        in_use = frozenset(reply.in_use)
        for number in reply.done:
            place = self._places.get(number)
            if place is None:
                continue
            in_flight = self._in_flight[place]
            if reply.keeps_durable or is_name_place(place):
                in_flight.replied.add(elector)
                in_flight.has_room |= not reply.is_full
                if number in in_use:
                    in_flight.in_use.add(elector)
            self._advance_entry(in_flight, now)
        return [
            *reports,
            *self.recall.hear(elector, reply, now),
            *self.stale_records.hear(elector, reply, now),
        ]

    def _advance_entry(self, in_flight: _InFlight, now: float) -> None:
        """
        Processes the replies to an entry.

        The result takes effect once a quorum has replied. The entry is retransmitted until all reachable
        receivers have replied.
        """
        electors, entry = self._state.electors, in_flight.entry
        if not RULES.is_name_stored(electors, in_flight.replied):
            return
        silent = self._receivers(entry) - in_flight.replied
        timeouts_waited = (now - in_flight.sent_at) / self._local.settings.donor_timeout_s
        is_awaited = any(map(self._is_present, silent))
        has_no_other_copy = in_flight.replied == {self._local.me}
        if has_no_other_copy and is_awaited and timeouts_waited < 1 and _needs_second_disk(entry):
            # This daemon is a quorum on its own, as the only elector or the first of two. Wait briefly for
            # the copy on a second disk.
            return
        if self.replication.standby in silent and timeouts_waited >= STANDBY_TIMEOUT_FACTOR:
            is_awaited = False  # a 0.3.0 daemon never responds as a standby
        if not in_flight.is_concluded:
            in_flight.is_concluded = True
            self._apply_result(in_flight)
        if _is_replica(entry) and not has_no_other_copy:
            self.replication.note_done(entry.record.place)
            self.replication.issue_receipt(entry.record, in_flight.replied, self._state.config.number)
        if entry.action is NameAction.LOOKUP or not is_awaited:
            self._drop_entry(entry.record.place)
            if _needs_second_disk(entry):
                self.replication.note_missed(silent)

    def _receivers(self, entry: NameEntry) -> frozenset[Peer]:
        """Returns the members to which an entry must be sent."""
        if entry.action is NameAction.END:
            return self.replication.all_holders
        return self.replication.holders if _is_replica(entry) else self._state.electors

    def _apply_result(self, in_flight: _InFlight) -> None:
        """Applies the result of an entry that a quorum has replied to."""
        record, action = in_flight.entry.record, in_flight.entry.action
        if not is_name_place(record.place):
            return
        if action is not NameAction.LOOKUP:
            self._ending.pop(record.place, None)
            self._local.changes.confirmed |= record.place in self._wanted
            if action is NameAction.STORE:
                self._stored[record.place] = record, self._state.config.number
                if (
                    not in_flight.has_room
                    and record.place in self._wanted
                    and not self._is_used(record.place)
                ):
                    self._beyond_limit.add(record.place)
        elif in_flight.in_use == in_flight.replied:
            self._in_use.add(record.place)
        else:
            # If only some electors have a record, it may be outdated. A ballot settles that by merging their
            # lists, and sends the result to all electors.
            self._in_use.discard(record.place)
            # Include the donor of the name address (the run's author), because it may have failed before its
            # grant reached the owner.
            run = self._local.rings[record.ring].at(record.address.start)
            self._ask_for_decision(() if run is None else {run.owner, run.author} - {self._local.me})

    def _ask_for_decision(self, owners: Iterable[Peer]) -> None:
        self._owners_for_decision = frozenset((*(self._owners_for_decision or ()), *owners))

    # Timers

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        if self._released or any(changed and room > 0 for changed, room in self._queues()):
            return -math.inf
        timers = self._send_at, self._repeat.at, self._check_at, self.replication.wake_at
        return min(*timers, *self._wanted.values())

    def _queues(self) -> tuple[tuple[dict[Place, None], int], ...]:
        """
        Returns the queues of changed names and of changed nameless allocations.

        Each queue comes with the number of entries that may still be sent before `IN_FLIGHT_MAX` is reached.
        """
        allocations, nameless = self._local.allocations, len(self._nameless)
        return (
            (allocations.changed_names, IN_FLIGHT_MAX - len(self._in_flight) + nameless),
            (allocations.changed_durable, IN_FLIGHT_MAX - nameless),
        )

    def wake(self, now: float) -> list[Step]:
        """Sends changes to the electors, retransmits unacknowledged entries, and looks up wanted names."""
        if any(at <= now for at in self._wanted.values()):
            self._check_wanted(now)
        if self.replication.needs_resync(now):
            self._store_all()
            self.stale_records.start_scan()
        steps = self._request_record_checks(now)
        due, self._released = self._released, []
        for place in due:
            self._local.allocations.changed_names.pop(place, None)
        queues = self._queues()
        self.replication.note_queue(now, is_blocked=any(changed and room <= 0 for changed, room in queues))
        for changed, room in queues:
            for place in list(islice(changed, max(0, room))):
                del changed[place]
                due.append(place)
        if self._state.config.by_majority:
            for place in dict.fromkeys(due):
                steps += self._replicate_change(place, now)
        return [*steps, *self._send(now)] if min(self._send_at, self._repeat.at) <= now else steps

    def _replicate_change(self, place: Place, now: float) -> list[Step]:
        """Starts replicating the current state of a place that has changed."""
        local, allocation = self._local, self._local.allocations.at(place[0], place[1].start)
        self._not_owned.pop(place, None)
        if allocation is not None and not local.has_received(*place):
            self._not_owned[place] = None
        if allocation is not None and local.allocations.receipts.is_unverified(allocation):
            return []  # storing its record could mask a release by an earlier identity
        if (end := local.names.tombstone_at(place)) is not None and local.is_earlier(self._holder(place)):
            self._begin(NameAction.END, end)
        reconcile = self._reconcile if is_name_place(place) else self._nameless_records.reconcile
        return reconcile(place, now)

    def _request_record_checks(self, now: float) -> list[Step]:
        """As an elector, periodically asks the owners of a few records to check that they are still valid."""
        store, is_due = self._local.names, self._check_at <= now
        if is_due or self._check_at == math.inf:
            self._check_at = now + CHECK_PAUSE * self._local.settings.member_check_s if store else math.inf
        if not is_due:
            return []
        if store.needs_list:
            self._ask_for_decision(())
        if not self._unchecked:
            records = store.snapshot().names
            sample = (
                records if len(records) <= CHECK_SAMPLE_MAX else self._rng.sample(records, CHECK_SAMPLE_MAX)
            )
            self._unchecked = sorted(record.place for record in sample)
            self._rng.shuffle(self._unchecked)  # spreads the work across electors and restarts
        by_owner: dict[Peer | None, list[NameEntry]] = {}
        for record in filter(None, map(store.get, self._unchecked[-CHECK_BATCH_SIZE:])):
            entry = NameEntry(0, NameAction.CHECK, replace(record, kept=None, number=0))
            by_owner.setdefault(self._holder(record.place), []).append(entry)
        del self._unchecked[-CHECK_BATCH_SIZE:]
        self._check(entry.record for entry in by_owner.pop(self._local.me, ()))
        return [
            SendMessage(member.endpoint, NameRequest(self._state.config.number, tuple(entries)))
            for owner, entries in by_owner.items()
            if owner is not None and (member := as_identity(owner, self._membership)) and member.present
        ]

    def _check_wanted(self, now: float) -> None:
        """Drops the wanted names that no client waits for, and looks up those that other members hold."""
        self._lookups = {place: until for place, until in self._lookups.items() if now < until}
        still_wanted = {*self._lookups, *(name_place(client.request) for client in self._waiting)}
        for place in [place for place, at in self._wanted.items() if at <= now]:
            self._wanted[place] = now + self._local.settings.donor_timeout_s
            if place not in still_wanted:
                self._drop_wanted(place)
            elif self._state.freezes_names:
                self._ask_for_decision(())
            elif place in self._ending:
                continue
            elif self._state.config.by_majority and self._holder(place) not in {None, self._local.me}:
                self._begin(NameAction.LOOKUP, name_record(self._local, place))

    def _reconcile(self, place: Place, now: float) -> list[Step]:
        """Stores or ends the record of a name whose allocation has changed."""
        in_flight = self._in_flight.get(place)
        action = None if in_flight is None else in_flight.entry.action
        is_used = self._is_used(place)
        if not (is_used and self._local.has_received(*place)):
            self.replication.note_done(place)
        if not self._local.has_received(*place):
            self._stored.pop(place, None)
            if place in self._ending:  # the transfer has raised the token
                self._begin(NameAction.END, self._ending[place])
            elif action is NameAction.LOOKUP and place not in self._wanted:
                self._drop_entry(place)
            return []
        record, (stored, _) = name_record(self._local, place), self._stored.get(place, (None, 0))
        # The most recent record that was sent for this name.
        latest = stored if in_flight is None else in_flight.entry.record
        if is_used and record.kept is None and action is not NameAction.END and latest and latest.kept:
            return []  # a cluster-wide key that is about to become durable
        is_current = stored is not None and stored.kept == record.kept and action is None
        if is_used and (not is_current or self.replication.lacks_receipt(record)):
            self._begin(NameAction.STORE, record)
        if is_used or (place in self._wanted and place not in self._ending):
            return []
        # The name is unused and no client waits for it, so end its record and raise its token.
        self._stored.pop(place, None)
        self._begin(NameAction.END, replace(record, kept=self._local.lost_names.unreported(place)))
        return self._local.restate(*place, now)

    def _begin(self, action: NameAction, record: NameRecord) -> None:
        """Queues an entry for sending, replacing any different entry for the same place."""
        before = self._in_flight.get(record.place)
        if before is not None and (before.entry.action, before.entry.record) == (action, record):
            if before.is_concluded:
                self._apply_result(before)
            return
        self._drop_entry(record.place)
        entry = NameEntry(self._rng.getrandbits(63), action, record)
        self._in_flight[record.place], self._places[entry.request] = _InFlight(entry), record.place
        if not is_name_place(record.place):
            self._nameless.add(record.place)
        self._send_at = -math.inf

    def _drop_entry(self, place: Place) -> None:
        """Stops sending the entry for a place, if there is one. This does not send a tombstone."""
        if (in_flight := self._in_flight.pop(place, None)) is not None:
            del self._places[in_flight.entry.request]
            self._nameless.discard(place)

    def _send(self, now: float) -> list[Step]:
        """Sends the new entries, and also the unacknowledged ones if a retransmission is due."""
        is_retransmission = self._repeat.at <= now
        if is_retransmission:
            for in_flight in list(self._in_flight.values()):
                self._advance_entry(in_flight, now)  # an elector may have become unreachable
        due = [
            in_flight
            for in_flight in self._in_flight.values()
            if is_retransmission or now < in_flight.sent_at
        ]
        for in_flight in due:
            in_flight.sent_at = min(in_flight.sent_at, now)
            if _is_replica(in_flight.entry) and not in_flight.is_concluded:
                self.replication.note_sent(in_flight.entry.record.place, now)
        self._send_at = math.inf
        # Back off only while no client waits. Otherwise restart the timer, without delaying a scheduled
        # retransmission.
        if is_retransmission and not self._wanted:
            self._repeat.again(now)
        else:
            latest = math.inf if is_retransmission else self._repeat.at
            self._repeat.start(now)
            self._repeat.at = min(self._repeat.at, latest)
        steps: list[Step] = []
        missing = [
            (in_flight.entry, self._receivers(in_flight.entry) - in_flight.replied) for in_flight in due
        ]
        for holder in sorted(self.replication.all_holders):
            if entries := tuple(entry for entry, silent in missing if holder in silent):
                steps += self._send_request(holder, NameRequest(self._state.config.number, entries), now)
        if not self._in_flight:
            self._repeat.stop()
        return steps

    def _send_request(self, elector: Peer, request: NameRequest, now: float) -> list[Step]:
        """Sends a request to a member, or handles it synchronously if that member is this daemon."""
        if elector != self._local.me:
            member = as_identity(elector, self._membership)
            return [] if member is None else [SendMessage(member.endpoint, request)]
        writes, reply = self._apply_request(request)
        return writes if reply is None else [*writes, *self._count_reply(elector, reply, now)]

    def _is_used(self, place: Place) -> bool:
        """Returns whether the address of a place is allocated on this daemon."""
        return self._local.allocations.at(place[0], place[1].start) is not None

    def _holder(self, place: Place) -> Peer | None:
        return self._local.holder_at(place[0], place[1].start)

    def _is_present(self, identity: Peer) -> bool:
        return identity == self._local.me or is_present(identity, self._membership)
