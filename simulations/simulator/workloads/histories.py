"""
Simulated operators who query the allocation history, and check that it contains a known allocation.

Each daemon keeps a history file of the allocations that have ended. An operator picks a current allocation,
and a little later asks a random daemon to search the histories of all members for it. The response must
contain the allocation, whether or not it has ended in the meantime.

The operator also tries to release the allocation's key with a wrong address. The ordinary checkers verify
that such a release frees nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

from simulations.simulator.workloads.clients import Clients
from simulations.simulator.world.machine import Machine, RequestResult
from weaveipam.core.protocol.effects import NoteHistory
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Release
from weaveipam.core.protocol.requests.history import (
    GetHistory,
    History,
    HistoryEntry,
    HistoryRead,
    ReadHistory,
)
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.values import Allocation

PAUSE_S = 0.5
"""The mean time between two queries."""
READ_S = 0.05
"""The mean time that a daemon needs to read its history file."""
AGE_S = 3.0
"""The mean time between picking an allocation and querying its history."""


class HistoryQueries:
    """Queries the history until the time `until`, and calls `report_violation` for each wrong result."""

    def __init__(
        self, clients: Clients, rng: Random, until: float, report_violation: Callable[[str], None]
    ) -> None:
        self._counters = clients.counters
        self._world = clients.world
        self._rng = rng
        self._until = until
        self._report_violation = report_violation
        self._files: dict[str, list[HistoryEntry]] = {}
        """The contents of each machine's history file, by machine name."""

    def start(self) -> None:
        """Attaches a simulated history file to every machine, and schedules the next query."""
        for machine in self._world.machines.values():
            machine.on_history = self._perform_history_effect
        if self._world.now < self._until:
            self._world.timeline.after(self._rng.expovariate(1 / PAUSE_S), self._pick_allocation)

    def _perform_history_effect(self, machine: Machine, effect: NoteHistory | ReadHistory) -> None:
        entries = self._files.setdefault(machine.name, [])
        if isinstance(effect, NoteHistory):
            entries += [
                HistoryEntry(allocation, 1, ending.value)
                for allocation, ending in effect.transitions
                if ending
            ]
        else:
            matches = tuple(entry for entry in entries if _matches(entry.allocation, effect.query))
            read = HistoryRead(effect, History(effect.present + matches, 0))
            self._world.timeline.after(self._rng.expovariate(1 / READ_S), self._deliver_read, machine, read)

    def _deliver_read(self, machine: Machine, read: HistoryRead) -> None:
        if machine.running:
            machine.ask(self._world.next_request(), read, lambda _result: None)

    def _pick_allocation(self) -> None:
        self.start()
        machine = self._rng.choice([*self._world.machines.values()])
        listing = machine.show(GetAllocations()) if machine.idle else None
        if isinstance(listing, Allocations) and (
            used := [candidate for candidate in listing.allocations if not candidate.is_idle]
        ):
            allocation = self._rng.choice(used)
            wrong_release = Release(allocation.key, (allocation.client_addresses[0].family, 0))
            machine.ask(self._world.next_request(), wrong_release, lambda _result: None)
            check = partial(self._check, machine, machine.node, allocation)
            self._world.timeline.after(self._rng.expovariate(1 / AGE_S), self._query, allocation, check)

    def _query(self, allocation: Allocation, check: Callable[[RequestResult | None], None]) -> None:
        assigned = allocation.client_addresses[0]
        by_address = GetHistory(address=(assigned.family, assigned.range.stop - 1))
        request = AskMembers(self._rng.choice((GetHistory(allocation.key), by_address)))
        if self._world.now < self._until and (machines := self._world.running()):
            self._rng.choice(machines).ask(self._world.next_request(), request, check)

    def _check(
        self, machine: Machine, node: object, expected: Allocation, result: RequestResult | None
    ) -> None:
        if machine.node is not node or result is None or not isinstance(result.response, MemberResponses):
            return  # a killed daemon may lose its latest entries
        if sum(other.identity == machine.identity for other in self._world.machines.values()) > 1:
            return  # the response may have come from a clone
        for member in result.response.responses:
            if member.peer == machine.identity and isinstance(member.response, History):
                self._counters["history-shown"] += 1
                listed_allocations = [
                    (entry.allocation.key, entry.allocation.client_addresses)
                    for entry in member.response.entries
                ]
                if (expected.key, expected.client_addresses) not in listed_allocations:
                    self._report_violation(f"the history of {machine.name} lacks key {expected.key}")


def _matches(allocation: Allocation, query: GetHistory) -> bool:
    if query.address is None:
        return allocation.key == query.user
    family, address = query.address
    return any(given.family is family and address in given.range for given in allocation.client_addresses)
