"""
Decides what the electors must store for this daemon's durable allocations that have no name.

These allocations are replicated in the background, so no client waits for them.
"""

from __future__ import annotations

from ring.ring import Token
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.messages.names import NameAction
from weaveipam.core.replication.backlog import Backlog
from weaveipam.core.replication.fingerprints import Fingerprints
from weaveipam.core.replication.outbox import Outbox
from weaveipam.core.replication.replica_set import ReplicaSet
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place


class NamelessRecords:
    """The records of one daemon's nameless durable allocations, of which it sends at most `names_max`."""

    def __init__(
        self,
        local: LocalState,
        replica_set: ReplicaSet,
        outbox: Outbox,
        backlog: Backlog,
        fingerprints: Fingerprints,
    ) -> None:
        self._local = local
        self._replica_set = replica_set
        self._outbox = outbox
        self._backlog = backlog
        self._sent = fingerprints
        self._beyond_limit: dict[Place, None] = {}
        """The places of the allocations that are waiting for room within the limit, oldest first."""

    def replicate(self, place: Place, record: NameRecord | None, ended: Token | None, now: float) -> None:
        """
        Sends the record of a place, or else the tombstone for an allocation that has ended there.

        Args:
            place: The place that has changed.
            record: The record that the disk calls for, if any.
            ended: The token of a record that has ended, if any. Its tombstone is sent even if the address has
                moved to another owner since.
            now: The current time, in seconds on the monotonic clock.
        """
        # If no other member stores this daemon's records, there is nothing to send, unless a record remains
        # from when the cluster was larger.
        needs_replica = (
            self._replica_set.has_second_disk or place in self._sent or bool(self._local.names.get(place))
        )
        if ended is not None and needs_replica:
            self._outbox.begin(NameAction.END, NameRecord(*place, ended))
        if record is None:
            self._forget(place)
        else:
            self._backlog.note_sent(place, now)
            if needs_replica:
                self._store(record)
        self._backlog.is_limited = bool(self._beyond_limit)

    def _store(self, record: NameRecord) -> None:
        """Sends a record in place of any tombstone, or lets it wait if this daemon has reached the limit."""
        assert record.kept is not None, "the record of a durable allocation contains it"
        was_sent = record.place in self._sent or self._local.allocations.receipts.of(record.kept) is not None
        if not was_sent and self._sent.nameless_count >= self._local.settings.names_max:
            self._beyond_limit[record.place] = None
            return
        self._beyond_limit.pop(record.place, None)
        self._sent.update(record.place, record)
        self._outbox.begin(NameAction.STORE, record)

    def _forget(self, place: Place) -> None:
        """Stops tracking a place, and passes its room to the next allocation that is waiting."""
        self._backlog.note_done(place)
        self._beyond_limit.pop(place, None)
        self._sent.update(place, None)
        # Do this even if the place was never sent, because its allocation may have been released after it was
        # given room but before it could use it.
        if self._beyond_limit and self._sent.nameless_count < self._local.settings.names_max:
            next_place = next(iter(self._beyond_limit))
            del self._beyond_limit[next_place]
            self._local.allocations.queue_for_replication(next_place)
