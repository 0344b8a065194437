"""
Serves a request whose key already has addresses, or whose sticky name has addresses on this node.

This makes allocation idempotent: the client gets the same addresses again, provided that they match the
request and that `confirmation` allows the key to keep them.
"""

from __future__ import annotations

from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.history import Ending
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.requests import shared_allocations
from weaveipam.core.requests.confirmation import Confirmation, OwnerResponse
from weaveipam.core.requests.explain import format_allocation, why_over_node_limit
from weaveipam.core.requests.name_claims import NameClaims
from weaveipam.core.requests.new_names import NewNames
from weaveipam.core.requests.replies import Attempt, Replies
from weaveipam.core.requests.resolve import AddressQuery, repeated, resolve, satisfies
from weaveipam.core.requests.supply import allocation_for
from weaveipam.core.state.allocation_manager import AllocationManager
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import is_provisional, sticky_name_of
from weaveipam.core.transfer.waiting_clients import WaitingClient


class Repeats:
    """The allocation path for repeated requests. `attempt` restarts a request from the top."""

    def __init__(
        self,
        local: LocalState,
        replies: Replies,
        confirmation: Confirmation,
        names: NameClaims,
        new_names: NewNames,
        attempt: Attempt,
    ) -> None:
        self._local = local
        self._replies = replies
        self._confirmation = confirmation
        self._names = names
        self._new_names = new_names
        self._attempt = attempt
        self._allocation_manager = AllocationManager(local)

    def respond(self, waiting: WaitingClient, existing: Allocation, now: float) -> list[Step]:
        """Responds to a request with its existing allocation, rejects it, or leaves it waiting."""
        request, pools = waiting.request, self._local.pools
        if (response := self._confirmation.of(existing)) is not OwnerResponse.CONFIRMED:
            return self._handle_unconfirmed(waiting, existing, response, now)
        waiting.unconfirmed = False
        if existing.key == shared_allocations.key_for(request):
            queries = resolve(repeated(request, existing), pools)
        else:
            queries = resolve(request, pools, self._local.node_labels)
        if isinstance(queries, Refusal):
            return self._replies.refuse(waiting, queries)
        return self._reuse(waiting, existing, queries, now)

    def _handle_unconfirmed(
        self, waiting: WaitingClient, existing: Allocation, response: OwnerResponse, now: float
    ) -> list[Step]:
        """
        Handles a repeated request whose addresses another daemon owns and has not confirmed.

        A reachable owner has until the request's deadline to reply. Otherwise the key gets other addresses.
        However, an allocation that is durable, has a TTL or is shared is assumed to be in use. Unless its
        address is known to be lost, it is kept and the request is rejected instead.
        """
        must_keep = existing.durable or existing.ttl_s is not None or existing.shared
        awaited = response is OwnerResponse.AWAITED or (must_keep and response is OwnerResponse.UNREACHABLE)
        if awaited and not waiting.late:
            # Ask only once, although every reply about any address causes a retry.
            if not waiting.unconfirmed:
                self._confirmation.ask(now)
            waiting.unconfirmed = True
            return self._replies.wait(waiting)
        if must_keep and response is not OwnerResponse.LOST:
            return self._replies.refuse(waiting, self._confirmation.why_not(existing))
        if shared_allocations.has_others(self._local.allocations, existing, waiting.request):
            detail = (
                f"an address of key {existing.key} was given to another key too. "
                "To see both: weaveipam conflicts"
            )
            return self._replies.refuse(waiting, Refusal(Reason.CONFLICT, detail))
        return [
            *self._allocation_manager.release((existing,), now, Ending.CONFLICT),
            *self._attempt(waiting, now),
        ]

    def _reuse(
        self, waiting: WaitingClient, existing: Allocation, queries: tuple[AddressQuery, ...], now: float
    ) -> list[Step]:
        """Responds with the addresses that the key has or that are kept for its name, if they fit."""
        request, key = waiting.request, shared_allocations.key_for(waiting.request)
        if request.wants:
            fits = satisfies(existing, queries)
        else:
            serving = {pool_slice.pool for query in queries for pool_slice in query.slices}
            fits = existing.key == key or all(assigned.pool in serving for assigned in existing.given)
        users = shared_allocations.users_elsewhere(self._local, existing) if existing.waits else ()
        if users and not (fits and request.shared):
            return self._replies.refuse(
                waiting, Refusal(Reason.IN_USE, shared_allocations.why_elsewhere(existing, users))
            )
        # The client lets an idle name swap addresses that no longer match for new ones.
        if (
            existing.waits
            and request.exchange
            and not users
            and not (fits and _has_families(existing, queries))
        ):
            return self._new_names.allocate(waiting, queries, now, existing)
        if not fits or sticky_name_of(request) not in {"", existing.name}:
            addresses = format_allocation(existing)
            detail = f"key {existing.key} already has {addresses}. Release it first, or use another key."
            return self._replies.refuse(waiting, Refusal(Reason.CONFLICT, detail))
        # The allocation is shared between containers, or is the key's own, or else is kept for an idle name.
        if existing.shared:
            allocation, persist = existing, None
        elif existing.key == key:
            if request.cluster_wide and request.durable and not self._names.may_make_durable(existing, now):
                return self._replies.wait_for_electors(waiting)
            allocation, persist = self._allocation_manager.renew(
                existing,
                now,
                durable=request.durable,
                ttl_s=request.ttl_s,
                boot=request.boot,
                labels=request.labels,
            )
        elif (refusal := why_over_node_limit(self._local, existing)) is not None:
            return self._replies.refuse(waiting, refusal)
        elif is_provisional(existing) and not self._names.may_respond(existing.name_place, now):
            return self._replies.wait_for_electors(waiting)
        else:
            allocation = allocation_for(request, existing.addresses, existing.name)
            persist = self._allocation_manager.move_to_key(existing, allocation, request.boot)
            self._local.allocations.expirations.begin(now)
        attached = shared_allocations.attach(self._local.allocations, allocation, request)
        return [*filter(None, (persist, attached)), *self._replies.respond(waiting, allocation, now)]


def _has_families(kept: Allocation, queries: tuple[AddressQuery, ...]) -> bool:
    """
    Returns whether a name has the address families that a new pod would get.

    They can differ, because the pools may have gained or lost a family since the name got its addresses.
    """
    return {assigned.family for assigned in kept.given} == {query.ring.family for query in queries}
