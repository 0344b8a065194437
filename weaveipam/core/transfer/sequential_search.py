"""
Searches in sequential pools: asks other owners for lower addresses than the lowest free one here.

Up to `DIRECT_MAX` owners are asked for an address one after the other. If there are more, all are first asked
which address they would give (`Need.LOOK`), and then the one with the lowest is asked to grant it. So a
search takes two round trips with any number of owners, and only one gives something away.

Owners that do not answer or are not ready are skipped. An address that is being transferred between two other
members can be missed.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.messages.transfer import Grant, Need, PieceFindings, SpaceRequest
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.transfer.donor_choice import DonorChoice
from weaveipam.core.transfer.peer_requests import PeerRequest, PeerRequests, PeerResponse, Requester
from weaveipam.core.transfer.space_query import Search, SpaceQuery

DIRECT_MAX = 2
"""With at most so many owners, asking first what they would give would not be faster."""


class SequentialSearches:
    """The searches for lower addresses of this daemon, at most one per query."""

    def __init__(
        self, requester: Requester, requests: PeerRequests, donors: DonorChoice, local: LocalState
    ) -> None:
        """`requester` gets the owners' answers, and passes them to `answered`."""
        self._requester = requester
        self._requests = requests
        self._donors = donors
        self._local = local
        self._free_from: dict[SpaceQuery, dict[Peer, float]] = {}
        """By query and owner: below this address, the owner has nothing free."""

    def __len__(self) -> int:
        return len(self._free_from)

    def __iter__(self) -> Iterator[SpaceQuery]:
        return iter(list(self._free_from))

    def lowest_here(self, query: SpaceQuery) -> Range | None:
        """The lowest free block here that matches. None if there is none, or the pool is not sequential."""
        pool_space = self._local.pools.spaces.get(query.pool_slice)
        if pool_space is None or not pool_space.sequential:
            return None
        return pool_space.space.lowest(query.size, query.within)

    def is_lowest(self, query: SpaceQuery, bound: int) -> bool:
        """
        Whether no reachable owner may have a lower address than those free here.

        Always true in other pools.

        Args:
            query: The addresses that a client asks for.
            bound: It is known already that no owner has one below this address.
        """
        if not self._local.pools.spaces[query.pool_slice].sequential:
            return True
        lowest = self.lowest_here(query)
        return lowest is not None and (
            lowest.start <= bound or not self._donors.donors_below(query, lowest.start)
        )

    def should_ask(self, query: SpaceQuery, search: Search | None) -> bool:
        """Whether to ask for lower addresses, in place of a search for any."""
        if not self._local.pools.spaces[query.pool_slice].sequential:
            return False
        return search is None or (not search.failed and self.lowest_here(query) is not None)

    def step(self, query: SpaceQuery, now: float) -> list[Step] | None:
        """The next requests. Empty while an answer is awaited, None if no owner is left to ask."""
        if self._requests.awaits(self._requester, query):
            return []
        lowest = self.lowest_here(query)
        bound = math.inf if lowest is None else lowest.start
        owners = self._donors.donors_below(query, bound)
        if query not in self._free_from:
            self._free_from[query] = {}
            if len(owners) > DIRECT_MAX:
                self._free_from[query] = dict.fromkeys(owners, bound)
                requests = [self._ask(query, owner, lowest, Need.LOOK, now) for owner in owners]
                return [step for request in requests for step in request] or None
        free_from = self._free_from[query]
        # The sort is stable: equal owners stay in the order of their lowest address.
        for owner in sorted(owners, key=lambda owner: free_from.get(owner, -1.0)):
            if free_from.get(owner, -1.0) < bound:
                free_from[owner] = bound
                if request := self._ask(query, owner, lowest, Need.FREE, now):
                    return request
        return None

    def answered(self, request: PeerRequest, response: PeerResponse | None) -> None:
        """Note from an owner's answer below which address it has nothing free."""
        free_from = self._free_from[request.query]
        if isinstance(response, PieceFindings) and response.free:
            free_from[request.peer] = response.free[0].start
        elif isinstance(response, Grant):  # a client may have been given the address already
            free_from[request.peer] = response.runs[0].start

    def end(self, query: SpaceQuery) -> None:
        """End the search for a query, and ignore late answers."""
        if self._free_from.pop(query, None) is not None:
            self._requests.cancel(self._requester, query)

    def _ask(
        self, query: SpaceQuery, owner: Peer, lowest: Range | None, need: Need, now: float
    ) -> list[Step]:
        """Ask an owner for its lowest matching address below `lowest`."""
        pool_slice, within = query.pool_slice, query.within
        if lowest is not None:
            first = self._local.pools.spaces[pool_slice].assignable[0].start
            region = within or (Range(first, lowest.start),)
            within = tuple(
                Range(addresses.start, min(addresses.stop, lowest.start))
                for addresses in region
                if addresses.start < lowest.start
            )
        request = SpaceRequest(0, pool_slice.pool, pool_slice.ring, within, query.size, need)
        return self._requests.ask(self._requester, query, owner, request, now)
