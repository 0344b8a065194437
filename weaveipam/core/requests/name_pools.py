"""
Creates a network's name pool automatically when the first request for a name arrives.

Each sticky name or cluster-wide key maps to a hidden name address, which comes from this pool. Creating the
pool takes a decision, and the requests wait for it.
"""

from __future__ import annotations

import math

from weaveipam.core.decisions.proposer import Proposer
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.name_pools import automatic_pool
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import lacks_name_pool
from weaveipam.core.transfer.waiting_clients import WaitingClients

RECHECK_S = 1.0
"""Seconds between checks whether clients are still waiting for a name pool."""


class NamePools:
    """Proposes the missing name pools repeatedly, until they exist or no client waits for them."""

    def __init__(self, local: LocalState, waiting: WaitingClients, proposer: Proposer) -> None:
        self._local = local
        self._waiting = waiting
        self._proposer = proposer
        self._again_at = math.inf

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        return -math.inf if self._waiting.needs_name_pool else self._again_at

    def wake(self, now: float) -> list[Step]:
        """Proposes the name pools that clients are waiting for."""
        if now < self.wake_at:
            return []
        self._waiting.needs_name_pool = False
        requests = (client.request for client in self._waiting)
        networks = {request.network for request in requests if lacks_name_pool(request, self._local.pools)}
        self._again_at = now + RECHECK_S if networks else math.inf
        if not (self._local.readiness.voting and self._local.readiness.admitted):
            return []
        changes = (ChangePool(pool.name, None, pool) for pool in map(automatic_pool, sorted(networks)))
        return [step for change in changes for step in self._proposer.want(change, now)]
