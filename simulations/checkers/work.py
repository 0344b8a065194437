"""
Checks that a request fails as exhausted only if no daemon in reach has a free address.

The check is cautious. A daemon could have helped only if it was in reach and had free addresses at every
observation, from the one before the request to the one after its refusal, and each time more than all clients
requested in between.  No daemon counts as having free addresses if a pool has both families, or while pools
are changed, as addresses are withheld then.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from simulations.checkers.base import Questions
from simulations.simulator.facts import (
    Asked,
    Began,
    Changed,
    Changing,
    Down,
    Fact,
    Observed,
    Refused,
    Vanished,
)
from simulations.simulator.pools import is_mixed
from weaveipam.core.protocol.values import Pool

MARGIN = 4
"""Addresses to spare: some may have been released just now, or be in transfer."""


class Work:
    """Invariant 6."""

    name = "work"

    def __init__(self) -> None:
        self._questions = Questions()
        self._refused: list[tuple[Asked, Refused]] = []
        """Refusals since the previous observation, as the next two."""
        self._wanted = 0
        """Addresses requested, including requests that were waiting already."""
        self._fallen: set[str] = set()
        self._is_known = True
        """Whether clients may request every address that daemons show as free."""
        self._limited = False
        """Whether any pool ever limits how much a daemon allocates."""
        self._changes: set[int] = set()
        """Open requests that change pools."""
        self._changed = False
        """Whether any was open since the previous observation."""
        self._before: Observed | None = None
        self._could_help: dict[int, frozenset[str]] = {}
        """By waiting request: machines that could have helped all the time."""

    def hear(self, fact: Fact) -> Iterator[str]:
        """As `Checker.hear`."""
        asked = self._questions.hear(fact)
        if isinstance(fact, Changing):
            self._changes.add(fact.request)
            self._changed = True
            self._limit([] if fact.wanted is None else [fact.wanted])
        elif isinstance(fact, Changed | Refused | Vanished):
            self._changes.discard(fact.request)
        match fact:
            case Began():
                self._is_known = not any(map(is_mixed, fact.pools))
                self._limit(fact.pools)
            case Asked(give=True):
                self._wanted += fact.size
            case Refused(reason="exhausted") if asked is not None and self._is_judged(asked):
                self._refused.append((asked, fact))
            case Down():
                self._fallen.add(fact.machine)
            case Observed():
                yield from self._look(fact)
            case _:
                if asked is not None:
                    self._could_help.pop(asked.request, None)

    def _limit(self, pools: Iterable[Pool]) -> None:
        self._limited = self._limited or any(pool.node_limit is not None or pool.per_node for pool in pools)

    def _is_judged(self, asked: Asked) -> bool:
        """Whether any single address will do, from pools that do not limit a daemon's allocations."""
        if not asked.give or asked.size > 1:
            return False
        wish = asked.wish
        if wish is None:
            return True
        certain = wish.name or any(want.within or want.index is not None for want in wish.wants)
        return not certain and not self._limited

    def _look(self, now: Observed) -> Iterator[str]:
        waiting = [question for question in self._questions if question.give]
        helpers: dict[str, frozenset[str]] = {}
        for request in [*waiting, *(asked for asked, _ in self._refused)]:
            if request.machine not in helpers:
                helpers[request.machine] = frozenset(self._helpers(request.machine, now))
            could = helpers[request.machine]
            self._could_help[request.request] = self._could_help.get(request.request, could) & could
        for asked, refused in self._refused:
            for name in sorted(self._could_help.pop(asked.request)):
                free = _free(now, name)
                yield (
                    f"{asked.machine} refused {asked.key} as exhausted at {refused.when:.3f}, "
                    f"while {name} was in reach and had {free} free addresses: {refused.detail}"
                )
        self._before, self._refused, self._fallen = now, [], set()
        self._changed = bool(self._changes)
        self._wanted = sum(asked.size for asked in waiting)

    def _helpers(self, machine: str, now: Observed) -> Iterator[str]:
        """Daemons that could have helped a machine all the time since the previous observation."""
        before = self._before
        if before is None or not self._is_known or self._changed:
            return
        for name in now.reach.get(machine, ()):
            if name not in self._fallen and all(
                name in _seen_alive(observed, machine) and _free(observed, name) > self._wanted + MARGIN
                for observed in (before, now)
            ):
                yield name


def _seen_alive(observed: Observed, machine: str) -> frozenset[str]:
    view = observed.views.get(machine)
    return frozenset() if view is None else view.alive


def _free(observed: Observed, machine: str) -> int:
    """Free addresses that a machine shows, in the pool that has the fewest; 0 if it does not serve."""
    view = observed.views.get(machine)
    return min(view.free.values(), default=0) if view is not None and view.serving else 0
