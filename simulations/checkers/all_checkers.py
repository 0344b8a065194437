"""Runs all checkers on one stream of facts, and collects the violations that they report."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from simulations.checkers.base import Checker
from simulations.checkers.bounded import Bounded
from simulations.checkers.configuration import SameConfiguration
from simulations.checkers.convergence import Convergence
from simulations.checkers.cooldown import Cooldown
from simulations.checkers.coverage import Coverage
from simulations.checkers.durability import Durability
from simulations.checkers.fenced import Fenced
from simulations.checkers.guarantees import Guarantees
from simulations.checkers.headroom import Headroom
from simulations.checkers.idempotence import Idempotence
from simulations.checkers.keys import Keys
from simulations.checkers.liveness import Liveness
from simulations.checkers.local import Local
from simulations.checkers.majority import Majority
from simulations.checkers.names import Names
from simulations.checkers.ownership import Ownership
from simulations.checkers.policies import Policies
from simulations.checkers.pools import Pools
from simulations.checkers.progress import Progress
from simulations.checkers.records import Records
from simulations.checkers.replicas import Replicas
from simulations.checkers.resilience import Resilience
from simulations.checkers.routes import Routes
from simulations.checkers.sequential import Sequential
from simulations.checkers.terms import Terms
from simulations.checkers.uniqueness import Uniqueness
from simulations.checkers.work import Work
from simulations.simulator.facts import Fact
from simulations.simulator.outcome import Violation

VIOLATIONS_MAX = 50
"""The maximum number of recorded violations. After the first few, most are only consequences."""


def all_checkers(cooldown_s: float) -> list[Checker]:
    """
    Returns a new instance of every checker.

    Args:
        cooldown_s: The minimum cooldown to enforce, in seconds, or 0 if the clocks cannot be trusted.
    """
    return [
        Uniqueness(),
        Ownership(),
        Coverage(),
        Local(),
        Work(),
        Headroom(),
        Durability(),
        Convergence(),
        SameConfiguration(),
        Fenced(),
        Pools(),
        Policies(),
        Sequential(),
        Bounded(),
        Idempotence(),
        Terms(),
        Names(),
        Keys(),
        Replicas(),
        Records(),
        Cooldown(cooldown_s),
        Liveness(),
        Majority(),
        Progress(),
        Resilience(),
        Routes(),
    ]


class AllCheckers:
    """A group of checkers, and the violations that they have found so far."""

    def __init__(self, checkers: Sequence[Checker]) -> None:
        self.violations: list[Violation] = []
        self.on_first: Callable[[], None] = lambda: None
        """Called when the first violation is found."""
        self.guarantees = Guarantees()
        self.listeners: list[Callable[[Fact], None]] = [self.guarantees.on_fact]
        """The functions that also receive each fact."""
        self._checkers = checkers
        self._reported: set[tuple[str, str]] = set()

    def on_fact(self, fact: Fact) -> None:
        """Passes a fact to each checker in order, and records the violations that it reveals."""
        for listener in self.listeners:
            listener(fact)
        for checker in self._checkers:
            for text in checker.on_fact(fact):
                self.report(checker.name, fact.when, text)

    def report(self, checker: str, when: float, text: str) -> None:
        """Records a violation, unless it is a duplicate or `VIOLATIONS_MAX` has been reached."""
        if (checker, text) in self._reported or len(self.violations) >= VIOLATIONS_MAX:
            return
        self._reported.add((checker, text))
        if not self.violations:
            self.on_first()
        self.violations.append(Violation(checker, when, text))
