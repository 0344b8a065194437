"""
The elector's side of the replication: it stores the records that owners send, and lists them on request.

A standby does the same. The records are in `LocalState.names`.
"""

from __future__ import annotations

import math
from dataclasses import replace
from random import Random

from ring.ring import Peer
from weaveipam.core.protocol.decisions import RecordPage, RingRanges
from weaveipam.core.protocol.effects import Persist
from weaveipam.core.protocol.messages.names import NameReply, NameRequest, RecordQuery
from weaveipam.core.protocol.requests.remote import GetReplicas
from weaveipam.core.protocol.values import by_ring
from weaveipam.core.replication.record_fetch import ranges_after
from weaveipam.core.replication.replica_set import ReplicaSet
from weaveipam.core.state.local_state import LocalState

LIST_DELAY = 6
"""The longest delay before an elector asks for a new list, in multiples of `member_check_s`."""
PAGE = 1000
"""The most records and tombstones in one response of `list_replicas`."""


class Elector:
    """Serves the requests of owners."""

    def __init__(self, local: LocalState, rng: Random, replica_set: ReplicaSet) -> None:
        self._local = local
        self._rng = rng
        self._replica_set = replica_set
        self._former_peers: frozenset[Peer] = frozenset()
        self.wake_at = math.inf
        """When to call `needs_list` next, in seconds on the monotonic clock."""

    def handle(self, request: NameRequest, now: float) -> tuple[list[Persist], NameReply | None]:
        """Returns the writes and the reply for a request. There is no reply while records may not change."""
        store, settings = self._local.names, self._local.settings
        if not self._local.readiness.voting or not self._replica_set.state.stores_names():
            return [], None
        writes, reply = store.handle(request.entries, request.number + 1)
        if self._local.me not in self._replica_set.state.electors:
            self._follow_removals(now)
        if store.needs_list and self.wake_at == math.inf:
            # All electors get the same tombstones, so a random delay lets one of them ask for all.
            self.wake_at = now + LIST_DELAY * settings.member_check_s * self._rng.uniform(0.5, 1.0)
        reply = replace(reply, is_full=store.name_count > settings.names_max)
        if (query := request.query) is None:
            return writes, reply
        if query.digest is not None and query.digest == store.digest(query.spans):
            return writes, replace(reply, agrees=True)
        return writes, replace(reply, page=store.page(query, settings.names_per_page))

    def _follow_removals(self, now: float) -> None:
        """
        Makes a standby ask for a list after a removal, because the removed member may be its predecessor.

        The predecessor's tombstones are lost. Only a list can then supersede the released records in a
        snapshot of the elector.
        """
        config = self._replica_set.state.config
        if config.former_peers != self._former_peers:
            self._former_peers = config.former_peers
            self._local.names.required_list = config.number
            self.wake_at = min(self.wake_at, now + self._local.settings.inquiry_s)

    def needs_list(self, now: float) -> bool:
        """Returns whether to ask for a decision now, whose list will replace the accumulated tombstones."""
        if now < self.wake_at:
            return False
        self.wake_at = math.inf
        return self._local.names.needs_list


def list_replicas(local: LocalState, query: GetReplicas) -> RecordPage:
    """Returns a page of the records and tombstones for `query.node`, which a backup needs if that is down."""
    node_ranges = [
        (ring, run.range)
        for ring in sorted(local.rings.all())
        for run in local.rings[ring]
        if local.current_holder(run).name == query.node
    ]
    if node_ranges and query.after is not None:
        node_ranges = ranges_after(node_ranges, query.after)
    spans = tuple(RingRanges(ring, tuple(ranges)) for ring, ranges in by_ring(node_ranges).items())
    return local.names.page(RecordQuery(spans, is_brief=False), PAGE)
