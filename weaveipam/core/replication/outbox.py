"""
Sends entries to the replica set, and retransmits each one until all reachable members have replied.

An *entry* asks a member to store a record (`STORE`), to replace it with a tombstone (`END`), or to look it up
(`LOOKUP`). There is at most one entry per place, so a newer change replaces one that is still being sent. An
entry is *concluded* once a quorum has replied.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from ring.ring import Peer
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.messages.names import NameAction, NameEntry, NameReply, NameRequest
from weaveipam.core.replication.backlog import Backlog
from weaveipam.core.replication.record_fetch import SendRequest
from weaveipam.core.replication.replica_set import ReplicaSet
from weaveipam.core.retry import Retry
from weaveipam.core.rules import RULES
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import is_name_place

IN_FLIGHT_MAX = 128
"""
The most entries in flight at a time, unless clients are waiting for them.

The limit applies separately to names and to allocations without a name, so that a large import does not delay
any name.
"""
GATHER_S_MAX = 0.02
"""The most seconds that changes of allocations without a name wait for the reply to the previous request."""
STANDBY_TIMEOUT_FACTOR = 4
"""
How long an entry is retransmitted to an unresponsive standby, in multiples of `donor_timeout_s`.

Clients wait for the standby for only one such timeout.
"""
PAUSE_MAX = 16
"""The longest pause between retransmissions while no client waits, in multiples of `repeat_s`."""


@dataclass(slots=True)
class InFlight:
    """An entry that is being sent, and the replies received so far."""

    entry: NameEntry
    replied: set[Peer] = field(default_factory=set)
    in_use: set[Peer] = field(default_factory=set)
    """For `LOOKUP`, the electors that have a record of the name."""
    has_room: bool = False
    """Whether at least one elector that replied is within the cluster's limit on names."""
    sent_at: float = math.inf
    """When the entry was first sent, or `math.inf` if it has not been sent yet."""
    is_concluded: bool = False


def _is_replica(entry: NameEntry) -> bool:
    """Returns whether an entry stores an allocation that must survive the loss of this daemon."""
    return entry.action is NameAction.STORE and entry.record.kept is not None


class Outbox:
    """The entries that one daemon is sending."""

    def __init__(
        self, local: LocalState, rng: Random, replica_set: ReplicaSet, backlog: Backlog, send: SendRequest
    ) -> None:
        self._local = local
        self._rng = rng
        self._replica_set = replica_set
        self._backlog = backlog
        self._send = send
        self.on_name_concluded: Callable[[InFlight], None] = lambda _in_flight: None
        """Receives each concluded entry of a name."""
        self._in_flight: dict[Place, InFlight] = {}
        self._places: dict[int, Place] = {}
        """The place of each entry in `_in_flight`, by the entry's request number."""
        self.name_room = self.nameless_room = IN_FLIGHT_MAX
        """How many more entries of each kind fit within `IN_FLIGHT_MAX`."""
        self._last_nameless: InFlight | None = None
        """The latest entry of an allocation without a name that was sent."""
        self._missed: set[Peer] = set()
        self._send_at = math.inf
        self._repeat = Retry(local.settings.repeat_s, PAUSE_MAX * local.settings.repeat_s)

    def __contains__(self, place: Place) -> bool:
        return place in self._in_flight

    def get(self, place: Place) -> InFlight | None:
        """Returns the entry that is being sent for a place, if any."""
        return self._in_flight.get(place)

    @property
    def gathers_until(self) -> float:
        """
        Until when changes of allocations without a name stay queued, in seconds on the monotonic clock.

        As in Nagle's algorithm, a change is sent immediately unless a request awaits its quorum. The changes
        that gather in the meantime share one request, and so one commit at each elector.
        """
        last = self._last_nameless
        return -math.inf if last is None or last.is_concluded else last.sent_at + GATHER_S_MAX

    def unconcluded(self) -> list[Place]:
        """Returns the places of the entries that no quorum has replied to yet."""
        return [place for place, in_flight in self._in_flight.items() if not in_flight.is_concluded]

    def begin(self, action: NameAction, record: NameRecord) -> None:
        """Queues an entry for sending, replacing any different entry for the same place."""
        before = self._in_flight.get(record.place)
        if before is not None and (before.entry.action, before.entry.record) == (action, record):
            if before.is_concluded:
                self._conclude(before)
            return
        self.drop(record.place)
        entry = NameEntry(self._rng.getrandbits(63), action, record)
        self._in_flight[record.place], self._places[entry.request] = InFlight(entry), record.place
        self._add_room(record.place, -1)
        self._send_at = -math.inf

    def drop(self, place: Place) -> None:
        """Stops sending the entry for a place, if there is one. This does not send a tombstone."""
        if (in_flight := self._in_flight.pop(place, None)) is not None:
            del self._places[in_flight.entry.request]
            self._add_room(place, 1)

    def _add_room(self, place: Place, count: int) -> None:
        if is_name_place(place):
            self.name_room += count
        else:
            self.nameless_room += count

    def restart(self) -> None:
        """Resends all entries, because replies from before and after a decision must not be combined."""
        for entry in [in_flight.entry for in_flight in self._in_flight.values()]:
            self.drop(entry.record.place)
            # Do not store a record whose address has moved. Its new owner may have sent a tombstone, and a
            # complete list of names may have replaced that tombstone since.
            if entry.action is not NameAction.STORE or self._local.has_received(*entry.record.place):
                self.begin(entry.action, entry.record)

    def take_missed(self) -> set[Peer]:
        """Returns and forgets the members that have missed an entry, because they were unreachable."""
        missed, self._missed = self._missed, set()
        return missed

    # Replies

    def hear(self, member: Peer, reply: NameReply, now: float) -> None:
        """Counts a reply towards the entries that it acknowledges."""
        in_use = frozenset(reply.in_use)
        for number in reply.done:
            if (place := self._places.get(number)) is None:
                continue
            in_flight = self._in_flight[place]
            in_flight.replied.add(member)
            in_flight.has_room |= not reply.is_full and member != self._replica_set.standby
            if number in in_use:
                in_flight.in_use.add(member)
            self._advance(in_flight, now)

    def _advance(self, in_flight: InFlight, now: float) -> None:
        """Concludes an entry once a quorum has replied, and drops it once no reachable member is silent."""
        replica_set, entry = self._replica_set, in_flight.entry
        if not RULES.is_name_stored(replica_set.state.electors, in_flight.replied):
            return
        silent = self._receivers(entry) - in_flight.replied
        timeouts_waited = (now - in_flight.sent_at) / self._local.settings.donor_timeout_s
        is_awaited = any(member != self._local.me and replica_set.is_running(member) for member in silent)
        has_no_other_copy = in_flight.replied == {self._local.me}
        needs_second_disk = _is_replica(entry) or entry.action is NameAction.END
        if has_no_other_copy and is_awaited and timeouts_waited < 1 and needs_second_disk:
            # This daemon is a quorum on its own, as the only elector or the first of two. Wait briefly for
            # the copy on a second disk.
            return
        if replica_set.standby in silent and timeouts_waited >= STANDBY_TIMEOUT_FACTOR:
            is_awaited = False  # the reconciliation takes over
        if not in_flight.is_concluded:
            self._conclude(in_flight)
        if _is_replica(entry) and not has_no_other_copy:
            self._backlog.note_done(entry.record.place)
            replica_set.issue_receipt(entry.record, in_flight.replied)
        if entry.action is NameAction.LOOKUP:
            self.drop(entry.record.place)
        elif not is_awaited:
            self.drop(entry.record.place)
            self._missed |= silent

    def _conclude(self, in_flight: InFlight) -> None:
        in_flight.is_concluded = True
        if is_name_place(in_flight.entry.record.place):
            self.on_name_concluded(in_flight)

    def _receivers(self, entry: NameEntry) -> frozenset[Peer]:
        """Returns the members to which an entry must be sent."""
        if entry.action is NameAction.END:
            return self._replica_set.tombstone_receivers
        if entry.action is NameAction.STORE:
            return self._replica_set.members
        return self._replica_set.state.electors

    # Timers

    @property
    def wake_at(self) -> float:
        """When `wake` or `take_missed` is next due, in seconds on the monotonic clock."""
        return -math.inf if self._missed else min(self._send_at, self._repeat.at)

    def wake(self, now: float, *, is_urgent: bool) -> list[Step]:
        """
        Sends the new entries, and also the unacknowledged ones if a retransmission is due.

        The pause between retransmissions grows only while `is_urgent` is false, because no client waits.
        """
        if now < min(self._send_at, self._repeat.at):
            return []
        is_retransmission = self._repeat.at <= now
        if is_retransmission:
            for in_flight in list(self._in_flight.values()):
                self._advance(in_flight, now)  # a member may have become unreachable
        due = [
            in_flight
            for in_flight in self._in_flight.values()
            if is_retransmission or now < in_flight.sent_at
        ]
        for in_flight in due:
            self._note_sent(in_flight, now)
        self._send_at = math.inf
        if is_retransmission and not is_urgent:
            self._repeat.again(now)
        else:
            # Restart the timer, without delaying a scheduled retransmission.
            latest = math.inf if is_retransmission else self._repeat.at
            self._repeat.start(now)
            self._repeat.at = min(self._repeat.at, latest)
        steps: list[Step] = []
        missing = [
            (in_flight.entry, self._receivers(in_flight.entry) - in_flight.replied) for in_flight in due
        ]
        for member in sorted(self._replica_set.tombstone_receivers):
            if entries := tuple(entry for entry, silent in missing if member in silent):
                steps += self._send(member, NameRequest(self._replica_set.state.config.number, entries), now)
        if not self._in_flight:
            self._repeat.stop()
        return steps

    def _note_sent(self, in_flight: InFlight, now: float) -> None:
        place = in_flight.entry.record.place
        if now < in_flight.sent_at and not is_name_place(place):
            self._last_nameless = in_flight
        in_flight.sent_at = min(in_flight.sent_at, now)
        if _is_replica(in_flight.entry) and not in_flight.is_concluded:
            self._backlog.note_sent(place, now)
