"""Simulated operators who search the cluster for a text, and request the members' reports on one pool."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

from simulations.simulator.workloads.clients import Clients
from simulations.simulator.world.machine import RequestResult
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.remote import AskMembers, GetReport, MemberReport, MemberResponses
from weaveipam.core.protocol.search import text_filter

PAUSE_S = 2.0
"""The mean time between two searches."""


class Searches:
    """Sends filtered queries until the time `until`, and calls `report_violation` for each wrong result."""

    def __init__(
        self, clients: Clients, rng: Random, until: float, report_violation: Callable[[str], None]
    ) -> None:
        self._clients = clients
        self._world = clients.world
        self._rng = rng
        self._until = until
        self._report_violation = report_violation

    def start(self) -> None:
        """Schedules the next search."""
        self._world.timeline.after(self._rng.expovariate(1 / PAUSE_S), self._search)

    def _search(self) -> None:
        if self._world.now >= self._until:
            return
        self.start()
        text = str(self._rng.randrange(10))
        pools = tuple(pool.name for pool in self._clients.client_pools() if self._rng.getrandbits(1))
        query = self._rng.choice((GetAllocations(text=text, limit=10), GetReport(pools=pools)))
        if machines := self._world.running():
            check = partial(self._check, text, pools)
            self._rng.choice(machines).ask(self._world.next_request(), AskMembers(query), check)

    def _check(self, text: str, pools: tuple[str, ...], result: RequestResult | None) -> None:
        if result is None or not isinstance(result.response, MemberResponses):
            return
        self._clients.counters["searched"] += 1
        for member in result.response.responses:
            match member.response:
                case Allocations(allocations) if not all(map(text_filter(text), allocations)):
                    self._report_violation(f"{member.peer} has found an allocation without the text {text}")
                case MemberReport(counts=counts) if any(count.pool not in pools for count in counts):
                    self._report_violation(f"{member.peer} has counted other pools than {pools}")
