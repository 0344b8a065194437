"""
Handles allocation requests. `Allocator._attempt` contains the whole path of an ordinary allocation.

A node allocates only addresses that it owns. Asking a leader or a database would be simpler, but then no pod
could start during a network partition. An attempt has one of three results:

- **A response**, if the node has free addresses. The allocation is persisted first. A repeated request with
  the same key gets the same response, so a container runtime can retry after any error.
- **A wait**, for example while `Shortage` searches for a donor among the other members.
- **A rejection**, at the request's deadline, or as soon as it is clear that no member has a matching address.

A request is atomic: it gets all of its addresses, or none. A waiting request holds no addresses, and each
retry starts from the beginning, because the pools and the ring may have changed in the meantime.

Waiting requests are retried in one place, instead of by each component that might have helped them. Code that
changes the state only records the change in `LocalState.changes`. `AddressManager.settle` then selects the
requests that new addresses might satisfy, and those whose search for a donor has ended. A grant therefore
leads to a response within the same input.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.replication.name_claims import NameClaims
from weaveipam.core.replication.recall import Recall
from weaveipam.core.requests import shared_allocations
from weaveipam.core.requests.confirmation import Confirmation
from weaveipam.core.requests.new_names import NewNames
from weaveipam.core.requests.node_block_limits import NodeBlockLimits
from weaveipam.core.requests.repeats import Repeats
from weaveipam.core.requests.replies import Replies
from weaveipam.core.requests.resolve import resolve
from weaveipam.core.requests.shortage import Shortage
from weaveipam.core.requests.supply import Supply, allocation_for
from weaveipam.core.state.last_resort import is_host_bound
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import sticky_name_of
from weaveipam.core.transfer.search import Searches
from weaveipam.core.transfer.space_query import SpaceQuery
from weaveipam.core.transfer.waiting_clients import WaitingClient, WaitingClients


class Allocator:
    """The component that allocates addresses to the clients of one node."""

    def __init__(
        self,
        local: LocalState,
        waiting: WaitingClients,
        searches: Searches,
        confirmation: Confirmation,
        block_limits: NodeBlockLimits,
        names: NameClaims,
        recall: Recall,
    ) -> None:
        self._local = local
        self._waiting = waiting
        self._recall = recall
        self.replies = Replies(local, waiting)
        self.shortage = Shortage(local, self.replies, searches, block_limits, names)
        self.supply = Supply(local, searches, self.shortage, block_limits)
        self._new_names = NewNames(local, self.replies, self.supply, self.shortage, names, self._attempt)
        self._repeats = Repeats(local, self.replies, confirmation, names, self._new_names, self._attempt)

    def allocate(self, request_id: int, request: Allocate, now: float) -> list[Step]:
        """Responds to a request immediately, or queues it until addresses are available."""
        waiting = WaitingClient(request_id, request, now + max(0.0, request.wait_s))
        if not self._local.readiness.serving:
            return self.replies.wait(waiting)
        return self._attempt(waiting, now)

    def _attempt(self, waiting: WaitingClient, now: float) -> list[Step]:
        """Tries a request once, and either responds with an allocation, rejects it, or leaves it waiting."""
        request = waiting.request
        existing = (
            None if request.dry_run else shared_allocations.existing_for(self._local.allocations, request)
        )
        if self._recall.delay_allocation(request, existing):
            return self.replies.wait_for_electors(waiting)
        if existing is not None:
            return self._repeats.respond(waiting, existing, now)
        waiting.unconfirmed = False
        queries = resolve(request, self._local.pools, self._local.node_labels)
        if isinstance(queries, Refusal):
            return self.replies.refuse(waiting, queries)
        if sticky_name_of(request) and not request.dry_run:
            return self._new_names.allocate(waiting, queries, now)

        allowed = self.supply.allowed(queries, request, sticky=False)
        if allowed is None:
            return self.replies.wait(waiting)  # for this node's block in a pool with `per_node`
        if isinstance(allowed, Refusal):
            return self.replies.refuse(waiting, allowed)
        taken, steps = self.supply.take_all(allowed, waiting, now)
        if taken is None:
            return steps  # the request is waiting for a donor, or has been rejected
        allocation = allocation_for(request, self.supply.assigned(taken)).with_stated_durability()
        if request.dry_run:
            self.supply.put_back(taken)
        else:
            steps.append(self._local.add_allocation(allocation, request.boot))
            steps += self.supply.use(taken, request, allocation, now)
        return [*steps, *self.replies.respond(waiting, allocation, now)]

    # Waiting requests

    def retry(self, clients: Iterable[WaitingClient], now: float) -> list[Step]:
        """Tries the given waiting requests again."""
        if not self._local.readiness.serving:
            return []  # all waiting requests are retried when the daemon starts to serve
        steps: list[Step] = []
        # The requests that have found no address in this pass, with the query that each is waiting for.
        unserved: dict[Allocate, SpaceQuery | None] = {}
        for waiting in clients:
            if waiting not in self._waiting:
                continue  # an earlier attempt in this loop has already completed it
            normalized = _normalized(waiting.request)
            if normalized in unserved and not waiting.failed and not waiting.unconfirmed:
                waiting.query = unserved[normalized]  # an equivalent request has just found no address
                continue
            steps += self._attempt(waiting, now)
            if waiting in self._waiting and not waiting.unconfirmed:
                unserved[normalized] = waiting.query
        return steps

    @property
    def wake_at(self) -> float:
        """The earliest deadline of a waiting request, in seconds on the monotonic clock."""
        return self._waiting.wake_at

    def wake(self, now: float) -> list[Step]:
        """Completes the requests whose deadline has passed."""
        return [
            step
            for waiting in self._waiting
            if waiting.deadline <= now
            for step in self._end_wait(waiting, now)
        ]

    def _end_wait(self, waiting: WaitingClient, now: float) -> list[Step]:
        """Tries an expired request one last time with local addresses, and rejects it if that fails."""
        search = self.shortage.search_for(waiting)
        waiting.late = True
        steps = self.retry([waiting], now)
        if waiting not in self._waiting:
            return steps
        existing = shared_allocations.existing_for(self._local.allocations, waiting.request)
        if self._local.readiness.serving and self._recall.delay_allocation(waiting.request, existing):
            refusal = Refusal(Reason.NOT_READY, self._recall.why_waiting())
        else:
            refusal = self.shortage.why_late(waiting, search)
        return [*steps, *self.replies.refuse(waiting, refusal)]


def _normalized(request: Allocate) -> Allocate:
    """Strips the key, labels and times from a request, so that requests for the same addresses are equal."""
    name = sticky_name_of(request)
    return replace(
        request,
        key="host-bound" if is_host_bound(request) else "",
        labels=(),
        sticky=bool(name),
        sticky_name=name,
        wait_s=0.0,
        durable=False,
        ttl_s=None,
        at=0,
    )
