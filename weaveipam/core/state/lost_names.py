"""
Names and durable allocations that could not keep their addresses, for their next client and for `check`.

The electors pass the loss of a name on to the daemon at which the name is requested next.
"""

from __future__ import annotations

import math
from typing import NamedTuple

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.name_pools import ranges_in_words
from weaveipam.core.protocol.requests.conflicts import Problem
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import record_place

LOSSES_MAX = 1024
"""Of more losses, the oldest ones are only in the log."""
SHOWN_S = 3600.0
"""How long `check` lists a loss: as long as Kubernetes keeps an event."""


class _Loss(NamedTuple):
    had: Allocation
    shown_until: float
    is_told: bool = False


class LostNames:
    """The latest losses. They are not on disk."""

    def __init__(self) -> None:
        self._losses: dict[Place, _Loss] = {}

    def lose(self, had: Allocation, now: float) -> Report:
        """Note that the addresses of a name are in use by another key, or in no pool any more."""
        self._add(_Loss(had, now + SHOWN_S))
        if not had.waits:
            return Report.warning("allocation-lost", key=had.key, range=_in_words(had))
        return Report.warning("name-lost", name=had.name, range=_in_words(had))

    def exchange(self, had: Allocation) -> None:
        """Note that a client has asked for other addresses than its name had. That is no problem."""
        self._add(_Loss(had, -math.inf))

    def _add(self, loss: _Loss) -> None:
        self.forget(record_place(loss.had))
        self._losses[record_place(loss.had)] = loss
        if len(self._losses) > LOSSES_MAX:
            del self._losses[next(iter(self._losses))]

    def forget(self, place: Place) -> None:
        """Forget the loss of a name, if there was one."""
        self._losses.pop(place, None)

    def untold(self, place: Place) -> Allocation | None:
        """The allocation that a name has lost, if no client here was told yet."""
        loss = self._losses.get(place)
        return None if loss is None or loss.is_told else loss.had

    def tell(self, allocation: Allocation) -> tuple[Assigned, ...]:
        """The addresses that the name of an allocation has lost, for its first client since then."""
        place = allocation.name_place if allocation.name and self._losses else None
        if place is None or (had := self.untold(place)) is None:
            return ()
        lost = tuple(assigned for assigned in had.given if assigned not in allocation.given)
        self._losses[place] = self._losses[place]._replace(is_told=True)
        if not lost:
            self.forget(place)
        return lost

    def problems(self, now: float) -> list[Problem]:
        """The losses of the last `SHOWN_S`: one problem for names, and one for durable allocations."""
        recent = [loss.had for loss in self._losses.values() if now < loss.shown_until]
        names = [f"{had.name} (had {_in_words(had)})" for had in recent if had.waits]
        keys = [f"{had.key} (had {_in_words(had)})" for had in recent if not had.waits]
        detail = (
            f"Update DNS records and firewall rules that have the old addresses of {listed(names)}. These "
            "sticky names get other addresses, since theirs were given to another key or removed from their "
            "pool. This is listed for an hour"
        )
        problems = [Problem("name-lost", detail)] if names else []
        if keys:
            detail = (
                f"these durable allocations of a removed daemon could not be kept: {listed(keys)}. Their "
                "addresses belong to another key, or to no pool. If a machine still uses such an address, "
                "allocate a new one for it. This is listed for an hour"
            )
            problems.append(Problem("allocation-lost", detail))
        return problems


def _in_words(had: Allocation) -> str:
    return ranges_in_words(had.ranges[: len(had.given)])
