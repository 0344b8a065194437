"""
The owner's side of the replication of names: it makes clients wait until the electors know of their name.

A name is *wanted* while a local client waits for it.

- A new name gets addresses only after a quorum has stored its record. The client gets its response once a
  quorum has stored the addresses too, unless the name is a cluster-wide key that is not durable.
- When a name is released, the daemon first raises the token of the name address, so that a delayed tombstone
  cannot affect the next use of the name. The electors then store the tombstone.
- If the owner of a wanted name does not respond and the electors have no record of the name, the daemon asks
  for a decision that takes all unused name addresses from that owner.

None of this happens while decisions must be unanimous (`by_majority` is not set).
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import replace

from ring.ring import Peer, Token
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Persist, Report, Step
from weaveipam.core.protocol.messages.names import NameAction
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.protocol.wording import listed
from weaveipam.core.replication.backlog import Backlog
from weaveipam.core.replication.outbox import InFlight, Outbox
from weaveipam.core.replication.replica_set import ReplicaSet
from weaveipam.core.rules import RULES
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, display_name
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.sticky_names import name_place, name_record
from weaveipam.core.transfer.waiting_clients import WaitingClients


class NameClaims:
    """The names that one daemon uses, releases or waits for."""

    def __init__(
        self,
        membership: MembershipView,
        local: LocalState,
        waiting: WaitingClients,
        replica_set: ReplicaSet,
        outbox: Outbox,
        backlog: Backlog,
    ) -> None:
        self._membership = membership
        self._local = local
        self._waiting = waiting
        self._replica_set = replica_set
        self._outbox = outbox
        self._backlog = backlog
        outbox.on_name_concluded = self._apply_result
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
        self._ending: dict[Place, NameRecord] = {}
        """The tombstones of names that clients have released, until a quorum has stored them."""
        self._released: list[Place] = []
        """
        The places in `_ending` that have not been sent yet. They skip the queue, because clients are waiting.
        """
        self._owners_for_decision: frozenset[Peer] | None = None
        """The result for the next call of `take_absent_owners`."""

    @property
    def _state(self) -> AcceptorState:
        return self._replica_set.state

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
            self._outbox.begin(NameAction.STORE, record)
        return False

    def refusal(self, place: Place, name: str) -> Refusal | None:
        """
        Returns a `Refusal` if the electors have reported that a new name exceeds the limit, or None.

        The record of a rejected name is queued for deletion.
        """
        if place not in self._beyond_limit:
            return None
        self._stored.pop(place, None)
        self._outbox.drop(place)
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
        self._outbox.begin(NameAction.STORE, record)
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

    def release(self, place: Place, *, was_here: bool) -> list[Persist]:
        """
        Queues the tombstone for a name that a client has released.

        Args:
            place: The name address.
            was_here: Whether the name had addresses at this daemon. If not, a crash may have interrupted an
                earlier release, or the name may be on a disk that was lost, so the tombstone is sent anyway.
        """
        local = self._local
        local.lost_names.forget(place)
        is_earlier = local.is_earlier(self._holder(place))
        is_unused = (is_earlier or local.has_received(*place)) and not self._is_used(place)
        if not (self._state.config.by_majority and is_unused and (was_here or place not in self._ending)):
            return []
        self._ending[place] = tombstone = name_record(local, place)
        self._stored.pop(place, None)
        self._outbox.drop(place)
        self._released.append(place)
        # The decision that removes an earlier identity gets the tombstone with this daemon's promise.
        return local.names.add_tombstones([tombstone]) if is_earlier else []

    def is_ending(self, place: Place) -> bool:
        """Returns whether a name has been released, but no quorum has stored its tombstone yet."""
        return place in self._ending

    def want(self, place: Place, now: float) -> None:
        """
        Records that a client is waiting for a name address, and schedules a lookup at the electors.

        A reachable owner first gets `donor_timeout_s` to respond. Otherwise the lookup is due immediately.
        """
        holder = self._holder(place)
        is_present = holder is not None and self._replica_set.is_running(holder)
        self._wanted.setdefault(place, now + is_present * self._local.settings.donor_timeout_s)

    def seek(self, place: Place, now: float) -> bool:
        """
        Works like `want`, but for a client that only looks up a name. Call it repeatedly while it waits.

        Returns:
            Whether it is worth waiting, because a decision may still take the name from its unreachable
            owner.
        """
        electors = self._state.electors
        has_majority = RULES.is_majority(
            electors, [peer for peer in electors if self._replica_set.is_running(peer)]
        )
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
        in_flight = self._outbox.get(place)
        if in_flight is None or in_flight.is_concluded or place in self._in_use:
            return ""
        silent = sorted(self._state.electors - in_flight.replied)
        names = listed([display_name(elector, self._membership) for elector in silent])
        return f"needs a majority of the electors, and {names} did not respond. Run weaveipam check"

    def is_wanted(self, place: Place) -> bool:
        """Returns whether a client is waiting for a name."""
        return place in self._wanted

    @property
    def has_clients(self) -> bool:
        """Whether any name is wanted."""
        return bool(self._wanted)

    # Decisions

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

    def ask_for_decision(self, owners: Iterable[Peer]) -> None:
        """Asks for a decision that lists the names in use, and takes the unused ones from `owners`."""
        self._owners_for_decision = frozenset((*(self._owners_for_decision or ()), *owners))

    # Changes

    def take_released(self) -> list[Place]:
        """Returns and forgets the released names whose tombstones have not been sent yet."""
        released, self._released = self._released, []
        return released

    def forget_stored(self, place: Place) -> None:
        """Makes the next `replicate` send the record of a place, even if a quorum has stored it before."""
        self._stored.pop(place, None)

    def replicate(self, place: Place, own: NameRecord | None, ended: Token | None, now: float) -> list[Step]:
        """
        Stores or ends the record of a name whose allocation has changed.

        The arguments are those of `NamelessRecords.replicate`.
        """
        if own is not None:
            self._store_if_changed(own)
            return []
        self._backlog.note_done(place)
        if not self._local.has_received(*place):
            self._follow_transfer(place, ended)
            return []
        if place in self._wanted and place not in self._ending:
            return []
        # The name is unused and no client waits for it, so end its record and raise its token.
        self._stored.pop(place, None)
        lost = self._local.lost_names.unreported(place)
        self._outbox.begin(NameAction.END, replace(name_record(self._local, place), kept=lost))
        return self._local.restate(*place, now)

    def _store_if_changed(self, record: NameRecord) -> None:
        in_flight, (stored, _) = self._outbox.get(record.place), self._stored.get(record.place, (None, 0))
        is_ending = in_flight is not None and in_flight.entry.action is NameAction.END
        latest_sent = stored if in_flight is None else in_flight.entry.record
        if record.kept is None and not is_ending and latest_sent and latest_sent.kept:
            return  # a cluster-wide key that is about to become durable
        is_current = stored is not None and stored.kept == record.kept and in_flight is None
        if not is_current or (record.kept is not None and self._replica_set.lacks_receipt(record.kept)):
            self._outbox.begin(NameAction.STORE, record)

    def _follow_transfer(self, place: Place, ended: Token | None) -> None:
        """Handles a name that this daemon does not own. A transfer has raised the token of any tombstone."""
        self._stored.pop(place, None)
        in_flight = self._outbox.get(place)
        if place in self._ending:
            self._outbox.begin(NameAction.END, self._ending[place])
        elif ended is not None:
            self._outbox.begin(NameAction.END, NameRecord(*place, ended))
        elif in_flight and in_flight.entry.action is NameAction.LOOKUP and place not in self._wanted:
            self._outbox.drop(place)

    # Replies

    def note_losses(self, lost: Iterable[Allocation]) -> list[Report]:
        """Reports the earlier addresses that wanted names have lost, according to an elector."""
        lost_names = self._local.lost_names
        return [
            lost_names.lose(allocation)
            for allocation in lost
            if allocation.name
            and allocation.name_place in self._wanted
            and not self._is_used(allocation.name_place)
            and lost_names.unreported(allocation.name_place) is None
        ]

    def _apply_result(self, in_flight: InFlight) -> None:
        """Applies the result of an entry that a quorum has replied to."""
        record, action = in_flight.entry.record, in_flight.entry.action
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
            self.ask_for_decision(() if run is None else {run.owner, run.author} - {self._local.me})

    # Timers

    @property
    def wake_at(self) -> float:
        """When `wake` or `take_released` is next due, in seconds on the monotonic clock."""
        return -math.inf if self._released else min(self._wanted.values(), default=math.inf)

    def wake(self, now: float) -> None:
        """Drops the wanted names that no client waits for, and looks up those that other members hold."""
        if all(now < at for at in self._wanted.values()):
            return
        self._lookups = {place: until for place, until in self._lookups.items() if now < until}
        still_wanted = {*self._lookups, *(name_place(client.request) for client in self._waiting)}
        for place in [place for place, at in self._wanted.items() if at <= now]:
            self._wanted[place] = now + self._local.settings.donor_timeout_s
            if place not in still_wanted:
                self._drop_wanted(place)
            elif self._state.freezes_names:
                self.ask_for_decision(())
            elif place in self._ending:
                continue
            elif self._state.config.by_majority and self._holder(place) not in {None, self._local.me}:
                self._outbox.begin(NameAction.LOOKUP, name_record(self._local, place))

    def _is_used(self, place: Place) -> bool:
        """Returns whether the address of a place is allocated on this daemon."""
        return self._local.allocations.at(place[0], place[1].start) is not None

    def _holder(self, place: Place) -> Peer | None:
        return self._local.holder_at(place[0], place[1].start)
