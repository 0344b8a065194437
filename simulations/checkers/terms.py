"""
Checks that a temporary allocation lasts for its whole TTL: no serving daemon ends it earlier.

Every request of the key starts the TTL again. Other checkers judge that a renewal returns the same addresses,
and that no other key gets them.  Durable allocations are left out, as they may be transferred. If clocks run
wrong, the facts must allow for that.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from simulations.checkers.acknowledged import Acknowledged
from simulations.simulator.facts import Fact, Given, Observed


class Terms:
    """The promise to clients that request temporary allocations."""

    name = "terms"

    def __init__(self) -> None:
        self._told = Acknowledged()
        self._any = False
        """Whether there was any temporary allocation."""

    def hear(self, fact: Fact) -> Iterator[str]:
        """As `Checker.hear`."""
        self._told.hear(fact)
        match fact:
            case Given():
                self._any = self._any or fact.held_s is not None
            case Observed() if self._any:
                yield from self._look(fact)
            case _:
                pass

    def _look(self, observed: Observed) -> Iterator[str]:
        for machine, key in self._told.everybody():
            held, view = self._told.held((machine, key)), observed.views.get(machine)
            if held is None or held.durable or held.until == math.inf or view is None or not view.serving:
                continue
            if key not in view.keys:
                yield f"{machine} has let go what {key} holds until {held.until:.3f}"
