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
    Asked,
    Changed,
    Changing,
    Connected,
    Fact,
    KeyAllocated,
    Observed,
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
        self._pending: dict[int, Asked | Changing] = {}
        """The pending requests that must succeed in time, by request number."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        match fact:
            case Connected():
                yield from self._check_overdue(fact.when)
                self._is_connected = fact.holds
                self._pending.clear()
            case Observed():
                yield from self._check_overdue(fact.when)
            case Asked(is_allocation=True):
                self._start_request(fact)
            case Asked():  # a release cancels the pending requests of its key
                self._pending = {
                    number: other
                    for number, other in self._pending.items()
                    if isinstance(other, Changing) or other.key != fact.key
                }
            case Changing(only_adds=True) if self._is_connected:
                self._pending[fact.request] = fact
            case KeyAllocated() | Changed() | Refused() | Abandoned() if fact.request in self._pending:
                yield from _check_response(self._pending.pop(fact.request), fact)
            case _:
                pass

    def _start_request(self, asked: Asked) -> None:
        name = sticky_name_of(asked.body) if asked.body is not None and asked.body.sticky else ""
        if not self._is_connected and name:
            self._earlier_names.add(name)
        if self._is_connected and name not in self._earlier_names:
            self._pending[asked.request] = asked

    def _check_overdue(self, now: float) -> Iterator[str]:
        for asked in [asked for asked in self._pending.values() if asked.when + PROMPT_S < now]:
            del self._pending[asked.request]
            yield f"{_describe(asked)} has no response after {now - asked.when:.1f} s"


def _check_response(
    asked: Asked | Changing, response: KeyAllocated | Changed | Refused | Abandoned
) -> Iterator[str]:
    if isinstance(response, Refused):
        yield f"{_describe(asked)} was rejected: {response.reason}, {response.detail}"
    elif asked.when + PROMPT_S < response.when:
        yield f"{_describe(asked)} took {response.when - asked.when:.1f} s"


def _describe(asked: Asked | Changing) -> str:
    subject = f"pool {asked.name}" if isinstance(asked, Changing) else f"{asked.key} at {asked.machine}"
    return f"a quorum is connected, but the request for {subject}"
