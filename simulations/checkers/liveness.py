"""Checks that a running daemon answers every request in time, and correctly once the cluster has settled."""

from __future__ import annotations

import math
from collections.abc import Iterator

from simulations.checkers.base import CLIENTS_OWN, Questions
from simulations.simulator.facts import Fact, Observed, Refused

ANSWER_S = 30.0
"""
Seconds within which a daemon that runs without interruption answers every request.

The wait that requests ask for, and as much again for slow disks, slow machines and pauses.
"""
EXCUSES = CLIENTS_OWN | {"exhausted"}
"""Why a request may still be refused after the cluster has settled."""


class Liveness:
    """Progress: the other half of safety."""

    name = "liveness"

    def __init__(self) -> None:
        self._questions = Questions()
        self._settled_at = math.inf
        self._late: set[int] = set()

    def hear(self, fact: Fact) -> Iterator[str]:
        """As `Checker.hear`."""
        asked = self._questions.hear(fact)
        match fact:
            case Observed():
                yield from self._look(fact)
                if fact.settled:
                    self._settled_at = min(self._settled_at, fact.when)
            case Refused() if asked is not None and asked.when >= self._settled_at:
                if fact.reason not in EXCUSES:
                    yield f"all is settled, and {asked.machine} refuses {asked.key}: {fact.detail}"
            case _:
                pass

    def _look(self, observed: Observed) -> Iterator[str]:
        for question in self._questions:
            if question.when + ANSWER_S >= observed.when:
                break  # all later requests are in time as well
            view = observed.views.get(question.machine)
            if question.request not in self._late and view is not None and view.life == question.life:
                self._late.add(question.request)
                waited_s = observed.when - question.when
                yield f"{question.machine} has not answered {question.key} for {waited_s:.1f} s"
