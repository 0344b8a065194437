"""All checkers together: each gets every fact, and violations are recorded with their time."""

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
from simulations.checkers.sequential import Sequential
from simulations.checkers.terms import Terms
from simulations.checkers.uniqueness import Uniqueness
from simulations.checkers.work import Work
from simulations.simulator.facts import Fact
from simulations.simulator.outcome import Violation

VIOLATIONS_MAX = 50
"""Maximum number of recorded violations; after the first few, most are mere consequences."""


def all_checkers(cooldown_s: float) -> list[Checker]:
    """Every checker; `cooldown_s` is the shortest cooldown to demand, 0 if no clock can be trusted."""
    return [
        Uniqueness(),
        Ownership(),
        Coverage(),
        Local(),
        Work(),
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
    ]


class AllCheckers:
    """Passes facts to all checkers, in order."""

    def __init__(self, checkers: Sequence[Checker]) -> None:
        self.violations: list[Violation] = []
        self.on_first: Callable[[], None] = lambda: None
        """Called when the first violation is found."""
        self._checkers = checkers
        self._said: set[tuple[str, str]] = set()

    def hear(self, fact: Fact) -> None:
        """Let every checker judge one more fact."""
        for checker in self._checkers:
            for text in checker.hear(fact):
                self.report(checker.name, fact.when, text)

    def report(self, checker: str, when: float, text: str) -> None:
        """Record a violation, once."""
        if (checker, text) in self._said or len(self.violations) >= VIOLATIONS_MAX:
            return
        self._said.add((checker, text))
        if not self.violations:
            self.on_first()
        self.violations.append(Violation(checker, when, text))
