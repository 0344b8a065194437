"""
Fetches the electors' records of this node's durable allocations, after the daemon has changed identity.

A daemon takes a new identity if it was removed, or if its disk was replaced or restored. Its disk may then
lack some allocations, and contain others that have since been released. Requests for durable keys therefore
wait until a quorum of the electors has sent its records. Ordinary pods do not wait.

`Recall` is always in one of three phases, and each transition has its own method:

    From        Event                                         To          Method
    ----------  --------------------------------------------  ----------  ---------------
    _Idle       the timer fires, and the fetch is pending     _Locating   _start_locating
    _Idle       as above, but the cluster does not replicate  _Idle       _finish
    _Locating   a quorum has sent its last page               _Reading    _start_reading
    _Reading    a quorum has sent its last page               _Idle       _finish
    any         the configuration or the admission changes    _Idle       _start_over

`_finish` has `comparison.py` apply the result to the disk.

Whether the fetch is pending is not a phase, because it depends on the rings and the receipts, which change
without notice to this module. An idle `Recall` therefore stops its timer if it finds nothing to do, and
whoever needs the records later calls `schedule`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain
from random import Random

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.decisions import NameRecord, RingRanges
from weaveipam.core.protocol.effects import Durability, Persist, Report, Step
from weaveipam.core.protocol.keys import GATEWAY, LOCAL_PREFIXES, NODE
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
from weaveipam.core.state.boot import unconfirmed_problem
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, display_name
from weaveipam.core.state.name_store import NameList, Place, names_in_use
from weaveipam.core.state.replicas import is_durable_record, record_place
from weaveipam.core.state.sticky_names import released_name_place, sticky_name_of

_WHY_LISTED = "a decision is being made about this key's record. Try again."


@dataclass(frozen=True, slots=True)
class _Idle:
    """No fetch is in progress, because none is needed, it has yet to start, or it has finished."""


@dataclass(frozen=True, slots=True)
class _Locating:
    """The electors list the places of all records that were made on this node, whoever owns them now."""

    fetch: RecordFetch
    places: set[Place] = field(default_factory=set)
    """The places that the electors have listed so far."""


@dataclass(frozen=True, slots=True)
class _Reading:
    """The electors send their newest record or tombstone at each place that concerns this node."""

    fetch: RecordFetch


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
        self._phase: _Idle | _Locating | _Reading = _Idle()
        self._retry = Retry(local.settings.repeat_s, PAUSE_MAX * local.settings.repeat_s, at=-math.inf)

    def restore(self, records: Iterable[Record]) -> None:
        """Determines from the stored records whether this identity has already completed the fetch."""
        self._receipts.has_recalled = Recalled(self._local.me) in records

    def distrust_old_keys(self) -> None:
        """Has an earlier identity's unreplicated keys compared too. Call it before any is reclaimed."""
        if not self._receipts.has_recalled:
            for allocation in filter(is_durable_record, self._local.foreign.all()):
                self._receipts.distrust(allocation)

    def is_pending(self) -> bool:
        """Returns whether the records have yet to be fetched."""
        if self._receipts.has_unverified:
            return True
        if self._receipts.has_recalled:
            return False
        return self._was_removed or any(map(self._local.is_earlier, self._local.rings.owners))

    def schedule(self) -> None:
        """Makes `wake` due, so that it starts a pending fetch. A fetch in progress keeps its backoff."""
        if isinstance(self._phase, _Idle):
            self._retry.at = -math.inf

    # Clients

    def delay_allocation(self, request: Allocate, existing: Allocation | None) -> bool:
        """
        Schedules the fetch if a request needs it, and returns whether the request must wait for the electors.

        `existing` is the allocation of the request's key.
        """
        if existing is not None and self._receipts.is_unverified(existing):
            return True
        if not self._needs_records(request, existing):
            return False
        self.schedule()
        return True

    def _needs_records(self, request: Allocate, existing: Allocation | None) -> bool:
        """Returns whether the response to a request depends on records that have yet to be fetched."""
        if existing is not None:
            return self._may_be_outdated(existing)
        is_plain = not (request.dry_run or sticky_name_of(request) or request.key.startswith((GATEWAY, NODE)))
        return request.durable and is_plain and self.is_pending()

    def _may_be_outdated(self, allocation: Allocation) -> bool:
        """Returns whether the pending fetch may show that a foreign allocation on the disk is outdated."""
        return (
            is_durable_record(allocation) and self._local.foreign.includes(allocation) and self.is_pending()
        )

    def why_waiting(self) -> str:
        """Returns the error message for a request that is still waiting for the electors' records."""
        silent = [display_name(peer, self._membership) for peer in self._silent_electors()]
        obstacle = f"{listed(silent)} did not respond" if silent else "it has not been admitted yet"
        return (
            f"{self._local.me.name} has a new identity, and its disk may be out of date. It serves durable "
            f"keys once a majority of the electors has confirmed them, but {obstacle}. Run weaveipam check."
        )

    def _silent_electors(self) -> list[Peer]:
        """Returns the electors that have been asked in this phase, and have not sent their last page."""
        if isinstance(self._phase, _Idle):
            return []
        return sorted(self._state.electors - {*self._phase.fetch.responses})

    def delay_release(self, request: Release, has_no_copy: Callable[[Allocation], bool]) -> str | None:
        """
        Schedules the fetch if a release needs it, and returns why the release must be retried, or None.

        A release must not succeed while a record at another member could bring the key back. That includes
        the start: until it has heard from other members, a daemon cannot know whether its disk is current.

        Args:
            request: The release request.
            has_no_copy: Returns whether the owner of a foreign allocation's address is known to lack the key.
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
            return self._delay_release_of_unknown(key)
        if (is_durable_record(allocation) or allocation.is_idle) and not local.readiness.trusts_disk:
            return self._why_untrusted("its disk may be out of date")
        if self._receipts.is_unverified(allocation):
            return self.why_waiting()
        if self._may_be_outdated(allocation):
            self.schedule()
            return self.why_waiting()
        return self._why_held_elsewhere(allocation, has_no_copy)

    def _why_held_elsewhere(
        self, allocation: Allocation, has_no_copy: Callable[[Allocation], bool]
    ) -> str | None:
        """Explains why another member could bring a released foreign allocation back, or returns None."""
        local = self._local
        if not (local.foreign.includes(allocation) and self._receipts.is_confirmed(allocation)):
            return None
        ring, address = record_place(allocation)
        holder = local.holder_at(ring, address.start)
        if local.is_earlier(holder):
            return _WHY_LISTED if self._is_listed((ring, address)) else None
        if holder is None or holder == local.me or has_no_copy(allocation):
            return None
        return f"{holder.name} has inherited key {allocation.key}. Release it there, or wait for that daemon."

    def _delay_release_of_unknown(self, key: str | None) -> str | None:
        """Does the work of `delay_release` for a key that the disk lacks, but an elector may have."""
        if key is None or key.startswith(LOCAL_PREFIXES):
            return None
        if not self._local.readiness.trusts_disk:
            return self._why_untrusted(f"does not know key {key} yet")
        if not self.is_pending():
            return None
        self.schedule()
        return self.why_waiting()

    def _why_untrusted(self, consequence: str) -> str:
        """Explains that the daemon is starting, with a `consequence`, or that its disk is unconfirmed."""
        if self._local.readiness.is_unconfirmed:
            return unconfirmed_problem(self._local.me.name).detail
        return f"{self._local.me.name} is still starting, and {consequence}. Try again."

    def _is_listed(self, place: Place) -> bool:
        """Returns whether a ballot has collected an earlier identity's record, and would miss a tombstone."""
        holder = self._local.holder_at(place[0], place[1].start)
        return self._state.freezes_names and self._local.is_earlier(holder)

    # Events

    def follow(self, state: AcceptorState) -> None:
        """
        Tracks the acceptor's state, and restarts the fetch if the configuration or the admission changes.

        Replies from different sets of electors must not be combined into one quorum.
        """
        before, self._state = self._state, state
        if before.config is not state.config or before.admitted != state.admitted:
            self._start_over()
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
        if not isinstance(self._phase, _Idle):
            return self._ask_for_pages(self._phase.fetch, now)
        if not self.is_pending():
            self._resend_tombstones()
            self._retry.stop()
            return []
        if not self._state.config.by_majority:
            return self._finish(None, now)
        return self._start_locating(now)

    def _resend_tombstones(self) -> None:
        """Queues the tombstones for an earlier identity, which the previous process may not have sent."""
        for end in self._local.tombstones_for_earlier() if self._receipts.has_recalled else ():
            self._local.allocations.queue_for_replication(end.place)

    def _ask_for_pages(self, fetch: RecordFetch, now: float) -> list[Step]:
        """Requests the next page from each elector that has more, and sets the timer for a retry."""
        self._retry.again(now)
        steps: list[Step] = []
        for elector in fetch.awaited:
            steps += self._ask_for_page(elector, now)
        return [*steps, *self._advance(now)]

    def _ask_for_page(self, elector: Peer, now: float) -> list[Step]:
        # This daemon's own elector replies synchronously, so the previous request may have changed the phase.
        phase = self._phase
        if isinstance(phase, _Idle) or elector not in phase.fetch.awaited:
            return []
        return self._ask(elector, phase.fetch.request_for(elector, self._state.config.number), now)

    def hear(self, elector: Peer, reply: NameReply, now: float) -> list[Step]:
        """Processes an elector's reply, and ignores it if it does not belong to this fetch."""
        phase = self._phase
        if isinstance(phase, _Idle) or (records := phase.fetch.take(elector, reply)) is None:
            return []
        if isinstance(phase, _Locating):
            phase.places.update(record.place for record in records)
        if elector == self._local.me:
            self._retry.soon(now)  # lets clients be served between pages
            return self._advance(now)
        return [*self._ask_for_page(elector, now), *self._advance(now)]

    def _advance(self, now: float) -> list[Step]:
        """Moves to the next phase if a quorum has sent its last page."""
        phase = self._phase
        if isinstance(phase, _Idle) or not RULES.is_majority(self._state.electors, phase.fetch.responses):
            return []
        if isinstance(phase, _Locating):
            self._start_reading(phase.places, now)
            return []
        return self._finish(phase.fetch.responses, now)

    # Transitions

    def _start_over(self) -> None:
        """Discards any fetch in progress, and has `wake` decide again whether one is needed."""
        self._phase = _Idle()
        self.schedule()

    def _start_locating(self, now: float) -> list[Step]:
        """Asks the electors where in all rings they have records that were made on this node."""
        rings = (RingRanges(ring, (Range(0, ring.family.size),)) for ring in self._local.pools.rings())
        fetch = RecordFetch(rings, self._state.electors, self._rng, is_brief=True, origin=self._local.me.name)
        self._phase = _Locating(fetch)
        self._retry.doublings = 0
        return self._ask_for_pages(fetch, now)

    def _start_reading(self, places: Iterable[Place], now: float) -> None:
        """Has the next `wake` ask the electors for their records and tombstones."""
        fetch = RecordFetch(self._spans_to_read(places), self._state.electors, self._rng, is_brief=False)
        self._phase = _Reading(fetch)
        self._retry.soon(now)

    def _finish(self, lists: Mapping[Peer, list[NameList]] | None, now: float) -> list[Step]:
        """Reconciles the disk with a quorum's lists and ends the fetch. With None, the disk is trusted."""
        records = None if lists is None else names_in_use([*chain(*lists.values()), self._leftover_records()])
        steps = Comparison(self._local, self._membership, self._state.config, now).apply(records)
        self._issue_receipts(records or (), lists or {})
        self._receipts.has_recalled = True
        self._phase = _Idle()
        self._retry.stop()
        self._local.changes.confirmed = self._local.changes.conditions = True
        report = Report.info("records-recalled", records=len(records or ()))
        return [*steps, Persist((Recalled(self._local.me),), (), Durability.HOST), report]

    # What to read, and what to conclude from it

    def _spans_to_read(self, places: Iterable[Place]) -> Iterator[RingRanges]:
        """
        Yields the addresses to ask about in the phase `_Reading`.

        They are the located `places`, the places of unverified allocations, and all addresses that earlier
        identities own.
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
