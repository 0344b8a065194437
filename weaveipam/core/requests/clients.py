"""
Answers requests for addresses: allocate, release, collect.

A request gets all addresses that it asks for, or none. If this node has no matching address, the request
waits while `Searches` asks other members. It is tried again whenever something may have helped, and refused
at its deadline, or as soon as no member has a matching address.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from functools import partial

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.forming.rollback import RollbackWitness
from weaveipam.core.protocol.effects import Reply, Report, Step
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Collect, Release, Released
from weaveipam.core.protocol.requests.history import Ending
from weaveipam.core.protocol.values import Allocation, Assigned, RingId
from weaveipam.core.requests import shared_leases
from weaveipam.core.requests.confirmation import Confirmation, OwnerAnswer
from weaveipam.core.requests.explain import (
    text_of,
    why_away,
    why_closed,
    why_late,
    why_no_names,
    why_none,
    why_unstored,
    why_unused,
)
from weaveipam.core.requests.name_claims import NameClaims
from weaveipam.core.requests.name_releases import released_place
from weaveipam.core.requests.node_block_limits import NodeBlockLimits
from weaveipam.core.requests.resolve import AddressQuery, name_query, repeated, resolve, satisfies
from weaveipam.core.requests.swap import exchange, reusable
from weaveipam.core.state.gateways import GatewayReservations
from weaveipam.core.state.lease_manager import LeaseManager, Taken
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.rings import combine
from weaveipam.core.state.sticky_names import (
    as_reserved,
    is_name_address,
    is_reserved,
    lacks_name_pool,
    name_place,
    sticky_name_of,
)
from weaveipam.core.transfer.give import Giver
from weaveipam.core.transfer.search import Searches
from weaveipam.core.transfer.space_query import SpaceQuery
from weaveipam.core.transfer.waiting_clients import WaitingClient, WaitingClients


class ClientRequests:
    """Answers the clients of one node."""

    def __init__(  # noqa: PLR0913, PLR0917 - the parts of the allocator
        self,
        local: LocalState,
        waiting: WaitingClients,
        searches: Searches,
        giver: Giver,
        rollback: RollbackWitness,
        confirmation: Confirmation,
        block_limits: NodeBlockLimits,
        names: NameClaims,
    ) -> None:
        self._names_until = -math.inf
        """Until when a grant with the addresses of a name may arrive, long after its client has gone."""
        self._local = local
        self._waiting = waiting
        self._searches = searches
        self._giver = giver
        self._rollback = rollback
        self._confirmation = confirmation
        self._block_limits = block_limits
        self._names = names
        self._lease_manager = LeaseManager(local)
        self.gateways = GatewayReservations(local, self._lease_manager, block_limits.assigned)

    def allocate(self, request_id: int, request: Allocate, now: float) -> list[Step]:
        """Answer an allocation at once, or let it wait for space."""
        waiting = WaitingClient(request_id, request, now + max(0.0, request.wait_s))
        return self._attempt(waiting, now) if self._local.readiness.serving else self._wait(waiting)

    def retry(self, now: float, queries: Collection[SpaceQuery | None] | None = None) -> list[Step]:
        """Try the requests again that wait for one of `queries`. None: all waiting requests."""
        return self._retry(
            [client for client in self._waiting if queries is None or client.query in queries], now
        )

    def retry_unconfirmed(self, now: float) -> list[Step]:
        """Try the requests again that wait for a confirmation by an owner or by the electors."""
        return self._retry([client for client in self._waiting if client.unconfirmed], now)

    def _retry(self, chosen: Iterable[WaitingClient], now: float) -> list[Step]:
        steps: list[Step] = []
        unserved: dict[Allocate, SpaceQuery | None] = {}
        for waiting in chosen if self._local.readiness.serving else ():
            if waiting not in self._waiting:
                continue
            alike = _alike(waiting.request)
            if alike in unserved and not waiting.failed and not waiting.unconfirmed:
                waiting.query = unserved[alike]  # the same request got nothing a moment ago
                continue
            steps += self._attempt(waiting, now)
            if waiting in self._waiting and not waiting.unconfirmed:
                unserved[alike] = waiting.query
        return steps

    def may_bring_names(self, now: float) -> bool:
        """Whether an address that this node gains may belong to a name that a client here has asked for."""
        return now < self._names_until

    # Releasing

    def release(self, request_id: int, request: Release, now: float) -> list[Step]:
        """Release the addresses of a key, or one address."""
        steps: list[Step] = []
        existing = None
        if request.key is not None:
            for waiting in self._waiting.of_key(request.network, request.key):
                refusal = Refusal(Reason.CONFLICT, "the key was released while it waited")
                steps += self._refuse(waiting, refusal)
            existing = self._local.leases.get(request.network, request.key)
            others = (
                None
                if existing is None
                else shared_leases.detach(self._local.leases, existing, [request.key])
            )
            if others is not None:
                return [*steps, others, Reply(request_id, Released(()))]
        elif request.address is not None:
            family, address = request.address
            ring = RingId(request.network, family)
            existing = self._local.leases.at(ring, address)
            elsewhere = self._why_elsewhere(ring, address) if existing is None else ""
            if elsewhere:
                return [Reply(request_id, Refusal(Reason.NOT_OWNER, f"{elsewhere}. Release it there."))]
        released = () if existing is None else (existing,)
        name = released_place(request, released)
        return [*steps, *self._release(request_id, released, now, Ending.RELEASED, name)]

    def _why_elsewhere(self, ring: RingId, address: int) -> str:
        """A sentence that names the other node which uses or owns an address. Empty: there is none."""
        for lent in self._local.loans.meeting(ring, Range(address, address + 1)):
            return f"key {lent.loan.key} has this address at {lent.holder.name}"
        run = self._local.rings[ring].at(address)
        return "" if run is None or run.owner == self._local.me else f"{run.owner.name} owns this address"

    def collect(self, request_id: int, request: Collect, now: float) -> list[Step]:
        """Release all keys with a prefix, except those to keep. Addresses that are kept for names stay."""
        if request.boot:
            unused, steps = self._lease_manager.of_earlier_boots(
                request.network, request.prefix, request.boot
            )
        else:
            unused, steps = shared_leases.collected(self._local.leases, request)
        ending = Ending.REBOOTED if request.boot else Ending.COLLECTED
        return [*steps, *self._release(request_id, unused, now, ending)]

    def _release(
        self,
        request_id: int,
        allocations: tuple[Allocation, ...],
        now: float,
        ending: Ending,
        name: Place | None = None,
    ) -> list[Step]:
        steps = self._lease_manager.release(allocations, now, ending)
        steps.append(Reply(request_id, Released(allocations)))
        if name is not None:
            self._names.release(name, was_here=bool(allocations))
        self._giver.defragment_timer.start(now)
        return [*steps, *self.retry(now)] if allocations else steps

    def expire(self, now: float) -> list[Step]:
        """Release leases whose time is over, and kept addresses of names that another node owns now."""
        over = self._lease_manager.take_expired(now)
        lost = self._local.foreign.waiting()
        if not over and not lost:
            return []
        steps = self._lease_manager.release((*over, *lost), now, Ending.EXPIRED)
        for allocation in over:
            key, network, text = allocation.key, allocation.network, text_of(allocation)
            steps.append(Report.info("lease-expired", key=key, network=network, addresses=text))
        self._giver.defragment_timer.start(now)
        return [*steps, *self.retry(now)]

    # Ending the wait

    def wake(self, now: float) -> list[Step]:
        """Refuse the requests whose deadline has passed."""
        return [
            step
            for waiting in self._waiting
            if waiting.deadline <= now
            for step in self._end_wait(waiting, now)
        ]

    def _end_wait(self, waiting: WaitingClient, now: float) -> list[Step]:
        """At its deadline, try a request a last time with the addresses here, and otherwise refuse it."""
        search = None if waiting.query is None else self._searches.get(waiting.query)
        steps: list[Step] = []
        if self._local.readiness.serving:
            waiting.late = True
            steps += self._attempt(waiting, now)
            if waiting not in self._waiting:
                return steps
        query, ready = waiting.query, self._local.readiness.serving and self._local.readiness.admitted
        holder = None if query is None else self._holder_of_name(query.pool_slice.ring, query.within)
        place = name_place(waiting.request)
        if place is not None and (electors := self._names.why_waiting(place)):
            why = why_unstored(waiting, electors)
        elif holder is None or holder in self._searches.reachable():
            why = why_late(waiting, search, "" if ready else self._local.readiness.reason)
            if ready and query is None and not waiting.unconfirmed:
                why = self._block_limits.why_waiting() or why
            if ready and lacks_name_pool(waiting.request, self._local.pools):
                why = why_no_names(waiting.request)
        else:
            is_certain = place is not None and self._names.is_in_use(place)
            why = why_away(self._local, waiting, holder, self._searches.reachable(), is_certain=is_certain)
        return [*steps, *self._refuse(waiting, Refusal(Reason.NOT_READY, why))]

    def refuse_waiting(self, detail: str) -> list[Reply]:
        """Refuse all waiting requests."""
        replies = [Reply(waiting.request_id, Refusal(Reason.NOT_READY, detail)) for waiting in self._waiting]
        for reply in replies:
            self._waiting.drop(reply.request_id)
        return replies

    def _answer(self, waiting: WaitingClient, allocation: Allocation, now: float) -> list[Step]:
        self._waiting.drop(waiting.request_id)
        left_s = self._local.leases.expirations.left_s(allocation, now)
        lost = self._local.lost_names.tell(allocation)
        return [Reply(waiting.request_id, Allocated(allocation, left_s, lost=lost))]

    def _refuse(self, waiting: WaitingClient, refusal: Refusal) -> list[Step]:
        self._waiting.drop(waiting.request_id)
        return [Reply(waiting.request_id, refusal)]

    def _wait(self, waiting: WaitingClient) -> list[Step]:
        """Let a request wait. If too many do, refuse it."""
        if waiting not in self._waiting and len(self._waiting) >= self._local.settings.pending_max:
            detail = (
                f"{self._local.settings.pending_max} requests are waiting already. Try again in a moment."
            )
            return self._refuse(waiting, Refusal(Reason.OVERLOADED, detail))
        self._waiting.add(waiting)
        return []

    def _wait_for_electors(self, waiting: WaitingClient) -> list[Step]:
        waiting.query, waiting.unconfirmed = None, True
        return self._wait(waiting)

    # Allocating

    def _attempt(self, waiting: WaitingClient, now: float) -> list[Step]:
        """Answer a request with the allocation of its key, or with new addresses, or let it wait."""
        request, pools = waiting.request, self._local.pools
        existing = None if request.dry_run else shared_leases.existing_for(self._local.leases, request)
        if existing is not None and (answer := self._confirmation.of(existing)) is not OwnerAnswer.CONFIRMED:
            return self._doubt(waiting, existing, answer, now)
        waiting.unconfirmed = False
        if existing is not None and existing.key == shared_leases.key_for(request):
            queries = resolve(repeated(request, existing), pools)
        else:
            queries = resolve(request, pools, self._local.node_labels)
        if isinstance(queries, Refusal):
            return self._refuse(waiting, queries)
        if existing is not None:
            return self._give_again(waiting, existing, queries, now)
        return self._give_new(waiting, queries, now)

    def _doubt(
        self, waiting: WaitingClient, existing: Allocation, answer: OwnerAnswer, now: float
    ) -> list[Step]:
        """
        Handle a repeated request whose addresses belong to another daemon, which has not confirmed them.

        The owner has until the deadline to answer. Then the key gets other addresses. A durable, renewed or
        shared allocation is in use already: if only the answer is missing, its request is refused instead.
        """
        stays = existing.durable or existing.ttl_s is not None or existing.shared
        awaited = answer is OwnerAnswer.AWAITED or (stays and answer is OwnerAnswer.UNREACHABLE)
        if awaited and not waiting.late:
            if not waiting.unconfirmed:  # each answer about another address comes here again
                self._confirmation.ask(now)
            waiting.unconfirmed = True
            return self._wait(waiting)
        if stays and answer is not OwnerAnswer.LOST:
            return self._refuse(waiting, self._confirmation.why_not(existing))
        if shared_leases.has_others(self._local.leases, existing, waiting.request):
            detail = (
                f"an address of key {existing.key} was given to another key too. "
                "To see both: weaveipam conflicts"
            )
            return self._refuse(waiting, Refusal(Reason.CONFLICT, detail))
        return [*self._lease_manager.release((existing,), now, Ending.CONFLICT), *self._attempt(waiting, now)]

    def _give_again(
        self, waiting: WaitingClient, existing: Allocation, queries: tuple[AddressQuery, ...], now: float
    ) -> list[Step]:
        """Answer with the addresses that the key has, or that are kept for its name."""
        request, key = waiting.request, shared_leases.key_for(waiting.request)
        if request.wants:
            fits = satisfies(existing, queries)
        else:
            serving = {pool_slice.pool for query in queries for pool_slice in query.slices}
            fits = existing.key == key or all(assigned.pool in serving for assigned in existing.given)
        users = shared_leases.users_elsewhere(self._local, existing) if existing.waits else ()
        if users and not (fits and request.shared):
            return self._refuse(waiting, Refusal(Reason.IN_USE, shared_leases.why_elsewhere(existing, users)))
        if not fits and existing.waits and request.exchange:
            return self._give_new(waiting, queries, now, existing)
        if not fits or sticky_name_of(request) not in {"", existing.name}:
            detail = (
                f"key {existing.key} already has {text_of(existing)}. Release it first, or use another key."
            )
            return self._refuse(waiting, Refusal(Reason.CONFLICT, detail))
        if existing.shared:
            allocation, persist = existing, None
        elif existing.key == key:
            allocation, persist = self._lease_manager.renew(
                existing, now, durable=request.durable, ttl_s=request.ttl_s, boot=request.boot
            )
        elif (unused := why_unused(self._local, existing)) is not None:
            return self._refuse(waiting, unused)
        elif is_reserved(existing) and not self._names.may_answer(existing.name_place, now):
            return self._wait_for_electors(waiting)
        else:
            allocation = _allocation(request, existing.addresses, existing.name)
            persist = self._lease_manager.move_to_key(existing, allocation, request.boot)
            self._local.leases.expirations.begin(now)
        attached = shared_leases.attach(self._local.leases, allocation, request)
        if persist is None and attached is None:
            return self._answer(waiting, allocation, now)
        self._rollback.note_allocation(now)
        return [combine(persist, attached), *self._answer(waiting, allocation, now)]

    def _give_new(
        self,
        waiting: WaitingClient,
        queries: tuple[AddressQuery, ...],
        now: float,
        kept: Allocation | None = None,
    ) -> list[Step]:
        """
        Answer with new addresses.

        Args:
            waiting: The request.
            queries: What it asks for.
            now: Seconds on the monotonic clock.
            kept: The addresses that are kept for the request's name. Those that fit a query are used again.
        """
        request = waiting.request
        if lacks_name_pool(request, self._local.pools):
            self._waiting.needs_name_pool = True
            return self._wait(waiting)
        name = "" if request.dry_run else sticky_name_of(request)
        reused = (None,) * len(queries) if kept is None else reusable(kept, queries)
        missing = [query for query, address in zip(queries, reused, strict=True) if address is None]
        own = name_query(name, request.network, self._local.pools) if name and kept is None else None
        allowed = self._allowed(missing, own, sticky=bool(name))
        if isinstance(allowed, Refusal):
            return self._refuse(waiting, allowed)
        if allowed is None:
            return self._wait(waiting)
        place = None if own is None else name_place(request)
        if place is not None and (refusal := self._names.refusal(place, name)):
            return self._refuse(waiting, refusal)
        if place is not None and self._local.has_received(*place) and not self._names.may_use(place, now):
            return self._wait_for_electors(waiting)
        taken, steps = self._take_all(allowed, waiting, now)
        if taken is None:
            return steps
        new = iter([self._block_limits.assigned(space.pool_slice.ring, space.range) for space in taken])
        for_name = () if kept is None else kept.addresses[-1:]
        if own is not None:
            for_name = (next(new),)
        addresses = (*(address or next(new) for address in reused), *for_name)
        return [*steps, *self._lease(waiting, taken, _allocation(request, addresses, name), now, kept)]

    def _allowed(
        self, queries: Sequence[AddressQuery], own: AddressQuery | Refusal | None, *, sticky: bool
    ) -> tuple[AddressQuery, ...] | Refusal | None:
        """
        Limit queries to the pools that serve this node now. `own`, the query for a name, comes first.

        None: this node has to wait for its block of a pool.
        """
        if isinstance(own, Refusal):
            return own
        if own is not None and self._is_elsewhere(own):
            return (own,)  # the grant brings all addresses of the name, also of pools that do not serve
        for query in queries:
            closed = why_closed(self._local, query)
            if closed is not None:
                return closed
        if self._local.pools.bounded:  # a quick check, as there may be thousands of pools
            queries = [query.of(partial(self._local.can_allocate, query.size)) for query in queries]
        served = self._block_limits.limit(queries, sticky=sticky)
        if served is None or isinstance(served, Refusal):
            return served
        return served if own is None else (own, *served)

    def _take_all(
        self, queries: Iterable[AddressQuery], waiting: WaitingClient, now: float
    ) -> tuple[list[Taken] | None, list[Step]]:
        """Take addresses for all queries. If one finds none, put all back, return None, and search for it."""
        request = waiting.request
        taken: list[Taken] = []
        steps: list[Step] = [*self.gateways.reserve_named(request)]
        for query in queries:
            found = self._take(query, waiting)
            while found is not None and (gateway := self.gateways.reserve_taken(request, found)) is not None:
                steps.append(gateway)
                found = self._take(query, waiting)
            if found is None:  # all or nothing
                for space in taken:
                    self._lease_manager.put_back(space)
                return None, [*steps, *self._search(query, waiting, now)]
            taken.append(found)
        return taken, steps

    def _take(self, query: AddressQuery, waiting: WaitingClient) -> Taken | None:
        may_come = False  # whether another member may have a free address of a slice so far
        for pool_slice in query.slices:
            if may_come and pool_slice in query.later:
                return None
            pool_space, wanted = self._local.pools.spaces[pool_slice], None
            if query.later and not may_come:
                wanted = SpaceQuery(pool_slice, query.within, query.size)
                may_come = self._may_come(wanted, waiting)
            if not (pool_space.sequential or pool_space.space.free_count or pool_space.space.cooling_count):
                continue  # a quick check, as there may be a thousand full pools
            wanted = wanted or SpaceQuery(pool_slice, query.within, query.size)
            cooling = query.exact or wanted in waiting.failed or self._searches.accepts_cooling(wanted)
            if not (cooling or waiting.late or self._searches.is_lowest(wanted, waiting)):
                return None
            if query.ranged and len(query.within) > 1:
                self._lease_manager.restore_position(pool_slice, query.within, waiting.request.key)
            taken = self._lease_manager.take(
                pool_slice, query.size, query.within, cooling=cooling and not query.later
            )
            if taken is not None:
                return taken
        # A free address of any slice is better than one in cooldown.
        return self._take(replace(query, later=frozenset()), waiting) if query.later else None

    def _may_come(self, wanted: SpaceQuery, waiting: WaitingClient) -> bool:
        """Whether a search for a client may find addresses at another member."""
        if waiting.late or not self._local.readiness.admitted:
            return False
        return wanted not in waiting.failed and not self._searches.has_failed(wanted)

    def _lease(
        self,
        waiting: WaitingClient,
        taken: list[Taken],
        allocation: Allocation,
        now: float,
        replaced: Allocation | None,
    ) -> list[Step]:
        """
        Store and answer an allocation, which may replace the kept addresses of its name.

        The addresses of a sticky name are only reserved for it, until the electors have stored them.
        """
        request = waiting.request
        if request.dry_run:
            for space in taken:
                self._lease_manager.put_back(space)
            return self._answer(waiting, allocation, now)
        self._giver.defragment_timer.postpone(now)
        self._rollback.note_allocation(now)
        steps: list[Step] = []
        boot, is_sticky = request.boot, bool(allocation.name) and not allocation.cluster_wide
        if is_sticky:
            boot, allocation = "", as_reserved(allocation, is_new=replaced is None)
            if self._local.has_received(*allocation.name_place):
                steps += self._local.restate(*allocation.name_place, now)  # the name's new record must win
        steps.append(
            self._lease_manager.lease(allocation, boot)
            if replaced is None
            else exchange(self._local, replaced, allocation, now)
        )
        steps += self.gateways.reserve_first(request, allocation.given)
        self._local.leases.expirations.begin(now)
        steps += self._attempt(waiting, now) if is_sticky else self._answer(waiting, allocation, now)
        for pool_slice in dict.fromkeys(space.pool_slice for space in taken):
            steps += self._searches.allocated(pool_slice, now)
        return steps

    # Searching

    def _search(self, query: AddressQuery, waiting: WaitingClient, now: float) -> list[Step]:
        """Search other members for a query, or refuse the request if all searches have failed."""
        overloaded = self._wait(waiting)
        if overloaded:
            return overloaded
        if is_name_address(query.within):
            self._names.want((query.ring, query.within[0]), now)
            self._names_until = max(self._names_until, waiting.deadline + self._local.settings.cooldown_s)
        if not self._local.readiness.admitted:
            return []
        for pool_slice in query.slices:
            wanted = SpaceQuery(pool_slice, query.within, query.size)
            if wanted not in waiting.failed:
                waiting.query = wanted
                return self._searches.start(wanted, now)
        reachable, failed = self._searches.reachable(), waiting.failed.values()
        silent = any(reachable.intersection(search.silent) for search in failed)
        unsure = silent or self._is_elsewhere(query) or self._has_unknown_owner(query)
        if unsure and not any(search.taken for search in failed):
            # Search again after a pause: a member that did not answer or is not known yet may have some.
            waiting.failed.clear()
            waiting.query = SpaceQuery(query.slices[0], query.within, query.size)
            self._searches.start_later(waiting.query, now + self._local.settings.round_pause_s)
            return []
        refusal = why_none(self._local, query, waiting, reachable)
        if refusal.reason is Reason.EXHAUSTED:
            refusal = self._block_limits.why_full(query) or refusal
        return self._refuse(waiting, refusal)

    def _is_elsewhere(self, query: AddressQuery) -> bool:
        """Whether a query is for a name whose addresses are at another node, or on the way here."""
        return self._holder_of_name(query.ring, query.within) not in {None, self._local.me}

    def _has_unknown_owner(self, query: AddressQuery) -> bool:
        """
        Whether the owner of some of the addresses is not known here yet.

        A node that took no part in the decision for a pool learns of the pool first, and then of its owners.
        """
        ring = self._local.rings[query.ring]
        return any(
            sum(run.size for run in ring.within(addresses)) < addresses.size
            for addresses in query.matching(self._local.pools)
        )

    def _holder_of_name(self, ring: RingId, within: Sequence[Range]) -> Peer | None:
        """The member with the addresses of a name. None: the query is for no name, or the name has none."""
        return self._local.holder_at(ring, within[0].start) if is_name_address(within) else None


def _alike(request: Allocate) -> Allocate:
    """The request without its key, labels and times, so that requests for the same addresses are equal."""
    name = sticky_name_of(request)
    return replace(
        request,
        key="",
        labels=(),
        sticky=bool(name),
        sticky_name=name,
        wait_s=0.0,
        durable=False,
        ttl_s=None,
        at=0,
    )


def _allocation(request: Allocate, addresses: tuple[Assigned, ...], name: str) -> Allocation:
    """The allocation for a request, with the name that keeps its addresses."""
    return Allocation(
        shared_leases.key_for(request),
        request.network,
        addresses,
        request.durable,
        request.labels,
        request.ttl_s,
        name,
        request.at,
    )
