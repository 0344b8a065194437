"""Completes allocation requests with a response, or adds them to the node's queue of waiting requests."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from weaveipam.core.protocol.effects import Reply, Step
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocated
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.transfer.waiting_clients import WaitingClient, WaitingClients

Attempt: TypeAlias = Callable[[WaitingClient, float], list[Step]]
"""A function that tries a request at the given time, and ends in one of the outcomes in `Replies`."""


class Replies:
    """Produces the outcome of an allocation attempt: the request succeeds, is rejected, or waits."""

    def __init__(self, local: LocalState, waiting: WaitingClients) -> None:
        self._local = local
        self._waiting = waiting

    def respond(self, waiting: WaitingClient, allocation: Allocation, now: float) -> list[Step]:
        """Responds to a request with its allocation."""
        self._waiting.drop(waiting.request_id)
        left_s = self._local.allocations.expirations.left_s(allocation, now)
        lost = self._local.lost_names.take_lost_addresses(allocation)
        return [Reply(waiting.request_id, Allocated(allocation, left_s, lost=lost))]

    def refuse(self, waiting: WaitingClient, refusal: Refusal) -> list[Step]:
        """Rejects a request."""
        self._waiting.drop(waiting.request_id)
        return [Reply(waiting.request_id, refusal)]

    def refuse_all(self, detail: str) -> list[Reply]:
        """Rejects all waiting requests as `NOT_READY`."""
        replies = [Reply(waiting.request_id, Refusal(Reason.NOT_READY, detail)) for waiting in self._waiting]
        for reply in replies:
            self._waiting.drop(reply.request_id)
        return replies

    def wait(self, waiting: WaitingClient) -> list[Step]:
        """Queues a request, or rejects it if the queue is full."""
        if waiting not in self._waiting and len(self._waiting) >= self._local.settings.pending_max:
            detail = (
                f"{self._local.settings.pending_max} requests are waiting already. Try again in a moment."
            )
            return self.refuse(waiting, Refusal(Reason.OVERLOADED, detail))
        self._waiting.add(waiting)
        return []

    def wait_for_electors(self, waiting: WaitingClient) -> list[Step]:
        """Queues a request until the electors have stored its name or confirmed its key."""
        waiting.query, waiting.unconfirmed = None, True
        return self.wait(waiting)

    def wait_for_name_pool(self, waiting: WaitingClient) -> list[Step]:
        """Queues a request until its network has a pool for name addresses."""
        self._waiting.needs_name_pool = True
        return self.wait(waiting)
