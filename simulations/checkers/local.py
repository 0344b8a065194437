"""
Checks that a daemon with a free address allocates it immediately, whatever the network does.

This is what lets a node keep working during a network partition. There are two exceptions. An invalid request
is rejected. A request for a durable allocation may also have to wait if the daemon has lost its earlier
state, because only the electors (voting members) then know whether the key already has an address. That
exception ends when the daemon has fetched their records.
"""

from __future__ import annotations

from collections.abc import Iterator

from ring.ring import Peer
from simulations.checkers.base import CLIENT_ERRORS, PendingRequests
from simulations.simulator.facts import (
    Fact,
    KeyAllocated,
    KeyRequested,
    OwnershipReport,
    RecordsLost,
    RecordsRecalled,
    Refused,
)


class Local:
    """Reports requests that wait or are rejected although their daemon has a free address."""

    name = "local"

    def __init__(self) -> None:
        self._pending = PendingRequests()
        self._first_identities: dict[str, Peer] = {}
        """The first identity that was seen on each machine."""
        self._recalls: dict[str, RecordsRecalled] = {}
        """The latest fetch of the electors' records on each machine, unless its disk has since been lost."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        if isinstance(fact, KeyRequested | OwnershipReport):
            self._first_identities.setdefault(fact.machine, fact.identity)
        elif isinstance(fact, RecordsRecalled):
            self._recalls[fact.machine] = fact
        elif isinstance(fact, RecordsLost):
            self._recalls.pop(fact.machine, None)
        request = self._pending.on_fact(fact)
        if request is None or self._may_wait_for_electors(request):
            return
        match fact:
            case KeyAllocated() if fact.free_before and not fact.immediate:
                yield (
                    f"{request.machine} had {fact.free_before} free addresses, but {request.key} had to wait "
                    f"{fact.when - request.when:.3f} s for other daemons"
                )
            case Refused() if request.is_allocation and fact.free_before and fact.reason not in CLIENT_ERRORS:
                yield (
                    f"{request.machine} had {fact.free_before} free addresses, but rejected {request.key}: "
                    f"{fact.reason}, {fact.detail}"
                )
            case _:
                pass

    def _may_wait_for_electors(self, request: KeyRequested) -> bool:
        """Returns whether a durable request arrived before a new identity had fetched its records."""
        if not request.durable or request.identity == self._first_identities[request.machine]:
            return False
        recall = self._recalls.get(request.machine)
        return recall is None or recall.identity != request.identity or request.when <= recall.when
