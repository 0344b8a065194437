"""
Changes of pools and networks that clients wait for, or that this daemon needs itself.

They are decided in the order of their requests, but one that waits for a member or drains lets others pass.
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
"""Changes that may wait.  Further ones are refused."""


@dataclass(slots=True, eq=False)
class QueuedChange:
    """A change that is not decided yet."""

    request_id: int | None
    """None: no client waits for it."""
    change: Change
    deadline: float
    index: Pools | None
    is_draining: bool = False
    """Whether a ballot has found its addresses in use."""
    _last: tuple[ClusterConfig, DecisionRequest | Refusal | None] | None = None

    def request(self, config: ClusterConfig) -> DecisionRequest | Refusal | None:
        """The result of `request_for`. It is cached, as a pool may have many ranges."""
        if self._last is None or self._last[0] is not config:
            self._last = config, request_for(self.change, config, self.index)
        return self._last[1]

    def reply(self, response: Response) -> list[Reply]:
        """The reply to its client, if it has one."""
        return [] if self.request_id is None else [Reply(self.request_id, response)]


class ChangeQueue:
    """The changes that are not decided yet."""

    def __init__(self) -> None:
        self._queue: list[QueuedChange] = []

    def __len__(self) -> int:
        return len(self._queue)

    def __contains__(self, change: object) -> bool:
        return any(queued.change == change for queued in self._queue)

    @property
    def first(self) -> QueuedChange | None:
        """The change that is decided next."""
        return self._queue[0] if self._queue else None

    @property
    def drains(self) -> bool:
        """Whether the first change waits until its addresses are not in use any more."""
        first = self._queue[0].change if self._queue else None
        return isinstance(first, ChangePool) and first.drain

    def late_at(self, besides: QueuedChange | None) -> float:
        """The earliest deadline, in seconds on the monotonic clock.  `besides` is left out."""
        deadlines = (queued.deadline for queued in self._queue if queued is not besides)
        return min(deadlines, default=math.inf)

    def add(
        self, request_id: int | None, change: Change, now: float, index: Pools | None = None
    ) -> QueuedChange:
        """Add a change at the end. `index` is as in `request_for`, and follows the configuration."""
        self._queue.append(QueuedChange(request_id, change, now + max(0.0, change.wait_s), index))
        return self._queue[-1]

    def refuse_last(self, refusal: Refusal) -> list[Reply]:
        """Remove the change that was added last, and return the reply to its client."""
        return self._queue.pop().reply(refusal)

    def cancel(self, request_id: int) -> None:
        """Remove a change, as its client has gone."""
        self._queue = [queued for queued in self._queue if queued.request_id != request_id]

    def request(self, config: ClusterConfig) -> DecisionRequest:
        """The request for the first change. It is empty if there is nothing to decide."""
        request = self._queue[0].request(config) if self._queue else None
        return request if isinstance(request, DecisionRequest) else DecisionRequest()

    def postpone_first(self) -> None:
        """Move the first change to the end."""
        self._queue = [*self._queue[1:], *self._queue[:1]]

    def let_pass(self, config: ClusterConfig, can_begin: Callable[[DecisionRequest], bool]) -> QueuedChange:
        """Move the first change, which drains, behind those that can begin. Return the new first one."""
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
        """Move the first change that can begin to the front, and return whether there is one."""
        for index, queued in enumerate(self._queue):
            request = queued.request(config)
            if not isinstance(request, DecisionRequest) or can_begin(request):
                self._queue.insert(0, self._queue.pop(index))
                return True
        return False

    def requests(self, config: ClusterConfig) -> list[DecisionRequest]:
        """The `DecisionRequest` of each change that is possible and not made yet."""
        requests = (queued.request(config) for queued in self._queue)
        return [request for request in requests if isinstance(request, DecisionRequest)]

    def answered(
        self,
        config: ClusterConfig,
        explain: Callable[[DecisionRequest], str],
        now: float,
        *,
        besides: QueuedChange | None,
    ) -> list[Reply]:
        """
        Remove the changes that are made, impossible or late, and return the replies to their clients.

        Args:
            config: The current configuration of the cluster.
            explain: Returns why a change is not decided yet.
            now: Seconds on the monotonic clock.
            besides: A change that goes on after its deadline, as it may still be decided.
        """
        replies: list[Reply] = []
        kept = []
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
                kept.append(queued)
        self._queue = kept
        return replies

    def refuse_first(self, refusal: Refusal) -> list[Reply]:
        """Remove the first change, and return the reply to its client."""
        return self._queue.pop(0).reply(refusal) if self._queue else []


def _result(change: Change, config: ClusterConfig) -> PoolChanged | NetworkChanged:
    if isinstance(change, ChangeNetwork):
        return NetworkChanged(change.name, change.exists)
    return PoolChanged(config.pool(change.name))
