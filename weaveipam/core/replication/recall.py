"""
Fetches the electors' records of this node's durable allocations, after the daemon has changed identity.

A daemon takes a new identity if it was removed, or if its disk was replaced or restored. Its disk may then
lack some allocations, and contain others that have since been released. Requests for durable keys therefore
wait until a quorum of the electors has sent its records. Ordinary pods do not wait.

The fetch has two phases:

1. Find the places of all records that were made on this node, regardless of who owns those addresses now.
2. Read the newest record or tombstone at each of those places.

`comparison.py` then applies the result to the disk.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from random import Random

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.decisions import NameRecord, RingRanges
from weaveipam.core.protocol.effects import Durability, Persist, Report, Step
from weaveipam.core.protocol.keys import CNI, GATEWAY, NODE
from weaveipam.core.protocol.messages.names import NameReply
from weaveipam.core.protocol.records import Recalled, Record
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.protocol.wording import listed
from weaveipam.core.replication.comparison import Comparison
from weaveipam.core.replication.record_fetch import PAUSE_MAX, RecordFetch, SendRequest
from weaveipam.core.replication.replica_set import ReplicaSet
from weaveipam.core.retry import Retry
from weaveipam.core.rules import RULES
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, display_name
from weaveipam.core.state.name_store import NameList, Place, names_in_use
from weaveipam.core.state.replicas import is_durable_record, record_place
from weaveipam.core.state.sticky_names import released_name_place, sticky_name_of

_WHY_LISTED = "a decision is being made about this key's record. Try again."


class Recall:
    """Fetches the records of earlier identities once. `ask` sends a request to an elector."""

    def __init__(
        self,
        local: LocalState,
        membership: MembershipView,
        rng: Random,
        replica_set: ReplicaSet,
        ask: SendRequest,
    ) -> None:
        self._local = local
        self._membership = membership
        self._rng = rng
        self._replica_set = replica_set
        self._state = replica_set.state
        self._ask = ask
        self._receipts = local.allocations.receipts
        self._was_removed = False
        """Whether a decision has removed an earlier identity."""
        self._fetch: RecordFetch | None = None
        self._places: set[Place] | None = None
        """The places that the first phase has found so far, or None during the second phase."""
        self._retry = Retry(local.settings.repeat_s, PAUSE_MAX * local.settings.repeat_s, at=-math.inf)

    def restore(self, records: Iterable[Record]) -> None:
        """Determines from the stored records whether this identity has already completed the fetch."""
        self._receipts.has_recalled = Recalled(self._local.me) in records

    def distrust_old_keys(self) -> None:
        """Has an earlier identity's unreplicated keys compared too. Call it before any is reclaimed."""
        if not self._receipts.has_recalled:
            for allocation in filter(is_durable_record, self._local.foreign.all()):
                self._receipts.distrust(allocation)

    # Clients

    def is_pending(self) -> bool:
        """Returns whether the records have yet to be fetched, and schedules the fetch if so."""
        local = self._local
        is_due = not self._receipts.has_recalled and (
            self._was_removed or any(map(local.is_earlier, local.rings.owners))
        )
        if not (is_due or self._receipts.has_unverified):
            return False
        if self._fetch is None:
            self._retry.at = -math.inf
        return True

    def must_wait(self, request: Allocate, existing: Allocation | None) -> bool:
        """Returns whether a request must wait for the electors. `existing` is its key's allocation."""
        if existing is not None:
            return self._may_be_outdated(existing)
        is_plain = not (request.dry_run or sticky_name_of(request) or request.key.startswith((GATEWAY, NODE)))
        return request.durable and is_plain and self.is_pending()

    def _may_be_outdated(self, allocation: Allocation) -> bool:
        """Returns whether the electors' records may show that an allocation on the disk is outdated."""
        if self._receipts.is_unverified(allocation):
            return True
        return (
            is_durable_record(allocation) and self._local.foreign.includes(allocation) and self.is_pending()
        )

    def why_waiting(self) -> str:
        """Returns the error message for a request that is still waiting for the electors' records."""
        replied = () if self._fetch is None else self._fetch.responses
        silent = [display_name(peer, self._membership) for peer in sorted(self._state.electors - {*replied})]
        obstacle = (
            f"{listed(silent)} did not respond" if self._fetch and silent else "it has not been admitted yet"
        )
        return (
            f"{self._local.me.name} has a new identity, and its disk may be out of date. It serves durable "
            f"keys once a majority of the electors has confirmed them, but {obstacle}. Run weaveipam check."
        )

    def why_release_must_wait(self, request: Release, is_lost: Callable[[Allocation], bool]) -> str | None:
        """
        Explains why a release must be rejected for now, or returns None if it can proceed.

        A release must not succeed while a record at another member could bring the key back. That includes
        the start: until it has heard from other members, a daemon cannot know whether its disk is current.

        Args:
            request: The release request.
            is_lost: Returns whether the owner of a foreign allocation's address has allocated it to another
                key.
        """
        local, key = self._local, request.key
        if key is not None:
            allocation = local.allocations.get(request.network, key)
        elif request.address is not None:
            allocation = local.allocations.at(RingId(request.network, request.address[0]), request.address[1])
        else:
            return None
        name = released_name_place(request, () if allocation is None else (allocation,))
        if name is not None and self._is_listed(name):
            return _WHY_LISTED
        if allocation is None:
            return self._why_key_may_exist(key)
        if is_durable_record(allocation) and not local.readiness.serving:
            return f"{local.me.name} is still starting, and its disk may be out of date. Try again."
        if self._may_be_outdated(allocation):
            return self.why_waiting()
        if not (local.foreign.includes(allocation) and self._receipts.is_confirmed(allocation)):
            return None
        ring, address = record_place(allocation)
        holder = local.holder_at(ring, address.start)
        if local.is_earlier(holder):
            return _WHY_LISTED if self._is_listed((ring, address)) else None
        if holder is None or holder == local.me or is_lost(allocation):
            return None
        return f"{holder.name} has inherited key {allocation.key}. Release it there, or wait for that daemon."

    def _why_key_may_exist(self, key: str | None) -> str | None:
        """Explains why a key that the disk lacks may have a record elsewhere, or returns None."""
        if key is None or key.startswith((CNI, GATEWAY, NODE)):
            return None
        if not self._local.readiness.serving:
            return f"{self._local.me.name} is still starting, and does not know key {key} yet. Try again."
        return self.why_waiting() if self.is_pending() else None

    def _is_listed(self, place: Place) -> bool:
        """Returns whether a ballot has collected an earlier identity's record, and would miss a tombstone."""
        holder = self._local.holder_at(place[0], place[1].start)
        return self._state.freezes_names and self._local.is_earlier(holder)

    # Fetching the records

    def follow(self, state: AcceptorState) -> None:
        """
        Tracks the acceptor's state, and restarts the fetch if the configuration or the admission changes.

        Replies from different sets of electors must not be combined into one quorum.
        """
        before, self._state = self._state, state
        if before.config is not state.config or before.admitted != state.admitted:
            self._fetch, self._retry.at = None, -math.inf
            former = chain((removal.peer for removal in state.config.removed), state.config.closed)
            self._was_removed = not self._receipts.has_recalled and any(map(self._local.is_earlier, former))

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        return self._retry.at if self._state.admitted else math.inf

    def wake(self, now: float) -> list[Step]:
        """Starts the fetch if it is needed, or requests the pages that are still missing."""
        if now < self.wake_at:
            return []
        if self._fetch is None:
            if not self.is_pending():
                self._resend_tombstones()
                self._retry.stop()
                return []
            if not self._state.config.by_majority:
                return self._finish(None, now)
            rings = (RingRanges(ring, (Range(0, ring.family.size),)) for ring in self._local.pools.rings())
            electors, name = self._state.electors, self._local.me.name
            self._fetch = RecordFetch(rings, electors, self._rng, is_brief=True, origin=name)
            self._places, self._retry.doublings = set(), 0
        self._retry.again(now)
        steps: list[Step] = []
        for elector in self._fetch.awaited:
            steps += self._ask_for_page(elector, now)
        return [*steps, *self._advance(now)]

    def _resend_tombstones(self) -> None:
        """Queues the tombstones for an earlier identity, which the previous process may not have sent."""
        for end in self._local.tombstones_for_earlier() if self._receipts.has_recalled else ():
            self._local.allocations.queue_for_replication(end.place)

    def _ask_for_page(self, elector: Peer, now: float) -> list[Step]:
        if self._fetch is None or elector not in self._fetch.awaited:
            return []
        return self._ask(elector, self._fetch.request_for(elector, self._state.config.number), now)

    def hear(self, elector: Peer, reply: NameReply, now: float) -> list[Step]:
        """Processes an elector's reply, and ignores it if it does not belong to this fetch."""
        if self._fetch is None or (records := self._fetch.take(elector, reply)) is None:
            return []
        if self._places is not None:
            self._places.update(record.place for record in records)
        if elector == self._local.me:
            self._retry.soon(now)  # lets clients be served between pages
            return self._advance(now)
        return [*self._ask_for_page(elector, now), *self._advance(now)]

    def _advance(self, now: float) -> list[Step]:
        """Once a quorum has replied, starts the second phase, or applies the result of the second phase."""
        fetch, electors = self._fetch, self._state.electors
        if fetch is None or not RULES.is_majority(electors, fetch.responses):
            return []
        if self._places is None:
            return self._finish(fetch.responses, now)
        self._fetch = RecordFetch(self._second_phase_spans(self._places), electors, self._rng, is_brief=False)
        self._places = None
        self._retry.soon(now)
        return []

    def _second_phase_spans(self, places: Iterable[Place]) -> Iterator[RingRanges]:
        """
        Yields the addresses that the second phase asks about.

        They are the places from the first phase, the places of unverified allocations, and all addresses that
        earlier identities own.
        """
        local = self._local
        for ring, address in chain(places, map(record_place, self._receipts.unverified())):
            yield RingRanges(ring, (address,))
        for peer in filter(local.is_earlier, local.rings.owners):
            for ring, runs in local.rings.all().items():
                yield RingRanges(ring, tuple(run.range for run in runs.owned_by(peer)))

    def _leftover_records(self) -> NameList:
        """
        Returns the records of earlier identities that a restored or salvaged elector still has on its disk.

        No other member may have them. The decision that removes those identities will preserve them, so they
        must count now too, or a key could get a second allocation in the meantime.
        """
        local = self._local
        records = (
            record
            for record in local.names.snapshot().names
            if local.is_earlier(local.holder_at(record.ring, record.address.start))
        )
        return NameList(tuple(records))

    def _issue_receipts(self, records: Iterable[NameRecord], lists: Mapping[Peer, list[NameList]]) -> None:
        """
        Issues receipts for the records that the whole quorum has.

        This daemon cannot replicate them before it owns their addresses. Without a receipt, a snapshot from
        that time would revive them after their release.
        """
        stores = [{it.place: it.kept for page in pages for it in page.names} for pages in lists.values()]
        for record in records:
            if all(store.get(record.place) == record.kept for store in stores):
                self._replica_set.issue_receipt(record, lists.keys())

    def _finish(self, lists: Mapping[Peer, list[NameList]] | None, now: float) -> list[Step]:
        """Reconciles the disk with a quorum's lists and ends the fetch. With None, the disk is trusted."""
        records = None if lists is None else names_in_use([*chain(*lists.values()), self._leftover_records()])
        steps = Comparison(self._local, self._membership, self._state.config, now).apply(records)
        self._issue_receipts(records or (), lists or {})
        self._receipts.has_recalled, self._fetch = True, None
        self._retry.stop()
        self._local.changes.confirmed = self._local.changes.conditions = True
        report = Report.info("records-recalled", records=len(records or ()))
        return [*steps, Persist((Recalled(self._local.me),), (), Durability.HOST), report]
