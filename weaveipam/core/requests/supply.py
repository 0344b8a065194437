"""Takes the addresses for a request out of the free ones of this node."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial

from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.core.requests import shared_allocations
from weaveipam.core.requests.explain import why_closed, why_unshared
from weaveipam.core.requests.node_block_limits import NodeBlockLimits
from weaveipam.core.requests.resolve import AddressQuery
from weaveipam.core.requests.shortage import Shortage
from weaveipam.core.state.allocation_manager import AllocationManager, Taken
from weaveipam.core.state.gateways import GatewayReservations
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.transfer.search import Searches
from weaveipam.core.transfer.space_query import SpaceQuery
from weaveipam.core.transfer.waiting_clients import WaitingClient


class Supply:
    """A request passes `allowed` and `take_all`, and then `use` or `put_back`."""

    def __init__(
        self, local: LocalState, searches: Searches, shortage: Shortage, block_limits: NodeBlockLimits
    ) -> None:
        self._local = local
        self._searches = searches
        self._shortage = shortage
        self._block_limits = block_limits
        self._allocation_manager = AllocationManager(local)
        self.gateways = GatewayReservations(local, self._allocation_manager, block_limits.assigned)

    def allowed(
        self, queries: Sequence[AddressQuery], request: Allocate, *, sticky: bool
    ) -> tuple[AddressQuery, ...] | Refusal | None:
        """Limit queries to the pools that serve this node now. None: it has to wait for its block."""
        for query in queries:
            closed = None if request.restoring else why_closed(self._local, query, request.key)
            if (closed := closed or why_unshared(self._local, query, request)) is not None:
                return closed
        if request.restoring:
            return self._block_limits.limit(queries, sticky=sticky, restoring=True)
        if self._local.pools.bounded:  # a quick check, as there may be thousands of pools
            queries = [query.of(partial(self._local.can_allocate, query.size)) for query in queries]
        return self._block_limits.limit(queries, sticky=sticky)

    def take_all(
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
                self.put_back(taken)
                return None, [*steps, *self._shortage.search(query, waiting, now)]
            taken.append(found)
        return taken, steps

    def assigned(self, taken: Iterable[Taken]) -> tuple[Assigned, ...]:
        """Addresses as clients get them, with prefix length and gateway."""
        return tuple([self._block_limits.assigned(space.pool_slice.ring, space.range) for space in taken])

    def use(
        self, taken: Iterable[Taken], request: Allocate, allocation: Allocation, now: float
    ) -> list[Step]:
        """Commit the addresses to an allocation, and start its TTL."""
        self._local.changes.allocated.update((space.pool_slice, None) for space in taken)
        steps: list[Step] = [*self.gateways.reserve_first(request, allocation.given)]
        self._local.allocations.expirations.begin(now)
        return steps

    def put_back(self, taken: Iterable[Taken]) -> None:
        """Undo `take_all`."""
        for space in taken:
            self._allocation_manager.put_back(space)

    def _take(self, query: AddressQuery, waiting: WaitingClient) -> Taken | None:
        """Take addresses from the first slice that has some. None: search at other members first."""
        is_free_elsewhere = False  # whether another member may have free addresses of an earlier slice
        for pool_slice in query.slices:
            if is_free_elsewhere and pool_slice in query.later:
                return None  # a fallback pool is used only when the preferred ones are full everywhere
            pool_space, wanted = self._local.pools.spaces[pool_slice], None
            if query.later and not is_free_elsewhere:
                wanted = SpaceQuery(pool_slice, query.within, query.size)
                is_free_elsewhere = self._may_be_free_elsewhere(wanted, waiting)
            if not (pool_space.sequential or pool_space.space.free_count or pool_space.space.cooling_count):
                continue  # a quick check, as there may be a thousand full pools
            wanted = wanted or SpaceQuery(pool_slice, query.within, query.size)
            cooling = query.exact or wanted in waiting.failed or self._searches.accepts_cooling(wanted)
            if not (cooling or waiting.late or self._searches.is_lowest(wanted, waiting)):
                return None  # in a sequential pool, another member may have a lower address
            if query.ranged and len(query.within) > 1:
                self._allocation_manager.restore_position(pool_slice, query.within, waiting.request.key)
            taken = self._allocation_manager.take(
                pool_slice, query.size, query.within, cooling=cooling and not query.later
            )
            if taken is not None:
                return taken
        # A free address of any slice is better than one in cooldown.
        return self._take(replace(query, later=frozenset()), waiting) if query.later else None

    def _may_be_free_elsewhere(self, wanted: SpaceQuery, waiting: WaitingClient) -> bool:
        """Whether a search for a client may find addresses at another member."""
        if waiting.late or not self._local.readiness.admitted:
            return False
        return wanted not in waiting.failed and not self._searches.has_failed(wanted)


def allocation_for(request: Allocate, addresses: tuple[Assigned, ...], name: str = "") -> Allocation:
    """The allocation for a request, with the name that keeps its addresses."""
    return Allocation(
        shared_allocations.key_for(request),
        request.network,
        addresses,
        request.durable,
        request.labels,
        request.ttl_s,
        name,
        request.at,
    )
