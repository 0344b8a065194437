"""
Handles requests for which this node has no free address.

The request waits while a *search* asks the other members to donate a matching address. If the searches in all
its pools fail, or if its deadline passes, this module builds the error response. A sticky name or
cluster-wide key is obtained in the same way, by searching for the hidden *name address* that represents it.
"""

from __future__ import annotations

from collections.abc import Sequence

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.values import RingId
from weaveipam.core.replication.name_claims import NameClaims
from weaveipam.core.requests.explain import (
    why_late,
    why_name_not_stored,
    why_name_unreachable,
    why_no_name_pool,
    why_not_from_reserve,
    why_unavailable,
)
from weaveipam.core.requests.node_block_limits import NodeBlockLimits
from weaveipam.core.requests.replies import Replies
from weaveipam.core.requests.resolve import AddressQuery
from weaveipam.core.state.boot import unconfirmed_problem
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import is_name_address, lacks_name_pool, name_place
from weaveipam.core.transfer.search import Searches
from weaveipam.core.transfer.space_query import Search, SpaceQuery
from weaveipam.core.transfer.waiting_clients import WaitingClient


class Shortage:
    """Queues requests during a search, and rejects them if no member has an address."""

    def __init__(
        self,
        local: LocalState,
        replies: Replies,
        searches: Searches,
        block_limits: NodeBlockLimits,
        names: NameClaims,
    ) -> None:
        self._local = local
        self._replies = replies
        self._searches = searches
        self._block_limits = block_limits
        self._names = names

    def search(self, query: AddressQuery, waiting: WaitingClient, now: float) -> list[Step]:
        """Queues a request and starts a search for its query, or rejects it if all searches have failed."""
        overloaded = self._replies.wait(waiting)
        if overloaded:
            return overloaded
        if is_name_address(query.within):
            self._names.want((query.ring, query.within[0]), now)
        if not self._local.readiness.admitted:
            return []
        for pool_slice in query.slices:
            space_query = SpaceQuery(pool_slice, query.within, query.size)
            if space_query not in waiting.failed:
                waiting.query = space_query
                return self._searches.start(space_query, now)
        reachable, failed = self._searches.reachable(), waiting.failed.values()
        silent = any(reachable.intersection(search.unresponsive) for search in failed)
        is_inconclusive = silent or self.is_for_other_node(query) or self._has_unknown_owner(query)
        if is_inconclusive and not any(search.in_use_at for search in failed):
            # Search again after a pause, because a member that did not respond or is not known yet may have
            # addresses.
            waiting.failed.clear()
            waiting.query = SpaceQuery(query.slices[0], query.within, query.size)
            self._searches.start_later(waiting.query, now + self._local.settings.round_pause_s)
            return []
        refusal = why_unavailable(self._local, query, waiting, reachable)
        if refusal.reason is Reason.EXHAUSTED:
            refusal = self._block_limits.why_full(query) or refusal
        return self._replies.refuse(waiting, refusal)

    def wait_for_confirmation(self, query: AddressQuery, waiting: WaitingClient) -> list[Step]:
        """Queues a request until the disk is confirmed, or an address of the boot reserve is released."""
        waiting.query = None
        waiting.why_not_from_reserve = why_not_from_reserve(self._local, query, waiting.request)
        return self._replies.wait(waiting)

    def search_for(self, waiting: WaitingClient) -> Search | None:
        """Returns the search that a request is waiting for, if any."""
        return None if waiting.query is None else self._searches.get(waiting.query)

    def why_late(self, waiting: WaitingClient, search: Search | None) -> Refusal:
        """Returns the `Refusal` for a request that has timed out. `search` is the one that it waited for."""
        if self._local.readiness.is_unconfirmed:
            return Refusal(
                Reason.NOT_READY,
                unconfirmed_problem(self._local.me.name, waiting.why_not_from_reserve).detail,
            )
        query, ready = waiting.query, self._local.readiness.serving and self._local.readiness.admitted
        holder = None if query is None else self.holder_of_name(query.pool_slice.ring, query.within)
        place = name_place(waiting.request)
        if place is not None and (electors := self._names.why_waiting(place)):
            why = why_name_not_stored(waiting, electors)
        elif holder is None or holder in self._searches.reachable():
            is_absent = self._local.me in self._local.trust.absent
            why = why_late(
                waiting, search, "" if ready else self._local.readiness.reason, is_absent=is_absent
            )
            if ready and query is None and not waiting.unconfirmed:
                why = self._block_limits.why_waiting() or why
            if ready and lacks_name_pool(waiting.request, self._local.pools):
                why = why_no_name_pool(waiting.request)
        else:
            is_certain = place is not None and self._names.is_in_use(place)
            why = why_name_unreachable(
                self._local, waiting, holder, self._searches.reachable(), is_certain=is_certain
            )
        return Refusal(Reason.NOT_READY, why)

    def is_for_other_node(self, query: AddressQuery) -> bool:
        """Returns whether a query is for a name that another node holds, or that is still in transit."""
        return self.holder_of_name(query.ring, query.within) not in {None, self._local.me}

    def _has_unknown_owner(self, query: AddressQuery) -> bool:
        """
        Returns whether the owner of some of a query's addresses is not known yet.

        A node that took no part in the decision to create a pool learns of the pool first, and of its owners
        later.
        """
        ring = self._local.rings[query.ring]
        return any(
            sum(run.size for run in ring.within(addresses)) < addresses.size
            for addresses in query.matching(self._local.pools)
        )

    def holder_of_name(self, ring: RingId, within: Sequence[Range]) -> Peer | None:
        """Returns the holder of `within` if that is a name address with an owner, and otherwise None."""
        return self._local.holder_at(ring, within[0].start) if is_name_address(within) else None
