"""
Searches other daemons for addresses, either for waiting clients or as a background *refill*.

A *query* describes the addresses that are needed. There is one search per query, which all clients with that
query share. A search proceeds in *rounds*, in each of which it asks the owners one after another (see
`space_query`). If none of them has a whole free block, it assembles one from pieces (`block_assembly`). In a
sequential pool, it first asks for addresses below the lowest one that is free locally (`sequential_search`).

A search never responds to a client itself. Instead, `take_queries_to_retry` returns the queries whose waiting
requests should be retried.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from random import Random

from ring.ring import Peer
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.messages.transfer import Grant, Need, RefusalReason, SpaceRefusal, SpaceRequest
from weaveipam.core.retry import Retry
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.block_assembly import Assembly, AssemblyOutcome
from weaveipam.core.transfer.donor_choice import DonorChoice
from weaveipam.core.transfer.paused_refills import PausedRefills
from weaveipam.core.transfer.peer_requests import PeerMessage, PeerRequest, PeerRequests, PeerResponse
from weaveipam.core.transfer.refill import HOME_DOUBLINGS_MAX, REFILL_DOUBLINGS_MAX, Refiller
from weaveipam.core.transfer.sequential_search import SequentialSearches
from weaveipam.core.transfer.space_query import Search, SpaceQuery
from weaveipam.core.transfer.waiting_clients import WaitingClient, WaitingClients

RUNNING_OUT = 16
"""The number of free addresses below which a refill may take addresses out of a donor's quarantine."""
ATTEMPTS_MAX = 6
"""How many times a search tries to assemble a block."""


def _asks_for_headroom(message: PeerMessage) -> bool:
    return isinstance(message, SpaceRequest) and message.need is Need.HEADROOM


class Searches:
    """Runs all of this daemon's searches for addresses."""

    def __init__(
        self,
        rng: Random,
        requests: PeerRequests,
        donors: DonorChoice,
        local: LocalState,
        refiller: Refiller,
        waiting: WaitingClients,
    ) -> None:
        self._rng = rng
        self._requests = requests
        self._donors = donors
        self._local = local
        self._refiller = refiller
        self._waiting = waiting
        self._sequential = SequentialSearches(self, requests, donors, local)
        self._assemblies: dict[SpaceQuery, Assembly] = {}
        self._searches: dict[SpaceQuery, Search] = {}
        """The running searches by query. Paused refills are in `_paused` instead."""
        self._paused = PausedRefills()
        self._to_retry: dict[SpaceQuery, None] = {}

    @property
    def running(self) -> list[SpaceQuery]:
        """The queries whose searches are running, excluding paused refills."""
        return [*self._sequential, *self._searches]

    @property
    def wake_at(self) -> float:
        """When a running search next starts a round, in seconds on the monotonic clock."""
        return min([search.resume_at for search in self._searches.values()]) if self._searches else math.inf

    @property
    def refill_at(self) -> float:
        """The latest time at which to call `refill_all`, in seconds on the monotonic clock."""
        return self._paused.wake_at

    def take_queries_to_retry(self) -> list[SpaceQuery]:
        """Returns the queries that have succeeded or failed since the last call. Retry their clients."""
        ended, self._to_retry = [*self._to_retry], {}
        return ended

    def get(self, query: SpaceQuery) -> Search | None:
        """Returns the running or paused search for a query, or None."""
        return self._searches.get(query) or self._paused.get(query)

    def accepts_cooling(self, query: SpaceQuery) -> bool:
        """Returns whether a query may use addresses in cooldown, because no member seems to have others."""
        search = self._searches.get(query)
        return search is not None and search.need is Need.COOLING

    def has_failed(self, query: SpaceQuery) -> bool:
        """Returns whether a search for a query has just failed, so that other clients need not repeat it."""
        search = self.get(query)
        return search is not None and search.need is Need.REFILL and search.client_search_failed

    def is_lowest(self, query: SpaceQuery, waiting: WaitingClient) -> bool:
        """
        Returns whether a client may be allocated the lowest address that is free locally.

        In a sequential pool, the client must wait as long as another owner might have a lower address.
        """
        return self._sequential.is_lowest(query, waiting.lowest.get(query, 0))

    def reachable(self) -> frozenset[Peer]:
        """Returns this daemon and the members that appear to be reachable."""
        return self._donors.reachable()

    def follow_pools(self) -> None:
        """Cancels the searches in pool slices that no longer exist. Call it after a pool change."""
        for query in [*self._searches, *self._sequential]:
            if query.pool_slice not in self._local.pools.spaces:
                self.cancel(query)

    # Starting a search

    def start(self, query: SpaceQuery, now: float) -> list[Step]:
        """Starts a search for a client, unless one is already running for the same query."""
        if query in self._sequential:
            return []
        existing_search = self.get(query)
        if self._sequential.should_ask(query, existing_search):
            self.cancel(query)
            return self._request_lower_address(query, now)
        if existing_search is not None and existing_search.need is not Need.REFILL:
            return []
        return self._continue(self._add(query, Need.FREE), now)

    def start_later(self, query: SpaceQuery, at: float) -> None:
        """Schedules a search for a client, whose first round begins at `at` on the monotonic clock."""
        existing_search = self._searches.get(query)
        if existing_search is None or existing_search.need is Need.REFILL:
            self._add(query, Need.FREE).resume_at = at

    def note_allocation(self, pool_slice: PoolSlice, now: float) -> list[Step]:
        """Starts a refill if a pool slice is running low. Call it after each allocation."""
        pool_space = self._local.pools.spaces[pool_slice]
        pool_space.has_donated, pool_space.has_served = False, True
        return self._refill(self._refiller.queries(pool_slice), now)

    def refill_all(self, now: float) -> list[Step]:
        """Starts the refills that are due, and cancels those that are no longer needed."""
        self._searches.update((search.query, search) for search in self._paused.take_due(now))
        running = [query for query, search in self._searches.items() if search.need is Need.REFILL]
        slices = sorted({*self._refiller.take_slices(now), *(query.pool_slice for query in running)})
        needed = dict.fromkeys(query for pool_slice in slices for query in self._refiller.queries(pool_slice))
        for query in (*running, *(query for pool_slice in slices for query in self._paused.of(pool_slice))):
            if query not in needed:
                self.cancel(query)
        return self._refill(needed, now)

    def _refill(self, queries: Iterable[SpaceQuery], now: float) -> list[Step]:
        """Starts or resumes the refills for the queries, except where a client is already waiting."""
        steps: list[Step] = []
        for query in queries:
            search = self.get(query)
            if search is None and self._waiting.awaits(query):
                self._review(query)
            elif search is None:
                search = self._add(query, Need.REFILL)
                search.resume_at = self._refiller.start_time(query, now)
                if search.resume_at > now:
                    self._paused.add(self._searches.pop(query))
            if search is not None and search.need is Need.REFILL and search.resume_at <= now:
                self._paused.remove(query)
                self._searches[query], search.client_search_failed = search, False
                steps += self._continue(search, now)
        return steps

    def _review(self, query: SpaceQuery) -> None:
        """Makes the next `refill_all` reconsider the pool slice of a query that has no search."""
        self._local.pools.to_review[query.pool_slice] = None

    def _add(self, query: SpaceQuery, need: Need) -> Search:
        """Creates a search that replaces any other search for the query."""
        self._requests.cancel(self, query)  # a refill may have a request open for the same query
        self._sequential.end(query)  # the pool may have been sequential a moment ago
        self._paused.remove(query)
        search = self._searches[query] = Search(query, need)
        return search

    # Responses and further rounds

    def handle_response(self, request: PeerRequest, response: PeerResponse | None, now: float) -> list[Step]:
        """Handles an owner's response; see `Requester`."""
        query = request.query
        if query in self._sequential:
            self._sequential.handle_response(request, response)
            return self._request_lower_address(query, now)
        search, assembly = self._searches[query], self._assemblies.get(query)
        if assembly is not None and (self._waiting.awaits(query) or assembly.is_whole):
            return self._continue_assembly(
                search, assembly, assembly.handle_response(request, response, now), now
            )
        if not isinstance(response, Grant):
            reason = response.reason if isinstance(response, SpaceRefusal) else None
            search.record_refusal(request.peer, reason, self._local.settings.donor_tries)
            if reason is RefusalReason.TAKEN:
                search.in_use_at = (request.peer, request.message.request)
            if reason is RefusalReason.NONE_FREE and _asks_for_headroom(request.message):
                self._donors.headroom.note_refusal(query.pool_slice, request.peer, now)
            return self._continue(search, now)
        if search.need is not Need.REFILL:
            # Keep the search until its clients have been retried, so that they may use cooling addresses if
            # the search asked for those.
            self._to_retry[query] = None
            search.was_granted, search.resume_at = True, now
            return []
        self.cancel(query)
        return self._refill(self._refiller.queries(query.pool_slice), now)

    def wake(self, now: float) -> list[Step]:
        """Starts the rounds that are due, except those of refills, which `refill_all` starts."""
        searches = [search for search in self._searches.values() if search.need is not Need.REFILL]
        due = [search for search in searches if search.resume_at <= now]
        return [step for search in due for step in self._continue(search, now)]

    def _continue(self, search: Search, now: float) -> list[Step]:
        """Asks the next owner, or ends the round if all owners have been asked."""
        query = search.query
        search.resume_at = math.inf
        if search.need is not Need.REFILL and not self._waiting.awaits(query):
            self.cancel(query)
            return self._refill(self._refiller.queries(query.pool_slice), now)
        if search.was_granted:  # the grant did not satisfy the clients that are still waiting
            self.cancel(query)
            return self.start(query, now)
        # If the ring changes during a round, free addresses may have moved to an owner that has already
        # refused.
        merge_count = self._local.rings.merge_counts.get(query.pool_slice.ring, 0)
        # A negative count means that no round is in progress.
        if search.merge_count < 0:
            search.begin_round(self._donors.donors(search), merge_count)
        while search.queue:
            if requests := self._ask(search, search.queue.pop(0), now):
                return requests
        # No owner had a whole block of the pool's `block_size`, so ask again for just what is needed.
        if search.need is not Need.REFILL and self._donors.size(search) > query.size:
            search.accepts_partial, search.merge_count = True, -1
            return self._continue(search, now)
        need = search.need
        search.end_round(merge_count, now, self._local.settings.round_pause_s)
        if search.need is not need:  # clients may now use local addresses in cooldown
            self._to_retry[query] = None
        if not search.failed:
            return []
        if query.size > 1 and search.need is not Need.REFILL:
            # No single owner has a whole block, but its pieces may be free at several owners.
            owners = frozenset(peer for peer in self.reachable() if not self._local.trust.is_excluded(peer))
            assembly = self._assemblies[query] = Assembly(self, search, self._requests, self._local, owners)
            return self._continue_assembly(search, assembly, assembly.advance(now), now)
        self._fail(search, now)
        return []

    def _ask(self, search: Search, owner: Peer, now: float) -> list[Step]:
        """Asks an owner on behalf of the waiting clients. Returns no steps if the owner is unreachable."""
        query, size, need = search.query, self._donors.size(search), search.need
        if query.is_for_headroom or search.rich[owner] > 0:
            search.rich[owner] -= 1
            size, need = 1, Need.HEADROOM
        clients = self._waiting.of_query(query) if query.within else []
        durable = any(client.request.cluster_wide and client.request.durable for client in clients)
        pool, ring = query.pool_slice.pool, query.pool_slice.ring
        # Ask for last-resort addresses only after every donor has had the chance to spare others.
        if need is Need.HEADROOM:
            is_last_resort = search.rich[owner] <= 0
        else:
            free = self._local.pools.spaces[query.pool_slice].space.free_count
            is_last_resort = search.attempts > 0 and free < RUNNING_OUT
        request = SpaceRequest(
            0, pool, ring, query.within, size, need, durable=durable, is_last_resort=is_last_resort
        )
        sent = self._requests.ask(self, query, owner, request, now, tries=1)
        if not sent:
            return []
        # Remember which clients were waiting when the request was sent; see `_fail`.
        for client in clients:
            client.asked.add((owner, self._requests.last_number))
        return sent

    def _continue_assembly(
        self, search: Search, assembly: Assembly, steps: list[Step], now: float
    ) -> list[Step]:
        """Passes on the steps of a block assembly, and handles its outcome if it has ended."""
        if assembly.outcome is None:
            return steps
        self._assemblies.pop(search.query).end()
        if assembly.outcome is AssemblyOutcome.FOUND:
            self.cancel(search.query)
            self._note_lowest(search.query)
            self._to_retry[search.query] = None
        elif assembly.outcome is AssemblyOutcome.RETRY and search.attempts + 1 < ATTEMPTS_MAX:
            # The pause grows, and is random so that competing daemons do not collide again.
            search.attempts += 1
            pause_s = Retry(self._local.settings.round_pause_s, doublings=search.attempts).pause_s
            search.schedule_round(now + pause_s * (0.5 + self._rng.random()))
        else:
            self._fail(search, now)
        return steps

    def _request_lower_address(self, query: SpaceQuery, now: float) -> list[Step]:
        """Requests an address below the lowest local one, or uses that one if no owner is left to ask."""
        if self._waiting.awaits(query):
            requests = self._sequential.step(query, now)
            if requests is not None:
                return requests
        self._sequential.end(query)
        if self._note_lowest(query):
            self._to_retry[query] = None
            return []
        return self._continue(self._add(query, Need.FREE), now)

    def _note_lowest(self, query: SpaceQuery) -> bool:
        """Lets waiting clients use the lowest local address. Returns False if there is no such address."""
        lowest = self._sequential.lowest_here(query)
        for waiting in self._waiting:
            if waiting.query == query and lowest is not None:
                waiting.lowest[query] = lowest.start
        return lowest is not None

    def _fail(self, search: Search, now: float) -> None:
        """Ends a search that found nothing, informs its waiting clients, and schedules the next refill."""
        query = search.query
        del self._searches[query]
        if search.need is not Need.REFILL:
            for waiting in self._waiting.of_query(query):
                # If an owner has reported the addresses as in use, that applies only to the clients that were
                # waiting when it was asked. Later clients search again, because the addresses may have been
                # released since.
                if search.in_use_at is None or search.in_use_at in waiting.asked:
                    waiting.failed[query] = search
            self._to_retry[query] = None
            search = Search(query, Need.REFILL, client_search_failed=True)
        if query in self._refiller.queries(query.pool_slice):
            doublings = min(search.attempts, HOME_DOUBLINGS_MAX if query.within else REFILL_DOUBLINGS_MAX)
            search.attempts += 1
            retry = Retry(self._local.settings.refill_pause_s, doublings=doublings)
            retry.again(now, stretch=0.5 + self._rng.random() / 2)
            search.schedule_round(self._paused.aligned(retry.at, retry.first_s / 4))
            self._paused.add(search)

    def cancel(self, query: SpaceQuery) -> None:
        """Cancels the search for a query, including its block assembly and its outstanding requests."""
        self._searches.pop(query, None)
        self._paused.remove(query)
        self._review(query)
        self._sequential.end(query)
        if query in self._assemblies:
            self._assemblies.pop(query).end()
        self._requests.cancel(self, query)
