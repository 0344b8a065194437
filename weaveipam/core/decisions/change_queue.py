"""
The queue of pool and network changes that this member has to propose to the cluster.

A change comes from a waiting client, or from the daemon itself. Changes are decided in the order of their
arrival, with two exceptions: later changes can overtake a change that waits for an unreachable member, or
that is *draining* (waiting for the addresses that it removes to be released).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

from weaveipam.core.decisions.ballot import DecisionRequest
from weaveipam.core.decisions.pool_change import request_for
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.effects import Reply
from weaveipam.core.protocol.requests import Reason, Refusal, Response
from weaveipam.core.protocol.requests.pools import (
    Change,
    ChangeNetwork,
    ChangePool,
    NetworkChanged,
    PoolChanged,
)
from weaveipam.core.state.pools import Pools

CHANGES_MAX = 64
"""The maximum number of queued changes. Further changes are rejected."""


@dataclass(slots=True, eq=False)
class QueuedChange:
    """A change that has not been decided yet."""

    request_id: int | None
    """The ID of the client's request, or None if no client waits for the change."""
    change: Change
    deadline: float
    """When the change times out, in seconds on the monotonic clock."""
    index: Pools | None
    """An index of the current pools, which speeds up validation; None to examine all pools."""
    is_draining: bool = False
    """Whether a ballot has found that addresses which the change removes are in use."""
    _cached_request: tuple[ClusterConfig, DecisionRequest | Refusal | None] | None = None

    def request(self, config: ClusterConfig) -> DecisionRequest | Refusal | None:
        """Returns the result of `request_for`, which is cached because a pool can have many ranges."""
        if self._cached_request is None or self._cached_request[0] is not config:
            self._cached_request = config, request_for(self.change, config, self.index)
        return self._cached_request[1]

    def reply(self, response: Response) -> list[Reply]:
        """Returns the reply to the waiting client, if there is one."""
        return [] if self.request_id is None else [Reply(self.request_id, response)]


class ChangeQueue:
    """The changes that have not been decided yet, in the order in which they are proposed."""

    def __init__(self) -> None:
        self._queue: list[QueuedChange] = []

    def __len__(self) -> int:
        return len(self._queue)

    def __contains__(self, change: object) -> bool:
        return any(queued.change == change for queued in self._queue)

    @property
    def first(self) -> QueuedChange | None:
        """The change to propose next, or None if the queue is empty."""
        return self._queue[0] if self._queue else None

    @property
    def drains(self) -> bool:
        """Whether the first change waits for its addresses to be released, instead of being rejected."""
        first = self._queue[0].change if self._queue else None
        return isinstance(first, ChangePool) and first.drain

    def next_deadline(self, besides: QueuedChange | None) -> float:
        """Returns the earliest deadline of any change except `besides`, in seconds on the monotonic clock."""
        deadlines = (queued.deadline for queued in self._queue if queued is not besides)
        return min(deadlines, default=math.inf)

    def add(
        self, request_id: int | None, change: Change, now: float, index: Pools | None = None
    ) -> QueuedChange:
        """Appends a change. `index` is passed to `request_for`, and must always have the current pools."""
        self._queue.append(QueuedChange(request_id, change, now + max(0.0, change.wait_s), index))
        return self._queue[-1]

    def refuse_last(self, refusal: Refusal) -> list[Reply]:
        """Removes the most recently added change, and returns the reply to its client."""
        return self._queue.pop().reply(refusal)

    def cancel(self, request_id: int) -> None:
        """Removes the change of a client that has disconnected."""
        self._queue = [queued for queued in self._queue if queued.request_id != request_id]

    def request(self, config: ClusterConfig) -> DecisionRequest:
        """Returns the request for the first change, or an empty request if there is nothing to decide."""
        request = self._queue[0].request(config) if self._queue else None
        return request if isinstance(request, DecisionRequest) else DecisionRequest()

    def postpone_first(self) -> None:
        """Moves the first change to the end of the queue."""
        self._queue = [*self._queue[1:], *self._queue[:1]]

    def skip_draining(
        self, config: ClusterConfig, can_begin: Callable[[DecisionRequest], bool]
    ) -> QueuedChange:
        """
        Reorders the queue after a ballot has found that the first change still has to drain.

        All later changes that `can_begin` accepts move ahead of it, starting with those that are not draining
        themselves. Returns the change that is now first.
        """
        draining = self._queue[0]
        draining.is_draining = True
        ready = [
            queued
            for queued in self._queue[1:]
            if isinstance(request := queued.request(config), DecisionRequest) and can_begin(request)
        ]
        ready.sort(key=lambda queued: queued.is_draining)
        self._queue = [*ready, *(queued for queued in self._queue if queued not in ready)]
        return self._queue[0]

    def advance(self, config: ClusterConfig, can_begin: Callable[[DecisionRequest], bool]) -> bool:
        """Moves the first change that can begin to the front, and returns whether there is such a change."""
        for index, queued in enumerate(self._queue):
            request = queued.request(config)
            if not isinstance(request, DecisionRequest) or can_begin(request):
                self._queue.insert(0, self._queue.pop(index))
                return True
        return False

    def requests(self, config: ClusterConfig) -> list[DecisionRequest]:
        """Returns the `DecisionRequest` of each change that is valid and not yet in effect."""
        requests = (queued.request(config) for queued in self._queue)
        return [request for request in requests if isinstance(request, DecisionRequest)]

    def remove_finished(
        self,
        config: ClusterConfig,
        explain: Callable[[DecisionRequest], str],
        now: float,
        *,
        besides: QueuedChange | None,
    ) -> list[Reply]:
        """
        Removes the changes that are in effect, invalid or overdue, and returns the replies to their clients.

        Args:
            config: The current cluster configuration.
            explain: Returns the reason why a request has not been decided yet.
            now: Seconds on the monotonic clock.
            besides: A change that stays queued after its deadline, because it may still be decided.
        """
        replies: list[Reply] = []
        remaining = []
        for queued in self._queue:
            request = queued.request(config)
            if request is None:
                replies += queued.reply(_result(queued.change, config))
            elif isinstance(request, Refusal):
                replies += queued.reply(request)
            elif queued.deadline <= now and queued is not besides:
                detail = f"not done: {explain(request)}"
                replies += queued.reply(Refusal(Reason.NOT_READY, detail))
            else:
                remaining.append(queued)
        self._queue = remaining
        return replies

    def refuse_first(self, refusal: Refusal) -> list[Reply]:
        """Removes the first change, and returns the reply to its client."""
        return self._queue.pop(0).reply(refusal) if self._queue else []


def _result(change: Change, config: ClusterConfig) -> PoolChanged | NetworkChanged:
    if isinstance(change, ChangeNetwork):
        return NetworkChanged(change.name, change.exists)
    return PoolChanged(config.pool(change.name))
