"""
Serves a request whose key already has addresses, or whose sticky name has addresses on this node.

This makes allocation idempotent: the client gets the same addresses again, provided that they still match the
request. If another daemon owns the addresses by now, that daemon must first confirm that the key may keep
them (see `confirmation.py`).

The existing allocation can also belong to an *idle* sticky name, which no container uses
(`Allocation.is_idle`), or be *shared* by several containers (see `shared_allocations.py`).
"""

from __future__ import annotations

from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.history import Ending
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.protocol.wording import OTHER_KEY_ADVICE
from weaveipam.core.replication.name_claims import NameClaims
from weaveipam.core.requests import shared_allocations
from weaveipam.core.requests.confirmation import Confirmation, Verdict
from weaveipam.core.requests.explain import format_allocation, why_over_node_limit
from weaveipam.core.requests.new_names import NewNames
from weaveipam.core.requests.replies import Attempt, Replies
from weaveipam.core.requests.resolve import AddressQuery, repeated, resolve, satisfies
from weaveipam.core.requests.supply import allocation_for
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import is_provisional, sticky_name_of
from weaveipam.core.transfer.waiting_clients import WaitingClient


class Repeats:
    """Serves repeated requests. `attempt` is the function that processes a request from the beginning."""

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

    def respond(self, waiting: WaitingClient, existing: Allocation, now: float) -> list[Step]:
        """Responds to a request with its existing allocation, rejects it, or leaves it waiting."""
        request, pools = waiting.request, self._local.pools
        if (response := self._confirmation.of(existing)) is not Verdict.CONFIRMED:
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
        self, waiting: WaitingClient, existing: Allocation, response: Verdict, now: float
    ) -> list[Step]:
        """
        Handles a repeated request whose addresses another daemon owns and has not confirmed.

        The request waits until its deadline for a reachable owner to reply. Without a confirmation, an
        ordinary key gets other addresses. An allocation that is durable, has a TTL or is shared is assumed to
        be still in use, so it is kept and the request is rejected, unless the address is known to belong to
        another key.
        """
        must_keep = existing.durable or existing.ttl_s is not None or existing.shared
        awaited = response is Verdict.AWAITED or (must_keep and response is Verdict.UNREACHABLE)
        if awaited and not waiting.late:
            # Ask the owner only once, because this request is retried after every reply about any address.
            if not waiting.unconfirmed:
                self._confirmation.ask(now)
            waiting.unconfirmed = True
            return self._replies.wait(waiting)
        if must_keep and response is not Verdict.LOST:
            return self._replies.refuse(waiting, self._confirmation.why_unconfirmed(existing))
        if shared_allocations.has_other_containers(self._local.allocations, existing, waiting.request):
            detail = (
                f"an address of key {existing.key} is also allocated to another key. To see both: weaveipam "
                "conflicts"
            )
            return self._replies.refuse(waiting, Refusal(Reason.CONFLICT, detail))
        return [
            *self._local.release_allocations((existing,), now, Ending.CONFLICT),
            *self._attempt(waiting, now),
        ]

    def _reuse(
        self, waiting: WaitingClient, existing: Allocation, queries: tuple[AddressQuery, ...], now: float
    ) -> list[Step]:
        """Responds with the existing addresses of a key or its sticky name, if they match the request."""
        request, key = waiting.request, shared_allocations.key_for(waiting.request)
        if request.wants:
            fits = satisfies(existing, queries)
        else:
            eligible_pools = {pool_slice.pool for query in queries for pool_slice in query.slices}
            fits = existing.key == key or all(
                assigned.pool in eligible_pools for assigned in existing.client_addresses
            )
        users = shared_allocations.users_elsewhere(self._local, existing) if existing.is_idle else ()
        if users and not (fits and request.shared):
            return self._replies.refuse(
                waiting, Refusal(Reason.IN_USE, shared_allocations.why_used_elsewhere(existing, users))
            )
        # With `exchange`, an idle name gets new addresses in place of those that no longer match.
        if (
            existing.is_idle
            and request.exchange
            and not users
            and not (fits and _has_families(existing, queries))
        ):
            return self._new_names.reallocate(waiting, queries, existing, now)
        if not fits or sticky_name_of(request) not in {"", existing.name}:
            addresses = format_allocation(existing)
            detail = f"key {existing.key} already has {addresses}. {OTHER_KEY_ADVICE}."
            return self._replies.refuse(waiting, Refusal(Reason.CONFLICT, detail))
        # There are three cases: the allocation is shared, it belongs to this key, or it belongs to an idle
        # name.
        if existing.shared:
            allocation, persist = existing, None
        elif existing.key == key:
            if request.cluster_wide and request.durable and not self._names.may_make_durable(existing, now):
                return self._replies.wait_for_electors(waiting)
            allocation, persist = self._local.renew_allocation(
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
            allocation = allocation_for(request, existing.addresses, existing.name).with_stated_durability()
            persist = self._local.allocations.move_to_key(existing, allocation, request.boot)
            self._local.allocations.expirations.begin(now)
        attached = shared_allocations.attach(self._local.allocations, allocation, request)
        return [*filter(None, (persist, attached)), *self._replies.respond(waiting, allocation, now)]


def _has_families(allocation: Allocation, queries: tuple[AddressQuery, ...]) -> bool:
    """
    Returns whether a name has the address families that a new pod would get.

    They can differ, because the pools may have gained or lost a family since the name got its addresses.
    """
    return {assigned.family for assigned in allocation.client_addresses} == {
        query.ring.family for query in queries
    }
