"""
Decides what the electors must store for this daemon's durable allocations that have no name.

The electors (voting members) store a replica, or *record*, of each durable allocation. An allocation is
*nameless* if it has neither a sticky name nor a cluster-wide key. Its record is stored under one of its own
addresses, called its *place*, and is versioned with that address's token in the ring.

These allocations are replicated in the background, so no client waits for them. `NameClaims` sends their
records together with the records of names.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from ring.ring import Token
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.messages.names import NameAction
from weaveipam.core.requests.replication import Replication
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import is_durable_record, record_place
from weaveipam.core.state.sticky_names import name_record


class NamelessRecords:
    """The records of one daemon's nameless durable allocations. `send` queues a record for the electors."""

    def __init__(
        self, local: LocalState, replication: Replication, send: Callable[[NameAction, NameRecord], None]
    ) -> None:
        self._local = local
        self._replication = replication
        self._send = send
        self._sent: dict[Place, Token] = {}
        """The token of each record that was sent, by place. It holds at most `names_max` entries."""
        self._beyond_limit: dict[Place, None] = {}
        """The places of the allocations that are waiting for room in `_sent`, oldest first."""

    def is_sent(self, place: Place) -> bool:
        """Returns whether a place has a current allocation whose record this process has sent."""
        return place in self._sent

    def reconcile(self, place: Place, now: float) -> list[Step]:
        """Sends the record for a place whose allocation has changed, or a tombstone if it was released."""
        local = self._local
        allocation = local.allocations.at(place[0], place[1].start)
        is_used = (
            allocation is not None and is_durable_record(allocation) and record_place(allocation) == place
        )
        is_owned = local.has_received(*place)
        # If no other member stores this daemon's records, there is nothing to send, unless a record remains
        # from when the cluster was larger.
        needs_replica = self._replication.holders != {local.me} or local.names.get(place) is not None
        if is_used and is_owned:
            self._replication.note_sent(place, now)
            if needs_replica:
                self._store(place)
            return []
        sent = self._forget(place)
        if not is_owned or (sent is None and not needs_replica):
            return []
        record = replace(name_record(local, place), kept=None)
        if sent is not None and sent < record.token:  # the release has already raised the token
            self._send(NameAction.END, replace(record, token=sent))
            return []
        self._send(NameAction.END, record)
        # Raise the address's token, so that the tombstone cannot delete the record of a later allocation.
        return local.restate(*place, now)

    def _store(self, place: Place) -> None:
        """Sends the record for a place, or queues the place if this daemon has reached `names_max`."""
        if place not in self._sent and len(self._sent) >= self._local.settings.names_max:
            self._beyond_limit[place] = None
            self._replication.is_limited = True
            return
        record = name_record(self._local, place)
        self._beyond_limit.pop(place, None)
        self._replication.is_limited = bool(self._beyond_limit)
        self._sent[place] = record.token
        self._send(NameAction.STORE, record)

    def _forget(self, place: Place) -> Token | None:
        """
        Stops tracking a place, and passes its slot to the next allocation that is waiting for one.

        Returns:
            The token of the place's record, or None if no record was sent.
        """
        self._replication.note_done(place)
        self._beyond_limit.pop(place, None)
        sent = self._sent.pop(place, None)
        # If there is room, queue the oldest waiting allocation. Do so even if `place` was not in `_sent`,
        # because it may have been released after it was given a free slot but before it could use it.
        if self._beyond_limit and len(self._sent) < self._local.settings.names_max:
            next_place = next(iter(self._beyond_limit))
            del self._beyond_limit[next_place]
            self._local.allocations.queue_for_replication(next_place)
        self._replication.is_limited = bool(self._beyond_limit)
        return sent
