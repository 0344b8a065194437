"""
Checks that an allocation with a TTL does not expire early.

Every request for the key restarts the TTL. Other checkers verify that a renewal returns the same addresses,
and that no other key gets them. Durable allocations are not checked, because they may be transferred to
another daemon.

A daemon measures the TTL with its own clock. If clocks drift or jump, the simulator must therefore report a
shorter time in `KeyAllocated.guaranteed_s`.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from simulations.checkers.acknowledged import Acknowledged
from simulations.simulator.facts import Fact, KeyAllocated, Observed


class Terms:
    """Checks that a serving daemon still lists each key whose TTL has not run out."""

    name = "terms"

    def __init__(self) -> None:
        self._acknowledged = Acknowledged()
        self._has_ttls = False
        """Whether any allocation with a TTL has been seen."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        self._acknowledged.on_fact(fact)
        match fact:
            case KeyAllocated():
                self._has_ttls = self._has_ttls or fact.guaranteed_s is not None
            case Observed() if self._has_ttls:
                yield from self._check_views(fact)
            case _:
                pass

    def _check_views(self, observed: Observed) -> Iterator[str]:
        for machine, key in self._acknowledged.all_holders():
            guarantee, view = self._acknowledged.guarantee((machine, key)), observed.views.get(machine)
            if (
                guarantee is None
                or guarantee.durable
                or guarantee.until == math.inf
                or view is None
                or not view.serving
            ):
                continue
            if key not in view.keys:
                yield (
                    f"{machine} has released the allocation of {key}, which should last until "
                    f"{guarantee.until:.3f}"
                )
