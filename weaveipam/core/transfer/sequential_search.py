"""
Searches a sequential pool for a lower address than the lowest one that is free on this daemon.

A sequential pool allocates the lowest free address in the whole cluster, which another member may own. If at
most `DIRECT_MAX` members own lower addresses, they are asked for a grant one after another. If there are
more, all of them are first asked in a dry run which address they would grant, and then only the owner of the
lowest one is asked to grant it. So a search takes two round trips with any number of owners, and only one
owner transfers anything.

Owners that do not respond or are not ready are skipped. The search can also miss an address that is in
transit between two other members.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.messages.transfer import Grant, Need, PieceAvailability, SpaceRequest
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.transfer.donor_choice import DonorChoice
from weaveipam.core.transfer.peer_requests import PeerRequest, PeerRequests, PeerResponse, Requester
from weaveipam.core.transfer.space_query import Search, SpaceQuery

DIRECT_MAX = 2
"""The most owners to ask directly. With so few owners, a dry run would save no time."""


class SequentialSearches:
    """This daemon's searches for lower addresses, at most one per query."""

    def __init__(
        self, requester: Requester, requests: PeerRequests, donors: DonorChoice, local: LocalState
    ) -> None:
        """`requester` receives the owners' responses, and must pass them to `handle_response`."""
        self._requester = requester
        self._requests = requests
        self._donors = donors
        self._local = local
        self._lower_bounds: dict[SpaceQuery, dict[Peer, float]] = {}
        """For each query and owner, a lower bound: the owner is assumed to have no free address below it."""

    def __len__(self) -> int:
        return len(self._lower_bounds)

    def __iter__(self) -> Iterator[SpaceQuery]:
        return iter(list(self._lower_bounds))

    def lowest_here(self, query: SpaceQuery) -> Range | None:
        """
        Returns the lowest matching free block of this daemon, except for last-resort addresses.

        The result is None if there is no such block, or if the pool is not sequential.
        """
        pool_space = self._local.pools.spaces.get(query.pool_slice)
        if pool_space is None or not pool_space.sequential:
            return None
        avoid = self._local.last_resort.of(self._local.pools, query.pool_slice).both
        return pool_space.space.lowest(query.size, query.within, avoid)

    def is_lowest(self, query: SpaceQuery, bound: int) -> bool:
        """
        Returns whether no reachable owner can have a lower address than the lowest local free one.

        The result is always True for a pool that is not sequential.

        Args:
            query: The addresses that a client requests.
            bound: An address below which the other owners are already known to have nothing free.
        """
        if not self._local.pools.spaces[query.pool_slice].sequential:
            return True
        lowest = self.lowest_here(query)
        return lowest is not None and (
            lowest.start <= bound or not self._donors.donors_below(query, lowest.start)
        )

    def should_ask(self, query: SpaceQuery, search: Search | None) -> bool:
        """Returns whether to search for lower addresses instead of searching for any address."""
        if not self._local.pools.spaces[query.pool_slice].sequential:
            return False
        return search is None or (not search.failed and self.lowest_here(query) is not None)

    def step(self, query: SpaceQuery, now: float) -> list[Step] | None:
        """
        Returns the next requests to send.

        The list is empty while a response is outstanding. None means that no owner is left to ask.
        """
        if self._requests.awaits(self._requester, query):
            return []
        lowest = self.lowest_here(query)
        bound = math.inf if lowest is None else lowest.start
        owners = self._donors.donors_below(query, bound)
        if query not in self._lower_bounds:
            self._lower_bounds[query] = {}
            if len(owners) > DIRECT_MAX:
                self._lower_bounds[query] = dict.fromkeys(owners, bound)
                requests = [self._ask(query, owner, lowest, Need.DRY_RUN, now) for owner in owners]
                return [step for request in requests for step in request] or None
        lower_bounds = self._lower_bounds[query]
        # The sort is stable, so owners that tie stay ordered by their lowest address. An owner that has not
        # been asked yet counts as -1, and comes first.
        for owner in sorted(owners, key=lambda owner: lower_bounds.get(owner, -1.0)):
            if lower_bounds.get(owner, -1.0) < bound:
                lower_bounds[owner] = bound
                if request := self._ask(query, owner, lowest, Need.FREE, now):
                    return request
        return None

    def handle_response(self, request: PeerRequest, response: PeerResponse | None) -> None:
        """Records the lowest free address that an owner has offered or granted."""
        lower_bounds = self._lower_bounds[request.query]
        if isinstance(response, PieceAvailability) and response.free:
            lower_bounds[request.peer] = response.free[0].start
        elif isinstance(response, Grant):  # the address may already be allocated to a client
            lower_bounds[request.peer] = response.runs[0].start

    def end(self, query: SpaceQuery) -> None:
        """Ends the search for a query. Late responses are ignored."""
        if self._lower_bounds.pop(query, None) is not None:
            self._requests.cancel(self._requester, query)

    def _ask(
        self, query: SpaceQuery, owner: Peer, lowest: Range | None, need: Need, now: float
    ) -> list[Step]:
        """Asks an owner for its lowest matching address below `lowest`."""
        pool_slice, within = query.pool_slice, query.within
        if lowest is not None:
            first = self._local.pools.spaces[pool_slice].assignable[0].start
            # Include `lowest`, or the owner might take this for an exact request, and grant its boot reserve.
            region = within or (Range(first, lowest.stop),)
            within = tuple(filter(None, (addresses.meet(Range(0, lowest.stop)) for addresses in region)))
        request = SpaceRequest(0, pool_slice.pool, pool_slice.ring, within, query.size, need)
        return self._requests.ask(self._requester, query, owner, request, now)
