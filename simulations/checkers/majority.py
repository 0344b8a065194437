"""
Checks that a node that is down blocks only the requests that need its own addresses.

While a quorum of the electors (voting members) is connected, daemons must promptly create and widen pools,
and serve every client. The simulator announces these periods with `QuorumConnected` facts.

The check includes the clients of new daemons, and clients with new *sticky names*, which keep their addresses
from one pod to the next. Names that were requested before the period are exempt, because they may belong to a
node that is down.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.simulator.facts import (
    Abandoned,
    Fact,
    KeyAllocated,
    KeyRequested,
    Observed,
    PoolChangeConfirmed,
    PoolChangeRequested,
    QuorumConnected,
    Refused,
)
from weaveipam.core.state.sticky_names import sticky_name_of

PROMPT_S = 2.0
"""Seconds within which a request must succeed while a quorum is connected."""
HEALTHY_COMMIT_S = 0.25
"""The slowest disk commit for which `PROMPT_S` holds. A daemon cannot respond while it waits for its disk."""


class Majority:
    """Checks that allocations and additive pool changes succeed promptly while a quorum is connected."""

    name = "majority"

    def __init__(self) -> None:
        self._is_connected = False
        self._earlier_names: set[str] = set()
        """The sticky names that were requested outside a period with a connected quorum."""
        self._pending: dict[int, KeyRequested | PoolChangeRequested] = {}
        """The pending requests that must succeed in time, by request number."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        match fact:
            case QuorumConnected():
                yield from self._check_overdue(fact.when)
                self._is_connected = fact.begins
                self._pending.clear()
            case Observed():
                yield from self._check_overdue(fact.when)
            case KeyRequested(is_allocation=True):
                self._start_request(fact)
            case KeyRequested():  # a release cancels the pending requests of its key
                self._pending = {
                    number: other
                    for number, other in self._pending.items()
                    if isinstance(other, PoolChangeRequested) or other.key != fact.key
                }
            case PoolChangeRequested(only_adds=True) if self._is_connected:
                self._pending[fact.request_id] = fact
            case KeyAllocated() | PoolChangeConfirmed() | Refused() | Abandoned() if (
                fact.request_id in self._pending
            ):
                yield from _check_response(self._pending.pop(fact.request_id), fact)
            case _:
                pass

    def _start_request(self, request: KeyRequested) -> None:
        name = sticky_name_of(request.body) if request.body is not None and request.body.sticky else ""
        if not self._is_connected and name:
            self._earlier_names.add(name)
        if self._is_connected and name not in self._earlier_names:
            self._pending[request.request_id] = request

    def _check_overdue(self, now: float) -> Iterator[str]:
        for request in [request for request in self._pending.values() if request.when + PROMPT_S < now]:
            del self._pending[request.request_id]
            yield f"{_describe(request)} has no response after {now - request.when:.1f} s"


def _check_response(
    request: KeyRequested | PoolChangeRequested,
    response: KeyAllocated | PoolChangeConfirmed | Refused | Abandoned,
) -> Iterator[str]:
    if isinstance(response, Refused):
        yield f"{_describe(request)} was rejected: {response.reason}, {response.detail}"
    elif request.when + PROMPT_S < response.when:
        yield f"{_describe(request)} took {response.when - request.when:.1f} s"


def _describe(request: KeyRequested | PoolChangeRequested) -> str:
    subject = (
        f"pool {request.name}"
        if isinstance(request, PoolChangeRequested)
        else f"{request.key} at {request.machine}"
    )
    return f"a quorum is connected, but the request for {subject}"
