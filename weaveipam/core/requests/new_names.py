"""
Allocates addresses for a sticky name or cluster-wide key that has no suitable addresses on this node.

Each such name is hashed to a hidden *name address*, and only the owner of that address may use the name. So
the request first obtains the name address. If another member owns it, that member transfers it together with
any addresses that the name already has.

A sticky name must keep its addresses even if this node is lost. New addresses are therefore held back at
first, and the client gets them only once a quorum of the electors has stored a replica. Likewise, a
cluster-wide key becomes durable only once a quorum has stored it.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.replication.name_claims import NameClaims
from weaveipam.core.requests.replies import Attempt, Replies
from weaveipam.core.requests.resolve import AddressQuery, name_query
from weaveipam.core.requests.shortage import Shortage
from weaveipam.core.requests.supply import Supply, allocation_for
from weaveipam.core.requests.swap import exchange, reusable_addresses
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import Taken
from weaveipam.core.state.sticky_names import as_provisional, lacks_name_pool, name_place, sticky_name_of
from weaveipam.core.transfer.waiting_clients import WaitingClient


class NewNames:
    """Allocates addresses to names. `attempt` is the function that processes a request from the beginning."""

    def __init__(
        self,
        local: LocalState,
        replies: Replies,
        supply: Supply,
        shortage: Shortage,
        names: NameClaims,
        attempt: Attempt,
    ) -> None:
        self._local = local
        self._replies = replies
        self._supply = supply
        self._shortage = shortage
        self._names = names
        self._attempt = attempt

    def allocate(self, waiting: WaitingClient, queries: Sequence[AddressQuery], now: float) -> list[Step]:
        """Serves a request for a name without a local allocation, rejects it, or leaves it waiting."""
        request = waiting.request
        if lacks_name_pool(request, self._local.pools):
            return self._replies.wait_for_name_pool(waiting)
        name_address_query = name_query(sticky_name_of(request), request.network, self._local.pools)
        if isinstance(name_address_query, Refusal):
            return self._replies.refuse(waiting, name_address_query)
        if self._shortage.is_for_other_node(name_address_query):
            # Request only the name address. Its grant brings all addresses of the name, even those from pools
            # that do not serve this node.
            return self._claim_name(waiting, name_address_query, (), now)
        allowed = self._supply.allowed(queries, request, sticky=True)
        if allowed is None:
            return self._replies.wait(waiting)  # for this node's block in a pool with `per_node`
        if isinstance(allowed, Refusal):
            return self._replies.refuse(waiting, allowed)
        return self._claim_name(waiting, name_address_query, allowed, now)

    def _claim_name(
        self,
        waiting: WaitingClient,
        name_address_query: AddressQuery,
        queries: Sequence[AddressQuery],
        now: float,
    ) -> list[Step]:
        """Takes a name address and then the addresses for the client, once the electors allow the name."""
        name, place = sticky_name_of(waiting.request), name_place(waiting.request)
        assert place is not None, "the request has a name"
        if refusal := self._names.refusal(place, name):
            return self._replies.refuse(waiting, refusal)
        if self._local.has_received(*place) and not self._names.may_use(place, now):
            return self._replies.wait_for_electors(waiting)
        taken, steps = self._supply.take_all((name_address_query, *queries), waiting, now)
        if taken is None:
            return steps
        name_address, *addresses = self._supply.assigned(taken)
        allocation = allocation_for(waiting.request, (*addresses, name_address), name)
        return [*steps, *self._store(waiting, taken, allocation, now, replaced=None)]

    def reallocate(
        self, waiting: WaitingClient, queries: Sequence[AddressQuery], kept: Allocation, now: float
    ) -> list[Step]:
        """
        Serves a request for an idle name whose addresses no longer match, rejects it, or leaves it waiting.

        `kept` is the name's allocation. Its addresses are reused where they match a query.
        """
        request = waiting.request
        if lacks_name_pool(request, self._local.pools):
            return self._replies.wait_for_name_pool(waiting)
        reused = reusable_addresses(kept, queries)
        missing = [query for query, address in zip(queries, reused, strict=True) if address is None]
        allowed = self._supply.allowed(missing, request, sticky=True)
        if allowed is None:
            return self._replies.wait(waiting)  # for this node's block in a pool with `per_node`
        if isinstance(allowed, Refusal):
            return self._replies.refuse(waiting, allowed)
        taken, steps = self._supply.take_all(allowed, waiting, now)
        if taken is None:
            return steps
        new_addresses = iter(self._supply.assigned(taken))
        addresses = [address or next(new_addresses) for address in reused]
        allocation = allocation_for(request, (*addresses, kept.name_address), sticky_name_of(request))
        return [*steps, *self._store(waiting, taken, allocation, now, replaced=kept)]

    def _store(
        self,
        waiting: WaitingClient,
        taken: list[Taken],
        allocation: Allocation,
        now: float,
        replaced: Allocation | None,
    ) -> list[Step]:
        """Persists a name's new allocation in place of `replaced`, if any, and continues the request."""
        steps: list[Step] = []
        boot, is_sticky = waiting.request.boot, not allocation.cluster_wide
        must_replicate = is_sticky or allocation.durable
        if not is_sticky:
            # The key is not durable until a quorum has stored it.
            allocation = allocation._replace(durable=False).with_stated_durability()
        else:
            boot, allocation = "", as_provisional(allocation, is_new=replaced is None)
            if self._local.has_received(*allocation.name_place):
                # Raise the token, so that the name's new record supersedes earlier ones.
                steps += self._local.restate(*allocation.name_place, now)
        if replaced is None:
            steps.append(self._local.add_allocation(allocation, boot))
        else:
            steps.append(exchange(self._local, replaced, allocation, now))
        steps += self._supply.use(taken, waiting.request, allocation, now)
        if must_replicate:
            # Process the request again. It now finds its allocation, and waits for the electors to store it.
            return [*steps, *self._attempt(waiting, now)]
        return [*steps, *self._replies.respond(waiting, allocation, now)]
